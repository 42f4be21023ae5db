//! Rejections: a put that a member has rejected is never executed, neither before the reply nor
//! later. A client may repeat it, or report that nothing has happened.
//!
//! Each put has a value that no other has.

use std::collections::BTreeSet;

use api::etcdserverpb::request_op::Request as Op;
use api::{Code, Error};
use bytes::Bytes;

use crate::calls::{Reply, Request};
use crate::model::Step;
use crate::violation::{Checked, Violation};

#[derive(Debug, Default)]
pub(super) struct Rejections {
    rejected: BTreeSet<Bytes>,
    executed: BTreeSet<Bytes>,
}

impl Rejections {
    /// Called when a client receives a reply.
    pub(super) fn check(&mut self, request: &Request, reply: &Reply) -> Checked {
        let is_rejection =
            |error: &Error| error.code() != Code::Unavailable || *error == Error::NotExecuted;
        if reply.as_ref().is_err_and(is_rejection) {
            self.rejected.extend(value_of(request).cloned());
        }
        self.check_request(request)
    }

    /// Called with each new step of the model.
    pub(super) fn commit(&mut self, step: &Step) -> Checked {
        self.executed.extend(value_of(&step.request).filter(|_| step.reply.is_ok()).cloned());
        self.check_request(&step.request)
    }

    fn check_request(&self, request: &Request) -> Checked {
        match value_of(request) {
            Some(value) if self.rejected.contains(value) && self.executed.contains(value) => {
                Err(Violation::new("rejections", format!("{request} was rejected and executed")))
            }
            _ => Ok(()),
        }
    }
}

fn value_of(request: &Request) -> Option<&Bytes> {
    match request {
        Request::Kv(Op::RequestPut(put)) => Some(&put.value),
        _ => None,
    }
}
