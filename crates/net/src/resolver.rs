//! Names to addresses, as this machine finds them.
//!
//! The hosts file by the name as written, then the name servers of `resolv.conf`; both files are
//! followed when they change. What was found is remembered for its time. While the name servers
//! fail, a name's last known addresses go on being asked, so that an outage of theirs is none of
//! the targets'. Start reading at [`Names::resolve`].
//! Does not know ports or whether an address may be asked.

mod cache;
pub mod exchange;
#[cfg(any(test, feature = "testing"))]
pub mod fake;
mod machine;
pub mod query;
mod servers;
mod standing;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::{Duration, Instant};

use arc_swap::ArcSwapOption;
use health::{Doubt, Finding, Reason};

use crate::options::Family;
use crate::trace::ProbeError;
use cache::{Cache, Known};
use machine::{Machine, Stamp};
use servers::Trouble;
use standing::Standing;

pub use exchange::{belongs, exchange, request};
pub(super) use machine::Files;

/// Files are looked at again after this long.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// The machine's files as they stand, and what name servers said lately.
#[derive(Default)]
pub struct Names {
    files: Files,
    machine: ArcSwapOption<Machine>,
    looked: Mutex<Option<(Instant, Stamp)>>,
    v4: Cache,
    v6: Cache,
    standing: Standing,
    /// The machine's files do not count: one server was named.
    is_fixed: bool,
}

/// A name server, and whether it is asked over TCP.
type Resolver = (SocketAddr, bool);

/// Name servers that single targets name, with what each said lately.
#[derive(Default)]
pub struct Resolvers(Mutex<BTreeMap<Resolver, Weak<Names>>>);

impl Resolvers {
    /// The names that this server knows; forgotten with the last target that asks it.
    pub fn of(&self, resolver: Resolver) -> Arc<Names> {
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(names) = known.get(&resolver).and_then(Weak::upgrade) {
            return names;
        }
        known.retain(|_, names| names.strong_count() > 0);
        let names = Arc::new(Names {
            machine: ArcSwapOption::from_pointee(Machine::asking(resolver)),
            is_fixed: true,
            ..Names::default()
        });
        known.insert(resolver, Arc::downgrade(&names));
        names
    }
}

/// Where a name leads.
#[derive(Clone, Debug, Default)]
pub struct Addresses {
    /// At port 0, the preferred first.
    pub list: Arc<[SocketAddr]>,
    /// [`Names::others`] may know addresses of the other family.
    pub(crate) may_have_others: bool,
    /// Why these may be of the past.
    pub(crate) note: Option<Arc<str>>,
}

impl Names {
    /// Follows the files in another folder than `/etc`.
    #[cfg(any(test, feature = "testing"))]
    pub(crate) fn of(files: Files) -> Self {
        Self {
            files,
            ..Self::default()
        }
    }

    /// The addresses of `name` for a target that prefers `family`, found before `until`.
    pub async fn resolve(
        &self,
        name: &str,
        family: Family,
        until: Instant,
    ) -> Result<Addresses, ProbeError> {
        let machine = self.machine();
        if !machine.is_complete {
            return Err(ProbeError::local(
                Doubt::NameServer,
                "cannot read hosts, resolv.conf or nsswitch.conf",
            ));
        }
        let here = from_here(&machine, name, family);
        if let (Some(found), false) = (&here, machine.asks_first) {
            return found.clone();
        }
        let asked = self.ask_both(&machine, name, family, until).await;
        match here {
            Some(found) if asked.is_err() => found,
            _ => asked,
        }
    }

    /// One kind of address, and the other where there is none of the first. Also where "there is no
    /// such name": some servers say so of a name that has no IPv6 address.
    async fn ask_both(
        &self,
        machine: &Machine,
        name: &str,
        family: Family,
        until: Instant,
    ) -> Result<Addresses, ProbeError> {
        let (first, second) = kinds(family);
        let mut found = self.ask(machine, name, first, until).await;
        let mut may_have_others = second.is_some();
        if let (Some(second), Ok(Known::NoName | Known::NoAddress) | Err(_)) = (second, &found) {
            may_have_others = false;
            found = match (found, self.ask(machine, name, second, until).await) {
                (_, Ok(known @ Known::Addresses(..))) => Ok(known),
                (Ok(_), Err(trouble)) => Err(trouble),
                (Ok(Known::NoAddress), _) => Ok(Known::NoAddress),
                (Ok(_), other) => other,
                (trouble, _) => trouble,
            };
        }
        match found {
            Ok(Known::Addresses(list, note)) => Ok(Addresses {
                list,
                may_have_others,
                note,
            }),
            Ok(Known::NoAddress) => Err(no_address(name, family)),
            Ok(Known::NoName) => {
                let detail = format!("{name} does not exist");
                Err(ProbeError::new(Reason::NameNotFound, detail))
            }
            Err(trouble) => Err(fault(machine, name, &trouble)),
        }
    }

    /// The addresses of the family that is not preferred; none if they can't be found.
    pub(crate) async fn others(
        &self,
        name: &str,
        family: Family,
        until: Instant,
    ) -> Arc<[SocketAddr]> {
        let (_, Some(second)) = kinds(family) else {
            return Arc::default();
        };
        match self.ask(&self.machine(), name, second, until).await {
            Ok(Known::Addresses(list, _)) => list,
            _ => Arc::default(),
        }
    }

    /// Whether the hosts file itself gives `name` this address.
    pub fn is_written(&self, name: &str, ip: IpAddr) -> bool {
        let machine = self.machine();
        let written = machine.host(name);
        written.is_some_and(|list| list.iter().any(|at| at.ip() == ip))
    }

    /// What `name` may stand for, by the machine's search list.
    pub(crate) fn full_names(&self, name: &str) -> Vec<String> {
        self.machine().full_names(name)
    }

    /// The machine's name servers, in their order.
    pub fn servers(&self) -> Vec<SocketAddr> {
        let machine = self.machine();
        machine
            .servers
            .iter()
            .map(|server| server.address)
            .collect()
    }

    /// Nothing answers where `name` leads: next time it is asked for again, whatever its time.
    pub(crate) fn doubt(&self, name: &str) {
        self.v4.doubt(name);
        self.v6.doubt(name);
    }

    /// The machine's files, read again if they have changed.
    fn machine(&self) -> Arc<Machine> {
        if let (Some(machine), true) = (self.machine.load_full(), self.is_fixed) {
            return machine;
        }
        let mut looked = self.looked.lock().unwrap_or_else(PoisonError::into_inner);
        let is_due = looked.is_none_or(|(at, _)| at.elapsed() >= LOOK_EVERY);
        let known = self.machine.load_full();
        if let (Some(machine), false) = (&known, is_due) {
            return Arc::clone(machine);
        }
        let stamp = self.files.stamp();
        let is_same = looked.is_some_and(|(_, before)| before == stamp);
        *looked = Some((Instant::now(), stamp));
        if let (Some(machine), true) = (known, is_same)
            && machine.is_complete
        {
            return machine;
        }
        let machine = Arc::new(Machine::read(&self.files));
        self.machine.store(Some(Arc::clone(&machine)));
        // Other servers may know other addresses.
        self.v4.expire();
        self.v6.expire();
        machine
    }

    async fn ask(
        &self,
        machine: &Machine,
        name: &str,
        v6: bool,
        until: Instant,
    ) -> Result<Known, Trouble> {
        let cache = if v6 { &self.v6 } else { &self.v4 };
        if let Some(known) = cache.fresh(name) {
            return Ok(known);
        }
        if !machine.asks {
            return Ok(Known::NoName);
        }
        Box::pin(cache.renew(name, &self.standing, servers::ask(machine, name, v6, until))).await
    }
}

/// A name that alone can't be found out has failed; otherwise it is this machine that can't tell.
fn fault(machine: &Machine, name: &str, trouble: &Trouble) -> ProbeError {
    let none = match machine.names_servers {
        true => "",
        false => "; resolv.conf names no server",
    };
    ProbeError {
        finding: match trouble.is_own {
            true => Finding::Failed(Reason::NameServer),
            false => Finding::Inconclusive(Doubt::NameServer),
        },
        detail: Some(format!("{name}: {}{none}", trouble.words).into()),
    }
}

fn no_address(name: &str, family: Family) -> ProbeError {
    let kind = match family {
        Family::OnlyV4 => "IPv4 address",
        Family::OnlyV6 => "IPv6 address",
        Family::Any | Family::PreferV4 | Family::PreferV6 => "address",
    };
    ProbeError::new(Reason::NameNotFound, format!("{name} has no {kind}"))
}

/// Whether IPv6 is asked for first, and what is asked for then.
const fn kinds(family: Family) -> (bool, Option<bool>) {
    match family {
        Family::Any | Family::PreferV4 => (false, Some(true)),
        Family::PreferV6 => (true, Some(false)),
        Family::OnlyV4 => (false, None),
        Family::OnlyV6 => (true, None),
    }
}

/// What is known without a name server: addresses, the hosts file, and loopback for `localhost`
/// and all below it, whatever a server says (RFC 6761).
fn from_here(
    machine: &Machine,
    name: &str,
    family: Family,
) -> Option<Result<Addresses, ProbeError>> {
    let mut known = machine.host(name).map(<[SocketAddr]>::to_vec);
    if is_localhost(name) {
        let both = [
            IpAddr::V4(Ipv4Addr::LOCALHOST),
            IpAddr::V6(Ipv6Addr::LOCALHOST),
        ];
        let known = known.get_or_insert_default();
        let both = both.map(|ip| SocketAddr::new(ip, 0));
        // Somebody who gives it another address means that one.
        if known.iter().all(|at| at.ip().is_loopback()) {
            known.extend(
                both.into_iter()
                    .filter(|ip| !known.contains(ip))
                    .collect::<Vec<_>>(),
            );
        }
    } else if name.contains('%') {
        known = known.or_else(|| Some(vec![machine::parse_ip(name)?]));
    }
    let known = known?;
    let (v6_first, second) = kinds(family);
    let (mut list, others): (Vec<_>, Vec<_>) =
        known.into_iter().partition(|at| at.is_ipv6() == v6_first);
    if second.is_some() {
        list.extend(others);
    }
    // Of one family only: a name server may know what the file does not say.
    if list.is_empty() && machine.asks && !is_localhost(name) {
        return None;
    }
    Some(if list.is_empty() {
        Err(no_address(name, family))
    } else {
        Ok(Addresses {
            list: list.into(),
            ..Addresses::default()
        })
    })
}

fn is_localhost(name: &str) -> bool {
    let name = name.strip_suffix('.').unwrap_or(name);
    let last = name.rsplit('.').next().unwrap_or(name);
    last.eq_ignore_ascii_case("localhost")
}
