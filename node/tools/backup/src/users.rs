//! Changes of users, roles and passwords, and of whether auth is enabled.
//!
//! A watch does not show them, and only a snapshot has the passwords. So the archiver records when
//! they have changed, a schedule then saves a snapshot, and a restore does not apply revisions across
//! a change: the result would have later keys, and access that was revoked before they were written.

use anyhow::{Result, anyhow};
use api::etcdserverpb::{AuthStatusRequest, AuthStatusResponse};
use backend::{Bucket, Writer};
use jiff::Timestamp;
use replica::member::{CALL_TIMEOUT, Member, within};
use serde::{Deserialize, Serialize};

/// The changes in a head. Beyond this many, the two oldest become one, so that a restore to a time
/// between them fails although it could succeed.
const CHANGES_MAX: usize = 64;

/// Twice the revision of auth, plus 1 if auth is enabled. Each change raises it: enabling is the only
/// one that keeps the revision.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct AuthVersion(pub(crate) u64);

impl AuthVersion {
    /// The version of a member. It is current as of the member's last linearizable read.
    pub(crate) fn of_member(member: &Member) -> Result<Self> {
        let request = AuthStatusRequest {};
        let call = member.unary::<AuthStatusResponse>("/etcdserverpb.Auth/AuthStatus", &request);
        let status = within(CALL_TIMEOUT, call)?;
        Ok(Self::new(status.auth_revision, status.enabled))
    }

    /// The version of a snapshot.
    pub(crate) fn of_database(writer: &Writer) -> Result<Self> {
        let is_enabled = writer.get(Bucket::Auth, b"authEnabled")?.as_deref() == Some(&[1]);
        let revision = writer.get(Bucket::Auth, b"authRevision")?;
        let revision = revision.and_then(|bytes| bytes.first_chunk().copied());
        Ok(Self::new(revision.map_or(1, u64::from_be_bytes), is_enabled))
    }

    fn new(revision: u64, is_enabled: bool) -> Self {
        Self(revision.saturating_mul(2) | u64::from(is_enabled))
    }

    pub(crate) fn is_enabled(self) -> bool {
        self.0 & 1 == 1
    }

    /// Whether a snapshot with this version could give access that `later` does not. Users have no
    /// effect while auth is disabled.
    pub(crate) fn is_outdated_by(self, later: Self) -> bool {
        later > self && (later.is_enabled() || self.is_enabled())
    }
}

/// The versions that the archiver has read, oldest first. Empty before format 3.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct AuthChanges(Vec<AuthChange>);

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct AuthChange {
    version: AuthVersion,
    /// The previous version has lasted until this time at least.
    after: Timestamp,
    /// A snapshot from before this time may lack the change. `None` if that needs no new snapshot.
    before: Option<Timestamp>,
}

impl AuthChanges {
    /// For a new archive, which has no evidence that any earlier version has lasted.
    pub(crate) fn starting_with(version: AuthVersion) -> Self {
        Self(vec![AuthChange { version, after: Timestamp::UNIX_EPOCH, before: None }])
    }

    /// Records a version that was read at `now`. The previous one was read after `after`.
    pub(crate) fn record(&mut self, version: AuthVersion, after: Timestamp, now: Timestamp) {
        // After a rollback of the volumes, the cluster uses the higher versions again.
        self.0.retain(|change| change.version <= version);
        let last = self.0.last().map(|change| change.version);
        if last.is_some_and(|last| !last.is_outdated_by(version)) {
            return;
        }
        let before = (last.is_some() || version.is_enabled()).then_some(now);
        self.0.push(AuthChange { version, after, before });
        if self.0.len() > CHANGES_MAX {
            let oldest = self.0.remove(0);
            self.0[0].after = oldest.after;
        }
    }

    /// The highest version that the cluster may have had at a time.
    pub(crate) fn at(&self, time: Timestamp) -> Option<AuthVersion> {
        self.0.iter().rfind(|change| change.after < time).map(|change| change.version)
    }

    /// The first time at which a snapshot's version may have been outdated.
    pub(crate) fn end_of(&self, snapshot: AuthVersion) -> Option<Timestamp> {
        let first = self.0.iter().find(|change| snapshot.is_outdated_by(change.version));
        first.map(|change| change.after).filter(|after| *after > Timestamp::UNIX_EPOCH)
    }

    /// The archive needs a snapshot from this time or later.
    pub(crate) fn last_time(&self) -> Option<Timestamp> {
        self.0.last()?.before
    }
}

/// The error for a target after a change. `until` is the last point that can be restored.
pub(crate) fn outdated(until: &str) -> anyhow::Error {
    anyhow!(
        "users, roles or auth have changed between this snapshot and the target, so the restore could bring back revoked access; use a later backup, restore {until}, or take the snapshot's users with `acceptOldUsers: true` or --accept-old-users"
    )
}

#[cfg(test)]
mod tests {
    use prost::Message as _;

    use super::*;
    use crate::layout::{Head, Segment};

    fn time(second: i64) -> Timestamp {
        Timestamp::from_second(second).unwrap()
    }

    #[test]
    fn a_change_counts_from_the_last_time_at_which_it_was_absent() {
        let off = AuthVersion::new(3, false);
        let on = AuthVersion::new(3, true);
        let mut changes = AuthChanges::starting_with(AuthVersion::new(1, false));
        changes.record(off, time(5), time(10));
        assert_eq!(changes.last_time(), None, "users have no effect yet");
        changes.record(on, time(10), time(15));
        changes.record(on, time(15), time(20));
        assert_eq!(changes.last_time(), Some(time(15)));
        let is_outdated = |changes: &AuthChanges, snapshot: AuthVersion, second| {
            snapshot.is_outdated_by(changes.at(time(second)).unwrap())
        };
        assert!(!is_outdated(&changes, off, 10) && is_outdated(&changes, off, 11));
        assert!(!is_outdated(&changes, on, 11));
        assert_eq!(changes.end_of(off), Some(time(10)));

        for step in 4..200 {
            changes.record(AuthVersion::new(step as u64, true), time(step * 10), time(step * 10));
        }
        assert_eq!(changes.0.len(), CHANGES_MAX);
        assert!(is_outdated(&changes, off, 11) && is_outdated(&changes, on, 41));
    }

    #[test]
    fn format_3_is_read() {
        let head = r#"{"clusterID": "a", "startRevision": 1, "revision": 2, "time": "1970-01-01T00:00:30Z",
            "authChanges": [{"version": 2, "after": "1970-01-01T00:00:00Z", "before": null},
                {"version": 7, "after": "1970-01-01T00:00:10Z", "before": "1970-01-01T00:00:15Z"}]}"#;
        let changes = serde_json::from_str::<Head>(head).unwrap().auth_changes;
        assert_eq!(changes.at(time(10)), Some(AuthVersion::new(1, false)));
        assert_eq!(changes.at(time(11)), Some(AuthVersion::new(3, true)));
        assert_eq!(changes.last_time(), Some(time(15)));
        assert_eq!(Segment::decode(&b"\x0a\x01a\x38\x07"[..]).unwrap().auth_version, Some(7));
    }
}
