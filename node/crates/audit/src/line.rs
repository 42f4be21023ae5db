//! The format of a line: one JSON object, written without a tree of values, since it is on the path
//! of every write.
//!
//! Keys and names are text in which `\xNN` stands for a backslash, a byte of an invisible character,
//! or invalid UTF-8. A line is shorter than 128 KiB: further operations continue in another line with
//! the same `id`.

use std::fmt::{Display, Write as _};

use api::Code;
use api::etcdserverpb as pb;
use api::etcdserverpb::response_op::Response;
use jiff::Timestamp;
use jiff::fmt::temporal::DateTimePrinter;

use crate::subject::{Operation, Step, Subject, Verb};

/// A line has only the beginning of a longer key, and marks the operation as `cut`.
pub const KEY_BYTES_MAX: usize = 4096;

/// Longer names and errors end with three dots.
const TEXT_BYTES_MAX: usize = 1024;

/// After this many bytes of operations, the next one begins a new line. Collectors of logs split or
/// drop long lines.
pub const OPERATIONS_BYTES_MAX: usize = 32 << 10;

/// With a fixed number of digits, times can be compared as text.
const TIME: DateTimePrinter = DateTimePrinter::new().precision(Some(6));

/// A call at its start or its end, or a change without a call.
pub struct Event<'a> {
    /// From [`Log::next_id`](crate::Log::next_id); the same in all lines of a call.
    pub id: u64,
    pub method: &'a str,
    pub caller: Caller<'a>,
    pub subject: &'a Subject,
    pub ending: Ending<'a>,
}

/// The client of a call.
#[derive(Default)]
pub struct Caller<'a> {
    pub user: Option<&'a str>,
    /// The common name of its certificate.
    pub certificate: Option<&'a str>,
    pub address: Option<&'a dyn Display>,
}

/// The result of a call.
pub enum Ending<'a> {
    /// None yet.
    Started,
    Succeeded(Outcome<'a>),
    Failed {
        code: Code,
        /// Empty if the text could quote the request.
        error: &'a str,
        /// The change may have been applied, or may still be.
        may_have_effect: bool,
    },
}

/// The parts of a response that a line has. A number is 0 if the response has none.
#[derive(Default)]
pub struct Outcome<'a> {
    pub revision: i64,
    /// The index of the entry, for a line that every member writes.
    pub index: u64,
    /// The number of keys that the only operation has deleted.
    pub deleted: Option<i64>,
    pub txn: Option<&'a pb::TxnResponse>,
    /// The lease that was granted.
    pub lease: i64,
    /// The member that was added.
    pub member: u64,
}

/// The lines of one event.
struct Lines {
    text: String,
    /// The length of the fields before the operations, which every line repeats.
    head_bytes: usize,
    /// Where the operations of the present line begin; `None` before the first.
    operations_start: Option<usize>,
    count: u64,
}

impl Event<'_> {
    /// Returns the lines, and their number.
    pub(crate) fn lines(&self, member: &str, time: Timestamp) -> (String, u64) {
        let mut text = String::with_capacity(512);
        text.push_str("{\"time\":\"");
        // Here and below: a `String` accepts every write.
        let _ = TIME.print_timestamp(&time, &mut text);
        text.push('"');
        push_text(&mut text, "member", member);
        push_number(&mut text, "id", self.id);
        push_text(&mut text, "method", self.method);
        self.caller.write(&mut text);
        self.ending.write(&mut text, self.subject);
        for (name, value) in &self.subject.details {
            push_text(&mut text, name, value);
        }
        let mut lines = Lines { head_bytes: text.len(), text, operations_start: None, count: 1 };
        match &self.ending {
            Ending::Succeeded(outcome) => lines.add_executed(&self.subject.steps, outcome),
            _ => lines.add_requested(&self.subject.steps),
        }
        lines.text.push_str(if lines.operations_start.is_some() { "]}\n" } else { "}\n" });
        (lines.text, lines.count)
    }
}

impl Caller<'_> {
    fn write(&self, text: &mut String) {
        if let Some(user) = self.user {
            push_text(text, "user", user);
        }
        if let Some(certificate) = self.certificate {
            push_text(text, "certificate", certificate);
        }
        if let Some(address) = self.address {
            let _ = write!(text, ",\"address\":\"{address}\"");
        }
    }
}

impl Ending<'_> {
    fn write(&self, text: &mut String, subject: &Subject) {
        let mut lease = subject.lease;
        let is_in_doubt = match self {
            Self::Started => {
                push_text(text, "result", "Started");
                subject.is_change()
            }
            Self::Succeeded(outcome) => {
                push_text(text, "result", Code::OK.name());
                outcome.write(text);
                if outcome.lease != 0 {
                    lease = outcome.lease;
                }
                false
            }
            Self::Failed { code, error, may_have_effect } => {
                push_text(text, "result", code.name());
                if !error.is_empty() {
                    push_text(text, "error", error);
                }
                *may_have_effect
            }
        };
        if is_in_doubt {
            push_text(text, "effect", "unknown");
        }
        push_lease(text, lease);
    }
}

impl Outcome<'_> {
    fn write(&self, text: &mut String) {
        if self.revision != 0 {
            push_number(text, "revision", self.revision);
        }
        if self.index != 0 {
            push_number(text, "index", self.index);
        }
        if let Some(txn) = self.txn {
            push_number(text, "succeeded", txn.succeeded);
        }
        if self.member != 0 {
            let _ = write!(text, ",\"target_member\":\"{:x}\"", self.member);
        }
    }
}

impl Lines {
    /// Adds the operations of all branches.
    fn add_requested(&mut self, steps: &[Step]) {
        for step in steps {
            match step {
                Step::Operation(operation) => self.add(operation, None),
                Step::Txn { success, failure } => {
                    self.add_requested(success);
                    self.add_requested(failure);
                }
            }
        }
    }

    fn add_executed(&mut self, steps: &[Step], outcome: &Outcome<'_>) {
        for step in steps {
            match step {
                Step::Operation(operation) => self.add(operation, outcome.deleted),
                Step::Txn { .. } => self.add_txn(step, outcome.txn),
            }
        }
    }

    /// Adds the operations of the branch that ran. Each of them has a response, in the same order;
    /// the comparisons of a nested transaction have none.
    fn add_txn(&mut self, txn: &Step, response: Option<&pb::TxnResponse>) {
        let (Step::Txn { success, failure }, Some(response)) = (txn, response) else {
            return self.add_requested(std::slice::from_ref(txn));
        };
        let mut responses = response.responses.iter().filter_map(|item| item.response.as_ref());
        for step in if response.succeeded { success } else { failure } {
            match step {
                Step::Operation(compare) if compare.verb == Verb::Compare => {
                    self.add(compare, None)
                }
                Step::Operation(operation) => match responses.next() {
                    Some(Response::ResponseDeleteRange(done)) => {
                        self.add(operation, Some(done.deleted))
                    }
                    _ => self.add(operation, None),
                },
                Step::Txn { .. } => match responses.next() {
                    Some(Response::ResponseTxn(nested)) => self.add_txn(step, Some(nested)),
                    _ => self.add_txn(step, None),
                },
            }
        }
    }

    fn add(&mut self, operation: &Operation, deleted: Option<i64>) {
        let text = &mut self.text;
        match self.operations_start {
            Some(start) if text.len() - start < OPERATIONS_BYTES_MAX => text.push(','),
            start => {
                if start.is_some() {
                    text.push_str("]}\n");
                    text.extend_from_within(..self.head_bytes);
                    self.count += 1;
                    push_number(text, "part", self.count);
                }
                text.push_str(",\"ops\":[");
                self.operations_start = Some(text.len());
            }
        }
        text.push_str("{\"op\":\"");
        text.push_str(operation.verb.name());
        text.push('"');
        let mut is_cut = push_key(text, "key", &operation.key);
        if !operation.end.is_empty() {
            is_cut |= push_key(text, "range_end", &operation.end);
        }
        if is_cut {
            push_number(text, "cut", true);
        }
        push_lease(text, operation.lease);
        if let Some(deleted) = deleted {
            push_number(text, "deleted", deleted);
        }
        text.push('}');
    }
}

/// In etcdctl's form. As a number, it would be rounded by many readers of JSON.
fn push_lease(text: &mut String, lease: i64) {
    if lease != 0 {
        let _ = write!(text, ",\"lease\":\"{lease:016x}\"");
    }
}

/// For numbers and booleans, which need no quotes.
fn push_number(text: &mut String, name: &str, value: impl Display) {
    push_name(text, name);
    let _ = write!(text, "{value}");
}

fn push_text(text: &mut String, name: &str, value: &str) {
    push_name(text, name);
    text.push('"');
    if push_escaped(text, value.as_bytes(), TEXT_BYTES_MAX) {
        text.push_str("...");
    }
    text.push('"');
}

/// Returns whether the key was cut.
fn push_key(text: &mut String, name: &str, key: &[u8]) -> bool {
    push_name(text, name);
    text.push('"');
    let is_cut = push_escaped(text, key, KEY_BYTES_MAX);
    text.push('"');
    is_cut
}

fn push_name(text: &mut String, name: &str) {
    text.push_str(",\"");
    text.push_str(name);
    text.push_str("\":");
}

/// Returns whether bytes were left out.
fn push_escaped(text: &mut String, bytes: &[u8], bytes_max: usize) -> bool {
    let kept = &bytes[..bytes.len().min(bytes_max)];
    let is_plain = |byte: &u8| matches!(byte, b' '..=b'~') && !matches!(byte, b'"' | b'\\');
    match str::from_utf8(kept) {
        Ok(plain) if kept.iter().all(is_plain) => text.push_str(plain),
        _ => {
            // No control character is left after this, so JSON needs only two more escapes.
            for char in readable::escape(kept).chars() {
                if matches!(char, '"' | '\\') {
                    text.push('\\');
                }
                text.push(char);
            }
        }
    }
    kept.len() < bytes.len()
}

#[cfg(test)]
mod tests {
    use api::etcdserverpb::request_op::Request;
    use bytes::Bytes;
    use serde_json::{Value, json};

    use super::*;
    use crate::subjects;

    fn lines(subject: &Subject, ending: Ending<'_>) -> Vec<Value> {
        let long = "\0".repeat(100_000);
        let caller = Caller { user: Some(&long), certificate: Some(&long), address: None };
        let event = Event { id: 7, method: "Txn", caller, subject, ending };
        let (text, count) = event.lines("m", Timestamp::UNIX_EPOCH);
        assert_eq!(text.lines().count() as u64, count);
        assert!(text.lines().all(|line| line.len() < 128 << 10));
        text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    }

    #[test]
    fn a_result_has_only_the_branches_that_ran() {
        let request = |request| pb::RequestOp { request: Some(request) };
        let delete = |key: &'static str| {
            let delete = pb::DeleteRangeRequest { key: key.into(), ..Default::default() };
            request(Request::RequestDeleteRange(delete))
        };
        let nested = pb::TxnRequest {
            compare: vec![pb::Compare { key: "c".into(), ..Default::default() }],
            success: vec![delete("not")],
            failure: vec![delete("inner")],
        };
        let success = vec![request(Request::RequestTxn(nested)), delete("outer")];
        let txn = pb::TxnRequest { success, failure: vec![delete("never")], ..Default::default() };
        let item = |response| pb::ResponseOp { response: Some(response) };
        let deleted = |deleted| {
            let response = pb::DeleteRangeResponse { deleted, ..Default::default() };
            item(Response::ResponseDeleteRange(response))
        };
        let inner = pb::TxnResponse { responses: vec![deleted(1)], ..Default::default() };
        let responses = vec![item(Response::ResponseTxn(inner)), deleted(0)];
        let response = pb::TxnResponse { succeeded: true, responses, header: None };

        let outcome = Outcome { txn: Some(&response), ..Outcome::default() };
        let ended = lines(&subjects::txn(&txn), Ending::Succeeded(outcome));
        let expected = json!([
            {"op": "compare", "key": "c"},
            {"op": "delete", "key": "inner", "deleted": 1},
            {"op": "delete", "key": "outer", "deleted": 0},
        ]);
        assert_eq!(ended[0]["ops"], expected);
        assert_eq!(ended[0]["time"], "1970-01-01T00:00:00.000000Z");
        let started = lines(&subjects::txn(&txn), Ending::Started);
        assert_eq!(started[0]["ops"].as_array().unwrap().len(), 5);
        assert_eq!(started[0]["effect"], "unknown");
    }

    #[test]
    fn every_key_can_be_read_back_from_lines_of_limited_length() {
        let mut keys: Vec<Bytes> = (0..=255).map(|byte| vec![byte, b'"', byte].into()).collect();
        keys.extend((0..5000).map(|number| Bytes::from(format!("é\\x41\u{202e}\n/{number}"))));
        keys.extend([vec![0xff; KEY_BYTES_MAX].into(), vec![0xfe; 1 << 20].into()]);
        let lines = lines(&subjects::deletion(&keys), Ending::Started);
        assert_eq!(lines.last().unwrap()["part"], lines.len());
        let operations: Vec<_> =
            lines.iter().flat_map(|line| line["ops"].as_array().unwrap()).collect();
        assert_eq!(operations.len(), keys.len());
        for (operation, key) in operations.into_iter().zip(&keys) {
            let read = readable::unescape(operation["key"].as_str().unwrap());
            assert_eq!(read, key[..key.len().min(KEY_BYTES_MAX)]);
            assert_eq!(operation["cut"] == true, key.len() > KEY_BYTES_MAX);
        }
    }
}
