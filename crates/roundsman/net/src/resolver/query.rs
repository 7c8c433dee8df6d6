//! Record lookups for service discovery, through the system's name servers.

use std::str::FromStr;
use std::time::Duration;

use hickory_proto::op::{Query, ResponseCode};
use hickory_proto::rr::{Name, RData, RecordType};
use tokio::time::timeout;

use super::Resolver;
use super::exchange::exchange;

/// The target of a DNS record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// A name or an address.
    pub host: String,
    /// Only SRV records have one.
    pub port: Option<u16>,
}

/// Looks up records without caching them.
#[derive(Default)]
pub struct RecordResolver {
    names: Resolver,
}

impl RecordResolver {
    /// Returns the records of `name`, using the search list. A nonexistent name has none.
    ///
    /// # Errors
    /// If no candidate of the search list exists and one of them got no usable response.
    pub async fn query(
        &self,
        name: &str,
        kind: &str,
        patience: Duration,
    ) -> Result<Vec<Record>, String> {
        let kind = RecordType::from_str(kind).map_err(|error| error.to_string())?;
        let mut result = Ok(Vec::new());
        for name in self.names.full_names(name) {
            let mut name = Name::from_utf8(name).map_err(|error| error.to_string())?;
            name.set_fqdn(true);
            // As in Prometheus, a broken search domain does not hide the remaining candidates.
            match self.look_up(Query::query(name, kind), patience).await {
                Ok(Some(records)) => return Ok(records),
                Ok(None) => {}
                Err(error) => result = Err(error),
            }
        }
        result
    }

    /// The first usable response; `None` if the name does not exist.
    async fn look_up(
        &self,
        question: Query,
        patience: Duration,
    ) -> Result<Option<Vec<Record>>, String> {
        let servers = self.names.servers();
        let share = patience / u32::try_from(servers.len().max(1)).unwrap_or(u32::MAX);
        let mut failure = "no name server is configured".to_owned();

        for server in servers {
            let answer = match timeout(share, exchange(server, &question, false)).await {
                Ok(Ok(answer)) => answer,
                Ok(Err(error)) => {
                    failure = format!("{server}: {error}");
                    continue;
                }
                Err(_) => {
                    failure = format!("no response from {server}");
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
                code => failure = format!("{server}: {code}"),
            }
        }
        Err(failure)
    }
}

fn read(data: &RData) -> Option<Record> {
    let record = |host: String, port| Some(Record { host, port });
    match data {
        RData::A(ip) => record(ip.0.to_string(), None),
        RData::AAAA(ip) => record(ip.0.to_string(), None),
        RData::SRV(srv) => record(srv.target.to_ascii(), Some(srv.port)),
        RData::MX(mx) => record(mx.exchange.to_ascii(), None),
        RData::NS(ns) => record(ns.0.to_ascii(), None),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::super::fake::{Behavior, FakeDns};
    use super::*;

    #[tokio::test]
    async fn a_failing_search_domain_is_an_error_only_if_no_candidate_exists() {
        let dns = FakeDns::with_records(&[("web.", &["10.0.0.1"])]);
        dns.write("resolv.conf", "search old.test\nnameserver 127.0.0.1\n");
        dns.set(0, "web.old.test.", Behavior::Fail);
        dns.set(0, "db.old.test.", Behavior::Fail);
        let resolver = RecordResolver { names: dns.names() };
        let query = |name| resolver.query(name, "A", Duration::from_secs(30));
        assert_eq!(query("web").await.unwrap()[0].host, "10.0.0.1");
        assert!(query("db").await.is_err());
        assert_eq!(query("mail").await, Ok(Vec::new()));
    }
}
