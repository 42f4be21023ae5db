//! Applies `spec.auth`: users, roles, passwords, and whether authentication is enabled.
//!
//! ```text
//! record names in the status ─▶ read the store ─▶ changes ─▶ passwords ─▶ record the result
//! ```
//!
//! The store may also have users and roles that were created with etcdctl. The record in `status.auth`
//! distinguishes them from those that were removed from the spec. It is written before anything is
//! created, so the operator may be killed after any request.
//!
//! The operator's user is the common name of its certificate. A login needs a quorum and a certificate
//! does not, so members report their status to the operator also while there is none. Without
//! TLS, the operator logs in as root (`login.rs`).
//!
//! At rest this costs one `AuthStatus` call per reconcile, whose revision shows changes by others.

mod changes;
mod client;
pub(crate) mod login;
mod passwords;
mod restored;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use crd::{AuthStatus, OPERATOR_USER, QuorateCluster};
use kube::ResourceExt as _;
use kube::runtime::events::EventType;

use self::changes::{Change, ROOT};
use self::client::Client;
use self::passwords::{random_password, read_passwords};
use self::restored::{auth_record, report_restored_users};
use super::certificates::cert_manager::delete_user_certificate;
use crate::cluster::accounts::Accounts;
use crate::cluster::reconciliation::Reconciliation;
use crate::context::Scope;
use crate::context::auth_cache::{Applied, AuthCache, RETRY_INTERVAL};
use crate::context::certificate_cache::{Trigger, read_interval};
use crate::error::{Error, api_error, within};
use crate::status::events::{ClusterEvent, publish};
use crate::status::writer::write_status;

/// Time for users and roles in one reconcile. The remaining changes continue in a later one.
const WORK_MAX: Duration = Duration::from_secs(5);

/// Takes the next steps towards `spec.auth`. Returns true if the cluster's object has changed, which
/// ends this reconcile.
pub(crate) async fn ensure_auth(
    scope: &Scope<'_>,
    current: &Reconciliation,
) -> Result<bool, Error> {
    let cluster = &current.objects.cluster;
    let old = cluster.auth_status();
    if !cluster.spec.auth.is_used() && old.is_none() {
        return Ok(false);
    }
    // Each change of a user ends the JSON Web Tokens of all clients, and would stay after a rollback.
    if cluster.is_mixed() || current.objects.awaits_source() {
        return Ok(false);
    }
    // A removal needs recent responses of the members, and must not wait for this work.
    if current.plan.action.as_ref().is_some_and(planner::Action::is_removal) {
        return Ok(false);
    }
    // Nor must a repair wait while a new operator verifies passwords that the spec has not changed.
    let responses = &current.responses;
    let has_silent_member = responses.by_member.len() < responses.urls.len();
    if current.plan.action.is_some() && has_silent_member && !cluster.is_auth_pending() {
        return Ok(false);
    }
    let Some((leader_url, client_user)) = auth_connection(scope, current) else {
        return Ok(false);
    };
    if !scope.context.leadership.may_act() {
        return Err(Error::NotLeading);
    }
    let until_ms = current.observed.now_ms + 1000 * manifests::certificate_lifetime_s(cluster);
    let recorded = auth_record(scope, cluster).await?;
    let recorded = changes::record_before(recorded, &cluster.spec.auth, &client_user, until_ms);
    if old != Some(&recorded) {
        return write_auth_status(scope, current, Some(recorded)).await;
    }
    let client = Client::new(scope.members(), leader_url);
    let mut desired = changes::desired(&cluster.spec.auth, &client_user);
    if !current.objects.keeps_tls() {
        changes::remove_certificate_accounts(&mut desired, &cluster.spec.auth);
    }
    let mut cache = scope.with_cache(|cache| std::mem::take(&mut cache.auth));
    let mut new = Some(recorded.clone());
    cache.paused_until.take_if(|due| *due <= Instant::now());
    if cache.paused_until.is_none() {
        cache.problem = None;
        let work = apply_auth(scope, current, &client, desired, &recorded, &mut cache);
        match tokio::time::timeout(WORK_MAX, work).await {
            Ok(Ok(status)) => {
                new = status;
                cache.failures = None;
            }
            Ok(Err(error)) => {
                tracing::info!(cluster = %scope.key, %error, "users and roles are applied later");
                cache.verified.clear();
                let text = match error {
                    Error::Auth(text) => text,
                    error => error.to_string(),
                };
                cache.fail(text, Instant::now());
            }
            Err(_) => cache.fail(
                format!(
                    "users and roles were not applied within {WORK_MAX:?}; the operator continues"
                ),
                Instant::now(),
            ),
        }
    }
    let problem = cache.problem.clone();
    scope.with_cache(|all| all.auth = cache);
    if old != new.as_ref() {
        report_restored_users(scope, current, new.as_ref()).await;
        return write_auth_status(scope, current, new).await;
    }
    problem.map_or(Ok(false), |text| Err(Error::Auth(text)))
}

/// The URL of the leader and the user of the certificate for applications. `None` without a leader,
/// and while authentication would lock the operator out of a member.
fn auth_connection<'a>(
    scope: &Scope<'_>,
    current: &'a Reconciliation,
) -> Option<(&'a str, String)> {
    let objects = &current.objects;
    let responses = &current.responses;
    let recorded_id = objects.cluster.status.as_ref()?.cluster_id.as_ref();
    let id = responses.member_list.as_ref()?.header.cluster_id;
    // The ID is recorded when a member serves the operator, which a restored one may not do yet.
    let is_foreign = recorded_id.is_some_and(|recorded| recorded.number().ok() != Some(id));
    if is_foreign {
        return None;
    }
    if !objects.keeps_tls() {
        let auth = &objects.cluster.spec.auth;
        let stays_plain = !objects.cluster.spec.tls.enabled && objects.needs_login();
        // Without TLS there is no certificate for applications.
        let is_allowed = stays_plain && (auth.allow_without_tls || !auth.is_used());
        return Some((responses.leader_url.as_deref().filter(|_| is_allowed)?, String::new()));
    }
    let client_user = scope.with_cache(|cache| {
        let users = &cache.certificates.as_ref()?.users;
        (users.operator == OPERATOR_USER).then(|| users.client.clone())
    })?;
    Some((responses.leader_url.as_deref()?, client_user))
}

/// Returns the new `status.auth`.
async fn apply_auth(
    scope: &Scope<'_>,
    current: &Reconciliation,
    client: &Client,
    desired: Accounts,
    recorded: &AuthStatus,
    cache: &mut AuthCache,
) -> Result<Option<AuthStatus>, Error> {
    let cluster = &current.objects.cluster;
    let store = client.status().await?;
    // Another client may have changed a password.
    if cache.applied.take_if(|last| last.store != store).is_some() {
        cache.verified.clear();
    }
    if cache.applied.as_ref().is_some_and(|last| last.is_current(cluster, &desired)) {
        return Ok(Some(recorded.clone()));
    }
    // An outdated spec from the cache could grant again what a newer one has revoked.
    let latest = scope.api::<QuorateCluster>().get(&scope.key.name).await;
    let latest = latest.map_err(api_error("read the cluster"))?;
    if (latest.uid(), latest.metadata.generation) != (cluster.uid(), cluster.metadata.generation) {
        return Ok(Some(recorded.clone()));
    }

    let mut problems = Vec::new();
    let spec = &cluster.spec.auth;
    let mut new = changes::record_after(recorded, spec);
    let (passwords, warnings) = read_passwords(scope, cluster, &mut problems).await?;
    new.warnings = warnings;
    if let (Some(login), Some(password)) = (scope.members().login(), passwords.get(ROOT)) {
        login.expect_password(password);
    }
    let now_ms = if spec.is_used() { current.observed.now_ms } else { u64::MAX };
    let (deletable, kept) = changes::split_former_clients(recorded, now_ms);
    new.former_client_users = kept;
    let unlisted =
        apply_accounts(scope, spec, client, desired.clone(), &deletable, &passwords, &mut problems)
            .await?;
    new.restored_users = restored::reported(cluster, recorded, unlisted);
    cache.verified.retain(|user, known| passwords.get(user) == known.as_ref());
    for user in &recorded.users_with_password {
        let has_none = new.users.contains(user) && !new.users_with_password.contains(user);
        if has_none && !cache.verified.contains_key(user) {
            client.set_password(user, &random_password()?).await?;
            cache.verified.insert(user.clone(), None);
        }
    }
    for user in &recorded.users {
        if !new.users.contains(user) {
            delete_user_certificate(scope, cluster, user).await?;
        }
    }
    // Passwords can be verified only while authentication is enabled.
    if client.status().await?.0 {
        update_passwords(client, spec, passwords, &mut cache.verified, &mut problems).await?;
    }

    let mut until = Instant::now();
    // The status reports the reason for a missing certificate.
    let lacks_certificates = current.objects.lacks_certificates && cluster.is_auth_pending();
    if problems.is_empty() && !lacks_certificates {
        new.observed_generation = cluster.metadata.generation;
        let named = spec.users.iter().map(|user| &user.password_secret_name);
        let named = named.chain([&spec.root_password_secret_name]).flatten();
        until += read_interval(cluster, named.count());
    } else {
        cache.paused_until = Some(until + RETRY_INTERVAL);
        cache.problem = (!problems.is_empty()).then(|| problems.join("; "));
    }
    let store = client.status().await?;
    cache.applied = Some(Applied { store, desired, trigger: Trigger::of(cluster), until });
    new.enabled = store.0;
    let generated = manifests::root_secret_name(&scope.key.name);
    new.root_secret_name = spec.root_password_secret_name.clone().or(Some(generated));
    Ok(spec.is_used().then_some(new))
}

/// Returns the users of the store that the operator does not maintain.
async fn apply_accounts(
    scope: &Scope<'_>,
    spec: &crd::Auth,
    client: &Client,
    mut desired: Accounts,
    recorded: &AuthStatus,
    passwords: &BTreeMap<String, String>,
    problems: &mut Vec<String>,
) -> Result<Vec<String>, Error> {
    let actual = match client.accounts(&desired).await {
        Err(error)
            if error.is(&api::Error::UserNotFound) || error.is(&api::Error::PermissionDenied) =>
        {
            tracing::warn!(cluster = %scope.key, %error, "restoring the operator's user");
            restore_own_user(client, passwords.get(ROOT)).await?;
            client.accounts(&desired).await?
        }
        actual => actual?,
    };
    changes::keep_foreign_client(&mut desired, &actual, spec);
    problems.extend(changes::remove_unknown_roles(&mut desired, &actual, recorded));
    // A user that is created without a password can never get one, so it gets one that is not kept.
    let unknown = random_password()?;
    for change in changes::changes(&desired, &actual, recorded) {
        tracing::info!(cluster = %scope.key, ?change, "changing users and roles");
        let password = match &change {
            Change::AddUser(user) => passwords.get(user),
            _ => None,
        };
        client.apply(change, password.unwrap_or(&unknown)).await?;
    }
    Ok(restored::unlisted(&desired, &actual, recorded))
}

async fn write_auth_status(
    scope: &Scope<'_>,
    current: &Reconciliation,
    auth: Option<AuthStatus>,
) -> Result<bool, Error> {
    let old = current.objects.cluster.status.clone().unwrap_or_default();
    let mut new = old.clone();
    new.auth = auth;
    let write = write_status(scope, &current.objects, &old, &new, true);
    if within("writing the status", write).await?.is_some() {
        let known = old.auth.unwrap_or_default().warnings;
        let warnings = new.auth.unwrap_or_default().warnings.into_iter();
        for note in warnings.filter(|note| !known.contains(note)) {
            let event = ClusterEvent {
                kind: EventType::Warning,
                reason: "PasswordHasWhitespace".to_owned(),
                note,
                action: "Reconcile".to_owned(),
            };
            publish(scope, &current.objects, event).await;
        }
    }
    // After a conflict the object has changed, too.
    Ok(true)
}

/// Creates the operator's user with the password of root: it was deleted, or the data is from etcd.
async fn restore_own_user(client: &Client, root_password: Option<&String>) -> Result<(), Error> {
    let root = client.log_in(ROOT, root_password.map_or("", String::as_str));
    let root = root.await.map_err(|error| {
        Error::Auth(format!(
            "the store has no user {OPERATOR_USER} with the role root, and the login as root failed ({error}); \
             set spec.auth.enabled, and spec.auth.rootPasswordSecretName to a Secret with the current password"
        ))
    })?;
    let user = OPERATOR_USER.to_owned();
    let role = ROOT.to_owned();
    let added = root.apply(Change::AddUser(user.clone()), &random_password()?).await;
    match added {
        Err(error) if !error.is(&api::Error::UserAlreadyExists) => Err(error.into()),
        _ => Ok(root.apply(Change::GrantRole { user, role }, "").await?),
    }
}

/// Changes only the passwords that differ, because a change ends the logins of its user.
async fn update_passwords(
    client: &Client,
    spec: &crd::Auth,
    passwords: BTreeMap<String, String>,
    verified: &mut BTreeMap<String, Option<String>>,
    problems: &mut Vec<String>,
) -> Result<(), Error> {
    for (user, password) in passwords {
        if verified.contains_key(&user) {
            continue;
        }
        match client.log_in(&user, &password).await {
            Ok(_) => {}
            Err(error) if error.is(&api::Error::AuthFailed) => {
                client.set_password(&user, &password).await?;
            }
            // The root of a migrated store. It cannot be deleted, and the spec asks for no password.
            Err(error)
                if error.is(&api::Error::NoPasswordUser)
                    && user == ROOT
                    && spec.root_password_secret_name.is_none() => {}
            Err(error) if error.is(&api::Error::NoPasswordUser) => {
                problems.push(format!(
                    "the user {user} was created with --no-password and cannot get a password; delete it with etcdctl, and the operator creates it again"
                ));
                continue;
            }
            Err(error) => return Err(error.into()),
        }
        verified.insert(user, Some(password));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use serde_json::json;

    use super::*;
    use crate::clock::now_ms;
    use crate::context::auth_cache::{FAILING_MIN, FAILURES_MIN};
    use crate::ensure::certificates::ensure_certificates;
    use crate::fixtures::{Fixture, api_server, context, scope};

    /// The leader has answered the poll, and stops before the next request.
    #[tokio::test]
    async fn only_a_lasting_failure_to_reach_the_leader_is_reported() {
        let context = context(api_server(|_| None).0);
        let scope = scope(&context);
        let mut fixture = Fixture::settled();
        let cluster = Arc::make_mut(&mut fixture.objects.cluster);
        cluster.spec.tls.enabled = true;
        cluster.spec.auth.enabled = true;
        let certificates = ensure_certificates(&scope, &fixture.objects, true);
        certificates.await.expect("the Secrets are written");

        let stopped = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
        let mut responses = fixture.responses();
        responses.leader_url = Some(format!("http://{}", stopped.local_addr().expect("bound")));
        drop(stopped);
        let mut current = fixture.plan(responses, now_ms());
        let objects = &mut current.objects;
        let tls = crd::Transport::Tls;
        objects.pods = Some(Vec::new());
        Arc::make_mut(&mut objects.members[0]).spec.template.transport = tls;
        let status = Arc::make_mut(&mut objects.cluster).status.as_mut();
        let status = status.expect("a status");
        status.target.get_or_insert_default().template.transport = tls;
        let auth = json!({"enabledBySpec": true, "clientUser": "a-client"});
        status.auth = serde_json::from_value(auth).expect("a status");

        for attempt in 1..=FAILURES_MIN {
            let done = ensure_auth(&scope, &current).await;
            assert_eq!(done.is_err(), attempt == FAILURES_MIN, "{done:?}");
            scope.with_cache(|cache| {
                let (_, since) = cache.auth.failures.as_mut().expect("an attempt was made");
                *since -= FAILING_MIN;
                cache.auth.paused_until = None;
            });
        }
    }
}
