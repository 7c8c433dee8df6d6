//! Targets that other programs list: found, defined like targets made through the API, taken away
//! when no list has them any more.
//!
//! One of the nodes that can read a list follows it, chosen by the rendezvous order of its
//! name; the others know the targets from the store, so the death of that node takes none away. What
//! was found carries the label `discovered_by`. A list that can't be read changes nothing.

mod write;

use std::sync::Arc;

use base::{Duration, Time};
use config::shared::DISCOVER;
use discovery::config::{Discovery, List};
use discovery::source::dns::Names;
use discovery::source::file::Files;
use discovery::source::http::Service;
use discovery::source::{Listing, env};
use health::owners::{Member, Standing, order};
use tokio::task::JoinSet;

use crate::handle::NodeHandle;
use crate::telemetry::meters::DiscoveryMeters;
use write::write;

/// How often it is asked whether there is anything to do.
const LOOK_EVERY: Duration = Duration::from_secs(2);
/// Others may have given their lists up in the same moment: whoever looks for what no list has any
/// more waits.
const SWEEP_AFTER: Duration = Duration::from_secs(20);

/// Of so many targets that can't be checked the reason is told.
const TOLD: usize = 5;

/// Starts the thread that follows the lists of the config in effect; it ends with the process.
pub(crate) fn start(handle: &Arc<NodeHandle>) -> std::io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let handle = Arc::clone(handle);
    let thread = std::thread::Builder::new().name("discover".into());
    thread.spawn(move || runtime.block_on(follow_all(&handle)))?;
    Ok(())
}

async fn follow_all(handle: &Arc<NodeHandle>) {
    loop {
        let settings = handle.settings.load_full();
        let lists = handle.applied.lists.load_full();
        let mut tasks = JoinSet::new();
        for discovery in &lists.usable {
            tasks.spawn(Follower::new(handle, discovery).follow());
        }
        if let Some(lists) = lists.all.clone() {
            tasks.spawn(sweep(Arc::clone(handle), lists));
        }
        while Arc::ptr_eq(&settings, &handle.settings.load())
            && Arc::ptr_eq(&lists, &handle.applied.lists.load())
        {
            tokio::time::sleep(Duration::from_millis(250)).await;
        }
        // Another config: its tasks begin anew, and what they would write is written by those.
        tasks.shutdown().await;
        handle.meters.lists().clear();
        let lists = handle.applied.lists.load_full();
        handle
            .applied
            .unreadable()
            .retain(|name, _| lists.usable.iter().any(|list| list.name == *name));
    }
}

/// Whether this node is the one that asks for the list of this name.
fn is_mine(handle: &NodeHandle, list: &str) -> bool {
    if !handle.is_ready() {
        return false;
    }
    let view = handle.view.load();
    let Some(fleet) = view.fleet() else {
        return true;
    };
    let seats = fleet.members.iter();
    // Any node can delete the targets of a list that was removed.
    let item = handle.applied.get(DISCOVER, list);
    let can_read = |name| item.as_ref().is_none_or(|item| item.nodes.contains(name));
    let able = seats.filter(|seat| seat.state == "alive" && can_read(&seat.name));
    let members: Vec<Member> = able
        .map(|seat| Member {
            name: Arc::clone(&seat.name),
            zone: Arc::clone(&seat.zone),
            weight: u32::from(seat.weight),
            standing: match seat.is_draining {
                true => Standing::Draining,
                false => Standing::Usable,
            },
        })
        .collect();
    let first = order(&format!("discover/{list}"), &members)
        .into_iter()
        .next();
    fleet.is_ready && first.is_some_and(|first| first.name == fleet.me)
}

/// One list, as long as the config has it.
struct Follower {
    handle: Arc<NodeHandle>,
    discovery: Discovery,
    way: Way,
    /// What the list had last, as far as it could be read.
    listing: Option<Listing>,
    /// When that is written again whatever the list says: others may have changed what is defined.
    again: Time,
    told: Option<String>,
    refused: Vec<String>,
}

enum Way {
    Files(Box<Files>),
    Service(Box<Service>),
    Names(Box<Names>),
}

impl Follower {
    fn new(handle: &Arc<NodeHandle>, discovery: &Discovery) -> Self {
        let refresh = discovery.refresh;
        let way = match &discovery.list {
            List::Files(patterns) => Way::Files(Box::new(Files::new(patterns))),
            List::Http(of) => Way::Service(Box::new(Service::new(of, refresh))),
            List::Dns(records) => Way::Names(Box::new(Names::new(records, refresh))),
        };
        Self {
            handle: Arc::clone(handle),
            discovery: discovery.clone(),
            way,
            listing: None,
            again: Time::ZERO,
            told: None,
            refused: Vec::new(),
        }
    }

    async fn follow(mut self) {
        loop {
            let name = &self.discovery.name;
            let is_mine = is_mine(&self.handle, name);
            // A node that has passed the list on keeps trying, so that it can take it back.
            let is_retrying = self.handle.applied.unreadable().contains_key(name);
            if is_mine || is_retrying {
                self.turn(is_mine).await;
            } else {
                // Whoever has it now may write something else: begin anew if it comes back.
                self.listing = None;
                self.way.forget();
                self.handle.meters.lists().remove(&self.discovery.name);
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }

    async fn turn(&mut self, is_mine: bool) {
        let now = self.handle.clock.now();
        let look = match &mut self.way {
            Way::Files(files) => files.look(now >= self.again).await,
            Way::Service(service) => service.look(now).await,
            Way::Names(names) => names.look(now).await,
        };
        self.tell(look.trouble);
        if let Some(listing) = look.listing {
            self.listing = Some(listing);
            self.again = now;
        }
        let is_responsible = self.report(is_mine);
        if !is_responsible || now < self.again {
            return;
        }
        // Even without a listing, a changed allow-list must reach the targets found earlier.
        let listing = self.listing.as_ref().filter(|_| is_mine);
        let is_partial = listing.is_none_or(|listing| listing.is_partial);
        let defined = listing.map(|listing| self.discovery.define(&listing.found, &env));
        let (defined, wrong) = defined.unwrap_or_default();
        self.refuse(wrong);
        if write(&self.handle, &self.discovery, defined, is_partial).await {
            self.again = now + self.discovery.refresh;
        }
    }

    /// Publishes whether this node can read the list. Returns whether it is responsible for the
    /// list: it follows it, or no node can.
    fn report(&self, is_mine: bool) -> bool {
        let (name, applied) = (Arc::clone(&self.discovery.name), &self.handle.applied);
        let listing = self.listing.as_ref();
        let has_nothing =
            listing.is_none_or(|listing| listing.is_partial && listing.found.is_empty());
        let error = self.told.clone().filter(|_| has_nothing);
        let is_unserved = error.is_some()
            && applied
                .get(DISCOVER, &name)
                .is_some_and(|item| item.nodes.is_empty());
        match error {
            Some(error) => applied.unreadable().insert(Arc::clone(&name), error),
            None => applied.unreadable().remove(&name),
        };
        let listed = DiscoveryMeters {
            is_readable: self.told.is_none(),
            targets: listing.map_or(0, |listing| listing.found.len()),
        };
        match is_mine || is_unserved {
            true => self.handle.meters.lists().insert(name, listed),
            false => self.handle.meters.lists().remove(&name),
        };
        is_mine || is_unserved
    }

    /// Says once which targets can't be checked.
    fn refuse(&mut self, wrong: Vec<String>) {
        if wrong != self.refused {
            for why in wrong.iter().take(TOLD) {
                let (list, count) = (&*self.discovery.name, wrong.len());
                tracing::warn!(list, count, why, "a target that was found can't be checked");
            }
            self.refused = wrong;
        }
    }

    /// Says once what is wrong, and once that nothing is any more.
    fn tell(&mut self, trouble: Option<String>) {
        let list = &*self.discovery.name;
        if trouble == self.told {
            return;
        }
        match &trouble {
            Some(why) => tracing::warn!(
                list,
                why,
                "a list of targets can't be read; what it had stays"
            ),
            None => tracing::info!(list, "the list of targets can be read again"),
        }
        self.told = trouble;
    }
}

impl Way {
    fn forget(&mut self) {
        match self {
            Self::Files(files) => files.forget(),
            Self::Service(service) => service.forget(),
            Self::Names(names) => names.forget(),
        }
    }
}

/// Takes away what was found by lists that the config has no more.
async fn sweep(handle: Arc<NodeHandle>, lists: Vec<Arc<str>>) {
    loop {
        tokio::time::sleep(SWEEP_AFTER).await;
        let is_known = |name: &str| lists.iter().any(|list| **list == *name);
        write::sweep(&handle, |name| !is_known(name) && is_mine(&handle, name)).await;
        tokio::time::sleep(Duration::from_mins(10)).await;
    }
}
