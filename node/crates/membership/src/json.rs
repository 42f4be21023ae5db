//! JSON in exactly the format of Go's `encoding/json`.
//!
//! etcd stores members as JSON, both in conf changes and in the database. Go escapes `<`, `>`, `&`
//! and the two Unicode line separators, writes fields in the order of the struct, and a nil slice
//! as `null`. Decoding accepts what Go accepts: the case of keys is ignored, unknown keys are
//! skipped, and `null` leaves the zero value.

use raftpb::ConfState;
use raftpb::conf::{LEARNERS_MAX_KEY, Member, go_json};
use serde::Serialize;
use serde_json::Value;

use crate::{DowngradeInfo, Error, MemberId};

/// Maximum length of a document. A member with its URLs takes a few hundred bytes, so this is more
/// than the member list of any real cluster.
pub(crate) const JSON_BYTES_MAX: usize = 1 << 20;

/// Encodes the body of `GET /members`: an array in the given order, and a line feed.
#[must_use]
pub fn encode_member_list<'a>(members: impl IntoIterator<Item = &'a Member>) -> String {
    let members: Vec<&Member> = members.into_iter().collect();
    if members.is_empty() {
        // In Go, a slice without elements is nil here.
        "null\n".to_owned()
    } else {
        go_json(&members) + "\n"
    }
}

/// Encodes a member's peer URLs and whether it is a learner, as in the v2 store.
#[must_use]
pub(crate) fn encode_raft_attributes(member: &Member) -> String {
    #[derive(Serialize)]
    struct RaftAttributes<'a> {
        #[serde(rename = "peerURLs")]
        peer_urls: Option<&'a Vec<String>>,
        #[serde(rename = "isLearner", skip_serializing_if = "std::ops::Not::not")]
        is_learner: bool,
    }
    go_json(&RaftAttributes {
        peer_urls: Some(&member.peer_urls).filter(|urls| !urls.is_empty()),
        is_learner: member.is_learner,
    })
}

/// Encodes a member's name and client URLs, as in the v2 store and in the publish request of etcd
/// 3.5.
#[must_use]
pub(crate) fn encode_attributes(member: &Member) -> String {
    #[derive(Serialize)]
    struct Attributes<'a> {
        #[serde(skip_serializing_if = "str::is_empty")]
        name: &'a str,
        #[serde(rename = "clientURLs", skip_serializing_if = "<[String]>::is_empty")]
        client_urls: &'a [String],
    }
    go_json(&Attributes { name: &member.name, client_urls: &member.client_urls })
}

/// Encodes the value of `meta/confState`. `auto_leave` is always written, because raft always sets
/// it.
#[must_use]
pub(crate) fn encode_conf_state(state: &ConfState) -> String {
    #[derive(Serialize)]
    struct Fields<'a> {
        #[serde(skip_serializing_if = "<[u64]>::is_empty")]
        voters: &'a [u64],
        #[serde(skip_serializing_if = "<[u64]>::is_empty")]
        learners: &'a [u64],
        #[serde(skip_serializing_if = "<[u64]>::is_empty")]
        voters_outgoing: &'a [u64],
        #[serde(skip_serializing_if = "<[u64]>::is_empty")]
        learners_next: &'a [u64],
        auto_leave: bool,
    }
    go_json(&Fields {
        voters: &state.voters,
        learners: &state.learners,
        voters_outgoing: &state.voters_outgoing,
        learners_next: &state.learners_next,
        auto_leave: state.auto_leave,
    })
}

/// Encodes the value of `cluster/downgrade`.
#[must_use]
pub(crate) fn encode_downgrade(info: &DowngradeInfo) -> String {
    #[derive(Serialize)]
    struct Fields<'a> {
        #[serde(rename = "target-version")]
        target_version: &'a str,
        enabled: bool,
    }
    go_json(&Fields { target_version: &info.target_version, enabled: info.enabled })
}

/// Decodes a member; missing fields are zero.
///
/// # Errors
/// [`Error::BadJson`].
pub(crate) fn decode_member(bytes: &[u8]) -> Result<Member, Error> {
    member_of(&parse("member", bytes)?, "member")
}

/// The context of a conf change that adds a member.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Context {
    pub member: Member,
    /// Whether the change promotes an existing learner.
    pub is_promote: bool,
    /// The maximum number of learners allowed by the leader that proposed the change; `None` if it
    /// runs etcd.
    pub learners_max: Option<usize>,
}

/// Decodes the context of a conf change that adds a member.
///
/// # Errors
/// [`Error::BadJson`].
pub(crate) fn decode_context(bytes: &[u8]) -> Result<Context, Error> {
    let value = parse("conf change context", bytes)?;
    let learners_max = value.get(LEARNERS_MAX_KEY).and_then(Value::as_u64);
    Ok(Context {
        member: member_of(&value, "conf change context")?,
        is_promote: boolean(&value, "isPromote", "conf change context")?,
        learners_max: learners_max.and_then(|max| usize::try_from(max).ok()),
    })
}

/// Decodes the body of another member's `GET /members`.
///
/// # Errors
/// [`Error::BadJson`].
pub fn decode_member_list(bytes: &[u8]) -> Result<Vec<Member>, Error> {
    match parse("member list", bytes)? {
        Value::Null => Ok(Vec::new()),
        Value::Array(values) => {
            values.iter().map(|value| member_of(value, "member list")).collect()
        }
        _ => Err(bad("member list", "not an array")),
    }
}

/// Decodes name and client URLs as published by etcd 3.5.
///
/// # Errors
/// [`Error::BadJson`].
pub fn decode_attributes(bytes: &[u8]) -> Result<(String, Vec<String>), Error> {
    let value = parse("member attributes", bytes)?;
    Ok((
        string(&value, "name", "member attributes")?,
        strings(&value, "clientURLs", "member attributes")?,
    ))
}

/// Decodes the value of `cluster/downgrade`.
///
/// # Errors
/// [`Error::BadJson`].
pub(crate) fn decode_downgrade(bytes: &[u8]) -> Result<DowngradeInfo, Error> {
    let value = parse("downgrade info", bytes)?;
    Ok(DowngradeInfo {
        target_version: string(&value, "target-version", "downgrade info")?,
        enabled: boolean(&value, "enabled", "downgrade info")?,
    })
}

/// Decodes the value of `meta/confState`.
///
/// # Errors
/// [`Error::BadJson`].
pub(crate) fn decode_conf_state(bytes: &[u8]) -> Result<ConfState, Error> {
    const WHAT: &str = "conf state";
    let value = parse(WHAT, bytes)?;
    let ids = |name: &str| match field(&value, name) {
        None | Some(Value::Null) => Ok(Vec::new()),
        Some(Value::Array(ids)) => ids
            .iter()
            .map(|id| id.as_u64().ok_or_else(|| bad(WHAT, "an ID is not a number")))
            .collect(),
        Some(_) => Err(bad(WHAT, "the IDs are not an array")),
    };
    Ok(ConfState {
        voters: ids("voters")?,
        learners: ids("learners")?,
        voters_outgoing: ids("voters_outgoing")?,
        learners_next: ids("learners_next")?,
        auto_leave: boolean(&value, "auto_leave", WHAT)?,
    })
}

fn member_of(value: &Value, what: &'static str) -> Result<Member, Error> {
    if !value.is_object() && !value.is_null() {
        return Err(bad(what, "not an object"));
    }
    let id = match field(value, "id") {
        None | Some(Value::Null) => 0,
        Some(id) => id.as_u64().ok_or_else(|| bad(what, "id is not a number"))?,
    };
    Ok(Member {
        id: MemberId(id),
        peer_urls: strings(value, "peerURLs", what)?,
        is_learner: boolean(value, "isLearner", what)?,
        name: string(value, "name", what)?,
        client_urls: strings(value, "clientURLs", what)?,
    })
}

fn parse(what: &'static str, bytes: &[u8]) -> Result<Value, Error> {
    if bytes.len() > JSON_BYTES_MAX {
        return Err(bad(what, "longer than 1 MiB"));
    }
    // Like Go, replace invalid UTF-8 in strings.
    let value: Value = serde_json::from_str(&String::from_utf8_lossy(bytes))
        .map_err(|error| Error::BadJson { what, reason: error.to_string() })?;
    Ok(value)
}

fn bad(what: &'static str, reason: &str) -> Error {
    Error::BadJson { what, reason: reason.to_owned() }
}

fn field<'a>(value: &'a Value, name: &str) -> Option<&'a Value> {
    let object = value.as_object()?;
    object.get(name).or_else(|| {
        object.iter().find(|(key, _)| key.eq_ignore_ascii_case(name)).map(|(_, value)| value)
    })
}

fn string(value: &Value, name: &str, what: &'static str) -> Result<String, Error> {
    match field(value, name) {
        None | Some(Value::Null) => Ok(String::new()),
        Some(Value::String(text)) => Ok(text.clone()),
        Some(_) => Err(bad(what, &format!("{name} is not a string"))),
    }
}

fn boolean(value: &Value, name: &str, what: &'static str) -> Result<bool, Error> {
    match field(value, name) {
        None | Some(Value::Null) => Ok(false),
        Some(Value::Bool(flag)) => Ok(*flag),
        Some(_) => Err(bad(what, &format!("{name} is not a boolean"))),
    }
}

fn strings(value: &Value, name: &str, what: &'static str) -> Result<Vec<String>, Error> {
    match field(value, name) {
        None | Some(Value::Null) => Ok(Vec::new()),
        Some(Value::Array(texts)) => texts
            .iter()
            .map(|text| match text {
                Value::String(text) => Ok(text.clone()),
                Value::Null => Ok(String::new()),
                _ => Err(bad(what, &format!("{name} contains a value that is not a string"))),
            })
            .collect(),
        Some(_) => Err(bad(what, &format!("{name} is not an array"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member() -> Member {
        Member {
            id: MemberId(10_501_334_649_042_878_790),
            peer_urls: vec!["http://127.0.0.1:2380".to_owned()],
            is_learner: true,
            name: "a<b".to_owned(),
            client_urls: vec!["http://127.0.0.1:2379".to_owned()],
        }
    }

    #[test]
    fn members_survive_encoding_and_decoding() {
        let text = member().to_json();
        assert_eq!(decode_member(text.as_bytes()).expect("valid"), member());
        let list = encode_member_list([&member(), &member()]);
        assert_eq!(list, format!("[{text},{text}]\n"));
        assert_eq!(decode_member_list(list.as_bytes()).expect("valid"), [member(), member()]);
        assert_eq!(encode_member_list([]), "null\n");
        assert_eq!(decode_member_list(b"null\n").expect("no member"), []);

        let attributes = encode_attributes(&member());
        assert_eq!(attributes, r#"{"name":"a\u003cb","clientURLs":["http://127.0.0.1:2379"]}"#);
        assert_eq!(
            decode_attributes(attributes.as_bytes()).expect("valid"),
            (member().name, member().client_urls)
        );
        assert_eq!(
            encode_raft_attributes(&member()),
            r#"{"peerURLs":["http://127.0.0.1:2380"],"isLearner":true}"#
        );
        assert_eq!(encode_raft_attributes(&Member::default()), r#"{"peerURLs":null}"#);
    }

    #[test]
    fn decoding_accepts_what_go_accepts() {
        let read =
            decode_member(br#" {"ID":3,"PEERurls":["x",null],"more":{"a":[1]},"isLearner":null} "#);
        let read = read.expect("case, unknown keys and nulls are accepted");
        assert_eq!(read.id, MemberId(3));
        assert_eq!(read.peer_urls, ["x", ""]);
        for text in [
            &b""[..],
            b"{",
            b"[]x",
            br#"{"id":-1}"#,
            br#"{"id":"3"}"#,
            br#"{"id":1.5}"#,
            br#"{"peerURLs":"x"}"#,
        ] {
            assert!(decode_member(text).is_err(), "{}", String::from_utf8_lossy(text));
        }
    }

    #[test]
    fn conf_state_and_downgrade_survive_encoding_and_decoding() {
        let state =
            ConfState { voters: vec![1, u64::MAX], learners: vec![3], ..ConfState::default() };
        let text = encode_conf_state(&state);
        assert_eq!(
            text,
            r#"{"voters":[1,18446744073709551615],"learners":[3],"auto_leave":false}"#
        );
        assert_eq!(decode_conf_state(text.as_bytes()).expect("valid"), state);
        let info = DowngradeInfo { target_version: "3.6.0".to_owned(), enabled: true };
        let text = encode_downgrade(&info);
        assert_eq!(text, r#"{"target-version":"3.6.0","enabled":true}"#);
        assert_eq!(decode_downgrade(text.as_bytes()).expect("valid"), info);
    }
}
