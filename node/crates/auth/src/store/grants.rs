//! The checks of a grant before it is proposed.
//!
//! The applier of etcd, and so this one, compares a new permission only with the first one of the
//! role that begins at the same key. If another one has its range, the role gets that range twice, and
//! the old type stays in effect. The applier must keep this rule, or members would permit different
//! writes, so the member that receives the call chooses entries that have the intended effect.

use std::collections::BTreeMap;

use api::Error;
use api::authpb::Permission;
use prost::Message as _;

use super::Auth;
use crate::permissions::is_valid_range;

/// The permissions of a role, or the role names of a user, as they are stored. Each grant rewrites the
/// whole record, and etcd ends at every start once a record has 2 GiB. This is enough for a hundred
/// thousand permissions. Beyond it grants are rejected.
pub const RECORD_BYTES_MAX: usize = 16 << 20;

/// The entries that give a role a permission in place of any other one for the same range.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GrantPlan {
    /// The grant alone. If it is not valid, the applier returns the error.
    Grant,
    /// A revoke of the range, then the grant.
    RevokeFirst,
    /// None: the role has the permission, and the grant would only repeat it in the list.
    Nothing,
}

impl Auth {
    /// Decides how `new` is granted to a role.
    ///
    /// # Errors
    /// The role would exceed [`RECORD_BYTES_MAX`].
    pub fn plan_grant(&self, role: &str, new: &Permission) -> Result<GrantPlan, Error> {
        let state = self.state.read();
        let Some(permissions) = state.roles.get(role) else {
            return Ok(GrantPlan::Grant);
        };
        if !is_valid_range(&new.key, &new.range_end) {
            return Ok(GrantPlan::Grant);
        }
        let has_range =
            |known: &&Permission| known.key == new.key && known.range_end == new.range_end;
        let same_range: Vec<&Permission> = permissions.iter().filter(has_range).collect();
        if same_range.is_empty() {
            let bytes = permissions.iter().chain([new]).map(stored_bytes).sum();
            check_record_bytes("role", bytes, "use ranges, or several roles")?;
            return Ok(GrantPlan::Grant);
        }
        let is_found = compared_position(permissions, new).is_some();
        let mut unchanged = same_range.iter().skip(usize::from(is_found));
        if unchanged.any(|known| known.perm_type != new.perm_type) {
            Ok(GrantPlan::RevokeFirst)
        } else if is_found {
            Ok(GrantPlan::Grant)
        } else {
            Ok(GrantPlan::Nothing)
        }
    }

    /// Checks that a user has room for one more role.
    ///
    /// # Errors
    /// The user would exceed [`RECORD_BYTES_MAX`].
    pub fn check_room_for_role(&self, user: &str, role: &str) -> Result<(), Error> {
        match self.state.read().users.get(user) {
            Some(user) if !user.has_role(role) => {
                let bytes = user.record.encoded_len() + role.len();
                check_record_bytes("user", bytes, "revoke roles that it does not need")
            }
            _ => Ok(()),
        }
    }

    /// Whether a role has the range of `permission` with more than one type.
    #[must_use]
    pub fn has_conflict(&self, role: &str, permission: &Permission) -> bool {
        let state = self.state.read();
        let permissions = state.roles.get(role).into_iter().flatten();
        has_conflict(
            permissions.filter(|known| {
                known.key == permission.key && known.range_end == permission.range_end
            }),
        )
    }

    /// The roles that have a range with more than one type. Grants through etcd leave them.
    #[must_use]
    pub fn roles_with_conflicts(&self) -> Vec<String> {
        let state = self.state.read();
        let roles = state.roles.iter();
        roles
            .filter(|(_, permissions)| has_conflict(permissions.iter()))
            .map(|(name, _)| name.clone())
            .collect()
    }
}

/// The position of the permission whose type the applier replaces, if it finds one.
pub(super) fn compared_position(permissions: &[Permission], new: &Permission) -> Option<usize> {
    let first = permissions.partition_point(|other| other.key < new.key);
    let known = permissions.get(first)?;
    (known.key == new.key && known.range_end == new.range_end).then_some(first)
}

fn has_conflict<'a>(mut permissions: impl Iterator<Item = &'a Permission>) -> bool {
    let mut types = BTreeMap::new();
    permissions.any(|permission| {
        let range = (&permission.key, &permission.range_end);
        *types.entry(range).or_insert(permission.perm_type) != permission.perm_type
    })
}

/// With the tag and the length of its field.
fn stored_bytes(permission: &Permission) -> usize {
    let bytes = permission.encoded_len();
    1 + prost::length_delimiter_len(bytes) + bytes
}

fn check_record_bytes(kind: &str, bytes: usize, advice: &str) -> Result<(), Error> {
    if bytes > RECORD_BYTES_MAX {
        return Err(Error::refused(format!(
            "with this grant the {kind} would have {bytes} bytes; at most {RECORD_BYTES_MAX} are accepted; {advice}"
        )));
    }
    Ok(())
}
