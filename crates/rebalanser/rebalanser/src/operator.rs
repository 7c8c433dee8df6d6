//! Administrative operations on a group: adding and removing resources, draining, pausing and
//! removing members.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use registry::{Change, Compare, Entry, Error, Key, Op, Refusal, Reply, Revision};
use tokio::time::{Instant, sleep};

use crate::protocol::plan::Assignments;
use crate::protocol::record::{self, GroupSettings, Heartbeat, Keys, RecordId, Resource};
use crate::protocol::{Name, SessionId, View, checked_name};
use crate::{Ending, Group, Silence, Strategy};

/// The number of attempts for a write that conflicts with concurrent writes.
pub(crate) const TRIES: u32 = 20;
/// The number of resources per write.
const BATCH_SIZE: usize = 60;
/// The longest that [`Group::silent`] waits for one member's heartbeat, and for any heartbeat at all.
const WAIT_FOR_ONE: Duration = Duration::from_secs(10);
const WAIT_FOR_ANY: Duration = Duration::from_secs(30);
/// The interval at which heartbeats are polled.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The result of [`Group::forget`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use]
pub enum Forgotten {
    /// The member is no longer in the group.
    Removed,
    /// The member sent a heartbeat, and nothing was changed.
    Alive,
    /// The group has no member of that name.
    NoSuchMember,
}

/// The state of a member's lease after its heartbeat was watched.
enum Lease {
    Renewed,
    /// The member cannot be working while these conditions hold.
    Expired(Vec<Compare>),
}

impl Group {
    pub(crate) fn keys(&self) -> Keys {
        Keys::new(&self.name)
    }

    pub(crate) async fn read(&self, prefix: Key) -> Result<Vec<Entry>, Error> {
        match self.registry.submit(Op::Read { prefix }).await? {
            Reply::Entries { entries, .. } => Ok(entries),
            other => Err(Error::Unknown(format!(
                "unexpected response to a read: {other:?}"
            ))),
        }
    }

    /// Reads the group's current state from the registry. Fails if the group uses another protocol
    /// version.
    pub async fn view(&self) -> Result<View, Error> {
        let keys = self.keys();
        let view = View::of(&keys, &self.read(keys.shared()).await?);
        check_version(&view).map(|()| view)
    }

    /// Returns the members that are listed but send no heartbeats, with their silence policies.
    ///
    /// Heartbeats carry no timestamp, because clocks may differ. This method therefore polls them
    /// until they change, which takes a moment in a live group. A member is silent if it sends none
    /// for half its TTL. If any member is alive, only members with [`Silence::Wait`] are checked,
    /// because the live member evicts the others after their TTL. The wait is at most 10 s, or 30 s
    /// if no member sends a heartbeat; a member with a longer TTL is silent only if the group has
    /// recorded that.
    pub async fn silent(&self) -> Result<BTreeMap<Name, Silence>, Error> {
        let view = self.view().await?;
        let mut first = self.heartbeats().await?;
        // One that has not joined evicts nobody.
        first.retain(|session, _| view.has_session(*session));
        let begin = Instant::now();
        let mut now = first.clone();

        loop {
            let waited = begin.elapsed();
            let is_unchanged = |session: &SessionId, at: Revision| {
                now.get(session).is_some_and(|(is, _)| *is == at)
            };
            let last = first
                .iter()
                .filter(|(session, (at, _))| is_unchanged(session, *at));
            let due = |session, at, heartbeat| expires_within(&view, session, at, heartbeat) / 2;
            let last = last.map(|(id, (at, heartbeat))| (heartbeat, due(*id, *at, heartbeat)));
            let last: Vec<_> = last.collect();

            let any_alive = last.len() < first.len();
            let missed = last.iter();
            let missed =
                missed.filter(|(heartbeat, _)| !any_alive || heartbeat.silence == Silence::Wait);
            let longest = if any_alive {
                WAIT_FOR_ONE
            } else {
                WAIT_FOR_ANY
            };
            if missed.clone().all(|(_, due)| waited >= longest.min(*due)) {
                let silent = missed.filter(|(_, due)| waited >= *due);
                let silent =
                    silent.map(|(heartbeat, _)| (heartbeat.name.clone(), heartbeat.silence));
                return Ok(silent.collect());
            }

            sleep(POLL_INTERVAL).await;
            now = self.heartbeats().await?;
        }
    }

    /// Returns the members that send heartbeats but have not joined: their application is
    /// [not ready](Self::with_deferred_join), their name is in use, or they were evicted.
    ///
    /// This waits for their next heartbeats, for half their TTL and at most 30 s.
    pub async fn joining(&self) -> Result<BTreeSet<Name>, Error> {
        let mut awaited = self.heartbeats().await?;
        let view = self.view().await?;
        awaited.retain(|session, _| !view.has_session(*session));
        let begin = Instant::now();

        let mut alive = BTreeMap::new();
        while !awaited.is_empty() {
            sleep(POLL_INTERVAL).await;
            let now = self.heartbeats().await?;
            awaited.retain(|session, (first, heartbeat)| {
                let Some((revision, _)) = now.get(session) else {
                    return false;
                };
                let due = Duration::from_millis(heartbeat.ttl_ms) / 2;
                let is_alive = revision != first;
                if is_alive {
                    alive.insert(*session, heartbeat.name.clone());
                }
                !is_alive && begin.elapsed() < due.min(WAIT_FOR_ANY)
            });
        }

        if !alive.is_empty() {
            let view = self.view().await?;
            alive.retain(|session, _| !view.has_session(*session));
        }
        Ok(alive.into_values().collect())
    }

    /// Returns whether the member sends a heartbeat within its TTL. If not, its lease has expired.
    ///
    /// The member may resume right after this call, so use [`Self::forget`] to remove it.
    pub async fn is_beating(&self, member: &str) -> Result<bool, Error> {
        let lease = self.watch_lease(&self.view().await?, member).await?;
        Ok(matches!(lease, Lease::Renewed))
    }

    /// Waits until the member renews its lease, or until the lease must have expired.
    ///
    /// A member that is cut off works for up to one TTL after it sent its last heartbeat, which may
    /// have been just before the first read.
    async fn watch_lease(&self, view: &View, member: &str) -> Result<Lease, Error> {
        let Some(session) = view.cards.get(member).and_then(|record| record.value.life) else {
            return Ok(Lease::Expired(Vec::new()));
        };
        let key = self.keys().heartbeat(session);
        let mut first = None;
        while let Some((revision, heartbeat)) = self.heartbeats().await?.remove(&session) {
            let end = Instant::now() + expires_within(view, session, revision, &heartbeat);
            let (first, end) = *first.get_or_insert((revision, end));
            if revision != first {
                return Ok(Lease::Renewed);
            }
            if Instant::now() >= end {
                return Ok(Lease::Expired(vec![Compare::Unchanged(key, revision)]));
            }
            sleep(POLL_INTERVAL).await;
        }
        // The member has left or was evicted.
        Ok(Lease::Expired(vec![Compare::Absent(key)]))
    }

    pub(crate) async fn heartbeats(
        &self,
    ) -> Result<BTreeMap<SessionId, (Revision, Heartbeat)>, Error> {
        let keys = self.keys();
        let entries = self.read(keys.heartbeats()).await?;
        let heartbeats = entries.iter().filter_map(|entry| {
            let heartbeat = record::read(&entry.value)?;
            Some((keys.session_of(&entry.key)?, (entry.revision, heartbeat)))
        });
        Ok(heartbeats.collect())
    }

    /// Adds resources with the default weight. Existing resources are not changed.
    ///
    /// Like the other changes of the list, this fails while members [declare](Self::with_resources) it.
    pub async fn add<R: AsRef<str>>(
        &self,
        resources: impl IntoIterator<Item = R>,
    ) -> Result<usize, Error> {
        let view = self.view().await?;
        let new = resources
            .into_iter()
            .filter(|name| !view.resources.contains_key(name.as_ref()));
        self.put(&view, new.map(|name| (name, 1))).await
    }

    /// Adds resources with their weights, or changes the weights of existing ones. Returns how many were written.
    pub async fn upsert<R: AsRef<str>>(
        &self,
        resources: impl IntoIterator<Item = (R, u32)>,
    ) -> Result<usize, Error> {
        self.set(resources).await
    }

    /// An alias for [`Self::upsert`].
    #[doc(alias = "set_weights")]
    pub async fn set<R: AsRef<str>>(
        &self,
        resources: impl IntoIterator<Item = (R, u32)>,
    ) -> Result<usize, Error> {
        // The member records are a small part of a large group, and suffice unless the list is declared.
        let keys = self.keys();
        let members = self.read(keys.at(&RecordId::Member("".into()))).await?;
        let mut view = View::of(&keys, &members);
        if view.is_declared() {
            view = self.view().await?;
        }
        self.put(&view, resources).await
    }

    async fn put<R: AsRef<str>>(
        &self,
        view: &View,
        resources: impl IntoIterator<Item = (R, u32)>,
    ) -> Result<usize, Error> {
        let keys = self.keys();
        let is_declared = view.is_declared();
        let put = |(name, weight): (R, u32)| {
            let name = checked_name(name.as_ref())?;
            if is_declared && view.resources.get(name).map(|it| it.value.weight) != Some(weight) {
                return Err(declared(name));
            }
            let key = keys.at(&RecordId::Resource(name.into()));
            Ok(Change::Put(key, record::write(&Resource { weight })))
        };
        let changes: Result<Vec<Change>, Refusal> = resources.into_iter().map(put).collect();
        self.write(changes?).await
    }

    /// Removes resources, and returns how many existed or were [lost](View::lost). Work on them is stopped.
    pub async fn remove<R: AsRef<str>>(
        &self,
        resources: impl IntoIterator<Item = R>,
    ) -> Result<usize, Error> {
        let keys = self.keys();
        let view = self.view().await?;
        let mut changes = Vec::new();
        let mut found = BTreeSet::new();
        let is_declared = view.is_declared();
        for name in resources.into_iter().map(|it| Name::from(it.as_ref())) {
            let exists = view.resources.contains_key(&name);
            if exists && is_declared {
                return Err(declared(&name).into());
            }
            let is_lost = view.lost.contains_key(&name);
            let ids = [
                exists.then(|| RecordId::Resource(name.clone())),
                is_lost.then(|| RecordId::Lost(name.clone())),
            ];
            changes.extend(ids.iter().flatten().map(|id| Change::Delete(keys.at(id))));
            found.extend((exists || is_lost).then_some(name));
        }
        self.write(changes).await.map(|_| found.len())
    }

    async fn write(&self, mut changes: Vec<Change>) -> Result<usize, Error> {
        changes.sort_by(|a, b| a.key().cmp(b.key()));
        changes.dedup_by(|a, b| a.key() == b.key());
        let mut rest = &changes[..];
        let mut batch = BATCH_SIZE;
        while !rest.is_empty() {
            let (part, later) = rest.split_at(batch.min(rest.len()));
            let op = Op::Write {
                compares: Vec::new(),
                changes: part.to_vec(),
            };
            match self.registry.submit(op).await {
                Ok(_) => rest = later,
                // The registry may be configured for smaller writes.
                Err(Error::Refused(Refusal::Invalid(_))) if part.len() > 1 => {
                    batch = part.len() / 2
                }
                Err(error) => return Err(error),
            }
        }
        Ok(changes.len())
    }

    /// Moves all resources off a member, and assigns it none until [`Self::undrain`].
    ///
    /// The member keeps working on resources that no other member can take; [`View::cannot_move`]
    /// lists them.
    pub async fn drain(&self, member: &str) -> Result<(), Error> {
        let key = self.keys().at(&RecordId::Drain(member.into()));
        let put = Change::Put(key, b"{}"[..].into());
        self.write(vec![put]).await.map(drop)
    }

    /// Makes a drained member eligible for resources again.
    pub async fn undrain(&self, member: &str) -> Result<(), Error> {
        let key = self.keys().at(&RecordId::Drain(member.into()));
        self.write(vec![Change::Delete(key)]).await.map(drop)
    }

    /// Pauses or resumes rebalancing. During a pause, only resources without an owner are assigned.
    ///
    /// Returns `false` if no member has ever joined the group.
    pub async fn pause(&self, paused: bool) -> Result<bool, Error> {
        self.update_settings(|settings| settings.paused = paused)
            .await
    }

    /// Makes the coordinator compute a new plan now. Returns `false` if no member has ever joined
    /// the group.
    pub async fn rebalance(&self) -> Result<bool, Error> {
        self.update_settings(|_| {}).await
    }

    /// Changes the strategy of a group that has no members. Do not start members during the call.
    ///
    /// Returns `false` and changes nothing if the group has members. A new group uses the strategy
    /// of its first member.
    pub async fn set_strategy(&self, strategy: Strategy) -> Result<bool, Error> {
        let keys = self.keys();
        let view = self.view().await?;
        if view
            .cards
            .values()
            .any(|record| record.value.life.is_some())
        {
            return Ok(false);
        }
        // Barriers wait for the round of a new plan, and none is made while the old plan still fits.
        let forget = |name: Name| Change::Delete(keys.at(&RecordId::Target(name)));
        self.write(view.targets.into_keys().map(forget).collect())
            .await?;
        self.update_settings(|settings| settings.strategy = strategy)
            .await?;
        Ok(true)
    }

    /// Removes a member once its lease has expired, so that others take over its resources.
    ///
    /// Waits for up to the member's TTL, and changes nothing if a heartbeat arrives. A process that
    /// is paused, or whose work ignores the request to stop, can outlast its lease. For a member
    /// with [`Silence::Wait`], the caller must rule that out.
    pub async fn forget(&self, member: &str) -> Result<Forgotten, Error> {
        for attempt in 0..TRIES {
            let view = self.view().await?;
            let Some((revision, record, changes)) = self.removal(&view, member) else {
                return Ok(match attempt {
                    0 => Forgotten::NoSuchMember,
                    _ => Forgotten::Removed,
                });
            };
            let Lease::Expired(mut compares) = self.watch_lease(&view, member).await? else {
                return Ok(Forgotten::Alive);
            };
            compares.push(Compare::Unchanged(record, revision));
            let op = Op::Write { compares, changes };
            if let Reply::Written(_) = self.registry.submit(op).await? {
                return Ok(Forgotten::Removed);
            }
        }
        Err(conflict())
    }

    /// Removes a member immediately, even if it is alive. [`Self::forget`] waits for its lease.
    ///
    /// The caller must ensure that the member's work has stopped, or its resources get a second
    /// owner. Returns `false` if there is no such member.
    pub async fn declare_gone(&self, member: &str) -> Result<bool, Error> {
        self.alter(|view| self.removal(view, member)).await
    }

    /// The revision and key of a member's record, and the changes that remove the member.
    fn removal(&self, view: &View, member: &str) -> Option<(Revision, Key, Vec<Change>)> {
        let keys = self.keys();
        let record = view.cards.get(member)?;
        let id = keys.at(&RecordId::Member(member.into()));
        let heartbeat = record
            .value
            .life
            .map(|session| Change::Delete(keys.heartbeat(session)));
        let changes = heartbeat.into_iter().chain([Change::Delete(id.clone())]);
        Some((record.revision, id, changes.collect()))
    }

    /// Returns the plan that the coordinator would compute now, without applying it.
    pub async fn dry_run(&self) -> Result<Assignments, Error> {
        Ok(self.view().await?.next_plan())
    }

    /// Rewrites the group's settings record, which all members watch.
    async fn update_settings(&self, change: impl Fn(&mut GroupSettings)) -> Result<bool, Error> {
        let id = self.keys().at(&RecordId::Settings);
        self.alter(|view| {
            let mut settings = view.charter.clone()?;
            change(&mut settings.value);
            let put = Change::Put(id.clone(), record::write(&settings.value));
            Some((settings.revision, id.clone(), vec![put]))
        })
        .await
    }

    /// Writes the changes that `changes` derives from the current view, conditional on one record.
    /// Retries after a conflict.
    async fn alter(
        &self,
        changes: impl Fn(&View) -> Option<(Revision, Key, Vec<Change>)>,
    ) -> Result<bool, Error> {
        for _ in 0..TRIES {
            let Some((revision, key, changes)) = changes(&self.view().await?) else {
                return Ok(false);
            };
            let compares = vec![Compare::Unchanged(key, revision)];
            let op = Op::Write { compares, changes };
            if let Reply::Written(_) = self.registry.submit(op).await? {
                return Ok(true);
            }
        }
        Err(conflict())
    }
}

/// How long a heartbeat must stay at `revision` until its member's lease has expired. The group
/// records a silence only after it has lasted a whole TTL.
pub(crate) fn expires_within(
    view: &View,
    session: SessionId,
    revision: Revision,
    heartbeat: &Heartbeat,
) -> Duration {
    match view.silent.get(&session) {
        Some(mark) if mark.value.beat == revision.0 => Duration::ZERO,
        _ => Duration::from_millis(heartbeat.ttl_ms),
    }
}

fn declared(resource: &str) -> Refusal {
    Refusal::Invalid(format!(
        "cannot change the resource {resource}, because the members declare the group's resources; \
         change their list instead (`run --resources`, or `Group::with_resources`)"
    ))
}

pub(crate) fn check_version(view: &View) -> Result<(), Error> {
    let ours = record::VERSION;
    match view.charter.as_ref().map(|settings| settings.value.version) {
        Some(theirs) if theirs != ours => {
            Err(Refusal::Invalid(Ending::OtherVersion { theirs, ours }.to_string()).into())
        }
        _ => Ok(()),
    }
}

pub(crate) fn conflict() -> Error {
    Error::Unknown(format!(
        "the write conflicted with concurrent changes to the group {TRIES} times; try again"
    ))
}
