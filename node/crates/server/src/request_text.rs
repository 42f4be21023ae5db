//! Requests as etcd logs them, in protobuf's text format.
//!
//! A text contains keys, but only the sizes of values, and neither passwords nor tokens.

use api::etcdserverpb as pb;
use api::etcdserverpb::compare::TargetUnion;
use api::etcdserverpb::request_op::Request;

/// The request in an entry of the raft log. Those that have no key or lease are only named.
pub(crate) fn of_internal(request: &pb::InternalRaftRequest) -> String {
    let mut header = Fields::default();
    if let Some(given) = &request.header {
        header.add("ID", given.id);
        header.bytes("username", given.username.as_bytes());
    }
    let content = if let Some(put) = &request.put {
        format!("put:<{}>", of_put(put))
    } else if let Some(txn) = &request.txn {
        format!("txn:<{}>", of_txn(txn))
    } else if let Some(range) = &request.range {
        format!("range:{{{}}}", of_range(range))
    } else if let Some(delete) = &request.delete_range {
        format!("delete_range:{{{}}}", of_delete(delete))
    } else if let Some(compaction) = &request.compaction {
        format!("compaction:{{revision:{}}}", compaction.revision)
    } else if let Some(grant) = &request.lease_grant {
        format!("lease_grant:<ttl:{}-second id:{:016x}>", grant.ttl, grant.id)
    } else if let Some(revoke) = &request.lease_revoke {
        format!("lease_revoke:<id:{:016x}>", revoke.id)
    } else {
        apply::request_type(request).to_owned()
    };
    format!("header:<{}> {content}", header.0)
}

/// A range.
pub fn of_range(request: &pb::RangeRequest) -> String {
    let mut fields = Fields::default();
    fields.bytes("key", &request.key);
    fields.bytes("range_end", &request.range_end);
    fields.number("limit", request.limit);
    fields.number("revision", request.revision);
    if request.sort_order != 0 {
        fields.add("sort_order", request.sort_order().as_str_name());
    }
    if request.sort_target != 0 {
        fields.add("sort_target", request.sort_target().as_str_name());
    }
    fields.flag("serializable", request.serializable);
    fields.flag("keys_only", request.keys_only);
    fields.flag("count_only", request.count_only);
    fields.number("min_mod_revision", request.min_mod_revision);
    fields.number("max_mod_revision", request.max_mod_revision);
    fields.number("min_create_revision", request.min_create_revision);
    fields.number("max_create_revision", request.max_create_revision);
    fields.0
}

/// A put, with the size of its value.
pub fn of_put(request: &pb::PutRequest) -> String {
    let mut fields = Fields::default();
    fields.bytes("key", &request.key);
    fields.number("value_size", request.value.len() as i64);
    fields.number("lease", request.lease);
    fields.flag("prev_kv", request.prev_kv);
    fields.flag("ignore_value", request.ignore_value);
    fields.flag("ignore_lease", request.ignore_lease);
    fields.0
}

/// A deletion.
pub fn of_delete(request: &pb::DeleteRangeRequest) -> String {
    let mut fields = Fields::default();
    fields.bytes("key", &request.key);
    fields.bytes("range_end", &request.range_end);
    fields.flag("prev_kv", request.prev_kv);
    fields.0
}

/// A transaction, with the sizes of its values.
pub fn of_txn(request: &pb::TxnRequest) -> String {
    let all = |texts: Vec<String>| texts.join(" ");
    format!(
        "compare:<{}> success:<{}> failure:<{}>",
        all(request.compare.iter().map(of_compare).collect()),
        all(request.success.iter().map(of_op).collect()),
        all(request.failure.iter().map(of_op).collect()),
    )
}

fn of_op(op: &pb::RequestOp) -> String {
    match &op.request {
        Some(Request::RequestRange(range)) => format!("request_range:{{{}}}", of_range(range)),
        Some(Request::RequestPut(put)) => format!("request_put:<{}>", of_put(put)),
        Some(Request::RequestDeleteRange(delete)) => {
            format!("request_delete_range:{{{}}}", of_delete(delete))
        }
        Some(Request::RequestTxn(txn)) => format!("request_txn:<{}>", of_txn(txn)),
        None => String::new(),
    }
}

fn of_compare(compare: &pb::Compare) -> String {
    let mut fields = Fields::default();
    if compare.result != 0 {
        fields.add("result", compare.result().as_str_name());
    }
    if compare.target != 0 {
        fields.add("target", compare.target().as_str_name());
    }
    fields.bytes("key", &compare.key);
    match &compare.target_union {
        Some(TargetUnion::Version(version)) => fields.add("version", version),
        Some(TargetUnion::CreateRevision(revision)) => fields.add("create_revision", revision),
        Some(TargetUnion::ModRevision(revision)) => fields.add("mod_revision", revision),
        Some(TargetUnion::Lease(lease)) => fields.add("lease", lease),
        Some(TargetUnion::Value(value)) => fields.number("value_size", value.len() as i64),
        None => {}
    }
    fields.bytes("range_end", &compare.range_end);
    fields.0
}

/// Fields of a message in protobuf's text format, without those that have their default value.
#[derive(Default)]
struct Fields(String);

impl Fields {
    fn add(&mut self, name: &str, value: impl std::fmt::Display) {
        use std::fmt::Write as _;
        let space = if self.0.is_empty() { "" } else { " " };
        let _ = write!(self.0, "{space}{name}:{value}");
    }

    fn bytes(&mut self, name: &str, value: &[u8]) {
        if !value.is_empty() {
            self.add(name, quoted(value));
        }
    }

    fn number(&mut self, name: &str, value: i64) {
        if value != 0 {
            self.add(name, value);
        }
    }

    fn flag(&mut self, name: &str, value: bool) {
        if value {
            self.add(name, value);
        }
    }
}

fn quoted(value: &[u8]) -> String {
    let mut text = String::with_capacity(value.len() + 2);
    text.push('"');
    for byte in value {
        match byte {
            b'"' | b'\\' => text.extend(['\\', *byte as char]),
            b' '..=b'~' => text.push(*byte as char),
            b'\n' => text.push_str("\\n"),
            b'\r' => text.push_str("\\r"),
            b'\t' => text.push_str("\\t"),
            _ => {
                text.push('\\');
                text.extend([6, 3, 0].map(|shift| char::from(b'0' + ((byte >> shift) & 7))));
            }
        }
    }
    text.push('"');
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_login_is_logged_without_its_password_and_token() {
        let request = pb::InternalRaftRequest {
            authenticate: Some(pb::InternalAuthenticateRequest {
                name: "root".into(),
                password: "a secret".into(),
                simple_token: "a secret".into(),
            }),
            ..Default::default()
        };
        assert_eq!(of_internal(&request), "header:<> Authenticate");
    }

    #[test]
    fn a_transaction_is_logged_without_its_values() {
        let put = |key: &str| pb::PutRequest {
            key: key.to_owned().into(),
            value: "a secret".into(),
            ..Default::default()
        };
        let op = |request| pb::RequestOp { request: Some(request) };
        let inner = pb::TxnRequest {
            success: vec![op(Request::RequestPut(put("inner")))],
            ..Default::default()
        };
        let txn = pb::TxnRequest {
            compare: vec![pb::Compare {
                target: pb::compare::CompareTarget::Value as i32,
                key: "a".into(),
                target_union: Some(TargetUnion::Value("a secret".into())),
                ..Default::default()
            }],
            success: vec![op(Request::RequestPut(put("b"))), op(Request::RequestTxn(inner))],
            failure: vec![],
        };
        assert_eq!(
            of_txn(&txn),
            "compare:<target:VALUE key:\"a\" value_size:8> \
             success:<request_put:<key:\"b\" value_size:8> \
             request_txn:<compare:<> success:<request_put:<key:\"inner\" value_size:8>> failure:<>>> \
             failure:<>"
        );
    }

    #[test]
    fn keys_are_escaped_as_one_line_of_ascii() {
        assert_eq!(quoted(b"a\"\\\n\0\xff"), r#""a\"\\\n\000\377""#);
    }
}
