//! Permission checks.

use api::Error;
use parking_lot::RwLockReadGuard;

use crate::permissions::Access;
use crate::store::State;

/// The user of a request, and the auth revision at which it was identified (etcd `AuthInfo`). Empty
/// if the client has not logged in.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Identity {
    pub user: String,
    pub revision: u64,
}

/// Checks the permissions of one user; see [`Auth::check`](crate::Auth::check). All checks see the
/// same users and roles. It holds a lock: drop it before the next call of `Auth`.
pub struct Check<'a> {
    /// `None` while authentication is disabled.
    pub(crate) state: Option<RwLockReadGuard<'a, State>>,
    pub(crate) identity: &'a Identity,
}

impl Check<'_> {
    /// Checks the permission to read a key, or a range if `range_end` is not empty.
    ///
    /// # Errors
    /// No permission, no user, or users and roles have changed since the user was identified.
    pub fn read(&self, key: &[u8], range_end: &[u8]) -> Result<(), Error> {
        self.access(Access::Read, key, range_end)
    }

    /// Checks the permission to write a key, or to delete a range if `range_end` is not empty.
    ///
    /// # Errors
    /// Those of [`read`](Check::read).
    pub fn write(&self, key: &[u8], range_end: &[u8]) -> Result<(), Error> {
        self.access(Access::Write, key, range_end)
    }

    /// Checks that the client has logged in.
    ///
    /// # Errors
    /// It has not.
    pub fn user(&self) -> Result<(), Error> {
        if self.state.is_some() && self.identity.revision == 0 {
            return Err(Error::UserEmpty);
        }
        Ok(())
    }

    /// Checks that the user has the role `root`. The auth revision does not matter, as in etcd.
    ///
    /// # Errors
    /// The user does not have this role or does not exist, or the client has not logged in.
    pub fn root(&self) -> Result<(), Error> {
        let Some(state) = &self.state else {
            return Ok(());
        };
        if self.identity.user.is_empty() {
            return Err(Error::UserEmpty);
        }
        match state.users.get(&self.identity.user) {
            None => Err(Error::UserNotFound),
            Some(user) if user.is_root() => Ok(()),
            Some(_) => Err(Error::PermissionDenied),
        }
    }

    /// Whether authentication is disabled, so that every check succeeds.
    #[must_use]
    pub fn is_disabled(&self) -> bool {
        self.state.is_none()
    }

    /// Whether the user has this role.
    #[must_use]
    pub fn has_role(&self, role: &str) -> bool {
        let user = self.state.as_ref().and_then(|state| state.users.get(&self.identity.user));
        user.is_some_and(|user| user.has_role(role))
    }

    fn access(&self, access: Access, key: &[u8], range_end: &[u8]) -> Result<(), Error> {
        self.user()?;
        let Some(state) = &self.state else {
            return Ok(());
        };
        if self.identity.revision < state.revision {
            return Err(Error::AuthOldRevision);
        }
        match state.users.get(&self.identity.user) {
            Some(user)
                if user.is_root() || state.permissions(user).permit(access, key, range_end) =>
            {
                Ok(())
            }
            _ => Err(Error::PermissionDenied),
        }
    }
}
