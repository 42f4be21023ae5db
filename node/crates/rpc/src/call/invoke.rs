//! The steps of a call in any protocol: admit, permit, audit, call the handler.
//!
//! A protocol takes part as a [`Front`], which only decodes and encodes. The steps are here, so that
//! no protocol can omit a check or change their order. There is one function for each signature of a
//! handler, and the table of methods names it.
//!
//! A member that has withdrawn first decides where the call runs. If it withdraws while a call waits for
//! a read, the call begins again.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use audit::Outcome;
use bytes::Bytes;
use marks::mark;
use prost::Message;
use server::member::access::Credentials;
use server::reconfig_check::digest::Digest;

use crate::call::admission;
use crate::call::audited::{self, AuditedCall};
use crate::call::context::{CallInfo, ChangeOptions, Context};
use crate::call::handled::Handled;
use crate::call::relay::{self, Encoded, Relay};
use crate::call::rules::Rules;
use crate::call::stream::{Encode, Requests, Responses};
use crate::call::withdrawal::{self, Admitted, WhileWithdrawn};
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

    /// Receives and decodes the request of a method that has only one, and also returns it as protobuf.
    /// The front applies [`Rules::check_encoded`], or the same limits in its own encoding.
    fn request<Q: Message + Default>(
        self,
        rules: &Rules<Q>,
        config: &Config,
        intake: &Intake,
    ) -> impl Future<Output = Result<(Q, Encoded), Status>> + Send;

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
    handler: impl Fn(Arc<Context>, Credentials, Q) -> H,
) -> Result<F::Response, Status>
where
    F: Front,
    Q: Message + Default,
    R: Handled,
    H: Future<Output = Result<R, Status>> + Send + 'static,
{
    let (mut request, encoded) = front
        .request(rules, &context.config, &context.shared.intake)
        .await
        .inspect_err(|status| audited::unread(context, &call, rules.name, status.code))?;
    let is_write = (rules.is_write)(&request);
    let (message, digest) = loop {
        if context.member.health.service().is_withdrawn() {
            let relay = (rules.relay)(&request);
            let relayed = || relay::unary(context, &call, rules.path, relay, &encoded);
            // Boxed, so that the tasks of other calls stay small.
            if let Some(response) =
                Box::pin(divert(context, &call, rules, &request, relayed)).await?
            {
                let response =
                    F::unary_response(Encoded(response), is_write, &context.shared.memory);
                return Ok(Box::pin(response).await);
            }
        }
        // A membership change may read after its proposal.
        let may_begin_again =
            (rules.while_withdrawn)(&request) != WhileWithdrawn::NotExecutedByFollower;
        match run_unary(context, &call, rules, request, &handler).await {
            Ok(handled) => break handled.into_message(),
            Err(status) if may_begin_again && withdrawal::is_interruption(&status) => {
                request = decode_again(&encoded)?;
            }
            Err(status) => return Err(status),
        }
    };
    drop(encoded);
    let mut response = F::unary_response(message, is_write, &context.shared.memory).await;
    if let Some(digest) = digest {
        F::add_digest(&mut response, digest);
    }
    Ok(response)
}

/// Runs a call of [`unary`] on this member.
async fn run_unary<Q, R, H>(
    context: &Arc<Context>,
    call: &CallInfo,
    rules: &Rules<Q>,
    request: Q,
    handler: &impl Fn(Arc<Context>, Credentials, Q) -> H,
) -> Result<R, Status>
where
    Q: Message,
    R: Handled,
    H: Future<Output = Result<R, Status>> + Send + 'static,
{
    let mut audited = AuditedCall::begin(context, call, rules.name, || (rules.audit)(&request));
    if rules.waits_for_election {
        admission::wait_for_election(context, call).await;
    }
    before_handler(context, call, rules, &request, &mut audited).await?;
    if call.origin.relayed_revision.load(Ordering::Relaxed) != 0
        && (rules.while_withdrawn)(&request) == WhileWithdrawn::ServedIfIntact
    {
        relay::catch_up(context, call).await?;
    }
    if rules.is_compaction {
        Box::pin(withdrawal::wait_for_moving_watches(context, call)).await;
    }
    let _span = call.span.child(|| (rules.span)(&request));
    let credentials = call.credentials.clone();
    if let Some(audited) = audited.take_if(|audited| audited.needs_result()) {
        let bytes = request.encoded_len();
        return audited
            .finish(context, bytes, handler(context.clone(), credentials, request))
            .await;
    }
    let result = handler(context.clone(), credentials, request).await;
    if let Some(audited) = &mut audited {
        audited.end(result.as_ref().map(R::outcome));
    }
    result
}

/// [`unary`] for a membership change, whose handler also takes [`ChangeOptions`].
pub(crate) async fn unary_with_options<F, Q, R, H>(
    context: &Arc<Context>,
    call: CallInfo,
    front: F,
    rules: &Rules<Q>,
    handler: impl Fn(Arc<Context>, Credentials, Q, ChangeOptions) -> H,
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
    handler: impl Fn(Arc<Context>, Credentials, Q, Encode<R>) -> H,
) -> Result<F::Response, Status>
where
    F: Front,
    Q: Message + Default,
    R: Message,
    H: Future<Output = Result<Responses, Status>>,
{
    let (mut request, encoded) = front
        .request(rules, &context.config, &context.shared.intake)
        .await
        .inspect_err(|status| audited::unread(context, &call, rules.name, status.code))?;
    loop {
        if context.member.health.service().is_withdrawn() {
            let relayed = || relay::stream(context, &call, rules.path, &encoded, F::encode);
            if let Some(responses) =
                Box::pin(divert(context, &call, rules, &request, relayed)).await?
            {
                return Ok(F::stream_response(responses));
            }
        }
        let mut audited =
            AuditedCall::begin(context, &call, rules.name, || (rules.audit)(&request));
        let responses = match before_handler(context, &call, rules, &request, &mut audited).await {
            Ok(()) => {
                let _span = call.span.child(|| (rules.span)(&request));
                let responses =
                    handler(context.clone(), call.credentials.clone(), request, F::encode).await;
                if let Some(audited) = &mut audited {
                    audited.end(responses.as_ref().map(|_| Outcome::default()));
                }
                responses
            }
            Err(status) => Err(status),
        };
        match responses {
            Err(status) if withdrawal::is_interruption(&status) => {
                request = decode_again(&encoded)?
            }
            responses => return responses.map(F::stream_response),
        }
    }
}

/// [`server_stream`] for a stream that lasts, and whose handler therefore applies `hasleader` itself.
pub(crate) async fn lasting_server_stream<F, Q, R, H>(
    context: &Arc<Context>,
    call: CallInfo,
    front: F,
    rules: &Rules<Q>,
    handler: impl Fn(Arc<Context>, CallInfo, Q, Encode<R>) -> H,
) -> Result<F::Response, Status>
where
    F: Front,
    Q: Message + Default,
    R: Message,
    H: Future<Output = Result<Responses, Status>>,
{
    admission::wait_for_election(context, &call).await;
    let whole = call.clone();
    let handler = |context, _, request, encode| handler(context, whole.clone(), request, encode);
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
    if context.member.health.service().is_withdrawn() {
        let by_handler = || std::future::ready(relay::peer_for(context, &call).map(Ok));
        Box::pin(divert(context, &call, rules, &(), by_handler)).await?;
    }
    let mut audited = AuditedCall::begin(context, &call, rules.name, || (rules.audit)(&()));
    before_handler(context, &call, rules, &(), &mut audited).await?;
    let requests = front.requests(&context.shared.intake);
    let responses = handler(context.clone(), call, requests, F::encode).await?;
    Ok(F::stream_response(responses))
}

/// Decides on a call at a member that has withdrawn: returns the result of `relayed`, or a rejection.
/// `None` if the call runs here.
async fn divert<Q, T, R: Future<Output = Option<Result<T, Status>>>>(
    context: &Arc<Context>,
    call: &CallInfo,
    rules: &Rules<Q>,
    request: &Q,
    relayed: impl Fn() -> R,
) -> Result<Option<T>, Status> {
    let rule = (rules.while_withdrawn)(request);
    if call.origin.is_relayed && (rules.relay)(request) == Relay::Lock {
        // Its key would get the lock without this member noticing. The peer repeats the call.
        return Err(api::Error::Stopped.into());
    }
    if rules.always_admitted {
        return Ok(None);
    }
    loop {
        // The peer writes the line in its audit log.
        if (rules.relay)(request) != Relay::Never
            && let Some(result) = relayed().await
        {
            return result.map(Some);
        }
        let admitted = admission::admit(context, call, (rules.served_by_learner)(request));
        match withdrawal::admit(context, call, rule, admitted).await.map_err(Status::from) {
            Ok(Admitted::Here) => return Ok(None),
            Ok(Admitted::DecideAgain) => {}
            Err(status) => {
                let subject = || (rules.audit)(request);
                if let Some(mut audited) = AuditedCall::begin(context, call, rules.name, subject) {
                    audited.end(Err(&status));
                }
                return Err(status);
            }
        }
    }
}

fn decode_again<Q: Message + Default>(encoded: &Encoded) -> Result<Q, Status> {
    mark!("interrupted call begins again");
    Q::decode(encoded.0.clone()).map_err(|_| Status::undecodable())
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
        admission::admit(context, call, (rules.served_by_learner)(request))?;
    }
    admission::permit_user_or_root(context, &call.credentials, (rules.needs)(request)).await
}
