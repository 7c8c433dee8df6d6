//! `rebalanser servers`: lists and removes the servers of an embedded log.

use std::process::ExitCode;

use registry::log::{Log, Server};
use registry::{Error, Refusal};
use serde_json::{Value, json};

use crate::arguments::{Servers, ServersCommand};
use crate::{Failure, out};

pub(crate) async fn servers(servers: &Servers, json: bool) -> Result<ExitCode, Failure> {
    if !servers.registry.starts_with("log") {
        return Err(Failure::input(
            "`servers` manages only the embedded log; specify --registry \
                 log://HOST:PORT,…, or use the tools of etcd or ZooKeeper",
        ));
    }
    let log =
        registry::open_log(&servers.registry, &servers.tls.files()).map_err(Failure::input)?;
    match &servers.command {
        None | Some(ServersCommand::List) => list(&log, json).await,
        Some(ServersCommand::Remove { address }) => remove(&log, address, json).await,
    }
}

/// The exit status is 1 if the log has no quorum.
async fn list(log: &Log, json: bool) -> Result<ExitCode, Failure> {
    let servers = log.servers().await.map_err(Failure::other)?;
    if json {
        out::json(&document(&servers));
    } else {
        let word = |is: bool| if is { "yes" } else { "no" };
        let row = |it: &Server| {
            [
                &it.address,
                role(it),
                word(it.is_leader),
                word(it.is_reachable),
            ]
            .map(str::to_owned)
        };
        let rows: Vec<_> = servers.iter().map(row).collect();
        out::table(["ADDRESS", "ROLE", "LEADER", "REACHABLE"], &rows);
    }

    match servers.iter().find(|server| server.is_leader) {
        Some(_) => Ok(ExitCode::SUCCESS),
        None => Err(Failure::other(
            "the log has no leader; start a majority of its voters",
        )),
    }
}

const fn role(server: &Server) -> &'static str {
    if server.is_voter { "voter" } else { "learner" }
}

fn document(servers: &[Server]) -> Value {
    let describe = |server: &Server| {
        json!({
            "address": server.address,
            "role": role(server),
            "leader": server.is_leader,
            "reachable": server.is_reachable,
        })
    };
    let leader = servers.iter().find(|server| server.is_leader);
    let all: Vec<Value> = servers.iter().map(describe).collect();
    json!({ "leader": leader.map(|it| &it.address), "servers": all })
}

async fn remove(log: &Log, address: &str, json: bool) -> Result<ExitCode, Failure> {
    log.remove_server(address)
        .await
        .map_err(|error| match error {
            Error::Refused(Refusal::Invalid(why)) => Failure::input(out::plain(&why)),
            Error::Refused(refusal) => Failure::other(refusal),
            unknown @ Error::Unknown(_) => {
                Failure::other(format!("{unknown}; check with `rebalanser servers`"))
            }
        })?;
    let text = format!("removed {address}; stop that server if it is still running");
    out::result(json, &text, &json!({ "removed": address }));
    Ok(ExitCode::SUCCESS)
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use registry::log::{Member, Settings};

    use super::*;
    use crate::arguments::{Arguments, Command};

    #[tokio::test]
    async fn servers_are_listed_and_a_wrong_removal_is_a_usage_error() {
        let folder = tempfile::tempdir().unwrap();
        let settings = Settings {
            listen: "127.0.0.1:0".to_owned(),
            join: Vec::new(),
            folder: folder.path().to_owned(),
        };
        let member = Member::start(settings).await.unwrap();
        let address = member.address().to_string();
        let listed = Log::new([address.clone()]).servers().await.unwrap();
        let server =
            json!({ "address": address, "role": "voter", "leader": true, "reachable": true });
        assert_eq!(
            document(&listed),
            json!({ "leader": address, "servers": [server] })
        );
        let line = format!("rebalanser servers remove other:1 --registry log://{address}");
        let Command::Servers(arguments) = Arguments::parse_from(line.split(' ')).command else {
            panic!("{line}");
        };
        let failure = servers(&arguments, false).await.unwrap_err();
        assert!(
            failure.code == 2 && failure.text.contains(&address),
            "{failure:?}"
        );
    }
}
