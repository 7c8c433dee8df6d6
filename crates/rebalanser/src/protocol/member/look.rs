//! Looking at the others' beats. Three members do, the coordinator among them; all do when it is silent.

use std::time::Duration;

use registry::{Op, Reply};

use super::{Member, Phase};
use crate::protocol::record::Life;
use crate::protocol::{Answer, Defect, Output, Said, Ticket};

/// So many look at the beats, so that the death of one of them costs no time.
const WATCHERS: usize = 3;

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Look {
    asked: Option<(Ticket, Duration)>,
    next: Duration,
    /// Whose life keeps this member's name from it, once that was said.
    taken: Option<Life>,
    /// Since when the coordinator's record stands still.
    lead: Option<(registry::Revision, Duration)>,
}

impl Look {
    pub(super) fn is_awaited(&self, ticket: Ticket) -> bool {
        self.asked.is_some_and(|(asked, _)| asked == ticket)
    }
}

impl Member {
    /// At least once a second, and five times in a time to live.
    fn look_every(&self) -> Duration {
        Duration::from_secs(1).min(self.config.ttl / 5)
    }

    /// The life that has this member's name.
    pub(super) fn namesake(&self) -> Option<Life> {
        let life = self.view.cards.get(&self.name)?.value.life?;
        (life != self.life).then_some(life)
    }

    /// The place in the order in which members look, and take the lead.
    pub(super) fn rank(&self) -> usize {
        let lead = self.view.lead.as_ref().map(|lead| lead.value.life);
        if lead == Some(self.life) {
            return 0;
        }
        let before = |life: &Life| *life < self.life || Some(*life) == lead;
        self.view.ranks().filter(before).count()
    }

    /// The coordinator has not been heard of for two times to live.
    pub(super) fn is_leaderless(&self) -> bool {
        self.now.long >= self.leaderless_from()
    }

    pub(super) fn leaderless_from(&self) -> Duration {
        let still = self.look.lead.map(|(_, since)| since);
        still.map_or(Duration::ZERO, |since| since + self.config.ttl * 2)
    }

    pub(super) fn looks(&self) -> bool {
        match self.phase {
            Phase::Entering { after } => self.now.long < after || self.namesake().is_some(),
            Phase::Present => self.rank() < WATCHERS || self.is_leaderless(),
            Phase::Gone => false,
        }
    }

    pub(super) fn look(&mut self) {
        let now = self.now.long;
        let lead = self.view.lead.as_ref().map(|lead| lead.revision);
        if let Some(revision) = lead.filter(|at| self.look.lead.is_none_or(|(old, _)| old != *at)) {
            self.look.lead = Some((revision, now));
        }
        let patience = self.config.ttl / 5;
        let waits = self.look.asked.is_some_and(|(_, at)| now < at + patience);
        if waits || now < self.look.next || !self.looks() {
            return;
        }
        let ticket = self.ticket();
        self.look.asked = Some((ticket, now));
        self.look.next = now + self.look_every();
        let prefix = self.keys.beats();
        self.outputs
            .push_back(Output::Submit(ticket, Op::Read { prefix }));
    }

    pub(super) fn look_due(&self) -> Option<Duration> {
        if !self.looks() {
            return None;
        }
        // Silence is measured on the shorter clock, deadlines are on the longer one.
        let silent = self
            .beats
            .next()
            .map(|at| self.now.long + at.saturating_sub(self.now.short));
        let silent = silent.filter(|at| *at > self.now.long);
        let answer = self.look.asked.map(|(_, at)| at + self.config.ttl / 5);
        let next = self.look.next.max(answer.unwrap_or_default());
        [Some(next), silent].into_iter().flatten().min()
    }

    pub(super) fn looked(&mut self, answer: Answer) {
        self.look.asked = None;
        let Answer::Reply(Reply::Entries { entries, .. }) = answer else {
            return;
        };
        let before = self
            .namesake()
            .and_then(|life| self.beats.get(life).cloned());
        self.beats.looked(&self.keys, self.now.short, &entries);
        if !self.is_heard() && self.config.defect != Some(Defect::EvictsAfterSilence) {
            self.beats.start_again(self.now.short);
        }
        let Some(life) = self.namesake() else {
            return;
        };
        let after = self.beats.get(life);
        let beats = before.is_some_and(|b| after.is_some_and(|a| a.revision != b.revision));
        if beats && self.look.taken != Some(life) {
            self.look.taken = Some(life);
            self.say(Said::NameTaken(self.name.clone(), life));
        }
    }

    /// Whether own writes pass; if they don't, others' may not either.
    fn is_heard(&self) -> bool {
        let since = self.now.long.saturating_sub(self.pen.renewed());
        since <= self.config.ttl / 2
    }
}
