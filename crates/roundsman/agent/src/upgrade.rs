//! Decides whether all members are upgraded. A feature that the last release would ignore waits for that.

use config_reader::{Message, message};
use health::{MemberState, MemberView, View};

/// The numbers of a release that decide its features; `None` if the release is unknown.
fn major_and_minor(release: &str) -> Option<(u32, u32)> {
    let mut numbers = release.split('.').map(|it| it.parse().ok());
    Some((numbers.next()??, numbers.next()??))
}

fn is_upgraded(member: &MemberView) -> bool {
    // Of a member that this node has only remembered since a restart, just the release is known.
    match member.wire {
        0 => major_and_minor(&member.release) >= major_and_minor(env!("CARGO_PKG_VERSION")),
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

#[cfg(test)]
mod tests {
    use super::major_and_minor;

    #[test]
    fn releases_are_ordered_by_number_without_their_patch_level() {
        assert_eq!(major_and_minor("0.6.1"), major_and_minor("0.6.0"));
        assert!(["", "0.5.0", "0.6.0", "0.10.0"].is_sorted_by_key(|it| major_and_minor(it)));
    }
}
