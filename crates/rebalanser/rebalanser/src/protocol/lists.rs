//! Queries on a view about the list of resources: what the members declare, and what was lost.

use std::collections::BTreeMap;

use super::View;
use super::record::{Name, SessionId};

/// How many examples a warning names.
const EXAMPLES_MAX: usize = 3;

impl View {
    /// Returns whether a member declares the group's resources; see
    /// [`Group::with_resources`](crate::Group::with_resources).
    #[must_use]
    pub fn is_declared(&self) -> bool {
        self.session_ids()
            .any(|session| self.declared_digest(session).is_some())
    }

    /// Whether all members declare the same list.
    pub(crate) fn all_declare_same_list(&self) -> bool {
        let mut lists = self
            .session_ids()
            .map(|session| self.declared_digest(session));
        let first = lists.next().flatten();
        first.is_some() && lists.all(|list| list == first)
    }

    /// The responsive member that maintains the list with this hash.
    pub(crate) fn first_to_declare(&self, digest: u64) -> Option<SessionId> {
        self.session_ids().find(|session| {
            self.declared_digest(*session) == Some(digest) && !self.silent.contains_key(session)
        })
    }

    /// Returns a warning if the members declare different lists, or if only some declare one.
    #[must_use]
    pub fn list_conflict(&self) -> Option<String> {
        if !self.is_declared() || self.all_declare_same_list() {
            return None;
        }

        // Group the present members by the hash of their list, which is `None` if they declare no
        // list.
        let mut by_list = BTreeMap::<Option<u64>, Vec<&Name>>::new();
        for (name, record) in self.members() {
            if let Some(session) = record.session() {
                let digest = self.declared_digest(session);
                by_list.entry(digest).or_default().push(name);
            }
        }

        let descriptions = by_list
            .iter()
            .take(EXAMPLES_MAX)
            .map(|(digest, members)| describe_list(*digest, members));
        let lists = Vec::from_iter(descriptions).join("; ");
        Some(format!(
            "the members declare different lists of resources ({lists}); no resource is removed \
             until all members declare the same list"
        ))
    }

    /// Returns the resources that vanished when the registry was wiped or restored, with their weights. Adding
    /// or removing a resource takes it off this list.
    pub fn lost(&self) -> impl Iterator<Item = (&Name, u32)> {
        let missing = self
            .lost
            .iter()
            .filter(|(name, _)| !self.resources.contains_key(*name));
        missing.map(|(name, seen)| (name, seen.value.weight))
    }

    /// Returns the problems of the whole group that an operator should fix.
    #[must_use]
    pub fn warnings(&self) -> Vec<String> {
        let lost = self.lost().next().map(|_| {
            format!(
                "the registry was wiped or restored, and has lost resources that are no longer served \
                 ({}); restore them with `rebalanser add --lost`, or dismiss them with \
                 `rebalanser remove --lost`",
                examples(self.lost().map(|(name, _)| name))
            )
        });
        lost.into_iter().chain(self.list_conflict()).collect()
    }
}

/// Names a list by the first half of its hash, and some of the members that declare it.
fn describe_list(digest: Option<u64>, members: &[&Name]) -> String {
    let members = examples(members.iter().copied());
    match digest {
        Some(digest) => format!("list {:08x}: {members}", digest >> 32),
        None => format!("no list: {members}"),
    }
}

fn examples<'a>(mut names: impl Iterator<Item = &'a Name>) -> String {
    let first = Vec::from_iter(names.by_ref().take(EXAMPLES_MAX).map(|name| &**name)).join(", ");
    match names.count() {
        0 => first,
        more => format!("{first} and {more} more"),
    }
}
