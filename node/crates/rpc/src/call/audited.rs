//! A call in the audit log: its caller, its line before the handler, and its line at the end.
//!
//! The table of methods gives the subject of each request, and `invoke` runs these steps for every
//! protocol. A handler uses this module only for the requests on a stream.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context as TaskContext, Poll, ready};

use api::Code;
use audit::{Caller, Ending, Event, Log, OnFailure, Outcome, Subject, subjects};
use futures::future::BoxFuture;
use server::member::access::Credentials;
use tls::Remote;

use crate::call::context::{CallInfo, Context};
use crate::call::handled::Handled;
use crate::status::Status;

/// A cancelled change counts once more for each part of its request of this size, since it keeps it.
pub const CHANGE_BYTES: usize = 4 << 10;

/// A call while the audit log is on. If it is dropped before its end, the client has cancelled it.
pub(crate) struct AuditedCall {
    context: Arc<Context>,
    method: &'static str,
    subject: Subject,
    /// `None` if the policy does not select the call, which then has a line only if it is denied.
    id: Option<u64>,
    credentials: Credentials,
    /// Looked up early, since the call can end the validity of its token.
    user: Option<String>,
    certificate: Option<Arc<str>>,
    remote: Remote,
    stage: Stage,
}

#[derive(PartialEq, Eq)]
enum Stage {
    Received,
    /// Its handler may have proposed a change.
    Running,
    Ended,
}

/// A handler that runs to its end although its call is dropped, so that the line has the result of its
/// proposal. Otherwise a client could hide a deletion among calls that it cancels.
pub(crate) struct Uncancelled<'a, T: 'static> {
    context: &'a Context,
    request_bytes: usize,
    work: Option<BoxFuture<'static, T>>,
}

impl AuditedCall {
    /// `None` while the audit log is off. Boxed, so that the tasks of calls stay small.
    #[inline]
    pub(crate) fn begin(
        context: &Arc<Context>,
        call: &CallInfo,
        method: &'static str,
        subject: impl FnOnce() -> Subject,
    ) -> Option<Box<Self>> {
        let log = context.member.audit.as_deref()?;
        Some(Self::new(context, log, call, method, subject()))
    }

    fn new(
        context: &Arc<Context>,
        log: &Log,
        call: &CallInfo,
        method: &'static str,
        subject: Subject,
    ) -> Box<Self> {
        let id = log.config.policy.selects(&subject).then(|| log.next_id());
        Box::new(Self {
            context: context.clone(),
            method,
            subject,
            id,
            credentials: call.credentials.clone(),
            user: id.and_then(|_| context.member.user_of(&call.credentials)),
            certificate: call.origin.certificate.clone(),
            remote: call.origin.remote,
            stage: Stage::Received,
        })
    }

    /// The last step before the handler.
    ///
    /// # Errors
    /// The user of the token is not known in time. Or, with `--audit-on-failure=refuse`, the line about
    /// the start of the call is not on disk.
    pub(crate) async fn start(&mut self) -> Result<(), Status> {
        if let Some(id) = self.id.filter(|_| !self.subject.is_essential) {
            if self.user.is_none() && self.credentials.token().is_some() {
                // This member may not have applied the login yet.
                let context = &self.context;
                let identify = context.member.identify(&context.raft_client, &self.credentials);
                match Box::pin(identify).await {
                    // The handler reports an invalid token in the form of its service.
                    Ok(_) | Err(api::Error::InvalidAuthToken) => {}
                    // The handler would try again, and could run for a user that no line names.
                    Err(error) => return Err(error.into()),
                }
                self.user = context.member.user_of(&self.credentials);
            }
            if self.log().config.on_failure == OnFailure::Refuse {
                let written = Box::pin(self.log().write_ahead(&self.event(id, Ending::Started)));
                written.await.map_err(|refused| {
                    Status::new(Code::Unavailable, format!("{}{refused}", api::QUORATE_PREFIX))
                })?;
            } else if self.subject.waits {
                self.log().add(&self.event(id, Ending::Started));
            }
        }
        self.stage = Stage::Running;
        Ok(())
    }

    /// Ends the call without a line, because the peer that executes it writes one.
    pub(crate) fn leave_to_peer(mut self: Box<Self>) {
        self.stage = Stage::Ended;
    }

    /// Whether the handler must be run with [`AuditedCall::finish`]. A call that waits for a lock must
    /// end with its client.
    pub(crate) fn needs_result(&self) -> bool {
        self.id.is_some() && self.subject.is_change() && !self.subject.waits
    }

    /// Runs a handler to its end, and logs its result.
    pub(crate) fn finish<R: Handled>(
        mut self: Box<Self>,
        context: &Context,
        request_bytes: usize,
        handler: impl Future<Output = Result<R, Status>> + Send + 'static,
    ) -> Uncancelled<'_, Result<R, Status>> {
        let work = futures::FutureExt::inspect(handler, move |result| {
            self.end(result.as_ref().map(R::outcome));
        });
        Uncancelled { context, request_bytes, work: Some(Box::pin(work)) }
    }

    /// Logs the result, if the policy selects the call or the result is a denial.
    pub(crate) fn end(&mut self, result: Result<Outcome<'_>, &Status>) {
        let was_running = std::mem::replace(&mut self.stage, Stage::Ended) == Stage::Running;
        let is_denied = result.as_ref().is_err_and(|status| is_denial(status));
        let Some(id) = self.id.or_else(|| is_denied.then(|| self.log().next_id())) else {
            return;
        };
        // A member that was behind may have learned only now that authentication is enabled.
        if self.user.is_none() {
            self.user = self.context.member.user_of(&self.credentials);
        }
        let ending = match result {
            Ok(outcome) => Ending::Succeeded(outcome),
            Err(status) => Ending::Failed {
                code: status.code,
                // An internal error can quote a response.
                error: if status.code == Code::Internal { "" } else { &status.message },
                may_have_effect: was_running && self.subject.is_change() && is_ambiguous(status),
            },
        };
        self.log().add(&self.event(id, ending));
    }

    fn event<'a>(&'a self, id: u64, ending: Ending<'a>) -> Event<'a> {
        let caller = Caller {
            user: self.user.as_deref(),
            certificate: self.certificate.as_deref(),
            address: Some(&self.remote),
        };
        Event { id, method: self.method, caller, subject: &self.subject, ending }
    }

    fn log(&self) -> &Log {
        self.context.member.audit.as_deref().expect("`begin` has found it")
    }
}

impl Drop for AuditedCall {
    fn drop(&mut self) {
        if self.stage != Stage::Ended && self.id.is_some() {
            self.end(Err(&api::Error::ContextCanceled.into()));
        }
    }
}

impl<T> Future for Uncancelled<'_, T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, task: &mut TaskContext<'_>) -> Poll<T> {
        let work = self.work.as_mut().expect("a future is not polled after its end");
        let result = ready!(work.as_mut().poll(task));
        self.work = None;
        Poll::Ready(result)
    }
}

impl<T> Drop for Uncancelled<'_, T> {
    fn drop(&mut self) {
        if let Some(work) = self.work.take()
            && !std::thread::panicking()
            && let Ok(count) = u32::try_from(1 + self.request_bytes / CHANGE_BYTES)
            && let Ok(permit) =
                self.context.shared.cancelled_changes.clone().try_acquire_many_owned(count)
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            // Boxed, so that tokio's code for a task is compiled once, and not for each response.
            let work: BoxFuture<'static, ()> = Box::pin(async move {
                work.await;
                drop(permit);
            });
            runtime.spawn(work);
        }
    }
}

/// Logs a call that has failed before its request was decoded, so that no policy can tell whether it
/// matters. The line has only the code, since the error can quote the request.
pub(crate) fn unread(context: &Arc<Context>, call: &CallInfo, method: &'static str, code: Code) {
    if code != Code::Canceled
        && let Some(mut audited) = AuditedCall::begin(context, call, method, subjects::always)
    {
        audited.end(Err(&Status::new(code, "")));
    }
}

/// Logs the error of a stream, if it is a denial.
pub(crate) fn stream_failed(
    context: &Arc<Context>,
    call: &CallInfo,
    method: &'static str,
    subject: impl FnOnce() -> Subject,
    status: &Status,
) {
    if is_denial(status)
        && let Some(mut audited) = AuditedCall::begin(context, call, method, subject)
    {
        audited.end(Err(status));
    }
}

/// By the text, since the services Lock and Election drop the code.
fn is_denial(status: &Status) -> bool {
    use api::Error::{
        AuthOldRevision, InvalidAuthToken, PermissionDenied, UserEmpty, UserNotFound,
    };
    [PermissionDenied, AuthOldRevision, InvalidAuthToken, UserEmpty, UserNotFound]
        .iter()
        .any(|error| error.text() == status.message)
}

/// Whether a change can fail in this way after its proposal, or after it was applied.
fn is_ambiguous(status: &Status) -> bool {
    use api::Error::{NoSpace, TooManyRequests};
    let error = api::Error::from_text(&status.message);
    let is_late =
        matches!(error.code(), Code::Unavailable | Code::Canceled | Code::DeadlineExceeded);
    // The texts that etcd does not have, such as that of `Status::after_write`, keep their own code.
    let is_own = matches!(status.code, Code::Unavailable | Code::ResourceExhausted);
    let is_limited = status.message.starts_with(server::REFUSAL_PREFIX);
    (is_late || is_own) && !is_limited && !matches!(error, NoSpace | TooManyRequests)
}
