//! The messages of [`crate::METHOD`]. Fields may be added.

use prost::Message;
use serde::Serialize;

use crate::verdict::Verdict;
use crate::{Finding, Level};

/// Asks a member for its health.
#[derive(Clone, PartialEq, Message)]
pub struct Request {}

/// The verdict of one member, and its recent changes.
#[derive(Clone, PartialEq, Eq, Message, Serialize)]
pub struct Report {
    /// Causes before their effects.
    #[prost(message, repeated, tag = "1")]
    pub findings: Vec<FindingMessage>,
    /// Whether the member sends its clients to the others.
    #[prost(bool, tag = "2")]
    pub is_withdrawn: bool,
    /// The oldest first.
    #[prost(message, repeated, tag = "3")]
    pub events: Vec<Event>,
}

/// A [`Finding`] on the wire.
#[derive(Clone, PartialEq, Eq, Message, Serialize)]
pub struct FindingMessage {
    #[prost(string, tag = "1")]
    pub cause: String,
    /// `warning`, `degraded` or `unavailable`
    #[prost(string, tag = "2")]
    pub level: String,
    #[prost(string, tag = "3")]
    pub text: String,
    #[prost(string, tag = "4")]
    pub next_step: String,
}

/// A change of the verdict or of the leader.
#[derive(Clone, PartialEq, Eq, Message, Serialize)]
pub struct Event {
    /// By the clock of the member.
    #[prost(uint64, tag = "1")]
    pub unix_ms: u64,
    #[prost(string, tag = "2")]
    pub text: String,
}

impl Report {
    /// The report of a verdict.
    pub fn new(verdict: &Verdict, events: Vec<Event>) -> Report {
        Report {
            findings: verdict.findings().iter().map(FindingMessage::from).collect(),
            is_withdrawn: verdict.service.is_withdrawn(),
            events,
        }
    }
}

impl From<&Finding> for FindingMessage {
    fn from(finding: &Finding) -> FindingMessage {
        FindingMessage {
            cause: finding.name.clone(),
            level: finding.level.name().to_owned(),
            text: finding.text.clone(),
            next_step: finding.next_step.clone(),
        }
    }
}

impl From<FindingMessage> for Finding {
    fn from(message: FindingMessage) -> Finding {
        Finding {
            level: Level::named(&message.level),
            text: message.text,
            next_step: message.next_step,
            ..Finding::named(&message.cause)
        }
    }
}
