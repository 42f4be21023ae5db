//! Whether clients of etcd's v2 API have keys. Those exist only in the v2 store of a snapshot and in the
//! log, so the next snapshot of this program drops them.

use std::collections::BTreeMap;

use api::etcdserverpb::{InternalRaftRequest, RequestV2};
use prost::Message as _;
use raftpb::{Entry, EntryType};

/// The names on the top level of the keys, each with whether it may be a directory.
///
/// The store is not simulated: a write counts even if it may have failed or expired, and a deletion only
/// if it cannot have failed. So no key is overlooked.
#[derive(Clone, Debug, Default)]
pub struct V2Keys(pub(crate) BTreeMap<String, bool>);

impl V2Keys {
    /// Whether there is certainly no key.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Follows the next entry of the log, of any kind.
    pub fn apply_entry(&mut self, entry: &Entry) {
        if entry.entry_type() != EntryType::EntryNormal {
            return;
        }
        let request = match InternalRaftRequest::decode(entry.data.clone()) {
            Ok(request) => request.v2,
            Err(_) => RequestV2::decode(entry.data.clone()).ok(),
        };
        if let Some(request) = request {
            self.apply(&request);
        }
    }

    /// Keys of clients are below `/1`. `POST` creates a key in the directory that it names.
    pub(crate) fn apply(&mut self, request: &RequestV2) {
        let Some(key) = request.path.strip_prefix("/1") else { return };
        let (name, below) = match key.strip_prefix('/') {
            Some(key) => key.split_once('/').unwrap_or((key, "")),
            None if key.is_empty() && request.method == "POST" => ("", ""),
            None => return,
        };
        let is_unconditional = request.prev_value.is_empty() && request.prev_index == 0;
        match request.method.as_str() {
            "PUT" | "POST" => {
                let is_directory = request.dir || request.method == "POST" || !below.is_empty();
                *self.0.entry(name.to_owned()).or_default() |= is_directory;
            }
            "DELETE"
                if below.is_empty()
                    && is_unconditional
                    && (request.recursive || self.0.get(name) == Some(&false)) =>
            {
                self.0.remove(name);
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_gone_only_after_a_deletion_that_cannot_have_failed() {
        for (requests, remains) in [
            ("PUT /0/version, QGET /1/a, PUT /2/users/root", false),
            ("PUT /1/a", true),
            ("POST /1", true),
            ("PUT /1/a, DELETE /1/a", false),
            ("PUT /1/a, DELETE /1/a if", true),
            ("PUT /1/a, PUT /1/b, DELETE /1/a", true),
            ("PUT /1/a/b, DELETE /1/a", true),
            ("POST /1/a, DELETE /1/a", true),
            ("PUT /1/a/b, DELETE /1/a/b recursive", true),
            ("PUT /1/a/b, DELETE /1/a recursive", false),
            ("PUT /1/a, DELETE /1/a, PUT /1/a", true),
        ] {
            let mut keys = V2Keys::default();
            for words in requests.split(", ") {
                let words: Vec<&str> = words.split(' ').collect();
                keys.apply(&RequestV2 {
                    method: words[0].to_owned(),
                    path: words[1].to_owned(),
                    recursive: words.contains(&"recursive"),
                    prev_index: words.contains(&"if").into(),
                    ..RequestV2::default()
                });
            }
            assert_eq!(!keys.is_empty(), remains, "{requests}");
        }
    }
}
