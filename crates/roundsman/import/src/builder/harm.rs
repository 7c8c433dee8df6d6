//! Ranks warnings by the harm of overlooking them.

/// The worst is first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Harm {
    /// The original sends a notification that the result does not send, or that its receiver may reject.
    LostAlerts,
    LostSink,
    /// A check is left out or paused, or cannot have a result.
    LostCheck,
    /// A check can pass where the original fails.
    WeakerCheck,
    /// A condition of the original does not do what its author meant.
    MistakenCheck,
    ChangedSink,
    Changed,
    /// A matter of appearance, or a general difference in rare cases.
    Minor,
}

impl Harm {
    /// The least harm of a warning about an entry of `section`. `is_lost` means that the warning is the reason
    /// why the entry is left out.
    pub(super) fn in_section(section: &str, is_lost: bool) -> Self {
        match (section, is_lost) {
            ("alerts", true) => Self::LostSink,
            ("alerts", false) => Self::ChangedSink,
            ("targets" | "discover", true) => Self::LostCheck,
            _ => Self::Changed,
        }
    }
}
