//! Keeps a log server without TLS from being open to the network by accident.

use std::collections::BTreeSet;
use std::net::IpAddr;

use crate::Failure;
use crate::arguments::Serve;

/// Fails if a server without TLS would be reachable from other machines, unless that is intended.
pub(super) fn check(serve: &Serve) -> Result<(), Failure> {
    if serve.exposure.insecure {
        return Ok(());
    }
    let listen = &serve.listen;
    let addresses = registry::lookup_host(listen);
    let addresses =
        addresses.map_err(|error| Failure::other(format!("cannot listen on {listen}: {error}")))?;
    if addresses
        .into_iter()
        .all(|address| address.ip().to_canonical().is_loopback())
    {
        return Ok(());
    }

    let names = Vec::from_iter(certificate_names(serve)).join(",");
    Err(Failure::input(format!(
        "refusing to listen on {listen} without TLS, because everyone who reaches it could read and change all \
         groups. Create one certificate:\n\n  \
         openssl req -x509 -newkey rsa:3072 -nodes -days 3650 -subj /CN=rebalanser -keyout log.key -out log.pem \
         -addext basicConstraints=CA:FALSE -addext subjectAltName={names}\n\n\
         Then give every server and client `--cacert log.pem --cert log.pem --key log.key`. If the network is \
         trusted, pass --insecure or set REBALANSER_INSECURE=true instead"
    )))
}

/// The entries of `subjectAltName` that all servers need.
fn certificate_names(serve: &Serve) -> BTreeSet<String> {
    let entry = |address: &String| {
        let host = address.rsplit_once(':')?.0.trim_matches(['[', ']']);
        match host.parse::<IpAddr>() {
            Ok(ip) if ip.is_unspecified() => None,
            Ok(ip) => Some(format!("IP:{ip}")),
            Err(_) => Some(format!("DNS:{host}")),
        }
    };
    let names = BTreeSet::from_iter(serve.join.iter().chain([&serve.listen]).filter_map(entry));
    if names.is_empty() {
        return ["DNS:HOST".to_owned()].into();
    }
    names
}
