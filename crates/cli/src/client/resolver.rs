//! Makes `ureq` use our resolver instead of `getaddrinfo`, which can crash a static binary.

use std::io;
use std::sync::mpsc::channel;

use ureq::config::Config;
use ureq::http::Uri;
use ureq::unversioned::resolver::{ResolvedSocketAddrs, Resolver};
use ureq::unversioned::transport::NextTimeout;

#[derive(Debug)]
pub(crate) struct OwnResolver;

impl Resolver for OwnResolver {
    fn resolve(
        &self,
        uri: &Uri,
        _: &Config,
        timeout: NextTimeout,
    ) -> Result<ResolvedSocketAddrs, ureq::Error> {
        let host = uri.host().ok_or(ureq::Error::HostNotFound)?.to_owned();
        let is_https = uri.scheme_str() == Some("https");
        let port = uri.port_u16().unwrap_or(if is_https { 443 } else { 80 });
        let (sender, receiver) = channel();
        let lookup = move || drop(sender.send(net::resolver::lookup_host_blocking(&host, port)));
        std::thread::Builder::new().spawn(lookup)?;
        let found = receiver.recv_timeout(*timeout.after);
        let found = found.map_err(|_| ureq::Error::Timeout(timeout.reason))?;
        let mut addresses = self.empty();
        for address in found.map_err(io::Error::other)? {
            if addresses.try_push(address).is_err() {
                break;
            }
        }
        Ok(addresses)
    }
}
