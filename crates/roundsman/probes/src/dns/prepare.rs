//! Prepares the query and patterns of a `dns` probe.

use std::net::Ipv4Addr;

use hickory_proto::op::Query;
use hickory_proto::rr::Name;
use net::{Alpn, ConnectOptions, Endpoint, Host};

use super::records::type_named;
use super::run::PreparedDns;
use super::{Dns, Transport};
use crate::{Pattern, Preparer};

impl Preparer<'_> {
    pub(super) fn dns(&mut self, dns: &Dns) -> Option<(ConnectOptions, Box<PreparedDns>)> {
        let question = self.question(dns);
        let port = match dns.transport {
            Transport::Udp | Transport::Tcp => 53,
            Transport::Tls => 853,
        };
        let endpoint = match &dns.server {
            Some(server) => self.endpoint(server, Some(port))?,
            // The default of resolv.conf(5) if it lists no server.
            None => Endpoint {
                host: Host::Ip(Ipv4Addr::LOCALHOST.into()),
                port,
            },
        };

        let tls = (dns.transport == Transport::Tls).then_some((&dns.tls, None, Alpn::None));
        let options = self.options(endpoint, dns.family, tls)?;

        dns.records.iter().for_each(|it| self.hide_variables(it));
        let records = dns.records.iter().filter_map(|text| self.expanded(text));
        let records = records.collect();
        let prepared = PreparedDns {
            question: question?,
            has_server: dns.server.is_some(),
            transport: dns.transport,
            code: dns.code,
            absent: dns.absent,
            records,
            matches: self.each_pattern(&dns.matches),
            not_matches: self.each_pattern(&dns.not_matches),
        };
        Some((options, Box::new(prepared)))
    }

    fn question(&mut self, dns: &Dns) -> Option<Query> {
        let name = self.expanded(&dns.name)?;
        let (Ok(mut name), Some(kind)) = (Name::from_utf8(name), type_named(&dns.kind)) else {
            return self.fail(format!("invalid DNS query: {} {:?}", dns.kind, dns.name));
        };
        name.set_fqdn(true);
        Some(Query::query(name, kind))
    }

    fn each_pattern(&mut self, written: &[Box<str>]) -> Box<[Pattern]> {
        written.iter().filter_map(|it| self.pattern(it)).collect()
    }
}
