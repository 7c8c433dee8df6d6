//! The `tcp` and `tls` probes, prepared.

use std::sync::Arc;

use health::{Close, Tcp};

use super::{Ask, AskTcp, Prepared, Work};
use crate::probe::Guard;
use crate::probe::tls::Speech;

/// Where TLS is spoken unless said otherwise.
const HTTPS: u16 = 443;

impl Work<'_> {
    pub(super) fn tcp(&mut self, tcp: &Tcp, guard: Option<Arc<Guard>>) -> Option<Prepared> {
        let port = tcp.tls.as_ref().map(|_| HTTPS);
        let endpoint = self.endpoint(&tcp.address, port);
        let lines = tcp.dialogue.iter().filter_map(|step| self.line(step));
        let lines = lines.collect();
        let endpoint = endpoint?;
        let secure = match &tcp.tls {
            Some(tls) => Some(self.secure(tls, &endpoint.host, tcp.cert_valid_for, Speech::Own)?),
            None => None,
        };
        Some(Prepared {
            endpoint,
            family: tcp.family,
            // Servers that are asked for TLS note whoever leaves with a reset.
            close: match tcp.starttls {
                Some(_) => Close::Fin,
                None => tcp.close,
            },
            starts_secure: secure.is_some(),
            secure: secure.map(Box::new),
            guard,
            proxy: None,
            names: None,
            secrets: None,
            ask: Ask::Tcp(Box::new(AskTcp {
                starttls: tcp.starttls,
                lines,
            })),
        })
    }
}
