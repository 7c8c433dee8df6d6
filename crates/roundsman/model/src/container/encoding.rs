//! The stored form of a [`Watch`]. It omits what changes in every check, so a steady container causes no writes.

use base::wire::{DecodeError, Reader, Writer};
use base::{Duration, Wall};

use super::restarts::{RESTARTS, Restart, Sighting};
use super::run::{End, Run, Stopwatch};
use super::{Exit, Role, Watch};
use crate::Reason;

const SUBJECT: u64 = 1;
const RUN: u64 = 2;
const SIGHTING: u64 = 3;
const RESTART: u64 = 4;
const CREATED: u64 = 5;
const HEALTHY_RUN: u64 = 6;
const UNHEALTHY_SINCE: u64 = 7;
const UNDECIDED_SINCE: u64 = 8;
const BOOTED: u64 = 9;
const UNREPORTED_CRASH: u64 = 10;
const IS_LOOPING: u64 = 11;
const AWAITS_RETURN: u64 = 12;
const IS_GONE: u64 = 13;

impl Watch {
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut w = Writer::new();
        w.field_number(SUBJECT, self.subject);
        if let Some(run) = &self.run {
            w.field(RUN, |w| put_run(w, run));
        }
        if let Some(sighting) = &self.restarts.last {
            w.field(SIGHTING, |w| put_sighting(w, sighting));
        }
        for restart in &self.restarts.recent {
            w.field(RESTART, |w| put_restart(w, restart));
        }
        if let Some(crash) = self.unreported_crash {
            w.field_number(UNREPORTED_CRASH, crash.to_stored().into());
        }

        let times = [
            (CREATED, Some(self.restarts.created)),
            (HEALTHY_RUN, self.health.healthy_run),
            (UNHEALTHY_SINCE, self.health.unhealthy_since),
            (UNDECIDED_SINCE, self.health.undecided_since),
            (BOOTED, self.booted.map(|booted| booted.started)),
        ];
        for (tag, time) in times {
            if let Some(time) = time {
                w.field(tag, |w| w.signed(time.0));
            }
        }

        let flags = [
            (IS_LOOPING, self.restarts.is_looping),
            (AWAITS_RETURN, self.awaits_return),
            (IS_GONE, self.is_gone),
        ];
        for (tag, is_set) in flags {
            if is_set {
                w.field_bytes(tag, &[]);
            }
        }
        w.finish()
    }

    /// Decodes a watch that an earlier process has stored, and therefore counts as interrupted.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let mut watch = Self::default();
        watch.interrupt();

        let mut r = Reader::new(bytes);
        while let Some((tag, mut field)) = r.field()? {
            let field = &mut field;
            match tag {
                SUBJECT => watch.subject = field.number()?,
                RUN => watch.run = Some(get_run(field)?),
                SIGHTING => watch.restarts.last = Some(get_sighting(field)?),
                RESTART if watch.restarts.recent.len() < RESTARTS => {
                    watch.restarts.recent.push_back(get_restart(field)?);
                }
                CREATED => watch.restarts.created = get_time(field)?,
                HEALTHY_RUN => watch.health.healthy_run = Some(get_time(field)?),
                UNHEALTHY_SINCE => watch.health.unhealthy_since = Some(get_time(field)?),
                UNDECIDED_SINCE => watch.health.undecided_since = Some(get_time(field)?),
                BOOTED => watch.booted = Some(get_stopwatch(field)?),
                UNREPORTED_CRASH => {
                    watch.unreported_crash = Some(Reason::from_stored(field.small("reason")?));
                }
                IS_LOOPING => watch.restarts.is_looping = true,
                AWAITS_RETURN => watch.awaits_return = true,
                IS_GONE => watch.is_gone = true,
                _ => {}
            }
        }
        Ok(watch)
    }
}

fn get_time(r: &mut Reader<'_>) -> Result<Wall, DecodeError> {
    r.signed().map(Wall)
}

fn get_stopwatch(r: &mut Reader<'_>) -> Result<Stopwatch, DecodeError> {
    Ok(Stopwatch {
        started: get_time(r)?,
        elapsed: None,
    })
}

fn put_run(w: &mut Writer, run: &Run) {
    w.bytes(run.id.as_bytes());
    w.bytes(run.name.as_bytes());
    w.number(match run.role {
        Role::Other => 0,
        Role::Service => 1,
        Role::Shell => 2,
    });
    w.number(run.is_extra_replica.into());
    w.signed(run.created.0);
    w.signed(run.started.0);

    if let Some((end, seen)) = run.end.zip(run.seen) {
        put_end(w, end);
        w.bytes(run.ended_id.as_bytes());
        w.signed(seen.started.0);
    }
}

fn get_run(r: &mut Reader<'_>) -> Result<Run, DecodeError> {
    let mut run = Run {
        id: r.text()?.to_owned(),
        name: r.text()?.to_owned(),
        role: match r.number()? {
            1 => Role::Service,
            2 => Role::Shell,
            _ => Role::Other,
        },
        is_extra_replica: r.number()? == 1,
        created: get_time(r)?,
        started: get_time(r)?,
        seen: None,
        end: None,
        ended_id: String::new(),
    };

    if !r.is_empty() {
        run.end = Some(get_end(r)?);
        run.ended_id = r.text()?.to_owned();
        run.seen = Some(get_stopwatch(r)?);
    }
    Ok(run)
}

fn put_end(w: &mut Writer, end: End) {
    match end {
        End::Unknown => w.number(0),
        End::Finished => w.number(1),
        End::Stopped => w.number(2),
        End::AtReboot => w.number(4),
        End::Crashed(exit) => {
            w.number(3);
            w.signed(exit.status);
            w.number(exit.has_oom_flag.into());
        }
    }
}

fn get_end(r: &mut Reader<'_>) -> Result<End, DecodeError> {
    Ok(match r.number()? {
        1 => End::Finished,
        2 => End::Stopped,
        3 => End::Crashed(Exit {
            status: r.signed()?,
            has_oom_flag: r.number()? == 1,
        }),
        4 => End::AtReboot,
        _ => End::Unknown,
    })
}

fn put_sighting(w: &mut Writer, sighting: &Sighting) {
    w.bytes(sighting.id.as_bytes());
    w.number(sighting.count.into());
    w.signed(sighting.started.0);
    w.number(sighting.has_run.into());
    w.signed(sighting.began.0);
}

fn get_sighting(r: &mut Reader<'_>) -> Result<Sighting, DecodeError> {
    let id = r.text()?.to_owned();
    let count = r.small("restarts")?;
    let started = get_time(r)?;
    let has_run = r.number()? == 1;
    let began = get_time(r)?;

    Ok(Sighting {
        id,
        count,
        started,
        has_run,
        began,
        at: began,
    })
}

fn put_restart(w: &mut Writer, restart: &Restart) {
    w.signed(restart.ended.0);
    w.number(u64::try_from(restart.lasted.as_millis()).unwrap_or(u64::MAX));
}

fn get_restart(r: &mut Reader<'_>) -> Result<Restart, DecodeError> {
    Ok(Restart {
        ended: get_time(r)?,
        lasted: Duration::from_millis(r.number()?),
    })
}
