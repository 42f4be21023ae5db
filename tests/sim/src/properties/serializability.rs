//! Strict serializability with revisions, as clients observe it: each reply is that of the model at
//! one position, and these positions follow real time.
//!
//! - A write is a step that was committed between its call and its reply.
//! - A read, or a rejection before the log, has a position no earlier than that of any reply before
//!   its call. Of several that fit, the earliest counts, so nothing is demanded that a client
//!   could not prove.
//! - A serializable read may have any position.

use std::collections::{BTreeMap, BTreeSet};

use api::Error;
use api::etcdserverpb::request_op::Request as Op;
use prost::Message as _;

use crate::calls::{AuthChange, Call, Reply, Request, Response, is_transient};
use crate::model::{Caller, Model, State};
use crate::violation::{Checked, Violation};

/// A call without a reply yet.
#[derive(Debug, Clone)]
pub(super) struct Operation {
    pub call: Call,
    pub sent_us: u64,
    /// The latest position that any client had observed before the call.
    observed: usize,
    /// The position of the model at the call.
    committed: usize,
}

#[derive(Debug, Default)]
pub(super) struct Serializability {
    observed: usize,
    /// The steps that have created a revision and were acknowledged. Each belongs to one call.
    acknowledged: BTreeSet<usize>,
    /// For each token, the position of the model when a client received it.
    logins: BTreeMap<String, usize>,
}

impl Serializability {
    pub(super) fn call(&self, call: Call, now_us: u64, model: &Model) -> Operation {
        Operation { call, sent_us: now_us, observed: self.observed, committed: model.position() }
    }

    /// Returns the position that the reply proves, or 0.
    ///
    /// `may_be_full`: whether a member had a reason to reject a request for the quota.
    pub(super) fn check(
        &mut self,
        operation: &Operation,
        reply: &Reply,
        model: &Model,
        may_be_full: bool,
    ) -> Checked<usize> {
        let call = &operation.call;
        let position = match (&call.request, reply) {
            (_, Ok(Response::Token(token))) => {
                self.logins.insert(token.clone(), model.position());
                return Ok(0);
            }
            (
                Request::Authenticate(_)
                | Request::LeaseKeepAlive(_)
                | Request::Lock(_)
                | Request::Defragment,
                _,
            ) => {
                return Ok(0);
            }
            (_, Err(error)) if is_transient(error) => return Ok(0),
            // A member loses tokens at a restart.
            (_, Err(Error::InvalidAuthToken)) if call.login.is_some() => return Ok(0),
            (request, Err(Error::NoSpace)) if may_be_full && !request.is_read() => return Ok(0),
            // The property "rejections" checks that such a put is never executed.
            (request, Err(error)) if is_refused_for_memory(request, error) => return Ok(0),
            (Request::Kv(op), Err(error)) if is_limited(op, error) => return Ok(0),
            // A member has applied a change of users or roles during the call, perhaps an old one.
            (_, Err(Error::AuthOldRevision)) if model.latest().users.has_changed() => {
                return Ok(0);
            }
            // A member that lags admits these by the users that it knows.
            (request, Err(Error::UserEmpty))
                if !matches!(request, Request::Kv(_))
                    && call.login.is_none()
                    && model.latest().users.has_changed() =>
            {
                return Ok(0);
            }
            // A grant may be no step, or two. The calls that it allows or denies check it.
            (Request::Auth(AuthChange::RoleGrantPermission(..)), _) => return Ok(0),
            (Request::Kv(Op::RequestRange(range)), _) if range.serializable => {
                let mut positions = (0..=model.position()).rev();
                positions.any(|position| self.is_read_at(position, call, reply, model)).then_some(0)
            }
            (request, _) if request.is_read() => (operation.observed..=model.position())
                .find(|position| self.is_read_at(*position, call, reply, model)),
            _ => find_rejection(operation, reply, model)
                .or_else(|| self.find_step(operation, reply, model)),
        };
        let Some(position) = position else {
            return Err(violation(operation, reply, model));
        };
        self.observed = self.observed.max(position);
        Ok(position)
    }

    fn is_read_at(&self, position: usize, call: &Call, reply: &Reply, model: &Model) -> bool {
        let state = model.state(position);
        if let Ok(Response::Kv(revision, _)) = reply
            && (*revision != state.revision || self.has_ended_token(call, state))
        {
            return false;
        }
        model.read(state, &caller_of(call), &call.request) == *reply
    }

    fn find_step(&mut self, operation: &Operation, reply: &Reply, model: &Model) -> Option<usize> {
        let call = &operation.call;
        let user = caller_of(call).user;
        let position = (operation.committed + 1..=model.position()).find(|position| {
            let step = model.step(*position);
            let before = model.state(position - 1);
            let has_accessed_keys = matches!(reply, Ok(Response::Kv(..)));
            step.request == call.request
                && step.reply == *reply
                // A member names no user while authentication is disabled there.
                && (step.caller.user.is_empty() || step.caller.user == user)
                && !(has_accessed_keys && self.has_ended_token(call, before))
                && !self.acknowledged.contains(position)
        })?;
        if model.state(position).revision > model.state(position - 1).revision {
            self.acknowledged.insert(position);
        }
        Some(position)
    }

    fn has_ended_token(&self, call: &Call, state: &State) -> bool {
        let login = call.login.as_ref();
        login.is_some_and(|login| state.users.rejects_token(&login.user, self.logins[&login.token]))
    }
}

/// While clients hold much memory, a large request may fail, but no small one
/// (`docs/reference/limits.md`).
fn is_refused_for_memory(request: &Request, error: &Error) -> bool {
    const SMALL_BYTES_MAX: usize = 4096;
    matches!(request, Request::Kv(Op::RequestPut(put)) if put.encoded_len() > SMALL_BYTES_MAX)
        && matches!(error, Error::Refused(text) if text.starts_with("quorate: clients hold "))
}

/// Whether an error names a limited prefix, to which the operation has a put.
fn is_limited(op: &Op, error: &Error) -> bool {
    let rest = error.text().strip_prefix("quorate: the prefix ");
    let Some((prefix, _)) = rest.and_then(|rest| rest.split_once(" has filled ")) else {
        return false;
    };
    match op {
        Op::RequestPut(put) => put.key.starts_with(prefix.as_bytes()),
        Op::RequestTxn(txn) => {
            let mut ops = txn.success.iter().chain(&txn.failure).flat_map(|op| &op.request);
            ops.any(|op| is_limited(op, error))
        }
        _ => false,
    }
}

/// A member rejects a request without permission before it enters the log.
fn find_rejection(operation: &Operation, reply: &Reply, model: &Model) -> Option<usize> {
    let error = reply.as_ref().err()?;
    let caller = caller_of(&operation.call);
    (operation.observed..=model.position()).find(|position| {
        let permitted = model.permit(model.state(*position), &caller, &operation.call.request);
        permitted.as_ref() == Err(error)
    })
}

/// Outside the log a member identifies the user and checks its permissions in the same state.
fn caller_of(call: &Call) -> Caller {
    let user = call.login.as_ref().map(|login| login.user.clone());
    Caller { user: user.unwrap_or_default(), auth_revision: u64::MAX }
}

fn violation(operation: &Operation, reply: &Reply, model: &Model) -> Violation {
    let call = &operation.call;
    let expected = if call.request.is_read() {
        Some(model.read(model.latest(), &caller_of(call), &call.request))
    } else {
        let mut steps = (operation.committed + 1..=model.position()).map(|at| model.step(at));
        steps.find(|step| step.request == call.request).map(|step| step.reply.clone())
    };
    Violation::new(
        "serializability",
        format!(
            "{call:?} got {reply:?}, which fits no state from revision {} to {}; the model has {expected:?}",
            model.state(operation.observed).revision,
            model.latest().revision
        ),
    )
}
