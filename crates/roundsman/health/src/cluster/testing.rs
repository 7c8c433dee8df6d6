//! Fixtures for the tests of this crate.

use base::NodeId;
use membership::State as MemberState;

use super::MemberView;

pub(crate) fn member(id: u64, name: &str, state: MemberState) -> MemberView {
    MemberView {
        id: NodeId(id),
        name: name.into(),
        address: ([10, 0, 0, 1], 7718).into(),
        state,
        incarnation: 1,
        zone: "".into(),
        weight: 1,
        is_draining: false,
        owned: 0,
        wire: 1,
        release: "".into(),
        file: None,
    }
}
