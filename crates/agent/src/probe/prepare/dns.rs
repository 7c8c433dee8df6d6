//! The `dns` probe, prepared.

use std::net::Ipv4Addr;
use std::str::FromStr;
use std::sync::Arc;

use health::{Close, Dns, Transport};
use hickory_proto::op::Query;
use hickory_proto::rr::{Name, RecordType};

use super::{Ask, Prepared, Work, patterns};
use crate::probe::Guard;
use crate::probe::connect::{Endpoint, Host};
use crate::probe::dns::AskDns;
use crate::probe::expect::Pattern;
use crate::probe::tls::Speech;

impl Work<'_> {
    pub(super) fn dns(&mut self, dns: &Dns, guard: Option<Arc<Guard>>) -> Option<Prepared> {
        let question = self.question(dns);
        let port = match dns.transport {
            Transport::Udp | Transport::Tcp => 53,
            Transport::Tls => 853,
        };
        let endpoint = match &dns.server {
            Some(server) => self.endpoint(server, Some(port))?,
            // What resolv.conf(5) says of a machine that names none.
            None => Endpoint {
                host: Host::Ip(Ipv4Addr::LOCALHOST.into()),
                port,
            },
        };
        let secure = match dns.transport {
            Transport::Tls => Some(self.secure(&dns.tls, &endpoint.host, None, Speech::Own)?),
            Transport::Udp | Transport::Tcp => None,
        };
        let records = dns.records.iter().filter_map(|text| self.expanded(text));
        let records = records.collect();
        let ask = AskDns {
            question: question?,
            has_server: dns.server.is_some(),
            transport: dns.transport,
            code: dns.code,
            absent: dns.absent,
            records,
            matches: self.each_pattern(&dns.matches),
            not_matches: self.each_pattern(&dns.not_matches),
        };
        Some(Prepared {
            endpoint,
            family: dns.family,
            close: Close::Reset,
            starts_secure: secure.is_some(),
            secure: secure.map(Box::new),
            guard,
            proxy: None,
            names: None,
            secrets: None,
            ask: Ask::Dns(Box::new(ask)),
        })
    }

    fn question(&mut self, dns: &Dns) -> Option<Query> {
        let name = self.expanded(&dns.name)?;
        let (Ok(mut name), Ok(kind)) = (Name::from_utf8(name), RecordType::from_str(&dns.kind))
        else {
            self.fault(format!(
                "nobody can be asked for {} {:?}",
                dns.kind, dns.name
            ));
            return None;
        };
        name.set_fqdn(true);
        Some(Query::query(name, kind))
    }

    fn each_pattern(&mut self, written: &[Box<str>]) -> Box<[Pattern]> {
        let mut compiled = Vec::with_capacity(written.len());
        for text in written {
            let pattern = patterns(self.shared).whole(text, &self.expander());
            match pattern {
                Ok(pattern) => compiled.push(pattern),
                Err(fault) => self.fault(fault),
            }
        }
        compiled.into()
    }
}
