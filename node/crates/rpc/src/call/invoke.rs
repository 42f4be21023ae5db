//! The steps of a call in any protocol: admit, permit, audit, call the handler.
//!
//! A protocol takes part as a [`Front`], which only decodes and encodes. The steps are here, so that
//! no protocol can omit a check or change their order. There is one function for each signature of a
//! handler, and the table of methods names it.

use std::sync::Arc;

use audit::Outcome;
use bytes::Bytes;
use prost::Message;
use server::member::access::Credentials;
use server::reconfig_check::digest::Digest;

use crate::call::admission;
use crate::call::audited::{self, AuditedCall};
use crate::call::context::{CallInfo, ChangeOptions, Context};
use crate::call::handled::Handled;
use crate::call::rules::Rules;
use crate::call::stream::{Encode, Requests, Responses};
use crate::call::withdrawal;
use crate::config::Config;
use crate::limits::intake::Intake;
use crate::limits::memory::{Held, Memory};
use crate::status::Status;

/// One call in its protocol: the source of decoded requests, and the encoder of responses.
pub(crate) trait Front {
    /// What the protocol sends to the client.
    type Response;
    /// See [`Front::requests`].
    type Requests: Requests;

    /// The metadata of a membership change. It is a separate step, so that other calls do not parse it.
    fn change_options(&self) -> Result<ChangeOptions, Status>;

    /// Receives and decodes the request of a method that has only one. The front applies
    /// [`Rules::check_encoded`], or the same limits in its own encoding.
    fn request<Q: Message + Default>(
        self,
        rules: &Rules<Q>,
        config: &Config,
        intake: &Intake,
    ) -> impl Future<Output = Result<Q, Status>> + Send;

    /// The requests of a method whose client sends a stream.
    fn requests(self, intake: &Arc<Intake>) -> Self::Requests;

    /// The response of a unary call. If it cannot be sent and `is_write` is true, the client gets
    /// [`Status::after_write`].
    fn unary_response<R: Message + 'static>(
        message: R,
        is_write: bool,
        memory: &Arc<Memory>,
    ) -> impl Future<Output = Self::Response> + Send;

    /// Adds the digest of the membership to the metadata of a response.
    fn add_digest(response: &mut Self::Response, digest: Digest);

    /// The [`Encode`] for the messages of a streaming response.
    fn encode<R: Message>(message: &R, length: usize, held: Held) -> Bytes;

    /// The response that carries these messages.
    fn stream_response(responses: Responses) -> Self::Response;
}

/// A call with one request and one response.
pub(crate) async fn unary<F, Q, R, H>(
    context: &Arc<Context>,
    call: CallInfo,
    front: F,
    rules: &Rules<Q>,
    handler: impl FnOnce(Arc<Context>, Credentials, Q) -> H,
) -> Result<F::Response, Status>
where
    F: Front,
    Q: Message + Default,
    R: Handled,
    H: Future<Output = Result<R, Status>> + Send + 'static,
{
    let request = front
        .request(rules, &context.config, &context.shared.intake)
        .await
        .inspect_err(|status| audited::unread(context, &call, rules.name, status.code))?;
    let mut audited = AuditedCall::begin(context, &call, rules.name, || (rules.audit)(&request));
    if rules.waits_for_election {
        admission::wait_for_election(context, &call).await;
    }
    before_handler(context, &call, rules, &request, &mut audited).await?;
    let is_write = (rules.is_write)(&request);
    let span = call.span.child(|| (rules.span)(&request));
    let (message, digest) = match audited.take_if(|audited| audited.needs_result()) {
        Some(audited) => {
            let bytes = request.encoded_len();
            let work = handler(context.clone(), call.credentials, request);
            audited.finish(context, bytes, work).await?.into_message()
        }
        None => {
            let result = handler(context.clone(), call.credentials, request).await;
            if let Some(audited) = &mut audited {
                audited.end(result.as_ref().map(R::outcome));
            }
            result?.into_message()
        }
    };
    drop(span);
    let mut response = F::unary_response(message, is_write, &context.shared.memory).await;
    if let Some(digest) = digest {
        F::add_digest(&mut response, digest);
    }
    Ok(response)
}

/// [`unary`] for a membership change, whose handler also takes [`ChangeOptions`].
pub(crate) async fn unary_with_options<F, Q, R, H>(
    context: &Arc<Context>,
    call: CallInfo,
    front: F,
    rules: &Rules<Q>,
    handler: impl FnOnce(Arc<Context>, Credentials, Q, ChangeOptions) -> H,
) -> Result<F::Response, Status>
where
    F: Front,
    Q: Message + Default,
    R: Handled,
    H: Future<Output = Result<R, Status>> + Send + 'static,
{
    let options = front.change_options()?;
    let handler = |context, credentials, request| handler(context, credentials, request, options);
    unary(context, call, front, rules, handler).await
}

/// A call with one request and a stream of responses.
pub(crate) async fn server_stream<F, Q, R, H>(
    context: &Arc<Context>,
    call: CallInfo,
    front: F,
    rules: &Rules<Q>,
    handler: impl FnOnce(Arc<Context>, Credentials, Q, Encode<R>) -> H,
) -> Result<F::Response, Status>
where
    F: Front,
    Q: Message + Default,
    R: Message,
    H: Future<Output = Result<Responses, Status>>,
{
    let request = front
        .request(rules, &context.config, &context.shared.intake)
        .await
        .inspect_err(|status| audited::unread(context, &call, rules.name, status.code))?;
    let mut audited = AuditedCall::begin(context, &call, rules.name, || (rules.audit)(&request));
    before_handler(context, &call, rules, &request, &mut audited).await?;
    let _span = call.span.child(|| (rules.span)(&request));
    let responses = handler(context.clone(), call.credentials, request, F::encode).await;
    if let Some(audited) = &mut audited {
        audited.end(responses.as_ref().map(|_| Outcome::default()));
    }
    Ok(F::stream_response(responses?))
}

/// [`server_stream`] for a stream that lasts, and whose handler therefore applies `hasleader` itself.
pub(crate) async fn lasting_server_stream<F, Q, R, H>(
    context: &Arc<Context>,
    call: CallInfo,
    front: F,
    rules: &Rules<Q>,
    handler: impl FnOnce(Arc<Context>, CallInfo, Q, Encode<R>) -> H,
) -> Result<F::Response, Status>
where
    F: Front,
    Q: Message + Default,
    R: Message,
    H: Future<Output = Result<Responses, Status>>,
{
    admission::wait_for_election(context, &call).await;
    let require_leader = call.require_leader;
    let remote = call.remote;
    let span = call.span.clone();
    let certificate = call.certificate.clone();
    let handler = |context, credentials, request, encode| {
        let call = CallInfo { require_leader, credentials, span, remote, certificate };
        handler(context, call, request, encode)
    };
    server_stream(context, call, front, rules, handler).await
}

/// A call with a stream in each direction. It is admitted before its first request, so its rules
/// cannot depend on one.
pub(crate) async fn bidi_stream<F, R, H>(
    context: &Arc<Context>,
    call: CallInfo,
    front: F,
    rules: &Rules<()>,
    handler: impl FnOnce(Arc<Context>, CallInfo, F::Requests, Encode<R>) -> H,
) -> Result<F::Response, Status>
where
    F: Front,
    R: Message,
    H: Future<Output = Result<Responses, Status>>,
{
    admission::wait_for_election(context, &call).await;
    let mut audited = AuditedCall::begin(context, &call, rules.name, || (rules.audit)(&()));
    before_handler(context, &call, rules, &(), &mut audited).await?;
    let requests = front.requests(&context.shared.intake);
    let responses = handler(context.clone(), call, requests, F::encode).await?;
    Ok(F::stream_response(responses))
}

/// The checks, and then the line in the audit log that the handler must not run without.
async fn before_handler<Q>(
    context: &Context,
    call: &CallInfo,
    rules: &Rules<Q>,
    request: &Q,
    audited: &mut Option<Box<AuditedCall>>,
) -> Result<(), Status> {
    let permitted = admit_and_permit(context, call, rules, request).await;
    let Some(audited) = audited else {
        return Ok(permitted?);
    };
    let started = match permitted {
        Ok(()) => audited.start().await,
        Err(error) => Err(error.into()),
    };
    started.inspect_err(|status| audited.end(Err(status)))
}

async fn admit_and_permit<Q>(
    context: &Context,
    call: &CallInfo,
    rules: &Rules<Q>,
    request: &Q,
) -> Result<(), api::Error> {
    if !rules.always_admitted {
        let admitted = admission::admit(context, call, (rules.served_by_learner)(request));
        if context.member.health.service().is_withdrawn() {
            // Boxed, so that the tasks of other calls stay small.
            Box::pin(withdrawal::admit(context, (rules.while_withdrawn)(request), admitted))
                .await?;
        } else {
            admitted?;
        }
    }
    admission::permit_user_or_root(context, &call.credentials, (rules.needs)(request)).await
}
