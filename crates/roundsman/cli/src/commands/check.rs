//! `check`: runs a probe once and prints the duration of each phase.

use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use base::Wall;
use clap::Args;
use config::address;
use health::{CheckResult, Definition, Locations, Outcome, Phase};
use net::guard::Trust;
use net::text::{rfc3339, rfc3339_seconds};
use probes::Probe;
use probes::docker::Daemons;
use probes::profile::Profile;
use probes::{Shared, prepare, probe_once};
use serde_json::{Value, json};

use crate::failure::Failure;
use crate::options::DockerFlag;
use crate::out;
use crate::table::{millis, now, pad, plain, span};

#[derive(Debug, Args)]
pub(crate) struct Check {
    #[arg(value_name = "ADDRESS | CONFIG NAME", required = true, num_args = 1.., help = check_input_help())]
    what: Vec<String>,

    /// Timeout for the check of an address. Targets from a config file use their configured timeout
    #[arg(long, value_name = "DURATION", default_value = "2s", value_parser = config_reader::parse_duration)]
    timeout: Duration,

    /// Print JSON: one result for an address, or {"items": […]} for targets from a config file
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    docker: DockerFlag,
}

/// Built at run time so that it lists the schemes of every registered probe kind.
fn check_input_help() -> String {
    format!(
        "An address, or a config file followed by the names of the targets to check. An address is a host name \
         for HTTPS, HOST:PORT for TCP, an IP address for a ping, or a URL that starts with {}",
        Probe::schemes()
    )
}

/// Runs each check once. The exit status is 0 if all passed.
pub(crate) fn check(check: &Check) -> Result<ExitCode, Failure> {
    let (first, names) = check.what.split_first().expect("clap requires one value");
    let url = url_of(first, names);
    let mut daemons = Daemons::default();
    let targets = if let Some(url) = &url {
        if let Some(second) = names.first() {
            let text =
                format!("unexpected argument '{second}': only one URL can be checked at a time");
            return Err(Failure::Input(text));
        }
        vec![Arc::new(from_url(url, check.timeout)?)]
    } else {
        from_config(Path::new(first), names, &mut daemons)?
    };

    daemons.extend(&check.docker.daemons());
    let results = probe_all(&targets, &daemons)?;

    if check.json {
        let mut items: Vec<Value> = results.iter().map(Checked::document).collect();
        if url.is_some() {
            out::json(&items.pop());
        } else {
            out::json(&json!({ "items": items }));
        }
    } else {
        for result in &results {
            result.lines().iter().for_each(out::print_line);
        }
    }

    let passed = |result: &Checked| result.outcome.result == CheckResult::Passed;
    Ok(ExitCode::from(u8::from(!results.iter().all(passed))))
}

/// The URL to check, unless `first` means a config file. An address is completed as `add` completes it.
fn url_of(first: &str, names: &[String]) -> Option<String> {
    if first.contains("://") {
        return Some(first.to_owned());
    }
    if !names.is_empty() || Path::new(first).exists() || !is_address(first) {
        return None;
    }

    match address::kind(first)? {
        "http" => Some(address::complete("http", first)),
        scheme => Some(format!("{scheme}://{first}")),
    }
}

/// The endings of files and directories that are not also top-level domains.
const FILE_SUFFIXES: [&str; 7] = [".json", ".conf", ".cfg", ".toml", ".txt", ".bak", ".d"];

/// Whether `given` looks like an address, and not like a mistyped file or the name of a target.
fn is_address(given: &str) -> bool {
    let host = given.split('/').next().unwrap_or(given);
    let is_host = host.contains(['.', ':']) || host == "localhost";

    // The path of an address often ends in ".json", as in "example.org/health.json".
    let is_yaml = given.ends_with(".yaml") || given.ends_with(".yml");
    let is_config = is_yaml || FILE_SUFFIXES.iter().any(|suffix| host.ends_with(suffix));
    let is_path = given.starts_with(['.', '~']) || Path::new(host).is_dir();

    is_host && !is_config && !is_path
}

fn from_url(url: &str, timeout: Duration) -> Result<Definition, Failure> {
    // The URL appears in output and logs, so credentials are redacted.
    let shown = health::redact::url(url);
    let refuse = |text: String| Err(Failure::Input(text));
    let probe =
        Probe::from_url(url).map_err(|error| Failure::Input(format!("{shown}: {error}")))?;
    if timeout.is_zero() || timeout > Definition::INTERVAL_MAX {
        return refuse("--timeout must be greater than zero and at most 24h".to_owned());
    }
    Ok(Definition {
        interval: timeout.max(Definition::INTERVAL_MIN),
        timeout,
        confirm: 0,
        ..Definition::new(&shown, probe.spec())
    })
}

/// The named targets. The file's daemons are added to `daemons`.
fn from_config(
    path: &Path,
    names: &[String],
    daemons: &mut Daemons,
) -> Result<Vec<Arc<Definition>>, Failure> {
    if names.is_empty() && !path.exists() {
        return Err(Failure::Input(neither(&path.display().to_string())));
    }

    let config = config::load(path).map_err(Failure::Config)?;
    daemons.extend(&config.node.docker);

    let shown = path.display();
    if names.is_empty() {
        let text =
            format!("no target specified; name at least one target from {shown}, or specify a URL");
        return Err(Failure::Input(text));
    }

    let find = |name: &String| {
        let found = config
            .targets
            .iter()
            .find(|it| *it.name == **name || it.title() == name);
        found.cloned().ok_or_else(|| {
            let known = config.targets.iter().map(|target| target.title());
            let near = nearest(name, known);
            let hint = if near.is_empty() {
                String::new()
            } else {
                format!("; did you mean {}?", near.join(" or "))
            };
            Failure::Input(plain(&format!("no target '{name}' in {shown}{hint}")))
        })
    };
    names.iter().map(find).collect()
}

/// The error for an argument that is neither an address nor an existing file.
fn neither(given: &str) -> String {
    let given = plain(given);
    // The user may have meant a host name or a target name.
    format!(
        "'{given}' is neither an address nor a config file; use `roundsman check https://{given}` to check a server, \
         `roundsman check CONFIG {given}` to check a configured target, \
         or `roundsman explain {given}` to query a running node"
    )
}

/// Returns up to three known names that are similar to `name`, best match first.
fn nearest<'a>(name: &str, known: impl Iterator<Item = &'a str>) -> Vec<String> {
    let mut scored: Vec<(f64, &str)> = known
        .map(|candidate| (strsim::jaro_winkler(name, candidate), candidate))
        .filter(|(score, _)| *score > 0.75)
        .collect();
    scored.sort_by(|a, b| b.0.total_cmp(&a.0));
    let best = scored.into_iter().take(3);
    best.map(|(_, candidate)| format!("'{candidate}'"))
        .collect()
}

/// The runtime for probes that the CLI runs itself.
pub(crate) fn runtime() -> Result<tokio::runtime::Runtime, Failure> {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = builder.enable_all().build();
    runtime.map_err(|error| Failure::Other(format!("cannot start the async runtime: {error}")))
}

fn probe_all(targets: &[Arc<Definition>], daemons: &Daemons) -> Result<Vec<Checked>, Failure> {
    runtime()?.block_on(async {
        let shared = Shared::new();
        // Allowing `exec` probes grants nothing: the user could run the program directly.
        shared.allow_programs(true);
        shared.set_daemons(daemons);
        let mut results = Vec::new();
        for target in targets {
            let prepared = prepare(target, Trust::File, &shared)
                .map_err(|error| Failure::Input(format!("{}: {error}", target.name)))?;
            let at = now();
            let outcome = probe_once(&prepared, &shared, target.timeout).await;
            results.push(Checked {
                target: Arc::clone(&target.name),
                title: target.title().into(),
                from: target.from.clone(),
                is_timed: Profile::of_tag(target.probe.tag()).is_some_and(|kind| kind.is_timed),
                at,
                outcome,
            });
        }
        Ok(results)
    })
}

struct Checked {
    target: Arc<str>,
    title: Box<str>,
    from: Option<Locations>,
    /// A `domain` check has no phases, because it does not contact the target.
    is_timed: bool,
    at: Wall,
    outcome: Outcome,
}

impl Checked {
    /// The result's name and, unless the check passed, the reason.
    fn summary(&self) -> (&'static str, Option<String>) {
        match self.outcome.result {
            CheckResult::Passed => ("passed", None),
            CheckResult::Failed(reason) => ("failed", Some(reason.description())),
            CheckResult::Inconclusive(inconclusive) => {
                ("inconclusive", Some(inconclusive.description().to_owned()))
            }
        }
    }

    fn lines(&self) -> Vec<String> {
        let outcome = &self.outcome;
        let phases = &self.outcome.phases;
        let (result, why) = self.summary();
        let why = why.map_or_else(String::new, |why| format!(": {why}"));
        let detail = outcome.detail.as_deref();
        let detail = detail.map_or_else(String::new, |detail| format!(" ({detail})"));
        let took = if self.is_timed {
            format!(" in {}", millis(in_millis(phases.total())))
        } else {
            String::new()
        };
        let mut lines = vec![plain(&format!(
            "{} {result}{why}{detail}{took}",
            self.title
        ))];

        for phase in Phase::ALL.into_iter().filter(|_| self.is_timed) {
            let time = phases.get(phase);
            let time = if time.is_zero() {
                "-".to_owned()
            } else {
                millis(in_millis(time))
            };
            lines.push(format!("  {} {time:>9}", pad(phase.name(), 11)));
        }

        let tls = outcome.tls_fallback.as_ref();
        let fallback = tls.map(|tls| format!("OpenSSL, {}, {}", tls.version, tls.cipher));
        let from = self.from.as_ref().map(|from| {
            if let Some(node) = from.node() {
                return format!("this machine (node {node} checks it)");
            }
            let zones = from
                .named()
                .map_or_else(|| "every zone".to_owned(), |it| it.join(", "));
            format!("this machine (nodes check it from {zones})")
        });
        let extra = [
            ("address", outcome.address.map(|ip| ip.to_string())),
            ("status", outcome.http_status.map(|code| code.to_string())),
            ("certificate", outcome.cert_expiry.map(expiry)),
            ("domain", outcome.domain_expiry.map(expiry)),
            ("fallback", fallback),
            ("from", from),
        ];
        for (title, value) in extra {
            lines.extend(value.map(|value| format!("  {} {value}", pad(title, 11))));
        }
        lines
    }

    fn document(&self) -> Value {
        let Outcome { result, phases, .. } = &self.outcome;
        let phases_ms: serde_json::Map<String, Value> = Phase::ALL
            .into_iter()
            .map(|phase| {
                let ms = in_millis(phases.get(phase));
                (phase.name().to_owned(), json!(ms))
            })
            .collect();
        let reason = health::text::result_code(*result);
        json!({
            "target": &*self.target,
            "at": rfc3339(self.at),
            "result": self.summary().0,
            "reason": reason,
            "detail": self.outcome.detail.as_deref(),
            "latency_ms": in_millis(phases.total()),
            "phases_ms": phases_ms,
            "address": self.outcome.address.map(|address| address.to_string()),
            "http_status": self.outcome.http_status,
            "cert_expires": self.outcome.cert_expiry.map(rfc3339_seconds),
            "domain_expires": self.outcome.domain_expiry.map(rfc3339_seconds),
            "tls_fallback": self.outcome.tls_fallback.as_ref().map(|tls| json!({"version": tls.version, "cipher": tls.cipher})),
        })
    }
}

/// Converts with microsecond precision, as the API does.
fn in_millis(span: Duration) -> f64 {
    span.as_micros() as f64 / 1e3
}

/// "expires 2026-12-01T00:00:00Z, in 23d4h".
fn expiry(wall: Wall) -> String {
    let when = rfc3339_seconds(wall);
    let left = wall.0.saturating_sub(now().0);
    let distance = span(Duration::from_millis(left.unsigned_abs()));
    if left >= 0 {
        format!("expires {when}, in {distance}")
    } else {
        format!("expired {when}, {distance} ago")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_misspelt_name_finds_its_nearest() {
        let known = ["shop", "shop-eu", "database"];
        let near = nearest("shpo", known.into_iter());
        assert_eq!(near.first().map(String::as_str), Some("'shop'"));
        assert!(nearest("zzz", known.into_iter()).is_empty());
    }

    #[test]
    fn an_incomplete_url_is_rejected_with_the_expected_form() {
        let refused = |url| match from_url(url, Duration::from_secs(1)) {
            Err(Failure::Input(text)) => text,
            other => panic!("{url} gave {other:?}"),
        };
        assert!(refused("grpc://1.1.1.1").contains("grpc://HOST:PORT"));
        assert!(refused("dns://1.1.1.1").ends_with("expected dns://SERVER/NAME or dns://NAME"));
        assert!(refused("tcp://host").contains("tcp://HOST:PORT"));
        assert!(refused("mysql://host").contains("mysql://USER[:PASSWORD]@HOST"));
        assert!(refused("ftp://host").contains("use http://"));
        assert!(!refused("ftp://me:hunter2@host").contains("hunter2"));
    }

    #[test]
    fn ping_is_another_scheme_of_icmp() {
        let [ping, icmp] = ["ping://127.0.0.1", "icmp://127.0.0.1"]
            .map(|url| from_url(url, Duration::from_secs(1)).unwrap());
        assert_eq!(ping.probe, icmp.probe);
    }

    #[test]
    fn a_password_in_a_url_is_used_but_not_shown() {
        let url = "http://me:hunter2@127.0.0.1:9/?token=hunter2";
        let definition = from_url(url, Duration::from_secs(1)).unwrap();
        assert_eq!(Probe::of(&definition).address(), url);
        assert_eq!(&*definition.name, "http://***@127.0.0.1:9/?token=***");
    }

    #[test]
    fn an_expired_certificate_is_reported() {
        assert!(expiry(Wall(0)).starts_with("expired 1970-01-01T00:00:00Z, "));
        assert!(expiry(Wall(i64::MAX)).starts_with("expires 9999-12-31T23:59:59Z, "));
    }
}
