//! The router of the client port. It does the checks that are common to all requests (method,
//! metadata, learner) and calls the handler. A handler is an `async fn` from request message to
//! response message.

use std::convert::Infallible;
use std::future::Future;
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use api::etcdserverpb as pb;
use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, Request, Response, StatusCode, Version};
use hyper::body::Incoming;
use prost::Message;
use server::member::access::Credentials;
use server::{Member, RaftClient};
use tls::Remote;

use crate::grpc::headers::{self, ContentType};
use crate::grpc::{self, Messages, ReplyBody, Status};
use crate::handlers::{auth, cluster, kv, lease, maintenance, watch};
use crate::rules::Rules;
use crate::serve::Serves;
use crate::stats::{self, Method};
use crate::{connections, health, request_stats};

/// Bytes of a message in addition to the largest raft request (etcd `grpcOverheadBytes`).
const GRPC_OVERHEAD_BYTES: usize = 512 * 1024;

/// The configuration of the client port.
#[derive(Debug, Clone)]
pub struct Config {
    /// `--max-request-bytes`
    pub max_request_bytes: usize,
    /// `--max-txn-ops`
    pub max_txn_ops: usize,
    /// `--max-concurrent-streams`
    pub max_concurrent_streams: u32,
    /// `--grpc-keepalive-interval`
    pub keepalive_interval: Duration,
    /// `--grpc-keepalive-timeout`
    pub keepalive_timeout: Duration,
    /// `--warning-unary-request-duration`: longer unary calls are logged.
    pub warning_unary_request_duration: Duration,
    /// `--cors`: allowed origins of browsers; `*` for all.
    pub cors: Vec<String>,
    /// `--host-whitelist`: accepted Host headers of plain HTTP; `*` for all.
    pub host_whitelist: Vec<String>,
    /// `--watch-progress-notify-interval`
    pub watch_progress_notify_interval: Duration,
    /// `--metrics=extensive`: also measure the durations of calls.
    pub extensive_metrics: bool,
}

impl Config {
    /// The size limit of a client's message.
    pub fn message_bytes_max(&self) -> usize {
        self.max_request_bytes + GRPC_OVERHEAD_BYTES
    }
}

/// The router of one runtime.
pub struct Router {
    pub member: Arc<Member>,
    pub raft_client: Arc<RaftClient>,
    pub config: Config,
}

/// The client end of a connection.
#[derive(Debug, Clone)]
pub struct Connection {
    pub remote: Remote,
    pub is_tls: bool,
    /// The common name of the client's certificate, which was verified; empty if it has none. `None`
    /// without `--client-cert-auth`.
    pub common_name: Option<Arc<str>>,
}

/// A call until its response begins. If it is dropped before, the client has cancelled it.
struct Counted<'a> {
    router: &'a Router,
    remote: Remote,
    /// See [`Arrived::request`].
    request: OnceLock<Bytes>,
    /// `None` once the call is counted, or once its stream counts it.
    call: Option<stats::Call>,
}

impl Counted<'_> {
    /// Passes the counters to a streaming response.
    fn into_stream(mut self) -> Option<stats::Call> {
        self.call.take()
    }

    /// Counts the end of a unary call.
    fn end(mut self, response: &Response<ReplyBody>) {
        self.count(grpc::code(response), grpc::message(response));
    }

    fn count(&mut self, code: api::Code, response: Option<&[u8]>) {
        let Some(mut call) = self.call.take() else {
            return;
        };
        let method = call.method();
        if method.is_unary() {
            // As in etcd, an error is a sent message too.
            call.send(response.map_or(0, <[u8]>::len));
        }
        call.end(code);
        if method.is_unary() {
            let ended = request_stats::Ended {
                method,
                remote: self.remote,
                took: call.elapsed(),
                request: self.request.get(),
                response,
            };
            ended.log(self.router.config.warning_unary_request_duration);
        }
    }
}

impl Drop for Counted<'_> {
    fn drop(&mut self) {
        self.count(api::Code::Canceled, None);
    }
}

/// A request for a handler.
struct Arrived<'a> {
    call: Call,
    messages: Messages,
    /// Receives the message of a unary call, for the log.
    request: Option<&'a OnceLock<Bytes>>,
}

/// The metadata of a call.
#[derive(Debug, Clone, Default)]
pub(crate) struct Call {
    /// `hasleader: true`: the call fails when there is no leader.
    pub require_leader: bool,
    /// The user who calls.
    pub credentials: Credentials,
}

impl Router {
    /// Answers a request.
    pub async fn call(
        self: Arc<Self>,
        serves: Serves,
        connection: &Connection,
        request: Request<Incoming>,
    ) -> Result<Response<ReplyBody>, Infallible> {
        if let Err(status) = connections::check_headers(&request) {
            return Ok(match headers::content_type(request.headers()) {
                ContentType::Grpc(_) => grpc::error_response(&status),
                _ => health::error(StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE, &status.message),
            });
        }
        // Boxed, so that the tasks of gRPC calls stay small.
        let answer_http = |request| Box::pin(health::answer(&self, serves, connection, request));
        let content_type = match (serves, headers::content_type(request.headers())) {
            (Serves::Metrics, _) => {
                return Ok(Box::pin(health::answer_metrics(&self, request)).await);
            }
            (Serves::Http, _) => {
                return Ok(answer_http(request).await);
            }
            // gRPC needs HTTP/2, which browsers do not use without TLS. Over HTTP/1.1 a web page
            // could send such a request, past the check of the Host header.
            (Serves::All, _) if request.version() < Version::HTTP_2 => {
                return Ok(answer_http(request).await);
            }
            (_, ContentType::Grpc(content_type)) => content_type,
            (Serves::All, ContentType::Other) => {
                return Ok(answer_http(request).await);
            }
            (_, ContentType::Bad | ContentType::Other) => {
                return Ok(bad_content_type(request.headers()));
            }
        };
        let timeout = match headers::timeout(request.headers()) {
            Ok(timeout) => timeout,
            Err(status) => {
                let mut response = grpc::error_response(&status);
                *response.status_mut() = StatusCode::BAD_REQUEST;
                return Ok(response);
            }
        };
        let gzip = request
            .headers()
            .get("grpc-encoding")
            .is_some_and(|value| value == "gzip");
        let (service, method) = headers::names(request.uri().path()).unwrap_or_default();
        let stats = stats::of(service, method);
        let began = Instant::now();
        let counted = stats.map(|stats| {
            let version = request.headers().get("client-api-version");
            let version = version.and_then(|version| version.to_str().ok());
            let call = stats.start(version.unwrap_or("unknown"), self.config.extensive_metrics);
            Counted {
                router: &self,
                remote: connection.remote,
                request: OnceLock::new(),
                call: Some(call),
            }
        });
        let mut response = {
            // Pinned, since every move copies some kilobytes.
            let answer = pin!(async {
                let kept = counted.as_ref().map(|counted| &counted.request);
                let answer = self.clone().grpc(connection, request, stats, kept).await;
                let answer = answer.unwrap_or_else(|status| grpc::error_response(&status));
                grpc::begin_stream(answer).await
            });
            match timeout {
                None => answer.await,
                // The timer is too coarse for the shortest timeouts.
                Some(timeout) if began.elapsed() >= timeout => {
                    grpc::error_response(&api::Error::ContextDeadlineExceeded.into())
                }
                // Dropping a handler is safe; only its proposal may still be applied.
                Some(timeout) => match tokio::time::timeout(timeout, answer).await {
                    Ok(answer) => answer,
                    Err(_) => grpc::error_response(&api::Error::ContextDeadlineExceeded.into()),
                },
            }
        };
        response
            .headers_mut()
            .insert(http::header::CONTENT_TYPE, content_type);
        if let ReplyBody::Stream { call, deadline, .. } = response.body_mut() {
            *call = counted.and_then(Counted::into_stream);
            *deadline = timeout.map(|timeout| {
                let left = timeout.saturating_sub(began.elapsed());
                Box::pin(tokio::time::sleep(left))
            });
        } else if let Some(counted) = counted {
            counted.end(&response);
        }
        if gzip {
            // As in grpc-go, the response to a compressed request is compressed.
            grpc::compress(&mut response).await;
        }
        Ok(response)
    }

    async fn grpc(
        self: Arc<Self>,
        connection: &Connection,
        request: Request<Incoming>,
        stats: Option<&'static Method>,
        kept: Option<&OnceLock<Bytes>>,
    ) -> Result<Response<ReplyBody>, Status> {
        let (head, body) = request.into_parts();
        let call = read_metadata(&head.headers, connection)?;
        let mut messages = Messages::new(
            body,
            head.headers.get("grpc-encoding"),
            self.config.message_bytes_max(),
        )?;
        if let Some(stats) = stats {
            messages.count_for(stats);
        }
        let path = head.uri.path();
        let (service, method) =
            headers::names(path).ok_or_else(|| headers::malformed_path(path))?;
        let router = self;
        if !router.member.lifecycle.is_published() {
            // Boxed, so that the tasks of all later calls stay small.
            Box::pin(router.wait_for_start(&call, service, method)).await?;
        }
        let arrived = Arrived {
            call,
            messages,
            request: kept,
        };
        Ok(match (service, method) {
            ("etcdserverpb.KV", method) => match method {
                "Range" => router.unary_as(arrived, kv::range).await,
                "Put" => router.unary_as(arrived, kv::put).await,
                "DeleteRange" => router.unary_as(arrived, kv::delete_range).await,
                "Txn" => {
                    let messages = arrived.messages.explain_invalid(kv::explain_invalid_txn);
                    let arrived = Arrived {
                        messages,
                        ..arrived
                    };
                    router.unary_as(arrived, kv::txn).await
                }
                "Compact" => router.unary(arrived, kv::compact).await,
                "RangeStream" => kv::range_stream(router, arrived.call, arrived.messages).await?,
                _ => return Err(Status::unknown_method(service, method)),
            },
            ("etcdserverpb.Watch", "Watch") => {
                watch::watch(router, arrived.call, arrived.messages).await?
            }
            ("etcdserverpb.Lease", method) => match method {
                "LeaseGrant" => router.unary(arrived, lease::grant).await,
                "LeaseRevoke" => router.unary_as(arrived, lease::revoke).await,
                "LeaseTimeToLive" => router.unary_as(arrived, lease::time_to_live).await,
                "LeaseLeases" => router.unary_as(arrived, lease::leases).await,
                "LeaseKeepAlive" => {
                    lease::keep_alive(router, arrived.call, arrived.messages).await?
                }
                _ => return Err(Status::unknown_method(service, method)),
            },
            // Boxed, so that the tasks of the requests above stay small.
            _ => {
                let headers = &head.headers;
                Box::pin(router.administrative(service, method, headers, arrived)).await?
            }
        })
    }

    /// The services that applications rarely use.
    async fn administrative(
        self: Arc<Self>,
        service: &str,
        method: &str,
        headers: &HeaderMap,
        arrived: Arrived<'_>,
    ) -> Result<Response<ReplyBody>, Status> {
        let router = self;
        Ok(match (service, method) {
            ("etcdserverpb.Cluster", method) => match method {
                "MemberAdd" => {
                    let expected = cluster::expected(headers)?;
                    let promote = cluster::promote_when_ready(headers);
                    let add = |router, credentials, request| {
                        cluster::add(router, credentials, request, expected, promote)
                    };
                    router.unary_as(arrived, add).await
                }
                "MemberRemove" => {
                    let expected = cluster::expected(headers)?;
                    let remove = |router, credentials, request| {
                        cluster::remove(router, credentials, request, expected)
                    };
                    router.unary_as(arrived, remove).await
                }
                "MemberUpdate" => {
                    let expected = cluster::expected(headers)?;
                    let update = |router, credentials, request| {
                        cluster::update(router, credentials, request, expected)
                    };
                    router.unary_as(arrived, update).await
                }
                "MemberPromote" => {
                    let expected = cluster::expected(headers)?;
                    let promote = |router, credentials, request| {
                        cluster::promote(router, credentials, request, expected)
                    };
                    router.unary_as(arrived, promote).await
                }
                "MemberList" => router.unary_with(arrived, cluster::list).await,
                _ => return Err(Status::unknown_method(service, method)),
            },
            ("etcdserverpb.Maintenance", method) => match method {
                "Alarm" => router.unary(arrived, maintenance::alarm).await,
                "Status" => router.unary(arrived, maintenance::status).await,
                "Defragment" => router.unary(arrived, maintenance::defragment).await,
                "Hash" => router.unary(arrived, maintenance::hash).await,
                "HashKV" => router.unary(arrived, maintenance::hash_kv).await,
                "MoveLeader" => router.unary(arrived, maintenance::move_leader).await,
                "Downgrade" => router.unary(arrived, maintenance::downgrade).await,
                "Snapshot" => maintenance::snapshot(router, arrived.call, arrived.messages).await?,
                _ => return Err(Status::unknown_method(service, method)),
            },
            ("etcdserverpb.Auth", method) => match method {
                "AuthStatus" => router.unary_as(arrived, auth::status).await,
                "Authenticate" => router.unary(arrived, auth::authenticate).await,
                "AuthEnable" => router.unary_as(arrived, auth::enable).await,
                "AuthDisable" => router.unary_as(arrived, auth::disable).await,
                "UserAdd" => router.unary_as(arrived, auth::user_add).await,
                "UserGet" => router.unary_as(arrived, auth::user_get).await,
                "UserList" => router.unary_as(arrived, auth::user_list).await,
                "UserDelete" => router.unary_as(arrived, auth::user_delete).await,
                "UserChangePassword" => router.unary_as(arrived, auth::user_change_password).await,
                "UserGrantRole" => router.unary_as(arrived, auth::user_grant_role).await,
                "UserRevokeRole" => router.unary_as(arrived, auth::user_revoke_role).await,
                "RoleAdd" => router.unary_as(arrived, auth::role_add).await,
                "RoleGet" => router.unary_as(arrived, auth::role_get).await,
                "RoleList" => router.unary_as(arrived, auth::role_list).await,
                "RoleDelete" => router.unary_as(arrived, auth::role_delete).await,
                "RoleGrantPermission" => {
                    router.unary_as(arrived, auth::role_grant_permission).await
                }
                "RoleRevokePermission" => {
                    router.unary_as(arrived, auth::role_revoke_permission).await
                }
                _ => return Err(Status::unknown_method(service, method)),
            },
            ("grpc.health.v1.Health", method) => match method {
                "Check" => router.unary(arrived, maintenance::health_check).await,
                "List" => router.unary(arrived, maintenance::health_list).await,
                "Watch" => maintenance::health_watch(router, arrived.messages).await?,
                _ => return Err(Status::unknown_method(service, method)),
            },
            _ => return Err(Status::unknown_service(service)),
        })
    }

    async fn unary<Q, R, F, H>(
        self: Arc<Self>,
        arrived: Arrived<'_>,
        handler: H,
    ) -> Response<ReplyBody>
    where
        Q: Message + Default + Rules,
        R: Message + 'static,
        F: Future<Output = Result<R, Status>>,
        H: FnOnce(Arc<Self>, Q) -> F,
    {
        let (request, payload): (Q, Bytes) = match arrived
            .messages
            .only_checked(|payload| Q::check_encoded(payload, &self.config))
            .await
        {
            Ok(request) => request,
            Err(status) => return grpc::error_response(&status),
        };
        if let Some(kept) = arrived.request {
            let _ = kept.set(payload);
        }
        let admitted = async {
            self.admit(&arrived.call, request.served_by_learner())?;
            self.permit(&arrived.call.credentials, request.needs())
                .await
        };
        if let Err(error) = admitted.await {
            return grpc::error_response(&error.into());
        }
        let is_write = request.is_write();
        grpc::unary_response(handler(self, request).await, is_write).await
    }

    /// As [`Router::unary`], for a handler that needs the user of the call.
    async fn unary_as<Q, R, F, H>(
        self: Arc<Self>,
        arrived: Arrived<'_>,
        handler: H,
    ) -> Response<ReplyBody>
    where
        Q: Message + Default + Rules,
        R: Message + 'static,
        F: Future<Output = Result<R, Status>>,
        H: FnOnce(Arc<Self>, Credentials, Q) -> F,
    {
        let credentials = arrived.call.credentials.clone();
        self.unary(arrived, |router, request| {
            handler(router, credentials, request)
        })
        .await
    }

    /// As [`Router::unary`], for a handler that also returns one piece of response metadata.
    async fn unary_with<Q, R, F, H>(
        self: Arc<Self>,
        arrived: Arrived<'_>,
        handler: H,
    ) -> Response<ReplyBody>
    where
        Q: Message + Default + Rules,
        R: Message + 'static,
        F: Future<Output = Result<(R, HeaderName, HeaderValue), Status>>,
        H: FnOnce(Arc<Self>, Q) -> F,
    {
        let mut metadata = None;
        let returned = &mut metadata;
        let without = |router, request| async move {
            let (message, name, value) = handler(router, request).await?;
            *returned = Some((name, value));
            Ok(message)
        };
        let mut response = self.unary(arrived, without).await;
        if let Some((name, value)) = metadata {
            response.headers_mut().insert(name, value);
        }
        response
    }

    /// A response header at the given revision.
    pub fn header(&self, revision: i64) -> pb::ResponseHeader {
        pb::ResponseHeader {
            cluster_id: self.member.cluster_id,
            member_id: self.member.id.0,
            revision,
            raft_term: self.member.progress.term(),
        }
    }

    /// Sets the IDs and the term of a header that has only a revision.
    pub fn fill(&self, header: &mut Option<pb::ResponseHeader>) {
        let revision = header.as_ref().map_or(0, |header| header.revision);
        *header = Some(self.header(revision));
    }
}

fn bad_content_type(headers: &HeaderMap) -> Response<ReplyBody> {
    let given = headers
        .get(http::header::CONTENT_TYPE)
        .and_then(|value| value.to_str().ok());
    let text = format!(
        "invalid gRPC request content-type {:?}",
        given.unwrap_or_default()
    );
    let mut response = grpc::error_response(&Status::new(api::Code::InvalidArgument, text));
    *response.status_mut() = StatusCode::UNSUPPORTED_MEDIA_TYPE;
    response
}

fn read_metadata(headers: &HeaderMap, connection: &Connection) -> Result<Call, Status> {
    if let Some(version) = headers.get("client-api-version")
        && std::str::from_utf8(version.as_bytes()).is_err()
    {
        return Err(api::Error::InvalidClientApiVersion.into());
    }
    let require_leader = headers
        .get("hasleader")
        .is_some_and(|value| value == "true");
    Ok(Call {
        require_leader,
        credentials: Credentials::new(headers, connection.common_name.clone()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The task of each request is allocated and copied with room for the largest handler. Box what
    /// only some requests need.
    #[test]
    fn the_task_of_a_request_stays_small() {
        type Handler<F> = fn(Arc<Router>, Serves, &'static Connection, Request<Incoming>) -> F;
        fn size<F>(_: Handler<F>) -> usize {
            size_of::<F>()
        }
        let size = size(Router::call);
        assert!(size <= 5 * 1024, "{size} bytes");
    }
}
