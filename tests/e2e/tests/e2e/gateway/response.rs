//! A response as a client reads it, and the parts of it that may differ between two members.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use super::wire::Part;

/// The headers that clients read.
const HEADERS: &[&str] = &[
    "access-control-allow-credentials",
    "access-control-allow-headers",
    "access-control-allow-methods",
    "access-control-allow-origin",
    "allow",
    "content-encoding",
    "content-type",
    "location",
    "www-authenticate",
];

/// How the errors of Go's parsers begin. Only their code must be equal.
const PARSER_ERRORS: &[&str] =
    &["proto:", "invalid character", "unexpected EOF", "invalid binary header"];

/// What has arrived so far.
#[derive(Default, Clone)]
pub(super) struct Response {
    /// 0 until the head has arrived.
    pub status: u16,
    pub headers: Vec<String>,
    pub is_chunked: bool,
    pub body: Vec<u8>,
    pub has_ended: bool,
    error: Option<String>,
}

impl Response {
    pub(super) fn add(&mut self, part: Part) {
        match part {
            Part::Head(head) => {
                self.status = head.status.as_u16();
                self.is_chunked = head.headers.contains_key("transfer-encoding");
                for name in HEADERS {
                    for value in head.headers.get_all(*name) {
                        let value = value.as_bytes().escape_ascii();
                        self.headers.push(format!("{name}: {value}"));
                    }
                }
            }
            Part::Data(data) => self.body.extend_from_slice(&data),
            Part::End(error) => {
                self.has_ended = true;
                self.error = error;
            }
        }
    }

    /// The complete lines of the body: JSON values, or else their text.
    pub(super) fn lines(&self) -> Vec<Value> {
        let lines = self.body.split_inclusive(|byte| *byte == b'\n');
        let lines = lines.filter(|line| self.has_ended || line.ends_with(b"\n"));
        let text = |line| Value::from(String::from_utf8_lossy(line));
        lines.map(|line| serde_json::from_slice(line).unwrap_or_else(|_| text(line))).collect()
    }

    /// The first line of the body.
    pub(super) fn json(&self) -> Value {
        self.lines().into_iter().next().unwrap_or_default()
    }

    /// The text of an error, also of one that ends a stream.
    pub(super) fn message(&self) -> String {
        let last = self.lines().pop().unwrap_or_default();
        let message = &last.get("error").unwrap_or(&last)["message"];
        message.as_str().unwrap_or_default().to_owned()
    }

    /// Whether this is etcd's response to a request that it cannot parse.
    pub(super) fn is_parser_error(&self) -> bool {
        self.status == 400 && {
            let message = self.message();
            PARSER_ERRORS.iter().any(|text| message.starts_with(text))
        }
    }

    /// Everything that must be equal in the responses of two members to a request for `path`.
    pub(super) fn comparable(&self, path: &str, without_message: bool) -> Value {
        let mut lines = self.lines();
        for line in &mut lines {
            let member = line["header"]["member_id"].as_str();
            let member = member.and_then(|id| id.parse().ok());
            mask(line, path, member);
            // An error of the method must not pass for one of the parser.
            if without_message && !self.message().starts_with("etcdserver:") {
                line.get_mut("message").map(keep_type);
            }
        }
        match path {
            // The files have different sizes, and may fit into one message.
            "/v3/maintenance/snapshot" => {
                lines.retain(|line| line["result"]["remaining_bytes"] != "<number as text>");
            }
            // Only the responses of one watch have an order. The ID -1 is that of progress
            // notifications and of rejected requests.
            "/v3/watch" => lines.sort_by_key(|line| {
                let id = &line["result"]["watch_id"];
                let is_rejected = id == "-1" && line["result"]["created"] == true;
                (line.get("result").is_none(), id.to_string(), is_rejected)
            }),
            _ => {}
        }
        // Clients of streams read chunk by chunk.
        let is_stream = lines.iter().any(|line| line.get("result").is_some());
        json!({
            "status": self.status,
            "headers": self.headers,
            "chunked": is_stream && self.is_chunked,
            "body": lines,
            "ends with a newline": self.body.ends_with(b"\n"),
            "ended": self.has_ended,
            "error": self.error,
        })
    }
}

/// Whether a member has chosen this lease ID: such an ID begins with the end of the member's ID.
pub(super) fn is_chosen_by(member: u64, lease: u64) -> bool {
    lease >> 48 == member & 0x7fff
}

/// Replaces sizes, times, tokens and chosen IDs by their types, and sorts the lists without an order.
fn mask(value: &mut Value, path: &str, member: Option<u64>) {
    let is_chosen = |digits: &str, radix| {
        let lease = u64::from_str_radix(digits, radix).ok();
        member.zip(lease).is_some_and(|(member, lease)| is_chosen_by(member, lease))
    };
    let is_learner = value["isLearner"] == true;
    let fields = match value {
        Value::Array(all) => return all.iter_mut().for_each(|element| mask(element, path, member)),
        Value::Object(fields) => fields,
        _ => return,
    };
    // Only Quorate shows the lease in a range with `keys_only`.
    if fields.contains_key("create_revision")
        && !fields.contains_key("value")
        && path.contains("/kv/")
    {
        fields.remove("lease");
    }
    for (name, value) in fields {
        mask(value, path, member);
        let text = value.as_str().unwrap_or_default();
        let differs = match name.as_str() {
            "dbSize" | "dbSizeInUse" | "raftIndex" | "raftAppliedIndex" => true,
            "blob" | "hash" | "remaining_bytes" | "token" => true,
            "TTL" => path.ends_with("/timetolive") && text != "-1",
            // The ID of a new member depends on the time.
            "ID" | "lease" => is_learner || is_chosen(text, 10),
            "key" => STANDARD.decode(text).is_ok_and(|key| {
                let key = String::from_utf8_lossy(&key);
                key.rsplit_once('/').is_some_and(|(_, lease)| is_chosen(lease, 16))
            }),
            _ => false,
        };
        if differs {
            keep_type(value);
        }
        if let ("alarms" | "keys" | "leases" | "members", Value::Array(all)) =
            (name.as_str(), value)
        {
            all.sort_by_key(Value::to_string);
        }
    }
}

fn keep_type(value: &mut Value) {
    *value = Value::from(match &*value {
        Value::Number(_) => "<number>",
        Value::String(text) if text.parse::<u64>().is_ok() => "<number as text>",
        Value::String(text) if !text.is_empty() => "<text>",
        _ => return,
    });
}
