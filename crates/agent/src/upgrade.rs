//! Decides whether all members are upgraded. A feature that the last release would ignore waits for that.

use config_reader::{Message, message};
use health::{MemberState, MemberView, View};

fn is_upgraded(member: &MemberView) -> bool {
    // Of a member that this node has only remembered since a restart, just the release is known.
    match member.wire {
        0 => *member.release == *env!("CARGO_PKG_VERSION"),
        wire => wire >= health::WIRE,
    }
}

/// A member that is not upgraded, preferably a live one. A dead member counts, because it may be behind a
/// partition.
#[must_use]
pub fn awaited_member(view: &View) -> Option<&MemberView> {
    let counts = |member: &&MemberView| match member.state {
        MemberState::Dead => !view
            .cluster_view()
            .is_some_and(|it| it.is_alive(&member.name)),
        state => state != MemberState::Left,
    };
    let older = view.members().iter().filter(|it| !is_upgraded(it));
    older
        .filter(counts)
        .min_by_key(|it| it.state == MemberState::Dead)
}

/// Fails unless all members are upgraded. `subject` names what needs that, such as `changing a role`.
pub fn require(view: &View, subject: &str) -> Result<(), Message> {
    let Some(member) = awaited_member(view) else {
        return Ok(());
    };
    let name = &member.name;
    let remedy = match member.state {
        MemberState::Dead => {
            format!(", or run `roundsman forget {name}` if that node is gone for good")
        }
        _ => String::new(),
    };
    Err(
        message!("{subject} is not supported by node '{name}', which runs an older release")
            .with_advice(format!("upgrade all nodes before you use it{remedy}")),
    )
}
