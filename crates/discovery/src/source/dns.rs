//! Targets that name servers know, as Prometheus' `dns_sd` has it.
//!
//! A name that does not exist has no targets; one that can't be asked for keeps what it had.

use std::collections::BTreeSet;

use base::{Duration, Time};
use config_reader::expand::expand;
use net::resolver::query::{Question, Record};

use super::{Listing, Look};
use crate::config::{Found, RecordKind, Records};

/// An answer may take so long.
const PATIENCE: Duration = Duration::from_secs(10);

pub struct Names {
    records: Records,
    refresh: Duration,
    due: Time,
    trouble: Option<String>,
    question: Question,
}

impl Names {
    pub fn new(records: &Records, refresh: Duration) -> Self {
        Self {
            records: records.clone(),
            refresh,
            due: Time::ZERO,
            trouble: None,
            question: Question::default(),
        }
    }

    pub const fn forget(&mut self) {
        self.due = Time::ZERO;
    }

    /// Asks if it is time to.
    pub async fn look(&mut self, now: Time) -> Look {
        let mut listing = None;
        if now >= self.due {
            self.due = now + self.refresh;
            let (found, trouble) = self.ask().await;
            let is_partial = trouble.is_some();
            if !found.is_empty() || !is_partial {
                listing = Some(Listing { found, is_partial });
            }
            self.trouble = trouble;
        }
        Look {
            listing,
            trouble: self.trouble.clone(),
        }
    }

    /// What all names have, and what is wrong with one of them.
    async fn ask(&self) -> (BTreeSet<Found>, Option<String>) {
        let mut found = BTreeSet::new();
        let mut trouble = None;
        let kind = match self.records.kind {
            RecordKind::Srv => "SRV",
            RecordKind::A => "A",
            RecordKind::Aaaa => "AAAA",
            RecordKind::Mx => "MX",
            RecordKind::Ns => "NS",
        };
        for name in &self.records.names {
            let name = match expand(name, &super::env) {
                Ok(name) => name,
                Err(error) => {
                    trouble = Some(error.to_string());
                    continue;
                }
            };
            match self.question.ask(&name, kind, PATIENCE).await {
                Ok(records) => {
                    let targets = records.iter().filter_map(|record| self.target(record));
                    found.extend(targets.map(|one| one.noting("__meta_dns_name", &name)));
                }
                Err(why) => trouble = Some(format!("{name}: {why}")),
            }
        }
        (found, trouble)
    }

    fn target(&self, record: &Record) -> Option<Found> {
        let port = record.port.or(self.records.port)?;
        let host = record.host.trim_end_matches('.');
        let address = match host.contains(':') {
            true => format!("[{host}]:{port}"),
            false => format!("{host}:{port}"),
        };
        Some(Found {
            address,
            ..Found::default()
        })
    }
}
