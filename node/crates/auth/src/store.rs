//! The store of users, roles and permissions.

mod grants;
mod missed;

use std::collections::BTreeMap;
use std::fmt;
use std::ops::ControlFlow;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use api::Error;
use api::authpb::{Permission, Role, User as Record, permission};
use api::etcdserverpb as pb;
use backend::{Bucket, View, Writer};
use base64::Engine as _;
use base64::engine::{GeneralPurpose, general_purpose};
use bytes::Bytes;
use parking_lot::RwLock;
use prost::Message;
use sha2::{Digest, Sha256};

pub use self::grants::{GrantPlan, RECORD_BYTES_MAX};
use crate::check::{Check, Identity};
use crate::password::hash_password;
use crate::permissions::{Permissions, is_valid_range};
use crate::tokens::Tokens;
use crate::{Config, ROOT, go_sort};

/// Go's standard encoding ignores unused bits at the end; line breaks are removed before.
const BASE64: GeneralPurpose = GeneralPurpose::new(
    &base64::alphabet::STANDARD,
    general_purpose::PAD.with_decode_allow_trailing_bits(true),
);

const ENABLED_KEY: &[u8] = b"authEnabled";
const REVISION_KEY: &[u8] = b"authRevision";

/// The revision of a store without changes.
const REVISION_FIRST: u64 = 1;

/// Users, roles and permissions. Only the applier changes them; other threads check permissions.
///
/// The functions that change something return etcd's errors, which are the same on all members. They
/// do not check the permission of the caller.
pub struct Auth {
    config: Config,
    /// The same as in `state`. Without authentication, a check needs no lock.
    enabled: AtomicBool,
    state: RwLock<State>,
    tokens: Tokens,
}

impl fmt::Debug for Auth {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let state = self.state.read();
        f.debug_struct("Auth")
            .field("enabled", &state.enabled)
            .field("revision", &state.revision)
            .field("users", &state.users.len())
            .field("roles", &state.roles.len())
            .finish_non_exhaustive()
    }
}

pub(crate) struct State {
    enabled: bool,
    pub(crate) revision: u64,
    pub(crate) users: BTreeMap<String, User>,
    /// The permissions of each role, ordered by key.
    roles: BTreeMap<String, Vec<Permission>>,
}

pub(crate) struct User {
    record: Record,
    /// The permissions of all roles together, from the first check after a change. The applier would
    /// otherwise merge them for each user of a role at each grant.
    permissions: OnceLock<Permissions>,
}

impl User {
    pub(crate) fn has_role(&self, role: &str) -> bool {
        self.record.roles.iter().any(|name| name == role)
    }

    pub(crate) fn is_root(&self) -> bool {
        self.has_role(ROOT)
    }

    fn has_no_password(&self) -> bool {
        self.record.options.is_some_and(|options| options.no_password)
    }
}

impl Auth {
    /// Loads users and roles from the database.
    ///
    /// # Errors
    /// A damaged record, or a read error.
    pub fn load(view: &View, config: Config) -> Result<Auth, crate::Error> {
        let state = load(view)?;
        Ok(Auth {
            config,
            enabled: AtomicBool::new(state.enabled),
            state: RwLock::new(state),
            tokens: Tokens::default(),
        })
    }

    /// Replaces everything by the content of another database, after this member has received a
    /// snapshot. The tokens of users that were deleted or have a new password end, as they
    /// did on the members that applied these changes. All tokens end if the snapshot may hide such a
    /// change; clients then log in again.
    ///
    /// # Errors
    /// Those of [`load`](Auth::load); nothing has changed then.
    pub fn reload(&self, view: &View) -> Result<(), crate::Error> {
        let new = load(view)?;
        let mut state = self.state.write();
        self.enabled.store(new.enabled, Ordering::Release);
        let may_keep_tokens = new.enabled && missed::are_all_visible(&state, &new);
        // A hash has a random salt, so it also differs for a user that was deleted and added again.
        self.tokens.retain_users(|name| {
            let [before, after] = [&*state, &new].map(|state| state.users.get(name));
            may_keep_tokens
                && before
                    .zip(after)
                    .is_some_and(|(before, after)| before.record.password == after.record.password)
        });
        *state = new;
        Ok(())
    }

    /// Whether authentication is enabled.
    #[must_use]
    pub fn is_enabled(&self) -> bool {
        self.enabled.load(Ordering::Acquire)
    }

    /// The number of changes of users and roles, plus one.
    #[must_use]
    pub fn revision(&self) -> u64 {
        self.state.read().revision
    }

    /// Grows with every change of users, roles or authentication, unlike the revision, which enabling
    /// keeps. Members that have applied the same entries have the same version.
    #[must_use]
    pub fn version(&self) -> u64 {
        let state = self.state.read();
        state.revision.saturating_mul(2) | u64::from(state.enabled)
    }

    /// Starts the permission checks of a request. Everything is permitted while authentication is
    /// disabled.
    #[must_use]
    pub fn check<'a>(&'a self, identity: &'a Identity) -> Check<'a> {
        let state = self.is_enabled().then(|| self.state.read());
        Check { state: state.filter(|state| state.enabled), identity }
    }

    /// Returns the hash of a user's password, and the auth revision. The caller verifies the password
    /// with [`verify_password`](crate::verify_password), which takes long.
    ///
    /// # Errors
    /// Authentication is disabled, or there is no such user or no password.
    pub fn password_hash(&self, user: &str) -> Result<(Bytes, u64), Error> {
        let state = self.state.read();
        if !state.enabled {
            return Err(Error::AuthNotEnabled);
        }
        let user = state.users.get(user).ok_or(Error::AuthFailed)?;
        if user.has_no_password() {
            return Err(Error::NoPasswordUser);
        }
        Ok((user.record.password.clone(), state.revision))
    }

    /// Applies the login of a user whose password was verified. Returns its simple token, or an empty
    /// text if this member does not use them. `index` is that of the log entry before it.
    ///
    /// # Errors
    /// Authentication was disabled, or the user was deleted, after the password was verified.
    pub fn login(
        &self,
        request: &pb::InternalAuthenticateRequest,
        index: u64,
        now: Duration,
    ) -> Result<String, Error> {
        let state = self.state.read();
        if !state.enabled {
            return Err(Error::AuthNotEnabled);
        }
        match state.users.get(&request.name) {
            Some(user) if !user.has_no_password() => {}
            _ => return Err(Error::AuthFailed),
        }
        Ok(match self.config.simple_token_ttl {
            Some(ttl) => self.tokens.create(&request.simple_token, index, &request.name, ttl, now),
            None => String::new(),
        })
    }

    /// Returns the user of a simple token that this member knows.
    #[must_use]
    pub fn token_user(&self, token: &str, now: Duration) -> Option<Identity> {
        let ttl = self.config.simple_token_ttl?;
        // Read before the token is looked up: if the user is deleted meanwhile, it is too old.
        let revision = self.revision();
        let user = self.tokens.user(token, ttl, now)?;
        Some(Identity { user, revision })
    }

    /// Enables authentication.
    ///
    /// # Errors
    /// There is no user `root` with the role `root`.
    pub fn enable(&self, writer: &mut Writer) -> Result<(), Error> {
        let mut state = self.state.write();
        if state.enabled {
            return Ok(());
        }
        let root = state.users.get(ROOT).ok_or(Error::RootUserNotExist)?;
        if !root.is_root() {
            return Err(Error::RootRoleNotExist);
        }
        self.set_enabled(&mut state, true, writer);
        Ok(())
    }

    /// Disables authentication. All simple tokens end.
    pub fn disable(&self, writer: &mut Writer) {
        let mut state = self.state.write();
        if !state.enabled {
            return;
        }
        self.set_enabled(&mut state, false, writer);
        state.save_revision(writer);
        self.tokens.clear();
    }

    fn set_enabled(&self, state: &mut State, enabled: bool, writer: &mut Writer) {
        state.enabled = enabled;
        self.enabled.store(enabled, Ordering::Release);
        let value: &'static [u8] = if enabled { &[1] } else { &[0] };
        writer.put(Bucket::Auth, ENABLED_KEY, Bytes::from_static(value));
    }

    /// Adds a user.
    ///
    /// # Errors
    /// The name is empty or in use.
    pub fn user_add(
        &self,
        request: &pb::AuthUserAddRequest,
        writer: &mut Writer,
    ) -> Result<(), Error> {
        if request.name.is_empty() {
            return Err(Error::UserEmpty);
        }
        let mut state = self.state.write();
        if state.users.contains_key(&request.name) {
            return Err(Error::UserAlreadyExists);
        }
        let options = request.options.unwrap_or_default();
        let password = if options.no_password {
            Bytes::new()
        } else {
            self.password(
                &request.name,
                &request.password,
                &request.hashed_password,
                state.revision,
            )?
        };
        let record = Record {
            name: request.name.clone().into(),
            password,
            roles: Vec::new(),
            options: Some(options),
        };
        state.put_user(record, writer);
        state.save_revision(writer);
        Ok(())
    }

    /// Returns the password hash of a request. Its receiver has computed it, except in entries of
    /// etcd 3.4 and older, which contain the password. The salt is then derived from the request, so
    /// that all members store the same hash.
    fn password(
        &self,
        name: &str,
        password: &str,
        hashed: &str,
        revision: u64,
    ) -> Result<Bytes, Error> {
        if !password.is_empty() && hashed.is_empty() {
            let digest =
                Sha256::new().chain_update(revision.to_be_bytes()).chain_update(name).finalize();
            let mut salt = [0; 16];
            salt.copy_from_slice(&digest[..16]);
            return hash_password(password, self.config.bcrypt_cost, salt)
                .map(Bytes::from)
                .map_err(|_| Error::NoPasswordUser);
        }
        let hashed: Vec<u8> =
            hashed.bytes().filter(|byte| !matches!(byte, b'\r' | b'\n')).collect();
        BASE64.decode(hashed).map(Bytes::from).map_err(|_| Error::NoPasswordUser)
    }

    /// Deletes a user. Its tokens end.
    ///
    /// # Errors
    /// There is no such user, or it is `root` while authentication is enabled.
    pub fn user_delete(&self, name: &str, writer: &mut Writer) -> Result<(), Error> {
        let mut state = self.state.write();
        if state.enabled && name == ROOT {
            return Err(Error::InvalidAuthMgmt);
        }
        state.users.remove(name).ok_or(Error::UserNotFound)?;
        writer.delete(Bucket::AuthUsers, name.as_bytes());
        state.save_revision(writer);
        self.tokens.remove_user(name);
        Ok(())
    }

    /// Sets the password of a user. Its tokens end.
    ///
    /// # Errors
    /// There is no such user.
    pub fn user_change_password(
        &self,
        request: &pb::AuthUserChangePasswordRequest,
        writer: &mut Writer,
    ) -> Result<(), Error> {
        let mut state = self.state.write();
        let user = state.users.get(&request.name).ok_or(Error::UserNotFound)?;
        let password = if user.has_no_password() {
            Bytes::new()
        } else {
            self.password(
                &request.name,
                &request.password,
                &request.hashed_password,
                state.revision,
            )?
        };
        let record = Record { password, ..user.record.clone() };
        state.put_user(record, writer);
        state.save_revision(writer);
        self.tokens.remove_user(&request.name);
        Ok(())
    }

    /// Grants a role to a user.
    ///
    /// # Errors
    /// There is no such user or role. The role `root` does not have to exist.
    pub fn user_grant_role(
        &self,
        name: &str,
        role: &str,
        writer: &mut Writer,
    ) -> Result<(), Error> {
        let mut state = self.state.write();
        let user = state.users.get(name).ok_or(Error::UserNotFound)?;
        if role != ROOT && !state.roles.contains_key(role) {
            return Err(Error::RoleNotFound);
        }
        if user.has_role(role) {
            return Ok(());
        }
        let mut record = user.record.clone();
        record.roles.push(role.to_owned());
        record.roles.sort();
        state.put_user(record, writer);
        state.save_revision(writer);
        Ok(())
    }

    /// Revokes a role from a user.
    ///
    /// # Errors
    /// The user does not exist or does not have this role, or both are `root` while authentication is
    /// enabled.
    pub fn user_revoke_role(
        &self,
        name: &str,
        role: &str,
        writer: &mut Writer,
    ) -> Result<(), Error> {
        let mut state = self.state.write();
        if state.enabled && name == ROOT && role == ROOT {
            return Err(Error::InvalidAuthMgmt);
        }
        let user = state.users.get(name).ok_or(Error::UserNotFound)?;
        if !user.has_role(role) {
            return Err(Error::RoleNotGranted);
        }
        let mut record = user.record.clone();
        record.roles.retain(|other| other != role);
        state.put_user(record, writer);
        state.save_revision(writer);
        Ok(())
    }

    /// Returns the roles of a user.
    ///
    /// # Errors
    /// There is no such user.
    pub fn user_roles(&self, name: &str) -> Result<Vec<String>, Error> {
        let state = self.state.read();
        let user = state.users.get(name).ok_or(Error::UserNotFound)?;
        Ok(user.record.roles.clone())
    }

    /// Returns the names of all users in ascending order.
    #[must_use]
    pub fn users(&self) -> Vec<String> {
        self.state.read().users.keys().cloned().collect()
    }

    /// Adds a role without permissions.
    ///
    /// # Errors
    /// The name is empty or in use.
    pub fn role_add(&self, name: &str, writer: &mut Writer) -> Result<(), Error> {
        if name.is_empty() {
            return Err(Error::RoleEmpty);
        }
        let mut state = self.state.write();
        if state.roles.contains_key(name) {
            return Err(Error::RoleAlreadyExists);
        }
        state.put_role(name, Vec::new(), writer);
        state.save_revision(writer);
        Ok(())
    }

    /// Deletes a role, and revokes it from all users.
    ///
    /// # Errors
    /// There is no such role, or it is `root` while authentication is enabled.
    pub fn role_delete(&self, name: &str, writer: &mut Writer) -> Result<(), Error> {
        let mut state = self.state.write();
        if state.enabled && name == ROOT {
            return Err(Error::InvalidAuthMgmt);
        }
        state.roles.remove(name).ok_or(Error::RoleNotFound)?;
        writer.delete(Bucket::AuthRoles, name.as_bytes());
        for mut record in state.records_with_role(name) {
            record.roles.retain(|role| role != name);
            state.put_user(record, writer);
        }
        state.save_revision(writer);
        Ok(())
    }

    /// Grants a permission to a role, or changes the type of the permission for the same range.
    ///
    /// # Errors
    /// There is no such role, no permission in the request, or its range is invalid.
    pub fn role_grant_permission(
        &self,
        name: &str,
        permission: Option<&Permission>,
        writer: &mut Writer,
    ) -> Result<(), Error> {
        let new = permission.ok_or(Error::PermissionNotGiven)?;
        if !is_valid_range(&new.key, &new.range_end) {
            return Err(Error::InvalidAuthMgmt);
        }
        let mut state = self.state.write();
        let mut permissions = state.roles.get(name).ok_or(Error::RoleNotFound)?.clone();
        // As in etcd, only the first permission that begins with the key is compared, so the order of
        // permissions with the same key matters. See `plan_grant`.
        match grants::compared_position(&permissions, new) {
            Some(position) => permissions[position].perm_type = new.perm_type,
            None => {
                permissions.push(new.clone());
                go_sort::sort(&mut permissions);
            }
        }
        state.change_role(name, permissions, writer);
        Ok(())
    }

    /// Revokes the permission for a range from a role.
    ///
    /// # Errors
    /// There is no such role, or it has no permission for exactly this range.
    pub fn role_revoke_permission(
        &self,
        name: &str,
        key: &[u8],
        range_end: &[u8],
        writer: &mut Writer,
    ) -> Result<(), Error> {
        let mut state = self.state.write();
        let mut permissions = state.roles.get(name).ok_or(Error::RoleNotFound)?.clone();
        let before = permissions.len();
        permissions.retain(|other| other.key != key || other.range_end != range_end);
        if permissions.len() == before {
            return Err(Error::PermissionNotGranted);
        }
        state.change_role(name, permissions, writer);
        Ok(())
    }

    /// Returns the permissions of a role.
    ///
    /// # Errors
    /// There is no such role.
    pub fn role_permissions(&self, name: &str) -> Result<Vec<Permission>, Error> {
        let state = self.state.read();
        let permissions = state.roles.get(name).ok_or(Error::RoleNotFound)?;
        if name == ROOT {
            return Ok(vec![Permission {
                perm_type: permission::Type::Readwrite as i32,
                key: Bytes::new(),
                range_end: Bytes::from_static(&[0]),
            }]);
        }
        Ok(permissions.clone())
    }

    /// Returns the names of all roles in ascending order.
    #[must_use]
    pub fn roles(&self) -> Vec<String> {
        self.state.read().roles.keys().cloned().collect()
    }
}

impl State {
    /// The permissions of all roles of a user.
    pub(crate) fn permissions<'a>(&self, user: &'a User) -> &'a Permissions {
        user.permissions.get_or_init(|| {
            let mut permissions = Permissions::default();
            for role in &user.record.roles {
                for permission in self.roles.get(role).into_iter().flatten() {
                    permissions.add(permission);
                }
            }
            permissions
        })
    }

    /// Increments the auth revision.
    fn save_revision(&mut self, writer: &mut Writer) {
        self.revision += 1;
        let value = Bytes::copy_from_slice(&self.revision.to_be_bytes());
        writer.put(Bucket::Auth, REVISION_KEY, value);
    }

    fn put_user(&mut self, record: Record, writer: &mut Writer) {
        let value = Bytes::from(record.encode_to_vec());
        writer.put(Bucket::AuthUsers, &record.name, value);
        let name = String::from_utf8_lossy(&record.name).into_owned();
        self.insert_user(name, record);
    }

    fn insert_user(&mut self, name: String, record: Record) {
        self.users.insert(name, User { record, permissions: OnceLock::new() });
    }

    fn put_role(&mut self, name: &str, permissions: Vec<Permission>, writer: &mut Writer) {
        let role = Role { name: name.to_owned().into(), key_permission: permissions };
        let value = Bytes::from(role.encode_to_vec());
        writer.put(Bucket::AuthRoles, name.as_bytes(), value);
        self.roles.insert(name.to_owned(), role.key_permission);
    }

    /// Sets the permissions of a role, and drops the merged ones of its users.
    fn change_role(&mut self, name: &str, permissions: Vec<Permission>, writer: &mut Writer) {
        self.put_role(name, permissions, writer);
        for user in self.users.values_mut().filter(|user| user.has_role(name)) {
            user.permissions.take();
        }
        self.save_revision(writer);
    }

    fn records_with_role(&self, role: &str) -> Vec<Record> {
        let users = self.users.values().filter(|user| user.has_role(role));
        users.map(|user| user.record.clone()).collect()
    }
}

/// Checks that a database can be loaded.
///
/// # Errors
/// Those of [`Auth::load`].
pub fn check_database(view: &View) -> Result<(), crate::Error> {
    load(view).map(drop)
}

fn load(view: &View) -> Result<State, crate::Error> {
    let enabled = view.get(Bucket::Auth, ENABLED_KEY)?;
    let revision = match view.get(Bucket::Auth, REVISION_KEY)? {
        None => REVISION_FIRST,
        Some(value) => {
            let value = <[u8; 8]>::try_from(&value[..]);
            let value = value.map_err(|_| damaged("auth revision", &[], "it needs 8 bytes"))?;
            u64::from_be_bytes(value)
        }
    };
    let mut state = State {
        enabled: enabled.is_some_and(|value| value[..] == [1]),
        revision,
        users: BTreeMap::new(),
        roles: BTreeMap::new(),
    };
    for (name, role) in records::<Role>(view, Bucket::AuthRoles, "role")? {
        state.roles.insert(name, role.key_permission);
    }
    for (name, record) in records::<Record>(view, Bucket::AuthUsers, "user")? {
        state.insert_user(name, record);
    }
    Ok(state)
}

fn records<M: Message + Default>(
    view: &View,
    bucket: Bucket,
    kind: &'static str,
) -> Result<Vec<(String, M)>, crate::Error> {
    let mut found = Vec::new();
    let mut result = Ok(());
    view.scan(bucket, &[], None, &mut |key, value| {
        let name = String::from_utf8(key.to_vec());
        match (name, M::decode(value)) {
            (Ok(name), Ok(record)) => {
                found.push((name, record));
                return ControlFlow::Continue(());
            }
            (Err(_), _) => result = Err(damaged(kind, key, "its name is not UTF-8")),
            (_, Err(error)) => result = Err(damaged(kind, key, &error.to_string())),
        }
        ControlFlow::Break(())
    })?;
    result.map(|()| found)
}

fn damaged(kind: &'static str, name: &[u8], reason: &str) -> crate::Error {
    crate::Error::Damaged {
        kind,
        name: String::from_utf8_lossy(name).into_owned(),
        reason: reason.to_owned(),
    }
}

#[cfg(test)]
mod tests;
