//! The users of requests, their permissions, and logins.

use std::collections::HashMap;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use api::etcdserverpb as pb;
use apply::PermissionCheck;
use auth::Identity;
use http::HeaderValue;
use parking_lot::Mutex;
use platform::{RealRng, Rng as _};
use raftpb::MemberId;
use tokio::sync::Semaphore;

use crate::config::AuthToken;
use crate::loops::raft_client::{RaftClient, Reply};
use crate::member::Member;

/// The letters of a simple token before the log index, as in etcd.
const TOKEN_LETTERS: usize = 16;

/// Password hashes that may wait for a thread; more logins are rejected with `too many requests`.
/// At the default cost this many take half a minute on two cores.
pub const PASSWORDS_WAITING_MAX: usize = 1000;

/// Tokens whose verification is remembered; all are verified again when there are more. Each takes up
/// to a few kilobytes.
const VERIFIED_TOKENS_MAX: usize = 10_000;

/// How a client identifies its user.
#[derive(Debug, Clone, Default)]
pub struct Credentials {
    /// The token of a login.
    token: Option<HeaderValue>,
    /// The common name of the client's certificate, which was verified. If it is empty, the client
    /// has logged in, but has no permissions.
    common_name: Option<Arc<str>>,
    vouched: Option<Arc<Vouched>>,
}

/// The user of a token, as stated by the member that relays the call. A simple token expires on each
/// member at which it is not used, so this member may no longer know it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Vouched {
    pub user: String,
    /// The [`auth::Auth::version`] of that member. With another one, the token may have been revoked,
    /// and must be valid here. `None` for watchers that exist already, which outlast their tokens.
    pub auth_version: Option<u64>,
}

impl Credentials {
    /// The credentials of a client with this token, and with this common name in its certificate.
    #[must_use]
    pub fn new(token: Option<HeaderValue>, common_name: Option<Arc<str>>) -> Credentials {
        Credentials {
            token: token.map(|mut token| {
                token.set_sensitive(true);
                token
            }),
            common_name,
            vouched: None,
        }
    }

    /// Adds the statement of a peer. Only a tunnel may carry one.
    #[must_use]
    pub fn vouched(self, vouched: Vouched) -> Credentials {
        Credentials { vouched: Some(Arc::new(vouched)), ..self }
    }

    /// The token as the client has sent it.
    #[must_use]
    pub fn raw_token(&self) -> Option<&HeaderValue> {
        self.token.as_ref()
    }

    /// Whether the client's certificate may identify its user.
    #[must_use]
    pub fn has_common_name(&self) -> bool {
        self.common_name.is_some()
    }

    /// The credentials of a request that a peer has forwarded with the client's token.
    pub(crate) fn forwarded(token: Option<&str>) -> Credentials {
        Credentials {
            token: token.and_then(|token| HeaderValue::from_str(token).ok()),
            ..Credentials::default()
        }
    }

    /// A simple token ends with the log index before its login.
    fn login_index(&self) -> Option<u64> {
        self.token()?.split_once('.')?.1.parse().ok()
    }

    /// The token, to forward it to another member.
    #[must_use]
    pub fn token(&self) -> Option<&str> {
        self.token.as_ref()?.to_str().ok()
    }
}

/// Threads for password hashes, which take 50 ms and more each.
pub struct PasswordHashing {
    /// Half of the cores, so that logins cannot displace everything else.
    permits: Arc<Semaphore>,
    waiting: Arc<AtomicUsize>,
}

/// One hash that waits or is computed.
struct Waiting(Arc<AtomicUsize>);

impl Drop for Waiting {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Default for PasswordHashing {
    fn default() -> PasswordHashing {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        PasswordHashing {
            permits: Arc::new(Semaphore::new((cores / 2).max(1))),
            waiting: Arc::default(),
        }
    }
}

impl PasswordHashing {
    async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, api::Error> {
        let before = self.waiting.fetch_add(1, Ordering::Relaxed);
        let waiting = Waiting(self.waiting.clone());
        if before >= PASSWORDS_WAITING_MAX {
            return Err(api::Error::TooManyRequests);
        }
        let permit = self.permits.clone().acquire_owned().await;
        // The work continues if the client cancels its call, so it keeps both.
        let work = move || {
            let _held = (permit, waiting);
            work()
        };
        tokio::task::spawn_blocking(work).await.map_err(|_| api::Error::Stopped)
    }
}

/// JSON Web Tokens whose signature was verified. That takes up to 100 µs, and clients send the same
/// token with each request.
#[derive(Default)]
pub struct VerifiedTokens(Mutex<HashMap<String, jwt::Claims>>);

impl VerifiedTokens {
    fn verify(&self, jwt: &jwt::Jwt, token: &str) -> Result<Identity, jwt::Error> {
        let now = unix_seconds();
        let identity = |claims: &jwt::Claims| Identity {
            user: claims.username.clone(),
            revision: claims.revision,
        };
        let is_valid = |claims: &&jwt::Claims| {
            let expiry = claims.expiry_unix_seconds;
            expiry.is_none_or(|expiry| expiry > now as i64)
        };
        if let Some(claims) = self.0.lock().get(token).filter(is_valid) {
            return Ok(identity(claims));
        }
        let claims = jwt.verify(token, now)?;
        let identity = identity(&claims);
        let mut verified = self.0.lock();
        if verified.len() >= VERIFIED_TOKENS_MAX {
            verified.clear();
        }
        verified.insert(token.to_owned(), claims);
        Ok(identity)
    }
}

impl Member {
    /// The number of password hashes that wait or are being computed.
    #[must_use]
    pub fn passwords_waiting(&self) -> usize {
        self.password_hashing.waiting.load(Ordering::Relaxed)
    }

    /// Returns the user of a request; an empty identity if the client has not logged in, or while
    /// authentication is disabled.
    ///
    /// # Errors
    /// The token is invalid or has expired.
    pub async fn identify(
        &self,
        raft_client: &RaftClient,
        credentials: &Credentials,
    ) -> Result<Identity, api::Error> {
        // Read first, because the login may be applied during the lookup.
        let applied = self.progress.applied();
        let identity = self.identify_now(credentials);
        if identity.is_err() && credentials.login_index().is_some_and(|index| index >= applied) {
            raft_client.linearizable_read().await?;
            return self.identify_now(credentials);
        }
        identity
    }

    /// Whether [`identify`](Member::identify) would wait, because the client has logged in at a member
    /// that is ahead of this one.
    #[must_use]
    pub fn lacks_login(&self, credentials: &Credentials) -> bool {
        credentials.login_index().is_some_and(|index| index >= self.progress.applied())
            && self.identify_now(credentials).is_err()
    }

    /// What this member can state about the token of a call that it relays.
    #[must_use]
    pub fn vouch_for(&self, credentials: &Credentials) -> Option<Vouched> {
        credentials.token.as_ref()?;
        let auth = &self.state.get().auth;
        // Read first, so that a change in between makes the statement void.
        let auth_version = Some(auth.version());
        let identity = self.identify_now(credentials).ok()?;
        let is_current = !identity.user.is_empty() && identity.revision == auth.revision();
        is_current.then_some(Vouched { user: identity.user, auth_version })
    }

    /// Like [`identify`](Member::identify), with the logins that this member has applied.
    fn identify_now(&self, credentials: &Credentials) -> Result<Identity, api::Error> {
        let state = self.state.get();
        if !state.auth.is_enabled() {
            return Ok(Identity::default());
        }
        if let Some(vouched) = &credentials.vouched {
            let revision = state.auth.revision();
            if vouched.auth_version.is_none_or(|version| version == state.auth.version()) {
                return Ok(Identity { user: vouched.user.clone(), revision });
            }
        }
        let Some(token) = &credentials.token else {
            let name = credentials.common_name.as_ref();
            let name = name.filter(|_| self.config.auth.client_cert_auth);
            return Ok(name.map_or_else(Identity::default, |name| Identity {
                user: name.to_string(),
                revision: state.auth.revision(),
            }));
        };
        let token = token.to_str().map_err(|_| api::Error::InvalidAuthToken)?;
        let token = token.strip_prefix("Bearer ").unwrap_or(token);
        if let AuthToken::Jwt(jwt) = &self.config.auth.auth_token {
            return self.verified_tokens.verify(jwt, token).map_err(|error| {
                tracing::warn!(%error, "rejected a JSON Web Token");
                api::Error::InvalidAuthToken
            });
        }
        let identity = state.auth.token_user(token, self.clock.now());
        identity.ok_or(api::Error::InvalidAuthToken)
    }

    /// The user of a request, for the audit log; `None` if [`identify`](Member::identify) has none,
    /// or would have to wait.
    #[must_use]
    pub fn user_of(&self, credentials: &Credentials) -> Option<String> {
        let user = self.identify_now(credentials).ok()?.user;
        (!user.is_empty()).then_some(user)
    }

    /// The name of a client for statistics: its user, or the common name of its certificate. It
    /// grants nothing, and verifies no signature: a new JSON Web Token has no name yet.
    #[must_use]
    pub fn name_of(&self, credentials: &Credentials) -> Option<Arc<str>> {
        let user = credentials.token().and_then(|token| {
            let token = token.strip_prefix("Bearer ").unwrap_or(token);
            if let AuthToken::Jwt(_) = &self.config.auth.auth_token {
                let verified = self.verified_tokens.0.lock();
                return Some(verified.get(token)?.username.as_str().into());
            }
            let identity = self.state.get().auth.token_user(token, self.clock.now())?;
            Some(identity.user.into())
        });
        let user = user.or_else(|| Some(credentials.vouched.as_ref()?.user.as_str().into()));
        user.or_else(|| credentials.common_name.clone().filter(|name| !name.is_empty()))
    }

    /// Checks that the client has logged in, if authentication is enabled.
    ///
    /// # Errors
    /// It has not, or its token is invalid.
    pub async fn require_user(
        &self,
        raft_client: &RaftClient,
        credentials: &Credentials,
    ) -> Result<(), api::Error> {
        let identity = self.identify(raft_client, credentials).await?;
        self.state.get().auth.check(&identity).user()
    }

    /// Checks that the user has the role `root`, if authentication is enabled.
    ///
    /// # Errors
    /// The user does not have this role or does not exist, or the client has not logged in.
    pub async fn require_root(
        &self,
        raft_client: &RaftClient,
        credentials: &Credentials,
    ) -> Result<(), api::Error> {
        let identity = self.identify(raft_client, credentials).await?;
        self.state.get().auth.check(&identity).root()
    }

    /// Like [`require_root`](Member::require_root), with current users and roles, before a membership
    /// change goes to `leader`. A leader does not wait for a quorum: if it was replaced, it cannot
    /// commit the change.
    pub(crate) async fn require_root_at(
        &self,
        raft_client: &RaftClient,
        leader: MemberId,
        credentials: &Credentials,
    ) -> Result<(), api::Error> {
        // Not `wait_applied`, whose time limit is much shorter than that of the change.
        if leader != self.id || !self.progress.has_applied_acknowledged() {
            raft_client.linearizable_read().await?;
        }
        self.require_root(raft_client, credentials).await
    }

    /// Waits until this member has caught up with its present leader once. Users and roles may have
    /// changed while it had another one, or none.
    ///
    /// # Errors
    /// There is no quorum.
    pub async fn catch_up(&self, raft_client: &RaftClient) -> Result<(), api::Error> {
        let leader = self.progress.leader();
        let leaders = self.progress.leader_changes();
        if leader == 0 || self.caught_up_with.load(Ordering::Acquire) < leaders {
            raft_client.linearizable_read().await?;
            self.caught_up_with.fetch_max(leaders, Ordering::Release);
        }
        Ok(())
    }

    /// Like [`require_root`](Member::require_root), before a password is hashed for a request that the
    /// applier would reject: hashes are expensive. This member may not have applied the latest change
    /// of roles, so it checks again after that.
    ///
    /// # Errors
    /// Those of [`require_root`](Member::require_root).
    pub async fn require_root_to_hash(
        &self,
        raft_client: &RaftClient,
        credentials: &Credentials,
    ) -> Result<(), api::Error> {
        if self.require_root(raft_client, credentials).await.is_ok() {
            return Ok(());
        }
        raft_client.linearizable_read().await?;
        self.require_root(raft_client, credentials).await
    }

    /// Identifies the user of a read, and checks its permissions. If users or roles may change during
    /// the read, call [`confirm_read`](Member::confirm_read) after it.
    ///
    /// # Errors
    /// An invalid token, or an error of `permits`.
    pub async fn permit_read(
        &self,
        raft_client: &RaftClient,
        credentials: &Credentials,
        permits: impl FnOnce(&PermissionCheck<'_>) -> Result<(), api::Error>,
    ) -> Result<Identity, api::Error> {
        let identity = self.identify(raft_client, credentials).await?;
        let state = self.state.get();
        permits(&PermissionCheck::new(&state.auth, &state.lessor, &identity))?;
        Ok(identity)
    }

    /// Whether the user passes `permits`, with the logins and roles that this member has applied.
    pub fn is_permitted(
        &self,
        credentials: &Credentials,
        permits: impl FnOnce(&PermissionCheck<'_>) -> Result<(), api::Error>,
    ) -> bool {
        let state = self.state.get();
        self.identify_now(credentials).is_ok_and(|identity| {
            permits(&PermissionCheck::new(&state.auth, &state.lessor, &identity)).is_ok()
        })
    }

    /// Checks that users and roles have not changed since the permissions of a read were checked.
    ///
    /// # Errors
    /// They have; the client logs in again and repeats the request.
    pub fn confirm_read(&self, identity: &Identity) -> Result<(), api::Error> {
        let auth = &self.state.get().auth;
        let has_changed = match identity.revision {
            // Only while authentication is disabled can a client read without a user.
            0 => auth.is_enabled(),
            revision => revision != auth.revision(),
        };
        if has_changed { Err(api::Error::AuthOldRevision) } else { Ok(()) }
    }

    /// Sends a client's request through raft, together with its user. The applier decides whether it
    /// is permitted; a request that is certain to be rejected does not enter the log.
    pub fn propose_as<'a>(
        &'a self,
        raft_client: &'a RaftClient,
        credentials: &'a Credentials,
        mut request: pb::InternalRaftRequest,
    ) -> Pin<Box<dyn Future<Output = Reply> + Send + 'a>> {
        // A permitted request waits in the same small future with and without authentication.
        if !self.state.get().auth.is_enabled() || self.authorize(credentials, &mut request).is_ok()
        {
            return Box::pin(self.propose(raft_client, request));
        }
        Box::pin(async move {
            self.identify(raft_client, credentials).await?;
            // This member may not have applied the change yet that permits it.
            raft_client.linearizable_read().await?;
            self.authorize(credentials, &mut request)?;
            self.propose(raft_client, request).await
        })
    }

    /// Checks the permissions for a request, and sets its user.
    fn authorize(
        &self,
        credentials: &Credentials,
        request: &mut pb::InternalRaftRequest,
    ) -> Result<(), api::Error> {
        let identity = self.identify_now(credentials)?;
        let state = self.state.get();
        PermissionCheck::new(&state.auth, &state.lessor, &identity).request(request)?;
        let header = request.header.get_or_insert_default();
        header.username = identity.user;
        header.auth_revision = identity.revision;
        Ok(())
    }

    /// Sets the user of a request that this member makes itself, and that needs permissions.
    pub(crate) fn set_root(&self, request: &mut pb::InternalRaftRequest) {
        let state = self.state.get();
        if state.auth.is_enabled() {
            let header = request.header.get_or_insert_default();
            header.username = auth::ROOT.to_owned();
            header.auth_revision = state.auth.revision();
        }
    }

    /// Verifies a password and logs the user in. Returns the token.
    ///
    /// # Errors
    /// etcd's errors for a wrong user or password, and while authentication is disabled.
    pub async fn login(
        &self,
        raft_client: &RaftClient,
        request: pb::AuthenticateRequest,
    ) -> Result<String, api::Error> {
        raft_client.linearizable_read().await?;
        let password: Arc<str> = request.password.into();
        loop {
            let (hash, revision) = self.state.get().auth.password_hash(&request.name)?;
            let given = password.clone();
            let verified =
                self.password_hashing.run(move || auth::verify_password(&given, &hash)).await?;
            if !verified {
                tracing::warn!(user = request.name, "rejected a login: invalid password");
                return Err(api::Error::AuthFailed);
            }
            let login = pb::InternalAuthenticateRequest {
                name: request.name.clone(),
                simple_token: match &self.config.auth.auth_token {
                    AuthToken::Simple => letters(),
                    AuthToken::Jwt(_) => String::new(),
                    AuthToken::None => return Err(api::Error::AuthFailed),
                },
                ..Default::default()
            };
            let login = pb::InternalRaftRequest { authenticate: Some(login), ..Default::default() };
            let token = match self.propose(raft_client, login).await? {
                apply::Response::Auth { token, .. } => token,
                _ => String::new(),
            };
            // If a user or role has changed meanwhile, it may have been this password.
            if revision != self.state.get().auth.revision() {
                continue;
            }
            return match &self.config.auth.auth_token {
                AuthToken::Jwt(jwt) => jwt
                    .sign(&request.name, revision, unix_seconds())
                    .map_err(|error| api::Error::Other(error.to_string().into())),
                _ => Ok(token),
            };
        }
    }

    /// Warns of each role that has a range with several types, once this member has caught up.
    pub(crate) async fn warn_of_conflicting_permissions(self: Arc<Self>) {
        let mut published = self.lifecycle.published();
        if published.wait_for(|published| *published).await.is_err() {
            return;
        }
        for role in self.state.get().auth.roles_with_conflicts() {
            tracing::warn!(
                role,
                "a role has several permissions for one range, and all of them are in effect; run `etcdctl role get`, and grant the intended one again"
            );
        }
    }

    /// Hashes a new password for the log, in the form that [`auth::Auth::user_add`] expects.
    ///
    /// # Errors
    /// The password is too long.
    pub async fn hash_password(&self, password: String) -> Result<String, api::Error> {
        // Before the password waits for a thread.
        auth::check_password(&password)?;
        let cost = self.config.auth.bcrypt_cost;
        let mut salt = [0; 16];
        RealRng::new().fill(&mut salt);
        self.password_hashing.run(move || auth::encode_password(&password, cost, salt)).await?
    }
}

fn unix_seconds() -> u64 {
    std::time::SystemTime::now()
        .duration_since(std::time::UNIX_EPOCH)
        .map_or(0, |since| since.as_secs())
}

/// Random letters, from the kernel.
fn letters() -> String {
    let mut rng = RealRng::new();
    let letter = |_| {
        let number = rng.below(52) as u8;
        char::from(match number {
            0..26 => b'a' + number,
            _ => b'A' + number - 26,
        })
    };
    (0..TOKEN_LETTERS).map(letter).collect()
}
