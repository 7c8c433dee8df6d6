//! Divides a log's time by the side of a partition on which its node was.

use super::{Span, Spans};

/// Whether the node that wrote a piece had a majority.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Side {
    /// It had none, while another node had one. It may not have known of a window, pause or deletion.
    Minority,
    /// Like [`Self::Minority`], while some zone had nodes only on that side.
    Apart,
    /// No node had one.
    Equal,
    Majority,
}

impl Side {
    pub(super) const fn is_minority(self) -> bool {
        matches!(self, Self::Minority | Self::Apart)
    }
}

/// The sides of one log: the times in which it was cut off, in order and not overlapping.
#[derive(Debug, Default)]
pub(super) struct Sides(Vec<(Span, Side)>);

impl Sides {
    pub(super) fn new(cut_off: &Spans, majority: &Spans, apart: &Spans) -> Self {
        let parts = cut_off.parts().flat_map(|span| {
            let minority = majority.within(span).flat_map(|part| {
                let apart = apart.within(part).map(|it| (it, Side::Apart));
                fill(part, apart, Side::Minority)
            });
            fill(span, minority, Side::Equal)
        });
        Self(parts.collect())
    }

    /// Divides a span where the side changes.
    pub(super) fn of(&self, span: Span) -> impl Iterator<Item = (Span, Side)> {
        let first = self.0.partition_point(|it| it.0.until <= span.from);
        let parts = self.0[first..]
            .iter()
            .map(move |it| (it.0.within(span), it.1));
        fill(
            span,
            parts.take_while(|it| !it.0.is_empty()),
            Side::Majority,
        )
    }
}

/// Returns the parts of `span`, and between them parts of the side `rest`.
fn fill(
    span: Span,
    parts: impl Iterator<Item = (Span, Side)>,
    rest: Side,
) -> impl Iterator<Item = (Span, Side)> {
    let mut at = span.from;
    let until = span.until;
    let all = parts
        .chain([(Span { from: until, until }, rest)])
        .flat_map(move |(part, side)| {
            let from = std::mem::replace(&mut at, part.until);
            [
                (
                    Span {
                        from,
                        until: part.from,
                    },
                    rest,
                ),
                (part, side),
            ]
        });
    all.filter(|it| !it.0.is_empty())
}
