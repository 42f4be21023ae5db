//! The users and roles that a restore brings back.
//!
//! A snapshot has the accounts of its time. Those that were removed from `spec.auth` since then
//! would look as if they had been created with etcdctl, and would stay. So a backup records which
//! accounts the operator maintained, and the restored cluster starts with that record. All other
//! users that the spec does not list are reported.

use crd::{AuthStatus, QuorateBackup, QuorateCluster, Time};
use k8s_openapi::jiff::Timestamp;
use kube::runtime::events::EventType;

use crate::cluster::accounts::Accounts;
use crate::cluster::reconciliation::Reconciliation;
use crate::context::Scope;
use crate::error::{Error, api_error, within};
use crate::status::events::{ClusterEvent, publish};

/// The limits of `status.auth.restoredUsers`.
const REPORTED_MAX: usize = 32;
const NAME_CHARS_MAX: usize = 256;

/// `status.auth`, or the record with which a cluster starts.
pub(super) async fn auth_record(
    scope: &Scope<'_>,
    cluster: &QuorateCluster,
) -> Result<AuthStatus, Error> {
    let from = cluster.spec.bootstrap.restore_from.as_ref();
    let name = from.and_then(|from| from.backup_name.as_ref());
    let (None, Some(name)) = (cluster.auth_status(), name) else {
        return Ok(cluster.auth_status().cloned().unwrap_or_default());
    };
    let read = async {
        let backup = scope.api::<QuorateBackup>().get_opt(name).await;
        backup.map_err(api_error("read the restored backup"))
    };
    let backup = within("reading the restored backup", read).await?;
    let accounts = backup.and_then(|backup| backup.status?.accounts);
    let accounts = accounts.unwrap_or_default();
    // Their time has passed, so they are deleted unless the spec lists them.
    let due = |user| (user, Time(Timestamp::UNIX_EPOCH));
    Ok(AuthStatus {
        former_client_users: accounts.users.into_iter().map(due).collect(),
        roles: accounts.roles,
        ..AuthStatus::default()
    })
}

/// Publishes an Event for the first record that has restored users.
pub(super) async fn report_restored_users(
    scope: &Scope<'_>,
    current: &Reconciliation,
    new: Option<&AuthStatus>,
) {
    let old = current.objects.cluster.auth_status();
    if old.is_none_or(|old| old.restored_users.is_empty())
        && let Some(note) = new.and_then(AuthStatus::restored_users_warning)
    {
        let event = ClusterEvent {
            kind: EventType::Warning,
            reason: "UsersRestored".to_owned(),
            note,
            action: "Reconcile".to_owned(),
        };
        publish(scope, &current.objects, event).await;
    }
}

/// The users of the store that neither the spec nor the record has.
pub(super) fn unlisted(
    desired: &Accounts,
    actual: &Accounts,
    recorded: &AuthStatus,
) -> Vec<String> {
    let is_unlisted = |user: &&String| {
        !desired.users.contains_key(*user)
            && !recorded.users.contains(user)
            && !recorded.former_client_users.contains_key(*user)
    };
    let users = actual.users.keys().filter(is_unlisted);
    users.map(|user| user.chars().take(NAME_CHARS_MAX).collect()).collect()
}

/// The new `status.auth.restoredUsers`: at first all unlisted users, later those of them that remain.
pub(super) fn reported(
    cluster: &QuorateCluster,
    recorded: &AuthStatus,
    mut unlisted: Vec<String>,
) -> Vec<String> {
    let is_first =
        cluster.spec.bootstrap.restore_from.is_some() && recorded.root_secret_name.is_none();
    unlisted.retain(|user| is_first || recorded.restored_users.contains(user));
    unlisted.truncate(REPORTED_MAX);
    unlisted
}
