//! Collects parameters in libpq's order of precedence: the URL, the service file, the environment.

use std::collections::BTreeMap;
use std::path::PathBuf;

use percent_encoding::percent_decode_str;

use super::table::{self, TABLE, Treatment};
use crate::url::libpq::Parts;

/// Returns a variable unless it is empty.
pub(super) type Environment<'a> = &'a dyn Fn(&str) -> Option<String>;

#[derive(Default)]
pub(super) struct Parameters {
    given: BTreeMap<String, Given>,
    /// Describes each setting that has no effect.
    pub(super) ignored: Vec<String>,
    /// The user's home directory.
    pub(super) home: Option<PathBuf>,
}

struct Given {
    value: String,
    /// The variable or the place in a service file; `None` for the URL.
    origin: Option<String>,
}

impl Parameters {
    pub(super) fn new(url: &Parts<'_>, variable: Environment<'_>) -> Result<Self, String> {
        let mut all = Self {
            home: variable("HOME").map(PathBuf::from),
            ..Self::default()
        };
        all.read_url(url)?;
        let service = all.given.get("service").map(|it| it.value.clone());
        let service = service.or_else(|| variable("PGSERVICE"));
        if let Some(service) = service.filter(|it| !it.is_empty()) {
            all.read_service(&service, variable)?;
        }
        for &(parameter, name, treatment) in TABLE.iter().filter(|row| !row.1.is_empty()) {
            if let Some(value) = variable(name) {
                let key = if parameter.is_empty() {
                    name
                } else {
                    parameter
                };
                all.set(key, &value, Some(name.to_owned()), treatment)?;
            }
        }
        Ok(all)
    }

    fn read_url(&mut self, url: &Parts<'_>) -> Result<(), String> {
        const ENCODE: &str = "percent-encode special characters in the password and the parameters";
        let location = url.location.trim_end_matches('?');
        if location.contains('?') {
            return Err(format!("expected NAME=VALUE after '?'; {ENCODE}"));
        }
        if let Some((_, driver)) = url.scheme.split_once('+') {
            self.ignored
                .push(format!("the driver {driver} in the URL is ignored"));
        }

        let (servers, database) = location.split_once('/').unwrap_or((location, ""));
        let (user, password) = url.login.split_once(':').unwrap_or((url.login, ""));
        let (hosts, ports): (Vec<&str>, Vec<&str>) = servers.split(',').map(host_and_port).unzip();
        let hosts = hosts.join(",");
        let ports = ports.join(",");
        let parts = [
            ("host", &*hosts),
            ("port", &*ports),
            ("dbname", database),
            ("user", user),
            ("password", password),
        ];
        let parts = parts.into_iter().filter(|(_, value)| !value.is_empty());

        for parameter in parts.map(Some).chain(url.parameters()) {
            let (name, value) =
                parameter.ok_or(format!("expected NAME=VALUE after '&'; {ENCODE}"))?;
            let Some(treatment) = table::treatment(name) else {
                // This text is a part of the password if that contains `?name=`.
                let name = if value.contains('@') { "…" } else { name };
                return Err(unknown(name));
            };
            let value = percent_decode_str(value).decode_utf8().ok();
            let value = value.filter(|value| !value.contains('\0'));
            let value = value.ok_or(format!("{name} must be UTF-8 without NUL; {ENCODE}"))?;
            self.set(name, &value, None, treatment)?;
        }
        Ok(())
    }

    fn read_service(&mut self, service: &str, variable: Environment<'_>) -> Result<(), String> {
        let own = variable("PGSERVICEFILE").map(PathBuf::from);
        let own = own.or_else(|| Some(self.home.as_ref()?.join(".pg_service.conf")));
        let system = variable("PGSYSCONFDIR").unwrap_or("/etc/postgresql-common".to_owned());
        let system = PathBuf::from(system).join("pg_service.conf");

        let heading = format!("[{service}]");
        let mut searched = Vec::new();
        for path in own.into_iter().chain([system]) {
            let file = path.display();
            searched.push(file.to_string());
            let text = match std::fs::read_to_string(&path) {
                Err(error) if error.kind() == std::io::ErrorKind::NotFound => continue,
                text => text.map_err(|error| format!("cannot read {file}: {error}"))?,
            };

            let text = text.trim_start_matches('\u{feff}');
            let lines = text.lines().map(str::trim).zip(1..);
            let mut lines = lines.filter(|(line, _)| !line.is_empty() && !line.starts_with('#'));
            if !lines.any(|(line, _)| line.starts_with(&heading)) {
                continue;
            }

            for (line, number) in lines.take_while(|(line, _)| !line.starts_with('[')) {
                let (name, value) = line.split_once('=').unwrap_or_default();
                let treatment = table::treatment(name).filter(|_| !matches!(name, "" | "service"));
                let error = || unknown(&format!("on line {number} of {file}"));
                let origin = format!("{name} in {file}");
                self.set(name, value, Some(origin), treatment.ok_or_else(error)?)?;
            }
            return Ok(());
        }

        Err(format!(
            "the service {service:?} is not defined in {}; correct service or PGSERVICE, or set PGSERVICEFILE",
            searched.join(" or ")
        ))
    }

    fn set(
        &mut self,
        name: &str,
        value: &str,
        origin: Option<String>,
        treatment: Treatment,
    ) -> Result<(), String> {
        // The older spellings of `sslmode` never override it.
        let is_alias = matches!(name, "ssl" | "requiressl");
        let (name, value) = match (name, value) {
            (_, "true" | "1") if is_alias => ("sslmode", "require"),
            (_, "false" | "0") if is_alias => ("sslmode", "prefer"),
            _ if is_alias => ("sslmode", value),
            other => other,
        };

        // Within the URL, the last value wins. An empty one only hides the variable, except for these.
        let needs_value = matches!(name, "user" | "password" | "sslmode" | "channel_binding");
        let yields = origin.is_some() || value.is_empty() || is_alias;
        if yields && self.given.contains_key(name) || needs_value && value.is_empty() {
            return Ok(());
        }

        let label = origin.as_deref().unwrap_or(name);
        let is_met =
            |met: &[&str]| value.is_empty() || met.iter().any(|it| it.eq_ignore_ascii_case(value));
        match treatment {
            Treatment::Logged(met) if !is_met(met) => {
                self.ignored
                    .push(format!("{label} is not supported, and is ignored"));
            }
            Treatment::Refused(met) if !is_met(met) => {
                // A setting without any accepted value may be a secret.
                let why = match met {
                    [] => "is not supported, and ignoring it would be unsafe".to_owned(),
                    _ => format!("is {value:?}; expected one of {}", met.join(", ")),
                };
                let or = origin
                    .as_ref()
                    .map(|_| format!(", or add an empty {name}= to the URL"));
                return Err(format!(
                    "{label} {why}; to connect without it, remove it{}",
                    or.unwrap_or_default()
                ));
            }
            _ => {}
        }

        let value = value.to_owned();
        self.given.insert(name.to_owned(), Given { value, origin });
        Ok(())
    }

    pub(super) fn get(&self, name: &str) -> Option<&str> {
        Some(&*self.given.get(name)?.value).filter(|value| !value.is_empty())
    }

    /// Where a parameter comes from, unless that is the URL.
    pub(super) fn origin(&self, name: &str) -> Option<&str> {
        self.given.get(name)?.origin.as_deref()
    }

    pub(super) fn in_url(&self, name: &str) -> Option<&str> {
        self.get(name).filter(|_| self.origin(name).is_none())
    }

    /// Adds the origins of `names` to an error, because its reader would look only at the URL.
    pub(super) fn blame(&self, names: &[&str], error: String) -> String {
        let origins: Vec<&str> = names.iter().filter_map(|it| self.origin(it)).collect();
        if origins.is_empty() {
            error
        } else {
            format!("{error} (see {})", origins.join(", "))
        }
    }

    /// Drops a parameter unless it comes from the URL.
    pub(super) fn overrule(&mut self, name: &str, why: &str) {
        if let Some(origin) = self.origin(name) {
            self.ignored
                .push(format!("{origin} is ignored, because {why}"));
            self.given.remove(name);
        }
    }

    pub(super) fn choice<T: Copy>(
        &self,
        name: &str,
        choices: &[(&str, T)],
    ) -> Result<Option<T>, String> {
        let names: Vec<&str> = choices.iter().map(|&(known, _)| known).collect();
        let find = |text: &str| Some(choices.iter().find(|(known, _)| *known == text)?.1);
        self.parse(name, &format!("one of {}", names.join(", ")), find)
    }

    /// As in libpq, a negative number is the same as zero.
    pub(super) fn number(&self, name: &str) -> Result<Option<u32>, String> {
        let parse = |text: &str| Some(text.trim().parse::<i32>().ok()?.max(0).cast_unsigned());
        self.parse(name, "an integer", parse)
    }

    fn parse<T>(
        &self,
        name: &str,
        expected: &str,
        parse: impl Fn(&str) -> Option<T>,
    ) -> Result<Option<T>, String> {
        let label = self.origin(name).unwrap_or(name);
        let parse = |text| parse(text).ok_or(format!("{label} is {text:?}; expected {expected}"));
        self.get(name).map(parse).transpose()
    }
}

fn unknown(name: &str) -> String {
    let used = TABLE.iter().filter(|row| matches!(row.2, Treatment::Used));
    let used: Vec<&str> = used.map(|row| row.0).filter(|it| !it.is_empty()).collect();
    format!("unsupported parameter {name}; use only {}", used.join(", "))
}

fn host_and_port(server: &str) -> (&str, &str) {
    let split = server.rsplit_once(':').filter(|_| !server.ends_with(']'));
    split.unwrap_or((server, ""))
}
