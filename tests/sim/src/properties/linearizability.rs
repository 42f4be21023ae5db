//! Linearizability, as clients observe it. An acknowledged write is in the committed log at the
//! revision of its response. A read returns the value at the revision of its response. Revisions
//! follow real time: a request that begins after a response was received returns at least the
//! revision of that response.

use bytes::Bytes;

use super::model::Model;
use super::{Checked, Violation};

/// A client's request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ClientRequest {
    Put {
        key: Bytes,
        value: Bytes,
    },
    Delete {
        key: Bytes,
    },
    /// A linearizable read of one key.
    Get {
        key: Bytes,
    },
    Grant {
        lease: i64,
    },
    Renew {
        lease: i64,
    },
    /// Compact up to a revision. The response is not checked.
    Compact {
        revision: i64,
    },
}

/// A request without a response yet.
#[derive(Debug, Clone)]
pub(crate) struct Operation {
    pub request: ClientRequest,
    /// The highest revision that any client had received before the request began.
    floor: i64,
}

/// The parts of a response that are checked.
#[derive(Debug, Clone)]
pub(crate) enum CheckedResponse {
    /// A write was applied.
    Written {
        /// The ID of the request.
        request: u64,
        /// The revision in the response header.
        revision: i64,
    },
    /// A read returned.
    Read {
        /// The revision in the response header.
        revision: i64,
        /// `None` if the key does not exist.
        value: Option<Bytes>,
    },
}

#[derive(Debug, Default)]
pub(super) struct Linearizability {
    received_max: i64,
}

impl Linearizability {
    pub(super) fn send_request(&mut self, request: ClientRequest) -> Operation {
        Operation { request, floor: self.received_max }
    }

    pub(super) fn check_response(
        &mut self,
        operation: &Operation,
        response: &CheckedResponse,
        model: &Model,
    ) -> Checked {
        let wrong = |description: String| Err(Violation::new("linearizability", description));
        let floor = operation.floor;
        let revision = match response {
            CheckedResponse::Written { request, revision } => {
                let expected = model.revision_of(*request);
                if expected != Some(*revision) {
                    return wrong(format!(
                        "write {request:x} was acknowledged at revision {revision}, the committed log has it at {expected:?}"
                    ));
                }
                *revision
            }
            CheckedResponse::Read { revision, value } => {
                let ClientRequest::Get { key } = &operation.request else {
                    return wrong(format!("{:?} got the response of a read", operation.request));
                };
                let expected = model.value(key, *revision);
                if expected != value.as_ref() {
                    return wrong(format!(
                        "{key:?} at revision {revision} was read as {value:?}, it is {expected:?}"
                    ));
                }
                *revision
            }
        };
        if revision < floor {
            return wrong(format!(
                "{:?} got a response at revision {revision}, but revision {floor} was received before it began",
                operation.request
            ));
        }
        self.received_max = self.received_max.max(revision);
        Ok(())
    }
}
