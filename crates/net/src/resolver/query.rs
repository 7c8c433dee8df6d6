//! Records of a name, as the machine's own name servers know them.
//!
//! Does not know what they are for.

use std::str::FromStr;
use std::time::Duration;

use hickory_proto::op::{Query, ResponseCode};
use hickory_proto::rr::{Name, RData, RecordType};
use tokio::time::timeout;

use super::Names;
use super::exchange::exchange;

/// Where a record leads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// A name or an address.
    pub host: String,
    /// Only SRV records have one.
    pub port: Option<u16>,
}

/// Who asks.
#[derive(Default)]
pub struct Question {
    names: Names,
}

impl Question {
    /// The records of `name`, completed as the machine does; none where there is no such name.
    ///
    /// # Errors
    /// When no name server could tell.
    pub async fn ask(
        &self,
        name: &str,
        kind: &str,
        patience: Duration,
    ) -> Result<Vec<Record>, String> {
        let kind = RecordType::from_str(kind).map_err(|error| error.to_string())?;
        for name in self.names.full_names(name) {
            let mut name = Name::from_utf8(name).map_err(|error| error.to_string())?;
            name.set_fqdn(true);
            if let Some(records) = self.look_up(Query::query(name, kind), patience).await? {
                return Ok(records);
            }
        }
        Ok(Vec::new())
    }

    /// What the first server says that can tell; `None` where there is no such name.
    async fn look_up(
        &self,
        question: Query,
        patience: Duration,
    ) -> Result<Option<Vec<Record>>, String> {
        let servers = self.names.servers();
        let share = patience / u32::try_from(servers.len().max(1)).unwrap_or(u32::MAX);
        let mut trouble = "this machine names no server to ask".to_owned();
        for server in servers {
            let answer = match timeout(share, exchange(server, &question, false)).await {
                Ok(Ok(answer)) => answer,
                Ok(Err(error)) => {
                    trouble = format!("{server}: {error}");
                    continue;
                }
                Err(_) => {
                    trouble = format!("no answer from {server}");
                    continue;
                }
            };
            match answer.metadata.response_code {
                ResponseCode::NXDomain => return Ok(None),
                ResponseCode::NoError => {
                    let records = answer.answers.iter();
                    let records = records.filter_map(|record| read(&record.data));
                    return Ok(Some(records.collect()));
                }
                code => trouble = format!("{server}: {code}"),
            }
        }
        Err(trouble)
    }
}

fn read(data: &RData) -> Option<Record> {
    let record = |host: String, port| Some(Record { host, port });
    match data {
        RData::A(ip) => record(ip.0.to_string(), None),
        RData::AAAA(ip) => record(ip.0.to_string(), None),
        RData::SRV(srv) => record(srv.target.to_string(), Some(srv.port)),
        RData::MX(mx) => record(mx.exchange.to_string(), None),
        RData::NS(ns) => record(ns.0.to_string(), None),
        _ => None,
    }
}
