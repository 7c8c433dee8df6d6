//! Hidden aliases for renamed methods and variants. Renamed types have their aliases next to the types.

use registry::Key;

use super::record::Keys;
use super::{Defect, Member, SessionId, View};

impl Keys {
    #[doc(hidden)]
    pub fn beats(&self) -> Key {
        self.heartbeats()
    }
}

impl Member {
    #[doc(hidden)]
    pub const fn life(&self) -> SessionId {
        self.session()
    }
}

impl View {
    #[doc(hidden)]
    pub fn lives(&self, session: SessionId) -> bool {
        self.has_session(session)
    }
}

#[doc(hidden)]
#[expect(non_upper_case_globals, reason = "the former names of variants")]
impl Defect {
    pub const FarewellFirst: Self = Self::LeavesBeforeStopping;
    pub const StopHoldsBeats: Self = Self::StopBlocksHeartbeats;
    pub const NoSecondLook: Self = Self::NoPlanRecheck;
    pub const RefusalEndsLife: Self = Self::RejectionEndsSession;
    pub const StartsInDoubt: Self = Self::StartsAfterUnknownRelease;
    pub const NamesakeTakesOver: Self = Self::TakesNameInUse;
}
