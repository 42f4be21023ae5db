//! The model of roles: a user may access the keys that a permission of one of its roles contains.

use std::collections::BTreeMap;

use api::Error;
use api::authpb::Permission;
use api::authpb::permission::Type;

use super::deviations::{Deviation, Deviations};
use super::request::{Caller, contains};

#[derive(Debug, Default)]
pub(super) struct Permissions {
    pub is_enabled: bool,
    /// In the order of their grants.
    roles: BTreeMap<&'static str, Vec<Permission>>,
}

impl Permissions {
    pub(super) fn of_role(&self, role: &str) -> &[Permission] {
        self.roles.get(role).map_or(&[], Vec::as_slice)
    }

    /// A role has one type for each range.
    pub(super) fn grant(
        &mut self,
        role: &'static str,
        new: &Permission,
        deviations: &mut Deviations,
    ) {
        let permissions = self.roles.entry(role).or_default();
        let first_at_key = permissions.iter().position(|known| known.key == new.key);
        match permissions.iter().position(|known| has_same_range(known, new)) {
            Some(at)
                if Some(at) == first_at_key
                    || !deviations.meets(Deviation::GrantAddsPermission) =>
            {
                permissions[at] = new.clone();
            }
            _ => permissions.push(new.clone()),
        }
    }

    pub(super) fn revoke(&mut self, role: &'static str, range: &Permission) -> Result<(), Error> {
        let permissions = self.roles.entry(role).or_default();
        if !permissions.iter().any(|known| has_same_range(known, range)) {
            return Err(Error::PermissionNotGranted);
        }
        permissions.retain(|known| !has_same_range(known, range));
        Ok(())
    }

    pub(super) fn check_login(&self, caller: Caller) -> Result<(), Error> {
        if self.is_enabled && caller == Caller::WithoutLogin {
            return Err(Error::UserEmpty);
        }
        Ok(())
    }

    pub(super) fn check_root(&self, caller: Caller) -> Result<(), Error> {
        self.check_login(caller)?;
        if self.is_enabled && caller == Caller::User {
            return Err(Error::PermissionDenied);
        }
        Ok(())
    }

    /// Checks `access`, `Read` or `Write`, to every key that a range can contain.
    pub(super) fn check(
        &self,
        caller: Caller,
        access: Type,
        key: &[u8],
        end: &[u8],
    ) -> Result<(), Error> {
        self.check_login(caller)?;
        if self.check_root(caller).is_ok() {
            return Ok(());
        }
        let all = self.roles.values().flatten();
        let granted: Vec<&Permission> =
            all.filter(|known| [access, Type::Readwrite].contains(&known.perm_type())).collect();
        // The first key without a permission is that of the range, or follows a permission.
        let after = granted.iter().map(|known| match &known.range_end[..] {
            b"" => [&known.key[..], b"\0"].concat(),
            end => end.to_vec(),
        });
        let is_covered = after
            .filter(|candidate| contains(key, end, candidate))
            .chain([key.to_vec()])
            .all(|candidate| {
                granted.iter().any(|known| contains(&known.key, &known.range_end, &candidate))
            });
        is_covered.then_some(()).ok_or(Error::PermissionDenied)
    }
}

fn has_same_range(one: &Permission, other: &Permission) -> bool {
    one.key == other.key && one.range_end == other.range_end
}
