//! A proxy between operators and the members of one namespace.
//!
//! ```text
//! operator ─▶ 127.x.y.z:2379 (this proxy) ─▶ 127.x.y.z:12379 (the member)
//! ```
//!
//! The fake kubelet starts members of such a namespace on the other port. A connection belongs to
//! the operator whose process has its other end open. Connections of other clients are forwarded
//! unchanged. Calls that change something count in that operator's API proxy and are cut off with
//! it. Each is recorded with its times, its result, and the state of the members and of their
//! disruption budget after it. The membership cannot change in between, because the operator still
//! waits for the response.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use api::etcdserverpb as pb;
use api::etcdserverpb::cluster_client::ClusterClient;
use api::etcdserverpb::maintenance_client::MaintenanceClient;
use bytes::Bytes;
use http::{HeaderValue, Request, Response};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Empty, Full};
use hyper::body::Incoming;
use hyper::client::conn::http2::{SendRequest, handshake};
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kube::{Api, Client, api::ListParams};
use testkit::proxy::Connection;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tonic::transport::{Channel, Endpoint};

use crate::api_proxy::Gate;

/// The client port of a member behind the proxy.
const MEMBER_PORT: u16 = 12379;

const PROXY_PORT: u16 = 2379;

/// Timeout of one request to a member.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

const MEMBERSHIP_CALLS: [&str; 3] = ["MemberAdd", "MemberPromote", "MemberRemove"];

/// Other calls that change something.
const OTHER_CHANGES: [&str; 3] = ["MoveLeader", "Compact", "Defragment"];

type ProxyResponse = Response<UnsyncBoxBody<Bytes, hyper::Error>>;
type Sender = SendRequest<UnsyncBoxBody<Bytes, hyper::Error>>;

/// A recorded call.
#[derive(Debug, Clone)]
pub(crate) struct Call {
    /// The method, without the service.
    pub name: String,
    /// The process ID of the operator.
    pub from: u32,
    /// The address of the member.
    pub to: String,
    pub began: Instant,
    /// When its response was sent.
    pub ended: Option<Instant>,
    /// Whether it succeeded.
    pub ok: bool,
    /// The membership after it.
    pub after: Option<Membership>,
}

/// The membership after a call, as the member that served it reports it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Membership {
    pub voters: usize,
    pub learners: usize,
    /// Voters that respond and have a leader.
    pub healthy: usize,
    /// `minAvailable` of the disruption budget, if there is one.
    pub min_available: Option<i32>,
}

/// The proxy of one namespace; cheap to clone.
#[derive(Clone)]
pub(crate) struct MemberProxy {
    shared: Arc<Shared>,
    /// They end with the last clone. An address is 24 bits of a hash, so in a run with hundreds of
    /// namespaces a later member may get the same one.
    listeners: Arc<Mutex<JoinSet<()>>>,
}

struct Shared {
    namespace: String,
    client: Client,
    /// By process ID of the operator.
    gates: Mutex<BTreeMap<u32, Arc<Gate>>>,
    /// Addresses with a proxy.
    addresses: Mutex<BTreeSet<String>>,
    calls: Mutex<Vec<Call>>,
    /// The address of a member that answers no operator.
    unreachable: Mutex<Option<String>>,
}

impl MemberProxy {
    /// A proxy for members that are started from now on.
    pub(crate) fn new(client: Client, namespace: &str) -> Self {
        Self {
            shared: Arc::new(Shared {
                namespace: namespace.to_owned(),
                client,
                gates: Mutex::default(),
                addresses: Mutex::default(),
                calls: Mutex::default(),
                unreachable: Mutex::default(),
            }),
            listeners: Arc::default(),
        }
    }

    /// Records the calls of an operator process in its API proxy.
    pub(crate) fn attach(&self, process: u32, gate: Arc<Gate>) {
        self.shared.gates.lock().expect("the mutex is not poisoned").insert(process, gate);
    }

    /// Calls of operators to the member with this address get no response, as behind a firewall.
    pub(crate) fn drop_operator_calls(&self, address: Option<String>) {
        *self.shared.unreachable.lock().expect("the mutex is not poisoned") = address;
    }

    /// Recorded calls, in order.
    pub(crate) fn seen(&self) -> Vec<Call> {
        self.shared.calls.lock().expect("the mutex is not poisoned").clone()
    }

    /// Listens in front of a member, and returns the arguments with which the member is started
    /// behind the proxy.
    pub(crate) fn listen_before(&self, address: &str, args: Vec<String>) -> Vec<String> {
        let new = self
            .shared
            .addresses
            .lock()
            .expect("the mutex is not poisoned")
            .insert(address.to_owned());
        if new {
            let mut listeners = self.listeners.lock().expect("the mutex is not poisoned");
            listeners.spawn(serve(Arc::clone(&self.shared), address.to_owned()));
        }
        let front = format!("--listen-client-urls=http://{address}:{PROXY_PORT}");
        let behind = format!("--listen-client-urls=http://{address}:{MEMBER_PORT}");
        args.into_iter().map(|word| if word == front { behind.clone() } else { word }).collect()
    }

    fn membership_calls(&self) -> Vec<Call> {
        let mut calls = self.seen();
        calls.retain(|call| MEMBERSHIP_CALLS.contains(&call.name.as_str()));
        calls
    }

    /// Asserts of every recorded membership that voters changed one at a time, and that there was
    /// at most one learner, or two with a single voter.
    pub(crate) fn assert_voters_change_one_by_one(&self) -> Vec<Membership> {
        let calls = self.membership_calls();
        let after: Vec<Membership> = calls.into_iter().filter_map(|call| call.after).collect();
        for sample in &after {
            let learners_max = if sample.voters == 1 { 2 } else { 1 };
            assert!(sample.learners <= learners_max, "{sample:?} of {after:?}");
        }
        for pair in after.windows(2) {
            assert!(pair[0].voters.abs_diff(pair[1].voters) <= 1, "{pair:?} of {after:?}");
        }
        after
    }

    /// Also asserts that no membership call began before the previous one had ended, and that after
    /// each one a quorum of voters was healthy and protected by the disruption budget.
    pub(crate) fn assert_one_at_a_time(&self) {
        let calls = self.membership_calls();
        assert!(!calls.is_empty(), "no membership call was made");
        for pair in calls.windows(2) {
            let ended = pair[0].ended;
            assert!(
                ended.is_some_and(|ended| ended <= pair[1].began),
                "two concurrent membership calls: {pair:#?}"
            );
        }
        let after = self.assert_voters_change_one_by_one();
        for sample in &after {
            let needed = sample.voters / 2 + 1;
            assert!(sample.healthy >= needed, "{sample:?} of {after:?}");
            if sample.voters > 2 {
                let protected = sample.min_available.and_then(|min| usize::try_from(min).ok());
                assert!(protected >= Some(needed), "{sample:?} of {after:?}");
            }
        }
    }
}

async fn serve(shared: Arc<Shared>, address: String) {
    let listener = match TcpListener::bind((address.as_str(), PROXY_PORT)).await {
        Ok(listener) => listener,
        Err(error) => return eprintln!("proxy before {address}: {error}"),
    };
    while let Ok((stream, from)) = listener.accept().await {
        let to = stream.local_addr().ok();
        let shared = Arc::clone(&shared);
        let address = address.clone();
        tokio::spawn(async move {
            // The member does not listen: close the connection.
            let Ok(behind) = TcpStream::connect((address.as_str(), MEMBER_PORT)).await else {
                return;
            };
            let _ = behind.set_nodelay(true);
            let _ = stream.set_nodelay(true);
            match to.and_then(|to| shared.caller(from, to)) {
                Some((process, gate)) => {
                    shared.forward(stream, behind, address, process, gate).await;
                }
                None => copy(stream, behind).await,
            }
        });
    }
}

async fn copy(mut one: TcpStream, mut other: TcpStream) {
    // Either end may close the connection at any time.
    let _ = tokio::io::copy_bidirectional(&mut one, &mut other).await;
}

impl Shared {
    /// Returns the operator whose process has the other end of a connection open.
    fn caller(&self, from: SocketAddr, to: SocketAddr) -> Option<(u32, Arc<Gate>)> {
        let gates = self.gates.lock().expect("the mutex is not poisoned").clone();
        let process = Connection { client: from, proxy: to }.opened_by(gates.keys().copied())?;
        Some((process, Arc::clone(&gates[&process])))
    }

    async fn forward(
        self: Arc<Self>,
        stream: TcpStream,
        behind: TcpStream,
        address: String,
        process: u32,
        gate: Arc<Gate>,
    ) {
        let Ok((sender, connection)) = handshake(TokioExecutor::new(), TokioIo::new(behind)).await
        else {
            return;
        };
        let connection = tokio::spawn(connection);
        let service = service_fn(|request| {
            let shared = Arc::clone(&self);
            let gate = Arc::clone(&gate);
            let sender = sender.clone();
            let address = address.clone();
            let unreachable = self.unreachable.lock().expect("the mutex is not poisoned").clone();
            async move {
                if unreachable.as_ref() == Some(&address) {
                    std::future::pending::<()>().await;
                }
                shared.call(request, sender, &address, process, &gate).await
            }
        });
        let front = hyper::server::conn::http2::Builder::new(TokioExecutor::new())
            .serve_connection(TokioIo::new(stream), service);
        tokio::pin!(connection);
        tokio::select! {
            _ = front => connection.abort(),
            // The member has exited.
            _ = &mut connection => {}
        }
    }

    async fn call(
        &self,
        request: Request<Incoming>,
        mut sender: Sender,
        address: &str,
        process: u32,
        gate: &Gate,
    ) -> Result<ProxyResponse, hyper::Error> {
        let (parts, body) = request.into_parts();
        let body = body.collect().await?.to_bytes();
        let path = parts.uri.path().to_owned();
        let name = path.rsplit('/').next().unwrap_or_default().to_owned();
        let membership = MEMBERSHIP_CALLS.contains(&name.as_str());
        // An Alarm request without a body after the five bytes of the frame only lists alarms.
        let disarms = name == "Alarm" && body.len() > 5;
        let changes = membership || disarms || OTHER_CHANGES.contains(&name.as_str());
        let method = if changes { http::Method::POST } else { http::Method::GET };
        if gate.record(&method, &path, Bytes::new(), changes).is_none() {
            return Ok(unavailable());
        }
        let number = changes.then(|| self.record_call(&name, process, address));
        // The caller may disconnect before the response.
        let _ended = number.map(|number| Ended(self, number));
        let body = Full::new(body).map_err(never).boxed_unsync();
        let response = sender.send_request(Request::from_parts(parts, body)).await?;
        let Some(number) = number else {
            return Ok(response.map(BodyExt::boxed_unsync));
        };
        let (parts, body) = response.into_parts();
        let body = body.collect().await?;
        let status = body
            .trailers()
            .and_then(|trailers| trailers.get("grpc-status"))
            .or_else(|| parts.headers.get("grpc-status"));
        let ok = status.is_some_and(|status| status == "0");
        let after = if membership { self.after(address).await } else { None };
        {
            let mut calls = self.calls.lock().expect("the mutex is not poisoned");
            let call = &mut calls[number];
            call.ok = ok;
            call.after = after;
        }
        if ok && gate.finish_change() {
            return Ok(unavailable());
        }
        Ok(Response::from_parts(parts, body.map_err(never).boxed_unsync()))
    }

    fn record_call(&self, name: &str, from: u32, to: &str) -> usize {
        let mut calls = self.calls.lock().expect("the mutex is not poisoned");
        calls.push(Call {
            name: name.to_owned(),
            from,
            to: to.to_owned(),
            began: Instant::now(),
            ended: None,
            ok: false,
            after: None,
        });
        calls.len() - 1
    }

    /// `None` if the member cannot report it, for example because it has just removed itself.
    async fn after(&self, address: &str) -> Option<Membership> {
        let members =
            tokio::time::timeout(REQUEST_TIMEOUT, members(address)).await.ok().flatten()?;
        let budgets: Api<PodDisruptionBudget> =
            Api::namespaced(self.client.clone(), &self.namespace);
        let budgets = budgets.list(&ListParams::default()).await.ok()?.items;
        let min_available =
            budgets.first().and_then(|budget| budget.spec.as_ref()?.min_available.clone());
        let voters: Vec<&pb::Member> = members.iter().filter(|member| !member.is_learner).collect();
        let checks = voters.iter().map(|voter| is_healthy(voter));
        let healthy = futures::future::join_all(checks).await;
        Some(Membership {
            voters: voters.len(),
            learners: members.len() - voters.len(),
            healthy: healthy.into_iter().filter(|healthy| *healthy).count(),
            min_available: match min_available {
                Some(IntOrString::Int(number)) => Some(number),
                _ => None,
            },
        })
    }
}

/// Records the end of a call when dropped.
struct Ended<'a>(&'a Shared, usize);

impl Drop for Ended<'_> {
    fn drop(&mut self) {
        if let Ok(mut calls) = self.0.calls.lock() {
            calls[self.1].ended = Some(Instant::now());
        }
    }
}

async fn connect(address: &str) -> Option<Channel> {
    let endpoint = Endpoint::from_shared(format!("http://{address}:{MEMBER_PORT}")).ok()?;
    endpoint.connect().await.ok()
}

async fn is_healthy(member: &pb::Member) -> bool {
    let status = async {
        let url = member.client_urls.first()?;
        let address = url.strip_prefix("http://")?.split(':').next()?;
        let mut client = MaintenanceClient::new(connect(address).await?);
        Some(client.status(pb::StatusRequest {}).await.ok()?.into_inner())
    };
    let status = tokio::time::timeout(REQUEST_TIMEOUT, status).await.ok().flatten();
    status.is_some_and(|status| status.leader != 0)
}

async fn members(address: &str) -> Option<Vec<pb::Member>> {
    let channel = connect(address).await?;
    let request = pb::MemberListRequest { linearizable: true };
    let list = ClusterClient::new(channel).member_list(request).await.ok()?;
    Some(list.into_inner().members)
}

fn never(never: std::convert::Infallible) -> hyper::Error {
    match never {}
}

/// A gRPC response with the status UNAVAILABLE.
fn unavailable() -> ProxyResponse {
    let body = Empty::new().map_err(never).boxed_unsync();
    let mut response = Response::new(body);
    let headers = response.headers_mut();
    let grpc = HeaderValue::from_static("application/grpc");
    headers.insert(http::header::CONTENT_TYPE, grpc);
    headers.insert("grpc-status", HeaderValue::from_static("14"));
    let closed = HeaderValue::from_static("the proxy is closed");
    headers.insert("grpc-message", closed);
    response
}
