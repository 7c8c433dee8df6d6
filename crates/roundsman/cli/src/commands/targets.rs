//! `add` and `delete`: change the targets of a running node.

use std::time::Duration;

use api::{ImportItem, ImportOutcome, ItemSettings};
use clap::Args;
use config::address;
use config_reader::{duration_text, escape};
use serde_json::{Map, Value, json};

use crate::client::{Client, RequestError, segment};
use crate::failure::Failure;
use crate::options::pair;
use crate::out;
use crate::table::plain;

/// A slow site must not count as down.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Arguments of `add`.
#[derive(Debug, Args)]
pub(crate) struct Add {
    /// What to check: a URL, HOST:PORT for TCP, an IP address for a ping, or a host name for HTTPS
    address: String,

    /// Name of the target [default: the host and port]
    #[arg(long)]
    name: Option<String>,

    /// Time between checks, such as 30s or 5m
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = config_reader::parse_duration)]
    interval: Duration,

    /// Time until the next check after a first failure or recovery, such as 5s [default: the interval]
    #[arg(long, value_name = "DURATION", value_parser = config_reader::parse_duration)]
    retry_interval: Option<Duration>,

    /// Group of the target
    #[arg(long, value_name = "NAME")]
    group: Option<String>,

    /// Label of the target (can be repeated)
    #[arg(long, value_name = "KEY=VALUE", value_parser = pair)]
    label: Vec<(String, String)>,
}

impl Add {
    fn settings(&self) -> Result<Map<String, Value>, Failure> {
        let given = self.address.trim();
        let kind = address::kind(given).ok_or_else(|| {
            let scheme = address::split_scheme(given).0;
            Failure::Input(format!(
                "no kind of check has the scheme '{scheme}'; to check the port, use HOST:PORT"
            ))
        })?;
        let complete = address::complete(kind, given);
        let mut probe = json!({ address::key(kind, &complete): escape(&complete) });
        if address::implies_tls(kind, given) == Some(true) {
            probe["tls"] = true.into();
        }
        let labels = self.label.iter().map(|(key, value)| (key, escape(value)));
        let keys = [
            (kind, probe),
            ("interval", duration_text(self.interval).into()),
            ("timeout", duration_text(self.interval.min(TIMEOUT)).into()),
            ("labels", labels.collect()),
        ];
        let group = self.group.as_deref().map(|it| ("group", escape(it).into()));
        let retry_interval = self.retry_interval.map(duration_text);
        let retry_interval = retry_interval.map(|text| ("retry_interval", text.into()));
        let keys = keys.into_iter().chain(retry_interval).chain(group);
        Ok(keys.map(|(key, value)| (key.to_owned(), value)).collect())
    }
}

pub(crate) fn add(node: &Client, options: &Add) -> Result<(), Failure> {
    let name = (options.name.clone()).unwrap_or_else(|| address::name(options.address.trim()));
    let item = ImportItem {
        section: "targets".to_owned(),
        name: name.clone(),
        settings: ItemSettings(options.settings()?),
    };
    // Unlike a PUT request, an import never replaces a target.
    let outcome = crate::commands::import::send(node, vec![item], false)?
        .items
        .pop();
    let outcome = outcome.unwrap_or_default();
    let error = match &*outcome.outcome {
        ImportOutcome::ADDED => {
            out::print_line(plain(&format!("added '{name}' ({})", outcome.description)));
            return Ok(());
        }
        ImportOutcome::EXISTS => {
            format!("a target named '{name}' already exists; choose another name with --name")
        }
        _ => outcome.error.unwrap_or_default(),
    };
    Err(Failure::Other(plain(&error)))
}

/// A target that the node refuses to delete does not stop the others.
pub(crate) fn delete(node: &Client, names: &[String]) -> Result<(), Failure> {
    let mut refusals = Vec::new();
    for name in names {
        match node.delete(&format!("/v1/targets/{}", segment(name))) {
            Ok(_) => out::print_line(plain(&format!("deleted '{name}'"))),
            Err(RequestError::Problem {
                status: 404 | 409,
                detail,
                ..
            }) => refusals.push(detail),
            Err(other) => return Err(other.into()),
        }
    }
    if refusals.is_empty() {
        Ok(())
    } else {
        Err(Failure::Other(refusals.join("\nroundsman: ")))
    }
}
