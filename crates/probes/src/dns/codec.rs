//! The stored form of the `dns` probe.

use base::wire::{DecodeError, Reader, Writer};
use health::codec::put_flag;
use net::options::{family_number, get_family};
use net::tls::options::{get_tls, put_tls};

use super::{Dns, Transport};

const TRANSPORTS: [Transport; 3] = [Transport::Udp, Transport::Tcp, Transport::Tls];

pub(super) fn encode(w: &mut Writer, dns: &Dns) {
    w.field_bytes(1, dns.name.as_bytes());
    w.field_bytes(2, dns.kind.as_bytes());
    if let Some(server) = &dns.server {
        w.field_bytes(3, server.as_bytes());
    }
    let transport = TRANSPORTS.iter().position(|&t| t == dns.transport);
    w.field_number(4, transport.expect("every transport is listed") as u64);
    w.field(5, |w| put_tls(w, &dns.tls));
    w.field_number(6, u64::from(dns.code));
    put_flag(w, 7, dns.absent);
    for (tag, list) in [(8, &dns.records), (9, &dns.matches), (10, &dns.not_matches)] {
        list.iter()
            .for_each(|text| w.field_bytes(tag, text.as_bytes()));
    }
    w.field_number(11, family_number(dns.family));
}

pub(super) fn decode(mut r: Reader<'_>) -> Result<Dns, DecodeError> {
    let mut dns = Dns::query("");
    let mut lists = [Vec::new(), Vec::new(), Vec::new()];
    while let Some((tag, mut field)) = r.field()? {
        match tag {
            1 => dns.name = field.rest_text()?.into(),
            2 => dns.kind = field.rest_text()?.into(),
            3 => dns.server = Some(field.rest_text()?.into()),
            4 => {
                let value = field.number()?;
                let at = usize::try_from(value).unwrap_or(usize::MAX);
                let unknown = DecodeError::Unknown {
                    what: "transport",
                    value,
                };
                dns.transport = TRANSPORTS.get(at).copied().ok_or(unknown)?;
            }
            5 => dns.tls = get_tls(field)?,
            6 => dns.code = field.small("code")?,
            7 => dns.absent = true,
            8 => lists[0].push(field.rest_text()?.into()),
            9 => lists[1].push(field.rest_text()?.into()),
            10 => lists[2].push(field.rest_text()?.into()),
            11 => dns.family = get_family(field)?,
            _ => {}
        }
    }
    [dns.records, dns.matches, dns.not_matches] = lists.map(Into::into);
    Ok(dns)
}
