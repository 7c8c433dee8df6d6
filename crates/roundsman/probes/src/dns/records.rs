//! Record types, and records in presentation format (RFC 1035, section 5.1).
//!
//! Users write patterns for the output of `dig` or blackbox_exporter. hickory's own text differs
//! from both, and is Base64 for DNSSEC types, so records are formatted from their wire form.

use std::net::{Ipv4Addr, Ipv6Addr};

use data_encoding::{BASE32HEX_NOPAD, HEXLOWER, HEXUPPER};
use hickory_proto::rr::{RData, Record, RecordType};
use hickory_proto::serialize::binary::{BinEncodable, BinEncoder, NameEncoding};
use net::to_base64;

/// The name, number and fields of each type. [`Formatter::field`] defines the letters. Types
/// without fields use the generic format of RFC 3597.
#[rustfmt::skip]
const TYPES: &[(&str, u16, &str)] = &[
    ("A", 1, "a"), ("NS", 2, "n"), ("MD", 3, "n"), ("MF", 4, "n"), ("CNAME", 5, "n"),
    ("SOA", 6, "nn44444"), ("MB", 7, "n"), ("MG", 8, "n"), ("MR", 9, "n"), ("NULL", 10, ""),
    ("PTR", 12, "n"), ("HINFO", 13, "ss"), ("MINFO", 14, "nn"), ("MX", 15, "2n"), ("TXT", 16, "S"),
    ("RP", 17, "nn"), ("AFSDB", 18, "2n"), ("X25", 19, "w"), ("ISDN", 20, "S"), ("RT", 21, "2n"),
    ("NSAP-PTR", 23, "n"), ("SIG", 24, "t114dd2nb"), ("KEY", 25, "211b"), ("PX", 26, "2nn"),
    ("GPOS", 27, "www"), ("AAAA", 28, "6"), ("LOC", 29, ""), ("NXT", 30, ""), ("EID", 31, "X"),
    ("NIMLOC", 32, "X"), ("SRV", 33, "222n"), ("ATMA", 34, ""), ("NAPTR", 35, "22sssn"),
    ("KX", 36, "2n"), ("CERT", 37, ""), ("DNAME", 39, "n"), ("OPT", 41, ""), ("APL", 42, ""),
    ("DS", 43, "211X"), ("SSHFP", 44, "11X"), ("IPSECKEY", 45, ""), ("RRSIG", 46, "t114dd2nb"),
    ("NSEC", 47, "nT"), ("DNSKEY", 48, "211b"), ("DHCID", 49, "b"), ("NSEC3", 50, "112zhT"),
    ("NSEC3PARAM", 51, "112z"), ("TLSA", 52, "111x"), ("SMIMEA", 53, "111x"), ("HIP", 55, ""),
    ("NINFO", 56, "S"), ("RKEY", 57, "211b"), ("TALINK", 58, "nn"), ("CDS", 59, "211X"),
    ("CDNSKEY", 60, "211b"), ("OPENPGPKEY", 61, "b"), ("CSYNC", 62, "42T"), ("ZONEMD", 63, "411x"),
    ("SVCB", 64, "2np"), ("HTTPS", 65, "2np"), ("SPF", 99, "S"), ("UINFO", 100, "s"),
    ("UID", 101, "4"), ("GID", 102, "4"), ("UNSPEC", 103, ""), ("NID", 104, ""), ("L32", 105, "2a"),
    ("L64", 106, ""), ("LP", 107, "2n"), ("EUI48", 108, ""), ("EUI64", 109, ""), ("NXNAME", 128, ""),
    ("TKEY", 249, ""), ("TSIG", 250, ""), ("IXFR", 251, ""), ("AXFR", 252, ""), ("MAILB", 253, ""),
    ("MAILA", 254, ""), ("ANY", 255, ""), ("URI", 256, "22q"), ("CAA", 257, "1wq"),
    ("AVC", 258, "S"), ("AMTRELAY", 260, ""), ("RESINFO", 261, "S"), ("TA", 32_768, "211X"),
    ("DLV", 32_769, "211X"),
];

/// The SVCB parameters, indexed by their keys (RFC 9460).
#[rustfmt::skip]
const PARAMETERS: [&str; 9] = [
    "mandatory", "alpn", "no-default-alpn", "port", "ipv4hint", "ech", "ipv6hint", "dohpath", "ohttp",
];

/// The program whose output is reproduced.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Style {
    /// blackbox_exporter and other users of the Go library miekg/dns.
    Go,
    /// `dig`, which splits long binary fields, uses upper-case hex and quotes less.
    Dig,
}

/// The type with an upper-case name such as `MX` or `TYPE65280`.
pub(crate) fn type_named(name: &str) -> Option<RecordType> {
    let known = TYPES.iter().find(|it| it.0 == name).map(|it| it.1);
    let number = known.or_else(|| name.strip_prefix("TYPE")?.parse().ok());
    number.map(RecordType::from).or_else(|| name.parse().ok())
}

fn type_name(number: u16) -> String {
    let known = TYPES.iter().find(|it| it.1 == number);
    known.map_or_else(|| format!("TYPE{number}"), |it| it.0.to_owned())
}

/// A whole record as blackbox_exporter formats it. Users' patterns depend on the tabs.
pub(crate) fn zone_line(record: &Record) -> String {
    let kind = type_name(record.record_type().into());
    let class = if kind.starts_with("TYPE") {
        format!("CLASS{}", u16::from(record.dns_class))
    } else {
        record.dns_class.to_string()
    };
    let owner = name(record.name.iter());
    let data = present(&record.data, Style::Go);
    format!("{owner}\t{}\t{class}\t{kind}\t{data}", record.ttl)
}

pub(crate) fn present(data: &RData, style: Style) -> String {
    let mut bytes = Vec::new();
    let mut encoder = BinEncoder::new(&mut bytes);
    encoder.set_name_encoding(NameEncoding::Uncompressed);
    if data.emit(&mut encoder).is_err() {
        return data.to_string();
    }
    let number = u16::from(data.record_type());
    let fields = TYPES.iter().find(|it| it.1 == number).map_or("", |it| it.2);
    let formatter = || Formatter {
        rest: &bytes,
        style,
    };
    formatter().fields(fields).unwrap_or_else(|| {
        let hex = formatter().field('x').unwrap_or_default();
        format!(r"\# {} {hex}", bytes.len())
    })
}

struct Formatter<'a> {
    rest: &'a [u8],
    style: Style,
}

impl<'a> Formatter<'a> {
    /// Returns `None` if the data does not consist of exactly these fields.
    fn fields(mut self, fields: &str) -> Option<String> {
        let mut parts: Vec<String> = fields
            .chars()
            .map(|it| self.field(it))
            .collect::<Option<_>>()?;
        parts.retain(|part| !part.is_empty());
        (self.rest.is_empty() && !parts.is_empty()).then(|| parts.join(" "))
    }

    fn field(&mut self, letter: char) -> Option<String> {
        Some(match letter {
            '1' => u8::from_be_bytes(self.array()?).to_string(),
            '2' => self.short()?.to_string(),
            '4' => u32::from_be_bytes(self.array()?).to_string(),
            'a' => Ipv4Addr::from(self.array::<4>()?).to_string(),
            '6' => Ipv6Addr::from(self.array::<16>()?).to_string(),
            'n' => self.name()?,
            // One string without quotes, one with quotes, all strings, and the rest as one string.
            'w' => escape(self.counted()?, b"\"\\"),
            's' => quoted(self.counted()?),
            'S' => self.repeat(" ", |it| it.field('s'))?,
            'q' => quoted(self.all()),
            // A type, a bitmap of types, and a time.
            't' => type_name(self.short()?),
            'T' => self.repeat(" ", Self::type_window)?,
            'd' => {
                let seconds = u32::from_be_bytes(self.array()?);
                let time = jiff::Timestamp::from_second(seconds.into()).ok()?;
                time.strftime("%Y%m%d%H%M%S").to_string()
            }
            // The salt and the hashed name of NSEC3.
            'z' => match self.counted()? {
                [] => "-".to_owned(),
                salt => HEXUPPER.encode(salt),
            },
            'h' => BASE32HEX_NOPAD.encode(self.counted()?),
            'p' => self.repeat(" ", Self::parameter)?,
            // The rest in Base64, lower-case hex or upper-case hex.
            _ => {
                let text = match (letter, self.style) {
                    ('b', _) => to_base64(self.all()),
                    ('x', Style::Go) => HEXLOWER.encode(self.all()),
                    _ => HEXUPPER.encode(self.all()),
                };
                let width = match self.style {
                    Style::Go => usize::MAX,
                    Style::Dig => 56,
                };
                let chunks = text.as_bytes().chunks(width).map(String::from_utf8_lossy);
                chunks.collect::<Vec<_>>().join(" ")
            }
        })
    }

    fn take(&mut self, count: usize) -> Option<&'a [u8]> {
        self.rest.split_off(..count)
    }

    fn all(&mut self) -> &'a [u8] {
        std::mem::take(&mut self.rest)
    }

    fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        self.take(N)?.try_into().ok()
    }

    fn short(&mut self) -> Option<u16> {
        self.array().map(u16::from_be_bytes)
    }

    /// Bytes that follow their length.
    fn counted(&mut self) -> Option<&'a [u8]> {
        let [length] = self.array()?;
        self.take(length.into())
    }

    /// Applies `one` to the rest of the data.
    fn repeat(&mut self, gap: &str, one: impl Fn(&mut Self) -> Option<String>) -> Option<String> {
        let mut parts = Vec::new();
        while !self.rest.is_empty() {
            parts.push(one(self)?);
        }
        Some(parts.join(gap))
    }

    fn name(&mut self) -> Option<String> {
        let mut labels = Vec::new();
        loop {
            match self.counted()? {
                [] => return Some(name(labels.into_iter())),
                // A longer length is a compression pointer into the message.
                label if label.len() > 63 => return None,
                label => labels.push(label),
            }
        }
    }

    /// One window of a type bitmap (RFC 4034, section 4.1.2).
    fn type_window(&mut self) -> Option<String> {
        let [window] = self.array()?;
        let bitmap = self.counted()?;
        let is_set = |bit: &u8| {
            let byte = bitmap.get(usize::from(bit / 8));
            byte.is_some_and(|byte| byte & (0x80 >> (bit % 8)) != 0)
        };
        let bits = (0..=u8::MAX).filter(is_set);
        let names = bits.map(|bit| type_name(u16::from_be_bytes([window, bit])));
        Some(names.collect::<Vec<_>>().join(" "))
    }

    fn parameter(&mut self) -> Option<String> {
        let key = self.short()?;
        let length = self.short()?;
        let rest = self.take(length.into())?;
        let style = self.style;
        let mut value = Self { rest, style };
        let text = match key {
            0 => value.repeat(",", |it| it.short().map(parameter_name))?,
            1 => value.repeat(",", |it| it.field('w'))?,
            3 => value.field('2')?,
            4 => value.repeat(",", |it| it.field('a'))?,
            5 => to_base64(rest),
            6 => value.repeat(",", |it| it.field('6'))?,
            _ => escape(rest, b"\"\\; "),
        };
        let name = parameter_name(key);
        Some(match (style, key) {
            (Style::Dig, _) if text.is_empty() => name,
            (Style::Dig, 0 | 3..=6) => format!("{name}={text}"),
            _ => format!("{name}=\"{text}\""),
        })
    }
}

fn parameter_name(key: u16) -> String {
    let known = PARAMETERS.get(usize::from(key));
    known.map_or_else(|| format!("key{key}"), |name| (*name).to_owned())
}

fn name<'a>(labels: impl Iterator<Item = &'a [u8]>) -> String {
    let labels: Vec<String> = labels.map(|it| escape(it, b"\"\\. '@;()")).collect();
    labels.join(".") + "."
}

fn quoted(bytes: &[u8]) -> String {
    format!("\"{}\"", escape(bytes, b"\"\\"))
}

/// Puts a backslash before `special` bytes, and writes unprintable ones as `\DDD`.
fn escape(bytes: &[u8], special: &[u8]) -> String {
    let one = |&byte: &u8| match byte {
        _ if special.contains(&byte) => format!("\\{}", char::from(byte)),
        b' '..=b'~' => char::from(byte).to_string(),
        _ => format!("\\{byte:03}"),
    };
    bytes.iter().map(one).collect()
}
