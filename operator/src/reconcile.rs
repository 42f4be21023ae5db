//! One reconcile of one cluster: observe, plan, check, write the status, execute one action.
//!
//! ```text
//! caches, members ─▶ plan ─┬─ nothing to do ──────────────▶ status
//!                          └─ read objects ─▶ plan ─▶ check ─▶ status ─▶ one action
//! ```
//!
//! A plan from the caches only shows whether there may be something to do; an action is planned on
//! objects that were read from the API server in the same reconcile. The status is written before
//! the action, conditional on the resource version that was read: on a conflict the reconcile ends.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use crd::{CLUSTER_FINALIZER, ConditionType, QuorateCluster, QuorateClusterStatus};
use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::jiff::Timestamp;
use kube::runtime::controller::Action;
use kube::runtime::events::EventType;
use kube::runtime::reflector::ObjectRef;
use kube::{Api, Resource, ResourceExt as _};
use manifests::HostTemplate;
use planner::{Observed, Plan, WaitingOn};

use crate::backups::{restore, task};
use crate::cluster::memory::Memory;
use crate::cluster::objects::ClusterObjects;
use crate::cluster::reconciliation::Reconciliation;
use crate::cluster::records;
use crate::cluster::responses::{self, MemberResponses};
use crate::context::{ClusterCache, Context};
use crate::ensure::claims;
use crate::ensure::network_policy;
use crate::execute::{self, Clients, Done, set_finalizer};
use crate::flags::ACT;
use crate::kubernetes::ownership::{NameConflict, Ownership, ownership};
use crate::member_client::Members;
use crate::observe;
use crate::observe::default_image;
use crate::observe::pod_warnings;
use crate::observe::volume_nodes;
use crate::status::events::{ClusterEvent, new_events};
use crate::status::{self, Refused};

/// After an action, as the next one may be possible at once.
pub(crate) const AFTER_ACTION: Duration = Duration::from_millis(50);

/// While waiting for something that no watch reports: a member that starts, a learner that catches
/// up.
const WAITING: Duration = Duration::from_secs(1);

/// When there is nothing to do. Members are polled, the API server is not.
pub(crate) const AT_REST: Duration = Duration::from_secs(15);

/// While a cluster cannot start because a certificate is missing.
const CERTIFICATES_AGAIN: Duration = Duration::from_secs(3);

/// Members are polled again if reading the objects took longer.
const RESPONSES_REFRESH_AGE: Duration = Duration::from_secs(2);

/// No action removes anything if the members' responses are older.
const RESPONSES_MAX_AGE: Duration = Duration::from_secs(5);

/// Whether a volume still has a node, and why a Pod does not start, is read again after this.
const DETAILS_MAX_AGE: Duration = Duration::from_secs(10);

/// QuorateMember objects of one cluster: seven voters, their replacements, and those that are being
/// deleted.
const MEMBER_OBJECTS_MAX: usize = 64;

/// Why a reconcile ended early.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("cannot {what}: {}", execute::answer(.source))]
    Api {
        what: &'static str,
        source: Box<kube::Error>,
    },
    #[error("cannot write a status: {}", execute::answer(.0))]
    Status(Box<kube::Error>),
    #[error(transparent)]
    Record(#[from] records::Error),
    /// the plan violates a safety rule: a bug of the planner
    #[error("the plan was not executed, it violates a safety rule: {0}")]
    UnsafePlan(planner::Violation),
    /// an object of another owner has the name of one of this cluster's
    #[error("{0}")]
    NameConflict(NameConflict),
    /// the garbage collector has not deleted an object of a former cluster yet
    #[error(
        "an object of a deleted cluster of the same name still exists; the garbage collector deletes it"
    )]
    DeletedCluster,
    #[error(transparent)]
    Act(#[from] execute::Error),
    #[error("{0} took longer than {ACT:?}; its result is unknown, and the next reconcile reads it")]
    Slow(&'static str),
    #[error(
        "the cluster has {0} QuorateMember objects, expected at most {MEMBER_OBJECTS_MAX}; the operator takes no action \
         until the surplus is deleted"
    )]
    TooManyMembers(usize),
    /// a certificate that a user must correct, or one that cannot be issued
    #[error("certificates: {0}")]
    Certificates(String),
    /// cert-manager has had too little time for this to be a problem
    #[error("certificates: {0}")]
    CertificatesPending(String),
    #[error("auth: {0}")]
    Auth(String),
    #[error(transparent)]
    NetworkPolicy(#[from] network_policy::Failure),
    #[error("the lease has expired")]
    NotLeading,
}

impl Error {
    /// Whether no plan is possible until a user changes an object.
    pub(crate) fn is_permanent(&self) -> bool {
        matches!(
            self,
            Self::Record(_) | Self::UnsafePlan(_) | Self::TooManyMembers(_)
        )
    }
}

/// Waits no longer than an action may take: after that another operator may hold the lease.
pub(crate) async fn within<T, E>(
    what: &'static str,
    work: impl Future<Output = Result<T, E>>,
) -> Result<T, Error>
where
    Error: From<E>,
{
    match tokio::time::timeout(ACT, work).await {
        Ok(done) => Ok(done?),
        Err(_) => Err(Error::Slow(what)),
    }
}

pub(crate) fn api_error(what: &'static str) -> impl FnOnce(kube::Error) -> Error {
    move |source| Error::Api {
        what,
        source: Box::new(source),
    }
}

/// Fails if an existing object with the name of one of this cluster's has another owner.
pub(crate) fn check_owner<K>(there: &K, ours: &K) -> Result<(), Error>
where
    K: Resource<DynamicType = ()>,
{
    match ownership(there, ours) {
        Ownership::Ours => Ok(()),
        Ownership::DeletedCluster => Err(Error::DeletedCluster),
        Ownership::Others(name_conflict) => Err(Error::NameConflict(name_conflict)),
    }
}

pub(crate) fn now_ms() -> u64 {
    u64::try_from(Timestamp::now().as_millisecond()).unwrap_or_default()
}

/// Plans, and checks the plan.
pub(crate) fn plan(
    objects: &ClusterObjects,
    responses: &MemberResponses,
    memory: &mut Memory,
    template: &HostTemplate,
    now_ms: u64,
) -> Result<(Observed, Plan), Error> {
    let observed = observe::observed(objects, responses, memory, template, now_ms)?;
    let policy = observe::policy(&objects.cluster);
    let plan = planner::plan(&observed, &policy);
    planner::check(&observed, &policy, &plan).map_err(Error::UnsafePlan)?;
    Ok((observed, plan))
}

/// Reconciles one cluster. services.rs and network_policy.rs have the parts for these objects,
/// status_writer.rs the part that writes the status and the Events.
pub(crate) struct Reconciler<'a> {
    pub context: &'a Context,
    pub key: ObjectRef<QuorateCluster>,
}

impl Reconciler<'_> {
    /// `objects` are from the caches.
    pub(crate) async fn run(&self, mut objects: ClusterObjects) -> Result<Action, Error> {
        if within(
            "removing the finalizers",
            self.release_with_namespace(&objects),
        )
        .await?
        {
            return Ok(Action::await_change());
        }
        let deleted = objects.cluster.metadata.deletion_timestamp.is_some();
        let held = objects
            .cluster
            .finalizers()
            .iter()
            .any(|one| one == CLUSTER_FINALIZER);
        if !held {
            if deleted {
                return Ok(Action::await_change());
            }
            return self.add_finalizer(&objects).await;
        }
        self.refuse_too_many_members(&objects).await?;
        // A cluster that is protected from deletion continues to serve, and its members need their
        // names and certificates.
        let may_change = |cluster: &QuorateCluster| {
            !cluster.spec.paused && (!deleted || cluster.spec.deletion_protection)
        };
        let certificates = self
            .ensure_certificates(&objects, may_change(&objects.cluster))
            .await;
        let lacks_certificates = certificates.is_err();
        objects.lacks_certificates = lacks_certificates;
        let responses = self.poll_members(&objects).await;
        self.read_volume_nodes(&mut objects, &responses, DETAILS_MAX_AGE)
            .await;
        self.read_pod_warnings(&mut objects).await;
        let mut current = self.plan(objects, responses).await?;
        if current.plan.action.is_some() || current.objects.misses_pod_or_claim() {
            let read = async {
                ClusterObjects::fresh(&self.context.client, &self.key)
                    .await
                    .map_err(api_error("read the cluster"))
            };
            let Some(mut fresh) = within("reading the objects", read).await? else {
                return Ok(Action::await_change());
            };
            // The caches may lack a new member.
            let mut responses = current.responses;
            if fresh.members.len() != current.objects.members.len()
                || responses.is_older_than(RESPONSES_REFRESH_AGE)
            {
                responses = self.poll_members(&fresh).await;
            }
            fresh.lacks_certificates = lacks_certificates;
            self.read_volume_nodes(&mut fresh, &responses, Duration::ZERO)
                .await;
            self.read_pod_warnings(&mut fresh).await;
            current = self.plan(fresh, responses).await?;
        }
        let cluster = &current.objects.cluster;
        let services = if may_change(cluster) {
            let failure = self.ensure_network_policy(&current).await;
            let services = within("applying the services", self.ensure_services(&current)).await;
            services.and(failure.map_or(Ok(()), |failure| Err(failure.into())))
        } else {
            Ok(())
        };
        let claims = if cluster.spec.paused {
            Ok(())
        } else {
            let update = async {
                claims::update(&self.context.client, &current.objects)
                    .await
                    .map_err(api_error("update the volume claims"))
            };
            within("updating the volume claims", update).await
        };
        let mut objects = certificates.and(services).and(claims);
        if may_change(cluster) {
            match self.ensure_auth(&current).await {
                Ok(true) => return Ok(Action::requeue(AFTER_ACTION)),
                auth => objects = objects.and(auth.map(drop)),
            }
        }
        self.finish(&current, objects).await
    }

    async fn poll_members(&self, objects: &ClusterObjects) -> MemberResponses {
        let template = &self.context.settings.member_host;
        responses::poll_members(&self.members(), template, objects).await
    }

    /// The client for the members, with the operator's certificate if the cluster uses TLS.
    pub(crate) fn members(&self) -> Members {
        let credentials = self.context.with_cache(&self.key, |cache| {
            let certificates = cache.certificates.as_ref();
            certificates.map(|certificates| certificates.credentials.clone())
        });
        self.context.members.with(credentials)
    }

    /// Whether members with TLS can start.
    fn has_certificates(&self) -> bool {
        let known = |cache: &mut ClusterCache| cache.certificates.is_some();
        self.context.with_cache(&self.key, known)
    }

    /// Only the operator creates QuorateMember objects. A user with the permission to create them could
    /// otherwise keep the operator busy with one cluster.
    async fn refuse_too_many_members(&self, objects: &ClusterObjects) -> Result<(), Error> {
        let found = objects.members.len();
        if found <= MEMBER_OBJECTS_MAX {
            return Ok(());
        }
        let error = Error::TooManyMembers(found);
        self.write_why_stopped(objects, &error).await;
        Err(error)
    }

    /// Plans. If that is not possible, the status shows the reason.
    async fn plan(
        &self,
        mut objects: ClusterObjects,
        responses: MemberResponses,
    ) -> Result<Reconciliation, Error> {
        default_image::mark_outdated(&mut objects, &self.context.settings);
        let template = &self.context.settings.member_host;
        let planned = self.context.with_cache(&self.key, |cache| {
            plan(&objects, &responses, &mut cache.memory, template, now_ms())
        });
        match planned {
            Ok((observed, plan)) => Ok(Reconciliation {
                objects,
                responses,
                observed,
                plan,
            }),
            Err(error) => {
                self.write_why_stopped(&objects, &error).await;
                Err(error)
            }
        }
    }

    /// Adds the finalizer, before there is anything to clean up.
    async fn add_finalizer(&self, objects: &ClusterObjects) -> Result<Action, Error> {
        let api = self.api::<QuorateCluster>();
        let add_finalizer = async {
            match set_finalizer(&api, objects.cluster.as_ref(), CLUSTER_FINALIZER, true).await {
                Ok(()) => Ok(Action::await_change()),
                Err(kube::Error::Api(status)) if matches!(status.code, 404 | 409) => {
                    Ok(Action::requeue(WAITING))
                }
                Err(error) => Err(api_error("add the finalizer")(error)),
            }
        };
        within("adding the finalizer", add_finalizer).await
    }

    /// Reads whether nodes are left for the volumes of unschedulable Pods. A cached result may be
    /// at most `age_max` old.
    async fn read_volume_nodes(
        &self,
        objects: &mut ClusterObjects,
        responses: &MemberResponses,
        age_max: Duration,
    ) {
        let old = self
            .context
            .with_cache(&self.key, |cache| std::mem::take(&mut cache.nodes));
        let mut new = HashMap::new();
        for claim in volume_nodes::in_question(objects, responses) {
            let uid = claim.uid().unwrap_or_default();
            let answer = match old.get(&uid) {
                Some(known) if known.1.elapsed() < age_max => known.clone(),
                _ => {
                    let nodes = volume_nodes::nodes(&self.context.client, claim).await;
                    (nodes, Instant::now())
                }
            };
            new.insert(uid, answer);
        }
        objects.nodes = new
            .iter()
            .map(|(uid, (nodes, _))| (uid.clone(), nodes.clone()))
            .collect();
        self.context
            .with_cache(&self.key, |cache| cache.nodes = new);
    }

    /// Reads why scheduled Pods do not start.
    async fn read_pod_warnings(&self, objects: &mut ClusterObjects) {
        let old = self
            .context
            .with_cache(&self.key, |cache| std::mem::take(&mut cache.warnings));
        let mut new = HashMap::new();
        for pod in pod_warnings::in_question(objects, now_ms()) {
            let uid = pod.uid().unwrap_or_default();
            let answer = match old.get(&uid) {
                Some(known) if known.1.elapsed() < DETAILS_MAX_AGE => known.clone(),
                _ if task::is_running(pod) => (Some(restore::progress(pod).await), Instant::now()),
                _ => {
                    let warning = pod_warnings::warning(&self.context.client, pod).await;
                    (warning, Instant::now())
                }
            };
            new.insert(uid, answer);
        }
        objects.warnings = new
            .iter()
            .filter_map(|(uid, (warning, _))| Some((uid.clone(), warning.clone()?)))
            .collect();
        self.context
            .with_cache(&self.key, |cache| cache.warnings = new);
    }

    /// Writes the status, then executes the action. `services`: the error that keeps the cluster's
    /// Services, Secrets or volume claims from being as they should.
    pub(crate) async fn finish(
        &self,
        current: &Reconciliation,
        services: Result<(), Error>,
    ) -> Result<Action, Error> {
        let context = self.context;
        let (objects, plan) = (&current.objects, &current.plan);
        let refused = match &services {
            Ok(()) | Err(Error::DeletedCluster | Error::CertificatesPending(_)) => None,
            Err(error) => Some(Refused {
                needs_user: matches!(error, Error::NameConflict(_) | Error::Certificates(_)),
                stalls: matches!(
                    error,
                    Error::NameConflict(_)
                        | Error::NetworkPolicy(network_policy::Failure::Invalid(_))
                ),
                ..Refused::of(error)
            }),
        };
        let old = objects.cluster.status.clone().unwrap_or_default();
        let template = &context.settings.member_host;
        let mut new = status::cluster_status(current, refused.as_ref(), template);
        new.tls = self.tls_status();
        // Without Services the members would not find each other, and without certificates they would
        // not start. If these only differ from what they should be, the action is executed.
        let lacks_certificates = objects.needs_certificates() && !self.has_certificates();
        let stopped = services
            .err()
            .filter(|_| lacks_certificates || !self.has_services(objects));
        let recorded = stopped.is_none()
            && plan.action.as_ref().is_some_and(|action| {
                records::write(
                    &mut new,
                    action,
                    |revision| execute::template_of(objects, revision),
                    current.observed.now_ms,
                )
            });
        if recorded && !context.leadership.may_act() {
            return Err(Error::NotLeading);
        }
        // A user who has waited for this status may list the members next.
        if ends_a_wait(&old, &new) {
            let write = self.write_member_statuses(current, |old, new| {
                (old.role, old.health, &old.version) != (new.role, new.health, &new.version)
            });
            within("writing the members' statuses", write).await?;
        }
        let write = self.write_status(objects, &old, &new, recorded);
        let Some(version) = within("writing the status", write).await? else {
            return Ok(Action::requeue(AFTER_ACTION));
        };
        self.update_metrics(&new);
        for event in new_events(&old, &new, Some(plan)) {
            self.publish(objects, event).await;
        }
        self.correct_order(current, &old, &version).await;
        // The deletion of a Pod also deletes what its status shows of the disk.
        if loses_evidence(current) {
            let write = self.write_member_statuses(current, PartialEq::ne);
            if !within("writing the members' statuses", write).await? {
                return Ok(Action::requeue(AFTER_ACTION));
            }
        }
        let next = match stopped {
            Some(Error::DeletedCluster) => Ok(Action::requeue(WAITING)),
            // A user or cert-manager is about to create it.
            Some(Error::Certificates(_) | Error::CertificatesPending(_)) => {
                Ok(Action::requeue(CERTIFICATES_AGAIN))
            }
            Some(error) => Err(error),
            None => {
                let recorded = recorded.then_some(&version);
                self.act_next(current, recorded).await
            }
        };
        // After the action, which matters more if the operator is killed here.
        let write = self.write_member_statuses(current, PartialEq::ne);
        within("writing the members' statuses", write).await?;
        next
    }

    /// `recorded`: the action was a record in the status, which now has this resource version.
    async fn act_next(
        &self,
        current: &Reconciliation,
        recorded: Option<&String>,
    ) -> Result<Action, Error> {
        let context = self.context;
        let plan = &current.plan;
        let Some(action) = &plan.action else {
            let idle =
                plan.waiting.iter().all(WaitingOn::is_note) && plan.summary.operation.is_none();
            let idle = idle && !status::waits_only_for_auth(current);
            // With short lifetimes, a step in the change of an authority could miss the expiry.
            let renewal = crate::ensure::certificates::read_interval(&current.objects.cluster, 0);
            let at_rest = renewal.clamp(WAITING, AT_REST);
            return Ok(Action::requeue(if idle { at_rest } else { WAITING }));
        };
        if let Some(version) = recorded {
            tracing::info!(cluster = %self.key, act = %action, "recorded");
            context.http_state.metrics.act(action.name());
            self.remove_done_order(&current.objects, action, version)
                .await;
            return Ok(Action::requeue(AFTER_ACTION));
        }
        if !context.leadership.may_act() {
            return Err(Error::NotLeading);
        }
        self.act(current, action).await
    }

    async fn act(
        &self,
        current: &Reconciliation,
        action: &planner::Action,
    ) -> Result<Action, Error> {
        let context = self.context;
        let members = self.members();
        let clients = Clients {
            client: &context.client,
            members: &members,
            settings: &context.settings,
        };
        if action.is_removal() && current.responses.is_older_than(RESPONSES_MAX_AGE) {
            tracing::info!(cluster = %self.key, act = %action, "postponed, because the responses of the members are too old");
            return Ok(Action::requeue(AFTER_ACTION));
        }
        tracing::info!(cluster = %self.key, act = %action, "acting");
        let work = execute::execute(clients, current, action);
        // Remedies take longer. They are idempotent, and may run twice at the same time.
        let done = if action.remedy().is_some() {
            work.await.map_err(Error::from)
        } else {
            within(action.name(), work).await
        };
        match done {
            Ok(Done::Yes) => {
                context.http_state.metrics.act(action.name());
                context.with_cache(&self.key, |cache| cache.memory.done(action, now_ms()));
                if action.calls_member() {
                    let event = ClusterEvent {
                        kind: EventType::Normal,
                        reason: action.name().to_owned(),
                        note: action.to_string(),
                        action: "Act".to_owned(),
                    };
                    self.publish(&current.objects, event).await;
                }
            }
            Ok(Done::Stale(why)) => {
                tracing::info!(cluster = %self.key, act = %action, why, "the objects have changed since they were read");
                context.with_cache(&self.key, |cache| {
                    cache.memory.conflict(action, why, now_ms());
                });
            }
            // The next plan takes the failure into account: it continues with what does not depend
            // on this action, and retries it after a growing delay.
            Err(error) => {
                context.http_state.metrics.failure();
                tracing::warn!(cluster = %self.key, %error, "the action failed");
                let (why, rejected) = match &error {
                    Error::Act(error) => (error.why(), error.rejects_pod()),
                    error => (error.to_string(), false),
                };
                context.with_cache(&self.key, |cache| {
                    // The action may have taken minutes.
                    cache.memory.failed(action, why, rejected, now_ms());
                });
            }
        }
        Ok(Action::requeue(AFTER_ACTION))
    }

    pub(crate) fn api<K>(&self) -> Api<K>
    where
        K: Resource<Scope = NamespaceResourceScope, DynamicType = ()>,
    {
        let namespace = self.key.namespace.as_deref().unwrap_or_default();
        Api::namespaced(self.context.client.clone(), namespace)
    }
}

/// Whether a running cluster reaches a state for which users run `kubectl wait`.
fn ends_a_wait(old: &QuorateClusterStatus, new: &QuorateClusterStatus) -> bool {
    let is_ready =
        |status: &QuorateClusterStatus| crd::is_true(&status.conditions, ConditionType::Ready);
    old.cluster_id.is_some()
        && (new.version != old.version
            || new.ready_replicas > old.ready_replicas
            || is_ready(new) && !is_ready(old))
}

/// Whether this plan deletes the Pod of a member whose disk fails, while the member's status still
/// reports its data as intact. The Pod is the only evidence.
fn loses_evidence(current: &Reconciliation) -> bool {
    let Some(planner::Action::DeletePod { name, .. }) = &current.plan.action else {
        return false;
    };
    let mut members = current.plan.summary.members.iter();
    let fails = members.any(|member| member.name == *name && !member.data_intact);
    let member = current.objects.member(name);
    let status = member.and_then(|member| member.status.as_ref());
    fails && status.is_some_and(|status| status.data_intact)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use serde_json::{Value, json};

    use super::*;
    use crate::fixtures::{Fixture, api_server, context, grpc_server, reconciler};

    #[tokio::test]
    async fn a_settled_cluster_causes_no_requests() {
        let (client, requests) = api_server(|_| None);
        let context = context(client);
        let reconciler = reconciler(&context);
        let mut fixture = Fixture::settled();
        // The first reconciles record the target and write the statuses.
        for _ in 0..5 {
            let current = reconciler
                .plan(fixture.objects.clone(), fixture.responses())
                .await
                .expect("a plan");
            let next = reconciler.finish(&current, Ok(())).await.expect("no error");
            let written = requests.take();
            if written.is_empty() {
                assert_eq!(current.plan.summary.phase, planner::Phase::Ready);
                assert_eq!(next, Action::requeue(AT_REST));
                return;
            }
            fixture.store(&written);
        }
        panic!("each reconcile writes something");
    }

    #[tokio::test]
    async fn a_member_reports_its_health_before_the_cluster_does() {
        let (client, requests) = api_server(|_| None);
        let context = context(client);
        let mut fixture = Fixture::settled();
        let current = fixture.plan(fixture.responses(), now_ms());
        let next = reconciler(&context).finish(&current, Ok(())).await;
        next.expect("no error");
        assert_eq!(
            requests.take_lines()[..2],
            [
                "PUT quoratemembers/a-0/status",
                "PUT quorateclusters/a/status"
            ]
        );
    }

    #[tokio::test]
    async fn a_conflict_on_the_status_ends_the_reconcile_before_the_action() {
        let (client, requests) = api_server(|_| {
            Some(json!({"kind": "Status", "status": "Failure", "code": 409, "reason": "Conflict"}))
        });
        let context = context(client);
        let reconciler = reconciler(&context);
        let mut fixture = Fixture::settled();
        fixture.objects.pods = Some(Vec::new());
        let current = reconciler
            .plan(fixture.objects, MemberResponses::default())
            .await
            .expect("a plan");
        assert!(matches!(
            current.plan.action,
            Some(planner::Action::EnsurePod { .. })
        ));
        let next = reconciler.finish(&current, Ok(())).await.expect("no error");
        assert_eq!(next, Action::requeue(AFTER_ACTION));
        assert_eq!(requests.take_lines(), ["PUT quorateclusters/a/status"]);
    }

    /// Reconciles a cluster without Services while the API server answers requests for the peer
    /// Service with this object or status, and returns its conditions.
    async fn conditions_with_service(answer: Value) -> Vec<String> {
        let mut fixture = Fixture::settled();
        fixture.objects.pods = Some(Vec::new());
        let name = manifests::peer_service_name("a");
        let is_object = answer["kind"] == "Service";
        let (client, requests) = api_server(move |request| {
            // An existing Service is found before the creation is tried.
            let expected = if is_object { "GET" } else { "PATCH" };
            let line = format!("{expected} services/{name}");
            (request.line() == line).then(|| answer.clone())
        });
        let context = context(client);
        let reconciler = reconciler(&context);
        let current = reconciler
            .plan(fixture.objects.clone(), MemberResponses::default())
            .await
            .expect("a plan");
        let services = reconciler.ensure_services(&current).await;
        let error = services.expect_err("the Service cannot be applied");
        let next = reconciler.finish(&current, Err(error)).await;
        assert!(next.is_err(), "no action follows without Services");
        let written = requests.take();
        assert!(written.iter().all(|one| one.line() != "POST pods"));
        fixture.store(&written);
        fixture.conditions()
    }

    #[tokio::test]
    async fn a_service_of_another_owner_is_the_reason_in_the_conditions() {
        let name = manifests::peer_service_name("a");
        let conditions = conditions_with_service(json!({
            "apiVersion": "v1", "kind": "Service",
            "metadata": {"name": name, "namespace": "n", "uid": "other", "ownerReferences": [
                {"apiVersion": "apps/v1", "kind": "StatefulSet", "name": "web", "uid": "w", "controller": true},
            ]},
        }))
        .await;
        let message = format!(
            "there is a Service {name} that is not this cluster's (it belongs to StatefulSet web); it stays unchanged: \
             delete it, or give the cluster another name"
        );
        for condition in ["Ready=False", "Progressing=False", "Stalled=True"] {
            let expected = format!("{condition} Refused {message}");
            assert!(conditions.contains(&expected), "{conditions:#?}");
        }
        // This condition is present only while it is true.
        let mut conditions = conditions.iter();
        assert!(!conditions.any(|one| one.starts_with("Reconciling=")));
    }

    #[tokio::test]
    async fn a_quota_that_rejects_a_service_is_the_reason_in_the_conditions() {
        let rejection = "services \"a-peers\" is forbidden: exceeded quota: objects, requested: services=1, used: \
                         services=5, limited: services=5";
        let conditions = conditions_with_service(json!({
            "kind": "Status", "status": "Failure", "code": 403, "reason": "Forbidden", "message": rejection,
        }))
        .await;
        for condition in ["Ready=False", "Progressing=True", "Reconciling=True"] {
            let expected = format!("{condition} Refused cannot apply a Service: {rejection}");
            assert!(conditions.contains(&expected), "{conditions:#?}");
        }
    }

    /// The leader rejects membership changes while it does not reach a voter.
    #[tokio::test]
    async fn an_unhealthy_cluster_that_the_leader_reports_is_the_reason_in_the_conditions() {
        let (client, requests) = api_server(|_| None);
        let context = context(client);
        let reconciler = reconciler(&context);
        let mut fixture = Fixture::settled_with(3);
        Arc::make_mut(&mut fixture.objects.cluster).spec.replicas = 5;
        let status = tonic::Status::unavailable("etcdserver: unhealthy cluster");
        let leader = grpc_server(Err(status)).await;
        let mut rejected = false;
        for _ in 0..20 {
            let mut responses = fixture.responses();
            responses.leader_url = Some(leader.clone());
            let current = reconciler
                .plan(fixture.objects.clone(), responses)
                .await
                .expect("a plan");
            reconciler.finish(&current, Ok(())).await.expect("no error");
            fixture.store(&requests.take());
            if rejected {
                break;
            }
            let action = &current.plan.action;
            rejected = matches!(action, Some(planner::Action::MemberAddLearner { .. }));
        }
        assert!(rejected, "no member was added");
        let conditions = fixture.conditions();
        let message = "a-3 cannot join: the leader a-0 does not reach every voter";
        for condition in ["Ready=False", "Progressing=True", "Reconciling=True"] {
            let expected = format!("{condition} Refused {message}");
            let mut conditions = conditions.iter();
            assert!(
                conditions.any(|one| one.starts_with(&expected)),
                "{conditions:#?}"
            );
        }
        // The operator reaches every voter, so the cluster does not count as degraded.
        let degraded = "Degraded=False AllHealthy 3/3 voters healthy, 2 needed, 1 may be lost";
        assert!(
            conditions.iter().any(|one| one == degraded),
            "{conditions:#?}"
        );
    }

    #[tokio::test]
    async fn a_rejected_pod_is_reported_in_the_next_status_and_not_retried_at_once() {
        let (client, requests) = api_server(|request| {
            (request.line() == "POST pods").then(|| {
                json!({"kind": "Status", "status": "Failure", "code": 422, "reason": "Invalid",
                    "message": "no PriorityClass with name gold was found"})
            })
        });
        let context = context(client);
        let reconciler = reconciler(&context);
        let mut fixture = Fixture::settled();
        fixture.objects.pods = Some(Vec::new());
        let mut attempts = 0;
        for _ in 0..2 {
            let current = reconciler
                .plan(fixture.objects.clone(), MemberResponses::default())
                .await
                .expect("a plan");
            reconciler.finish(&current, Ok(())).await.expect("no error");
            let written = requests.take();
            let creates = written.iter().filter(|one| one.line() == "POST pods");
            attempts += creates.count();
            fixture.store(&written);
        }
        assert_eq!(attempts, 1);
        let status = fixture.objects.cluster.status.clone().expect("a status");
        let mut waiting = status.waiting.iter();
        let rejected = waiting.find(|one| one.reason == "PodRejected");
        let message = &rejected.expect("the reason").message;
        assert!(message.contains("no PriorityClass"), "{message}");
        assert!(message.contains("spec.podTemplate"), "{message}");
    }
}
