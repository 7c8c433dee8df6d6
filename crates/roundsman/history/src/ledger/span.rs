//! Spans of time and sets of them, in milliseconds since the Unix epoch.

/// A span of time. It is empty unless it ends after it begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Span {
    pub from: i64,
    /// The end, which is not included.
    pub until: i64,
}

impl Span {
    /// All time, with room for calculations at both ends.
    pub const ALWAYS: Self = Self {
        from: i64::MIN / 2,
        until: i64::MAX / 2,
    };

    /// The length, which is never negative.
    #[must_use]
    pub fn length(self) -> i64 {
        (self.until - self.from).max(0)
    }

    #[must_use]
    pub fn is_empty(self) -> bool {
        self.length() == 0
    }

    /// The part that is also in `other`.
    #[must_use]
    pub fn within(self, other: Self) -> Self {
        Self {
            from: self.from.max(other.from),
            until: self.until.min(other.until),
        }
    }

    /// The span with `by` more milliseconds at each end.
    #[must_use]
    pub const fn widened(self, by: i64) -> Self {
        Self {
            from: self.from - by,
            until: self.until + by,
        }
    }
}

/// The union of some spans. Each of its disjoint parts is stored with the total length of those before it.
#[derive(Clone, Debug, Default)]
pub struct Spans(Vec<(Span, i64)>);

impl FromIterator<Span> for Spans {
    fn from_iter<I: IntoIterator<Item = Span>>(spans: I) -> Self {
        let mut spans = Vec::from_iter(spans.into_iter().filter(|span| !span.is_empty()));
        spans.sort();
        let mut parts: Vec<(Span, i64)> = Vec::new();
        for span in spans {
            match parts.last_mut() {
                Some((last, _)) if span.from <= last.until => {
                    last.until = last.until.max(span.until);
                }
                last => {
                    let before = last.map_or(0, |(last, before)| *before + last.length());
                    parts.push((span, before));
                }
            }
        }
        Self(parts)
    }
}

impl Spans {
    /// The disjoint parts, in order.
    pub fn parts(&self) -> impl ExactSizeIterator<Item = Span> {
        self.0.iter().map(|(span, _)| *span)
    }

    /// How much of `span` is covered. O(log n).
    #[must_use]
    pub fn overlap(&self, span: Span) -> i64 {
        (self.before(span.until) - self.before(span.from)).max(0)
    }

    /// The parts that overlap `span`, cut to it.
    pub fn within(&self, span: Span) -> impl Iterator<Item = Span> {
        let first = self.0.partition_point(|(it, _)| it.until <= span.from);
        let parts = self.0[first..].iter().map(move |(it, _)| it.within(span));
        parts.take_while(|part| !part.is_empty())
    }

    /// The parts of `span` that are not covered.
    pub fn outside(&self, span: Span) -> impl Iterator<Item = Span> {
        let end = Span {
            from: span.until,
            until: span.until,
        };
        let mut at = span.from;
        let between = self.within(span).chain([end]).map(move |part| Span {
            from: std::mem::replace(&mut at, part.until),
            until: part.from,
        });
        between.filter(|part| !part.is_empty())
    }

    fn before(&self, at: i64) -> i64 {
        let begun = &self.0[..self.0.partition_point(|(span, _)| span.from < at)];
        let total = |(span, before): &(Span, i64)| before + (span.until.min(at) - span.from);
        begun.last().map_or(0, total)
    }
}
