//! Connection options that probes share, with their config keys and stored form.

use std::net::{IpAddr, SocketAddr};

use base::wire::{DecodeError, Reader};
use config_reader::{Decoder, Fields, Object, choice_name, put_if};

/// The values of `ip`, in the order of their stored numbers.
pub const FAMILIES: [(&str, Family); 5] = [
    ("any", Family::Any),
    ("prefer_ipv4", Family::PreferV4),
    ("prefer_ipv6", Family::PreferV6),
    ("ipv4", Family::OnlyV4),
    ("ipv6", Family::OnlyV6),
];

pub(crate) const CLOSES: [(&str, Close); 2] = [("reset", Close::Reset), ("fin", Close::Fin)];

/// The value of `ip`.
pub fn family(decoder: &mut Decoder<'_>, fields: &mut Fields<'_>) -> Family {
    fields
        .read(decoder, "ip", |r, k, n| r.choice(k, n, &FAMILIES))
        .unwrap_or_default()
}

pub fn close(decoder: &mut Decoder<'_>, fields: &mut Fields<'_>) -> Close {
    fields
        .read(decoder, "close", |r, k, n| r.choice(k, n, &CLOSES))
        .unwrap_or_default()
}

/// Exports `ip` and `close` unless they have their defaults.
pub fn put_connection(out: &mut Object, family: Family, close: Close) {
    put_if(out, "ip", choice_name(&FAMILIES, family), "any");
    put_if(out, "close", choice_name(&CLOSES, close), "reset");
}

/// Parses the address of a name server, and whether it is queried only over TCP.
pub fn resolver(text: &str) -> Result<(SocketAddr, bool), String> {
    let by_tcp = text.strip_prefix("tcp://");
    let place = by_tcp
        .or_else(|| text.strip_prefix("udp://"))
        .unwrap_or(text);
    let bare = place.trim_matches(['[', ']']).parse::<IpAddr>();
    let address = bare
        .map(|ip| SocketAddr::new(ip, 53))
        .or_else(|_| place.parse());
    match address {
        Ok(address) if address.port() != 0 => Ok((address, by_tcp.is_some())),
        _ => Err(
            "expected the IP address of a name server, such as 10.0.0.53 or \
                 tcp://10.0.0.53:5353"
                .to_owned(),
        ),
    }
}

/// How a connection is closed after the response.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Close {
    /// With a reset, which is cheapest and avoids TIME_WAIT on both sides.
    #[default]
    Reset,
    /// With a normal shutdown.
    Fin,
}

/// Which addresses of a name are used.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Family {
    /// Both families, IPv4 first.
    #[default]
    Any,
    PreferV4,
    PreferV6,
    OnlyV4,
    OnlyV6,
}

/// The stored number of `value`, which is its position in `choices`.
pub fn choice_number<T: PartialEq>(choices: &[(&str, T)], value: T) -> u64 {
    let at = choices.iter().position(|(_, it)| *it == value);
    at.expect("the table names every value") as u64
}

/// The inverse of [`choice_number`]. `what` names the setting in the error.
pub fn get_choice<T: Copy>(
    r: &mut Reader<'_>,
    what: &'static str,
    choices: &[(&str, T)],
) -> Result<T, DecodeError> {
    let value = r.number()?;
    let known = usize::try_from(value).ok().and_then(|at| choices.get(at));
    Ok(known.ok_or(DecodeError::Unknown { what, value })?.1)
}

pub fn get_family(mut r: Reader<'_>) -> Result<Family, DecodeError> {
    get_choice(&mut r, "address family", &FAMILIES)
}
