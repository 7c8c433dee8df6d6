//! Chooses the TLS mode and files. A variable never weakens or contradicts the URL or a flag.

use std::path::{Path, PathBuf};

use super::parameters::Parameters;
use crate::Tls;
use crate::tls::trust::{self, Check};

const MODES: [&str; 6] = [
    "disable",
    "allow",
    "prefer",
    "require",
    "verify-ca",
    "verify-full",
];
const FILES: [&str; 3] = ["sslrootcert", "sslcert", "sslkey"];

#[derive(Clone)]
pub(crate) struct Encryption {
    pub(crate) files: Tls,
    pub(crate) check: Check,
    /// If TLS is required, the error for a server that does not offer it.
    pub(crate) requirement: Option<String>,
    /// With `sslmode=allow`.
    pub(crate) is_last_resort: bool,
}

impl Encryption {
    /// Returns `None` with `sslmode=disable`.
    pub(super) fn new(given: &mut Parameters, tls: &Tls) -> Result<Option<Self>, String> {
        let mode = reconcile(given, tls)?;
        let file = |name, flag, other: &Option<PathBuf>| match (given.get(name), other) {
            (Some(_), Some(_)) => Err(format!("both {name} and {flag} are set; remove one")),
            (own, _) => Ok(own.map(PathBuf::from).or_else(|| other.clone())),
        };
        let mut files = Tls {
            cacert: file("sslrootcert", "cacert", &tls.cacert)?,
            cert: file("sslcert", "cert", &tls.cert)?,
            key: file("sslkey", "key", &tls.key)?,
        };
        if mode != "disable" {
            add_defaults(given, mode, &mut files)?;
        }

        let system = files.cacert.take_if(|it| it.as_os_str() == "system");
        let invalid = |why: &str| Err(given.blame(&["sslmode", "sslrootcert"], why.to_owned()));
        let check = match mode {
            "verify-full" => Check::Name,
            _ if system.is_some() => {
                return invalid("sslrootcert=system requires sslmode=verify-full");
            }
            "disable" if files == Tls::default() => return Ok(None),
            "disable" => return invalid("sslmode=disable uses no certificates; remove them"),
            _ if files.cacert.is_some() => Check::Issuer,
            "verify-ca" => return invalid("sslmode=verify-ca requires sslrootcert or cacert"),
            _ => Check::Nothing,
        };

        // Fail now instead of at the first request, because a wrong path does not fix itself.
        trust::config_with(&files, check).map_err(|error| given.blame(&FILES, error))?;

        let missing = "the server does not offer TLS; enable ssl on it, or use sslmode=disable";
        let is_required = !matches!(mode, "allow" | "prefer");
        Ok(Some(Self {
            requirement: is_required.then(|| given.blame(&["sslmode"], missing.to_owned())),
            is_last_resort: mode == "allow",
            files,
            check,
        }))
    }
}

/// Drops the variables that do not apply, and returns the mode.
fn reconcile(given: &mut Parameters, tls: &Tls) -> Result<&'static str, String> {
    let verifies = tls.cacert.is_some() || given.in_url("sslrootcert") == Some("system");
    let has_files = *tls != Tls::default() || FILES.iter().any(|it| given.in_url(it).is_some());
    let is_weaker = |mode| {
        verifies && mode != "verify-full" || has_files && matches!(mode, "disable" | "allow")
    };
    if given.get("sslmode").is_some_and(is_weaker) {
        given.overrule("sslmode", "the URL or a flag specifies a certificate");
    }

    let default = if verifies || given.get("sslrootcert") == Some("system") {
        "verify-full"
    } else {
        "prefer"
    };
    let mode = given.choice("sslmode", &MODES.map(|mode| (mode, mode)))?;
    let mode = mode.unwrap_or(default);

    let is_lax = given.in_url("sslmode").is_some() && mode != "verify-full";
    for (name, flag) in FILES.into_iter().zip([&tls.cacert, &tls.cert, &tls.key]) {
        let is_needed = name == "sslrootcert" && mode.starts_with("verify");
        let why = match given.get(name) {
            _ if flag.is_some() => "a flag specifies that file",
            Some("system") if is_lax => "the URL's sslmode is not verify-full",
            Some("system") => continue,
            _ if mode == "disable" => "sslmode is disable",
            // libpq tolerates this, and images set such variables to keep it out of the home directory.
            Some(file) if !is_needed && !Path::new(file).exists() => "the file does not exist",
            _ => continue,
        };
        given.overrule(name, why);
    }
    Ok(mode)
}

/// Adds the files in `~/.postgresql`, except to a URL that is complete without them: a file that was put
/// there for another server would break it.
fn add_defaults(given: &mut Parameters, mode: &str, files: &mut Tls) -> Result<(), String> {
    let folder = given.home.as_ref().map(|home| home.join(".postgresql"));
    let find = |name: &str| Some(folder.as_ref()?.join(name)).filter(|file| file.exists());
    let applies = given.origin("sslmode").is_some() && !matches!(mode, "allow" | "prefer")
        || mode == "verify-ca" && files.cacert.is_none();

    if let Some(list) = find("root.crl") {
        let why = format!("the revocation list {} is not supported", list.display());
        if applies {
            return Err(format!(
                "{why}; to connect without it, add sslmode and sslrootcert to the URL"
            ));
        }
        given.ignored.push(format!("{why}, and is ignored"));
    }

    for (name, default, file) in [
        ("sslrootcert", "root.crt", &mut files.cacert),
        ("sslcert", "postgresql.crt", &mut files.cert),
    ] {
        match find(default).filter(|_| file.is_none()) {
            Some(found) if applies => *file = Some(found),
            Some(found) => given.ignored.push(format!(
                "{} is ignored; set {name} to use it",
                found.display()
            )),
            None => {}
        }
    }

    if files.cert.is_some() && files.key.is_none() {
        files.key = find("postgresql.key");
    }
    Ok(())
}
