//! Fixtures of unit tests: an API server, and a cluster of one member.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use api::etcdserverpb as pb;
use bytes::Bytes;
use crd::{
    CLUSTER_FINALIZER, QuorateCluster, QuorateClusterStatus, QuorateMember, QuorateMemberStatus,
    Role,
};
use http_body_util::{BodyExt as _, Full};
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::client::Body;
use kube::runtime::reflector::ObjectRef;
use kube::{Client, ResourceExt as _};
use manifests::{Begin, HostTemplate, Settings};
use parking_lot::Mutex;
use planner::Observed;
use serde_json::{Value, json};

use crate::cluster::memory::Memory;
use crate::cluster::objects::ClusterObjects;
use crate::cluster::reconciliation::Reconciliation;
use crate::cluster::responses::{MemberResponses, peer_url};
use crate::context::{Context, Scope};
use crate::kubernetes::caches::Caches;
use crate::kubernetes::lease::Leadership;
use crate::kubernetes::nodes::NodeCache;
use crate::member_client::{MemberList, MemberStatus};
use crate::plan::checked_plan;
use crate::status::cluster::cluster_status;
use crate::status::member::member_status;

/// A request to the API server.
#[derive(Debug, Clone)]
pub(crate) struct Request {
    pub method: http::Method,
    /// without the query
    pub path: String,
    /// `Null` if there is none
    pub body: Value,
}

impl Request {
    /// `POST pods`, `PUT quorateclusters/a/status`: without group and namespace.
    pub(crate) fn line(&self) -> String {
        let object = self.path.split_once("/namespaces/n/");
        format!("{} {}", self.method, object.map_or(&*self.path, |(_, object)| object))
    }
}

/// The requests that an API server has received.
#[derive(Clone, Default)]
pub(crate) struct Requests(Arc<Mutex<Vec<Request>>>);

impl Requests {
    /// Returns the requests since the last call.
    pub(crate) fn take(&self) -> Vec<Request> {
        std::mem::take(&mut self.0.lock())
    }

    pub(crate) fn take_lines(&self) -> Vec<String> {
        self.take().iter().map(Request::line).collect()
    }
}

/// An API server that has no objects and returns the object of each request, as if it had been
/// stored, unless `answer` returns an object or a status.
pub(crate) fn api_server(
    answer: impl Fn(&Request) -> Option<Value> + Send + Sync + 'static,
) -> (Client, Requests) {
    let requests = Requests::default();
    let received = requests.clone();
    let answer = Arc::new(answer);
    let service = tower::service_fn(move |request: http::Request<Body>| {
        let received = received.clone();
        let answer = Arc::clone(&answer);
        async move {
            let (head, body) = request.into_parts();
            let body = body.collect().await?.to_bytes();
            let request = Request {
                method: head.method,
                path: head.uri.path().to_owned(),
                body: serde_json::from_slice(&body).unwrap_or_default(),
            };
            let answer = answer(&request).unwrap_or_else(|| match request.method {
                http::Method::DELETE => json!({"kind": "Status", "status": "Success"}),
                http::Method::GET if request.line() == "GET networkpolicies" => {
                    json!({"metadata": {}, "items": []})
                }
                http::Method::GET => {
                    json!({"kind": "Status", "status": "Failure", "code": 404, "reason": "NotFound"})
                }
                _ => request.body.clone(),
            });
            let code = answer["code"].as_u64().and_then(|code| u16::try_from(code).ok());
            received.0.lock().push(request);
            let mut response = http::Response::new(Full::new(Bytes::from(answer.to_string())));
            *response.status_mut() =
                http::StatusCode::from_u16(code.unwrap_or(200)).expect("a status code");
            Ok::<_, kube::Error>(response)
        }
    });
    (Client::new(service, "n"), requests)
}

/// A member that answers every call on one connection with this message or error. Returns its URL.
pub(crate) async fn grpc_server(answer: Result<Vec<u8>, tonic::Status>) -> String {
    use hyper_util::rt::{TokioExecutor, TokioIo};

    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await;
    let listener = listener.expect("a port");
    let url = format!("http://{}", listener.local_addr().expect("bound"));
    let (frame, status) = match answer {
        Ok(message) => {
            let length = u32::try_from(message.len()).expect("a message of gRPC");
            let frame = [&[0][..], &length.to_be_bytes(), &message].concat();
            (frame, tonic::Status::ok(""))
        }
        Err(status) => (Vec::new(), status),
    };
    let service = hyper::service::service_fn(move |_| {
        let mut trailers = http::HeaderMap::new();
        status.add_header(&mut trailers).expect("printable ASCII");
        let body = Full::new(Bytes::from(frame.clone()));
        let body = body.with_trailers(std::future::ready(Some(Ok(trailers))));
        let response =
            http::Response::builder().header("content-type", "application/grpc").body(body);
        std::future::ready(response)
    });
    tokio::spawn(async move {
        let (stream, _) = listener.accept().await.expect("one connection");
        hyper::server::conn::http2::Builder::new(TokioExecutor::new())
            .serve_connection(TokioIo::new(stream), service)
            .await
    });
    url
}

pub(crate) fn settings() -> Settings {
    Settings {
        image_repository: "quorate".to_owned(),
        member_host: HostTemplate::default(),
        operator_namespace: "quorate-system".to_owned(),
        operator_labels: BTreeMap::new(),
        migration_hosts: Vec::new(),
        cluster_domain: "cluster.local".to_owned(),
        pod_user: manifests::PodUser::default(),
    }
}

/// The caches stay empty.
pub(crate) fn context(client: Client) -> Context {
    let (caches, _) = Caches::watch(&client, None, NodeCache::watch(&client).0);
    let http_state = Arc::default();
    Context::new(client, caches, settings(), Leadership::alone(), http_state, 1)
}

/// The scope of the cluster of [`Fixture`].
pub(crate) fn scope(context: &Context) -> Scope<'_> {
    let key = ObjectRef::new("a").within("n");
    Scope { context, key }
}

/// Objects of the cluster `a` with one member `a-0`.
pub(crate) struct Fixture {
    pub objects: ClusterObjects,
    pub memory: Memory,
}

impl Fixture {
    /// The member has no Pod. It ran version 0.2.0.
    pub(crate) fn new() -> Self {
        let spec = json!({"replicas": 1, "version": "0.1.0", "storage": {"size": "1Gi"}});
        let mut cluster = QuorateCluster::new("a", serde_json::from_value(spec).expect("a spec"));
        cluster.status = Some(QuorateClusterStatus {
            cluster_id: Some(7u64.into()),
            ..QuorateClusterStatus::default()
        });
        let spec = crd::QuorateMemberSpec {
            cluster_name: "a".to_owned(),
            number: 0,
            bootstrap: true,
            template: crd::MemberTemplate::default(),
        };
        let mut member = QuorateMember::new("a-0", spec);
        member.status = Some(QuorateMemberStatus {
            role: Role::Voter,
            version: Some("0.2.0".to_owned()),
            ..QuorateMemberStatus::default()
        });
        Self {
            objects: ClusterObjects {
                cluster: Arc::new(cluster),
                members: vec![Arc::new(member)],
                pods: Some(Vec::new()),
                claims: Some(Vec::new()),
                budget: Some(None),
                nodes: BTreeMap::new(),
                zones: BTreeMap::new(),
                warnings: BTreeMap::new(),
                lacks_certificates: false,
                migration: Default::default(),
            },
            memory: Memory::default(),
        }
    }

    /// All objects are as the spec requires, and the member runs.
    pub(crate) fn settled() -> Self {
        Self::settled_with(1)
    }

    /// All objects are as the spec requires, and all members run.
    pub(crate) fn settled_with(replicas: u8) -> Self {
        let mut fixture = Self::new();
        let objects = &mut fixture.objects;
        let cluster = Arc::make_mut(&mut objects.cluster);
        cluster.spec.replicas = replicas.into();
        cluster.spec.membership.min_healthy_seconds = 0;
        cluster.metadata.namespace = Some("n".to_owned());
        cluster.metadata.uid = Some("cluster".to_owned());
        cluster.metadata.resource_version = Some("1".to_owned());
        cluster.metadata.generation = Some(1);
        cluster.metadata.finalizers = Some(vec![CLUSTER_FINALIZER.to_owned()]);
        let mut members = Vec::new();
        let mut pods = Vec::new();
        let mut claims = Vec::new();
        for number in 0..replicas {
            let template = manifests::template(cluster, crd::Transport::Plain);
            let mut member =
                manifests::member_object(cluster, number.into(), number == 0, template);
            member.metadata.uid = Some("member".to_owned());
            member.metadata.resource_version = Some("2".to_owned());
            member.status =
                Some(QuorateMemberStatus { role: Role::Voter, ..QuorateMemberStatus::default() });
            let begin = Begin::Existing { members: Vec::new(), membership: None };
            let mut pod = manifests::pod(cluster, &member, &settings(), &begin, true);
            pod.metadata.uid = Some("pod".to_owned());
            pod.metadata.resource_version = Some("3".to_owned());
            let status = json!({"phase": "Running", "conditions": [
                {"type": "Ready", "status": "True"},
                {"type": "ContainersReady", "status": "True"},
            ]});
            pod.status = serde_json::from_value(status).expect("a Pod's status");
            claims.push(bound(manifests::volume_claim(cluster, &member)));
            pods.push(Arc::new(pod));
            members.push(Arc::new(member));
        }
        let min_available = if replicas == 1 { 0 } else { replicas / 2 + 1 };
        let mut budget = manifests::budget(cluster, u32::from(min_available));
        budget.metadata.uid = Some("budget".to_owned());
        objects.members = members;
        objects.pods = Some(pods);
        objects.claims = Some(claims);
        objects.budget = Some(Some(Arc::new(budget)));
        fixture
    }

    /// The responses while all members run and `a-0` leads.
    pub(crate) fn responses(&self) -> MemberResponses {
        let cluster = &self.objects.cluster;
        let header = |member_id| pb::ResponseHeader {
            cluster_id: 7,
            member_id,
            revision: 1,
            ..pb::ResponseHeader::default()
        };
        let pods = self.objects.pods.as_ref().expect("the Pods were read");
        let running = || (8..).zip(&self.objects.members).take(pods.len());
        let status = |id| pb::StatusResponse {
            header: Some(header(id)),
            leader: 8,
            raft_term: 2,
            raft_index: 10,
            raft_applied_index: 10,
            ..pb::StatusResponse::default()
        };
        let status = |id| MemberStatus { status: status(id), served: true, warnings: Vec::new() };
        let listed = running().map(|(id, member)| pb::Member {
            id,
            name: member.name_any(),
            peer_urls: vec![peer_url(&HostTemplate::default(), cluster, member, None)],
            ..pb::Member::default()
        });
        MemberResponses {
            at: Some(Instant::now()),
            by_member: running().map(|(id, member)| (member.name_any(), status(id))).collect(),
            member_list: Some(MemberList {
                header: header(8),
                members: listed.collect(),
                digest: "digest".to_owned(),
                alarms: Vec::new(),
            }),
            leader_url: Some("http://127.0.0.1:1".to_owned()),
            committed: 10,
            ..MemberResponses::default()
        }
    }

    /// Plans with these responses.
    pub(crate) fn plan(&mut self, responses: MemberResponses, now_ms: u64) -> Reconciliation {
        let objects = self.objects.clone();
        let template = HostTemplate::default();
        let (observed, plan) =
            checked_plan(&objects, &responses, &mut self.memory, &template, now_ms)
                .expect("its records are valid, and its plan is safe");
        Reconciliation { objects, responses, observed, plan }
    }

    pub(crate) fn observed(&mut self, now_ms: u64) -> Observed {
        self.plan(MemberResponses::default(), now_ms).observed
    }

    /// Returns the statuses, which are also the old ones of the next reconcile.
    pub(crate) fn reconcile(
        &mut self,
        answers: bool,
        now_ms: u64,
    ) -> (QuorateClusterStatus, QuorateMemberStatus) {
        let mut responses = MemberResponses::default();
        if answers {
            let header =
                pb::ResponseHeader { cluster_id: 7, member_id: 8, ..pb::ResponseHeader::default() };
            let response = MemberStatus {
                status: pb::StatusResponse {
                    header: Some(header),
                    ..pb::StatusResponse::default()
                },
                served: false,
                warnings: Vec::new(),
            };
            responses.by_member.insert("a-0".to_owned(), response);
        }
        let current = self.plan(responses, now_ms);
        let template = HostTemplate::default();
        let status = cluster_status(&current, None, &template);
        let member = Arc::clone(&self.objects.members[0]);
        let of_member = member_status(&current, &member, &self.memory, &template);
        Arc::make_mut(&mut self.objects.cluster).status = Some(status.clone());
        Arc::make_mut(&mut self.objects.members[0]).status = Some(of_member.clone());
        (status, of_member)
    }

    pub(crate) fn pod_is(&mut self, status: &Value) {
        let labels = manifests::member_labels("a", "a-0");
        let pod = json!({"metadata": {"name": "a-0", "labels": labels}, "status": status});
        let pod = serde_json::from_value(pod).expect("a Pod");
        self.objects.pods = Some(vec![Arc::new(pod)]);
    }

    /// Stores the statuses, members and volume claims that were written.
    pub(crate) fn store(&mut self, requests: &[Request]) {
        for request in requests {
            let object = || request.body.clone();
            let member = || -> Arc<QuorateMember> {
                Arc::new(serde_json::from_value(object()).expect("a member"))
            };
            match &*request.line() {
                "PUT quorateclusters/a/status" => {
                    let cluster = serde_json::from_value(object()).expect("a cluster");
                    self.objects.cluster = Arc::new(cluster);
                }
                "POST quoratemembers" => {
                    let mut member = member();
                    Arc::make_mut(&mut member).metadata.uid = Some("member".to_owned());
                    self.objects.members.push(member);
                }
                "POST persistentvolumeclaims" => {
                    let claim = serde_json::from_value(object()).expect("a claim");
                    let claims = self.objects.claims.as_mut();
                    claims.expect("the claims were read").push(bound(claim));
                }
                line if line.starts_with("PUT quoratemembers/") => {
                    let new = member();
                    let mut members = self.objects.members.iter_mut();
                    let old = members.find(|old| old.name_any() == new.name_any());
                    *old.expect("a member of the fixture") = new;
                }
                _ => {}
            }
        }
    }

    /// The conditions of the cluster as `Type=Status Reason message`.
    pub(crate) fn conditions(&self) -> Vec<String> {
        let conditions = self.objects.cluster.status.iter();
        let conditions = conditions.flat_map(|status| &status.conditions);
        let text = |condition: &crd::Condition| {
            format!(
                "{}={} {} {}",
                condition.type_, condition.status, condition.reason, condition.message
            )
        };
        conditions.map(text).collect()
    }
}

fn bound(mut claim: PersistentVolumeClaim) -> Arc<PersistentVolumeClaim> {
    claim.metadata.uid = Some("claim".to_owned());
    claim.status = serde_json::from_value(json!({"phase": "Bound"})).expect("a claim's status");
    Arc::new(claim)
}
