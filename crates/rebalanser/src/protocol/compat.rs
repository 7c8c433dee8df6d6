//! Hidden aliases for renamed methods and variants. Renamed types have their aliases next to the types.
//!
//! The aliases of enums and of `SessionId` are re-exports, which cannot be deprecated. A type alias
//! would break imports of variants and calls of the constructor.

use registry::Key;

use super::record::Keys;
use super::{Defect, Member, SessionId, View};

impl Keys {
    #[doc(hidden)]
    #[deprecated = "use `heartbeats`"]
    pub fn beats(&self) -> Key {
        self.heartbeats()
    }
}

impl Member {
    #[doc(hidden)]
    #[deprecated = "use `session`"]
    pub const fn life(&self) -> SessionId {
        self.session()
    }
}

impl View {
    #[doc(hidden)]
    #[deprecated = "use `has_session`"]
    pub fn lives(&self, session: SessionId) -> bool {
        self.has_session(session)
    }
}

#[doc(hidden)]
#[expect(non_upper_case_globals, reason = "the former names of variants")]
impl Defect {
    #[deprecated = "use `LeavesBeforeStopping`"]
    pub const FarewellFirst: Self = Self::LeavesBeforeStopping;
    #[deprecated = "use `StopBlocksHeartbeats`"]
    pub const StopHoldsBeats: Self = Self::StopBlocksHeartbeats;
    #[deprecated = "use `NoPlanRecheck`"]
    pub const NoSecondLook: Self = Self::NoPlanRecheck;
    #[deprecated = "use `RejectionEndsSession`"]
    pub const RefusalEndsLife: Self = Self::RejectionEndsSession;
    #[deprecated = "use `StartsAfterUnknownRelease`"]
    pub const StartsInDoubt: Self = Self::StartsAfterUnknownRelease;
    #[deprecated = "use `TakesNameInUse`"]
    pub const NamesakeTakesOver: Self = Self::TakesNameInUse;
}
