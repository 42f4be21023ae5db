//! The changes of users and roles that a member has missed, when it receives a snapshot.
//!
//! Some changes end tokens and leave no trace in the database: authentication was disabled and
//! enabled again, or a user was deleted and added with the same hash. But each of them increments the
//! auth revision. So there was none if the visible differences account for all missed revisions.

use std::collections::BTreeSet;

use api::authpb::Permission;

use super::State;

/// Whether every change between the two states is visible in them.
pub(super) fn are_all_visible(old: &State, new: &State) -> bool {
    let visible = user_changes(old, new) + role_changes(old, new);
    new.revision.checked_sub(old.revision) == Some(visible as u64)
}

/// A lower bound: no change may be counted twice, or it could hide another one.
fn user_changes(old: &State, new: &State) -> usize {
    let deleted = old.users.keys().filter(|name| !new.users.contains_key(*name));
    let mut changes = deleted.count();
    // The deletion of a role revokes it from any number of users, so all revokes count as one.
    let mut has_revoke = false;
    for (name, after) in &new.users {
        let before = old.users.get(name);
        match before.filter(|before| before.record.password == after.record.password) {
            None => changes += 1,
            Some(before) => {
                let mut roles = before.record.roles.iter();
                has_revoke |=
                    roles.any(|role| !after.has_role(role) && new.roles.contains_key(role));
            }
        }
        let known: BTreeSet<&String> = before.iter().flat_map(|user| &user.record.roles).collect();
        let granted = after.record.roles.iter().filter(|role| !known.contains(role));
        changes += granted.count();
    }
    changes + usize::from(has_revoke)
}

/// A lower bound, like [`user_changes`].
fn role_changes(old: &State, new: &State) -> usize {
    fn range(permission: &Permission) -> (&[u8], &[u8]) {
        (&permission.key, &permission.range_end)
    }
    let deleted = old.roles.keys().filter(|name| !new.roles.contains_key(*name));
    let mut changes = deleted.count();
    for (name, after) in &new.roles {
        let Some(before) = old.roles.get(name) else {
            changes += 1 + after.len();
            continue;
        };
        let known = before.iter().map(|known| (range(known), known.perm_type));
        let known: BTreeSet<_> = known.collect();
        let granted = after.iter().filter(|kept| !known.contains(&(range(kept), kept.perm_type)));
        // A role that is deleted and added again loses any number of ranges.
        let kept: BTreeSet<_> = after.iter().map(range).collect();
        let has_revoke = before.iter().any(|known| !kept.contains(&range(known)));
        changes += granted.count() + usize::from(has_revoke);
    }
    changes
}
