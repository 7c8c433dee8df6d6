//! When each log of a month ran, where it has holes, and on which side of a partition it was.

use std::collections::BTreeMap;

use base::Wall;

use super::excerpt::{Excerpt, Part};
use super::sides::Sides;
use super::{Mark, Span, Spans};

/// How far the phases of one log apply.
#[derive(Debug)]
pub(super) struct Reach {
    /// The end of the phases that the log has not ended.
    pub(super) until: Wall,
    pub(super) sides: Sides,
    /// For each run of lost chunks: the number of the next chunk, and the time before the loss.
    holes: Vec<(u32, Wall)>,
}

impl Reach {
    /// The time before the first loss that follows a chunk. A lost chunk may have ended that chunk's phases.
    pub(super) fn hole_after(&self, chunk: u32) -> Option<Wall> {
        let later = self.holes.partition_point(|(next, _)| *next <= chunk);
        self.holes.get(later).map(|(_, at)| *at)
    }
}

/// The times of one log, before they are compared with those of the others.
struct Times<'a> {
    part: &'a Part,
    marks: Vec<&'a Mark>,
    ran: Span,
    cut_off: Spans,
}

impl<'a> Times<'a> {
    fn new(part: &'a Part, marks: Vec<&'a Mark>) -> Self {
        let ends = part.runs.values().map(|run| run.until);
        let marked = marks.iter().map(|mark| mark.until);
        let ran = Span {
            from: part
                .began
                .into_iter()
                .chain(marked.clone())
                .min()
                .unwrap_or_default()
                .0,
            until: ends.chain(marked).max().unwrap_or_default().0,
        };

        let starts = part.cut_offs.values();
        let ends = starts.clone().skip(1).map(|(at, _)| at.0).chain([i64::MAX]);
        let spans = starts.zip(ends).filter(|((_, is_cut_off), _)| *is_cut_off);
        let cut_off = spans.map(|((from, _), until)| Span {
            from: from.0,
            until,
        });

        Self {
            part,
            marks,
            ran,
            cut_off: cut_off.collect(),
        }
    }

    /// The times in which its node ran with a majority.
    fn majority(&self) -> impl Iterator<Item = Span> {
        self.cut_off.outside(self.ran)
    }

    fn reach(&self, majority: &Spans, apart: &Spans) -> Reach {
        let mut holes = Vec::new();
        let mut next = 0;
        let mut until = Wall(0);
        for (first, run) in &self.part.runs {
            holes.extend((*first != next).then_some((*first, until)));
            next = run.end;
            until = until.max(run.until);
        }
        // A mark says nothing unless the chunks before it are known.
        let marks = self.marks.iter().filter(|mark| mark.chunks <= next);
        Reach {
            until: marks.map(|mark| mark.until).fold(until, Wall::max),
            sides: Sides::new(&self.cut_off, majority, apart),
            holes,
        }
    }
}

/// The reach of each part of `excerpt`. `running` has the marks that are not stored yet.
pub(super) fn of_parts(excerpt: &Excerpt, running: &[Mark]) -> Vec<Reach> {
    let mut marks: BTreeMap<u64, Vec<&Mark>> = BTreeMap::new();
    let all = excerpt.marks.iter().chain(running);
    for mark in all.filter(|mark| mark.month == excerpt.month) {
        marks.entry(mark.log).or_default().push(mark);
    }
    let times = excerpt
        .parts
        .iter()
        .map(|part| Times::new(part, marks.remove(&part.log).unwrap_or_default()));
    let times = Vec::from_iter(times);
    let majority = Spans::from_iter(times.iter().flat_map(Times::majority));
    let apart = apart(&times);
    times.iter().map(|it| it.reach(&majority, &apart)).collect()
}

/// The times in which a node was cut off, and no node of its zone had a majority.
fn apart(times: &[Times<'_>]) -> Spans {
    let mut zones: BTreeMap<Option<&str>, Vec<&Times<'_>>> = BTreeMap::new();
    for log in times {
        zones.entry(log.part.zone.as_deref()).or_default().push(log);
    }
    let mut apart = Vec::new();
    for (zone, logs) in zones {
        // Each log of an unknown zone counts as a zone of its own.
        let known = logs.iter().filter(|_| zone.is_some());
        let majority = Spans::from_iter(known.flat_map(|log| log.majority()));
        let cut_off = logs.iter().flat_map(|log| log.cut_off.within(log.ran));
        apart.extend(cut_off.flat_map(|span| majority.outside(span)));
    }
    apart.into_iter().collect()
}
