//! Creates and deletes targets through any node's API during the faults, and records which writes
//! were acknowledged.
//!
//! Each name is created once and deleted at most once, so it has one correct final state, or two if
//! a request got no response.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use base::Rng;
use testkit::Background;

use crate::chaos::below;
use crate::fleet::Fleet;
use crate::support::client::Client;

const EVERY: Duration = Duration::from_millis(250);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcome {
    /// Its creation got no response, or an error with an unknown outcome.
    MaybeCreated,
    /// Its creation was acknowledged.
    Created,
    /// Its deletion got no response.
    MaybeDeleted,
    /// Its deletion was acknowledged.
    Deleted,
}

pub(crate) struct Writer {
    is_paused: Arc<AtomicBool>,
    thread: Background<Written>,
}

/// The record of all writes, for verification after the faults.
#[derive(Default)]
pub(crate) struct Written {
    outcomes: BTreeMap<String, Outcome>,
}

impl Writer {
    pub(crate) fn start(fleet: &Fleet, seed: u64) -> Self {
        let is_paused = Arc::new(AtomicBool::new(false));
        let clients: Vec<Client> = fleet.nodes.iter().map(|node| node.client.clone()).collect();

        let urls: Vec<String> = (fleet.count..fleet.count * 2)
            .map(|n| fleet.targets.url(n))
            .collect();
        let (mut rng, mut nth, pause) = (Rng::new(seed), 0, Arc::clone(&is_paused));
        let thread = Background::repeat(EVERY, move |written: &Mutex<Written>| {
            let open = Vec::from_iter(clients.iter().filter(|it| it.is_ready.load(Relaxed)));
            if !open.is_empty() && !pause.load(Relaxed) {
                let client = open[below(&mut rng, open.len())];
                let log = &mut written.lock().expect("no panic").outcomes;
                write(&mut rng, client, nth, &urls, log);
            }
            nth += 1;
        });
        Self { is_paused, thread }
    }

    pub(crate) fn set_paused(&self, is_paused: bool) {
        self.is_paused.store(is_paused, Relaxed);
    }

    pub(crate) fn end(self) -> Written {
        self.thread.end()
    }
}

fn write(
    rng: &mut Rng,
    client: &Client,
    nth: usize,
    urls: &[String],
    log: &mut BTreeMap<String, Outcome>,
) {
    let created: Vec<String> = log
        .iter()
        .filter(|(_, outcome)| **outcome == Outcome::Created)
        .map(|(name, _)| name.clone())
        .collect();
    if !created.is_empty() && rng.chance(40) {
        let name = &created[below(rng, created.len())];
        let outcome = match client.delete(name) {
            Some(204) => Outcome::Deleted,
            // The node does not know the target yet, so nothing was deleted.
            Some(404) => Outcome::Created,
            _ => Outcome::MaybeDeleted,
        };
        log.insert(name.clone(), outcome);
        return;
    }
    let name = format!("made-{nth}");
    let url = &urls[nth % urls.len()];

    let body =
        format!("{{\"http\":\"{url}\",\"interval\":\"1s\",\"labels\":{{\"nth\":\"{nth}\"}}}}");
    let outcome = match client.try_put(&name, &body) {
        Some(response) if response.status == 201 => Outcome::Created,
        _ => Outcome::MaybeCreated,
    };
    log.insert(name, outcome);
}

impl Written {
    /// The numbers of acknowledged creations and deletions.
    pub(crate) fn acknowledged(&self) -> (usize, usize) {
        let count = |of: &[Outcome]| self.outcomes.values().filter(|f| of.contains(f)).count();
        let created = count(&[Outcome::Created, Outcome::MaybeDeleted, Outcome::Deleted]);
        (created, count(&[Outcome::Deleted]))
    }

    /// A node's inconsistencies: created targets that are missing, and deleted ones that remain.
    pub(crate) fn against(&self, client: &Client) -> Vec<String> {
        let list = client.targets();

        let mut wrong = Vec::new();
        for (name, outcome) in &self.outcomes {
            let target = list.iter().find(|it| it["name"] == **name);
            let label = target.map(|it| it["labels"]["nth"].as_str().unwrap_or(""));
            let is_complete = label.is_some_and(|nth| *name == format!("made-{nth}"));
            let is_right = match outcome {
                Outcome::MaybeCreated | Outcome::MaybeDeleted => label.is_none() || is_complete,
                Outcome::Created => is_complete,
                Outcome::Deleted => label.is_none(),
            };
            if !is_right {
                wrong.push(format!(
                    "{}: {name}, {outcome:?}, is {label:?}",
                    client.name
                ));
            }
        }
        wrong
    }
}
