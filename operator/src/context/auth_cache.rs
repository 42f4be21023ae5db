//! What the operator keeps of a cluster's users and roles between two reconciles.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crd::QuorateCluster;

use super::certificate_cache::Trigger;
use crate::cluster::accounts::Accounts;
use crate::member_client::login::Login;

/// Pause after a failure, in which membership changes are not delayed.
pub(crate) const RETRY_INTERVAL: Duration = Duration::from_secs(3);

/// A request fails when its member restarts or loses the leadership. So failures are reported only when
/// this many attempts in a row have failed, and for this long.
pub(crate) const FAILURES_MIN: u32 = 3;
pub(crate) const FAILING_MIN: Duration = Duration::from_secs(15);

/// The state of a cluster's users between two reconciles.
#[derive(Default)]
pub(crate) struct AuthCache {
    pub applied: Option<Applied>,
    /// Passwords that the store is known to have, by user; `None` for a random one. Each verification
    /// takes 50 ms of a member's CPU time.
    pub verified: BTreeMap<String, Option<String>>,
    /// When the next attempt is due, after one that was not complete.
    pub paused_until: Option<Instant>,
    /// What the status reports of that attempt.
    pub problem: Option<String>,
    /// How many attempts in a row have failed, and when the first one did.
    pub failures: Option<(u32, Instant)>,
}

/// The operator's login as root, and what is known of the Secrets with its passwords.
#[derive(Clone)]
pub(crate) struct LoginCache {
    pub login: Arc<Login>,
    /// when, and for which generation of the spec, the Secrets were read
    pub read: (Instant, Option<i64>),
    /// the password in the operator's own Secret
    pub kept: Option<String>,
}

/// The result of the last attempt that reached its end.
pub(crate) struct Applied {
    /// whether authentication is enabled, and the revision of the users and roles
    pub store: (bool, u64),
    pub desired: Accounts,
    pub trigger: Trigger,
    /// when the Secrets are read again
    pub until: Instant,
}

impl AuthCache {
    /// Records an attempt that has failed.
    pub(crate) fn fail(&mut self, error: String, now: Instant) {
        let (count, since) = self.failures.get_or_insert((0, now));
        *count = count.saturating_add(1);
        let lasts = *count >= FAILURES_MIN && now >= *since + FAILING_MIN;
        self.problem = lasts.then_some(error);
        self.paused_until = Some(now + RETRY_INTERVAL);
    }
}

impl Applied {
    pub(crate) fn is_current(&self, cluster: &QuorateCluster, desired: &Accounts) -> bool {
        !cluster.is_auth_pending()
            && self.desired == *desired
            && self.trigger == Trigger::of(cluster)
            && Instant::now() < self.until
    }
}
