//! Whether clients of etcd's v2 API have keys. Those exist only in the v2 store of a snapshot and in the
//! log, so the next snapshot of this program drops them.

use std::collections::BTreeMap;

use api::etcdserverpb::{InternalRaftRequest, RequestV2};
use prost::Message as _;
use raftpb::{Entry, EntryType, Snapshot};

use crate::{Membership, Version, v2store};

/// From this cluster version on, etcd 3.5 does not start, and no program serves the keys.
const UNREADABLE_FROM: Version = Version::new(3, 6);

/// The names on the top level of the keys, each with whether it may be a directory.
///
/// The store is not simulated: a write that can create a key counts even if it may have failed or
/// expired, and a deletion only if it cannot have failed. So no key is overlooked.
#[derive(Clone, Debug, Default)]
pub struct V2Keys(pub(crate) BTreeMap<String, bool>);

impl V2Keys {
    /// The keys after a snapshot and these entries. `stored` is the membership of their database.
    #[must_use]
    pub fn after(stored: &Membership, snapshot: &Snapshot, entries: &[Entry]) -> V2Keys {
        if stored.version().is_some_and(|version| *version >= UNREADABLE_FROM) {
            return V2Keys::default();
        }
        let mut keys = v2store::decode(&snapshot.data).map(|store| store.keys).unwrap_or_default();
        for entry in entries {
            keys.apply_entry(entry);
        }
        keys
    }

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
            Ok(InternalRaftRequest { cluster_version_set: Some(set), .. }) => {
                return self.set_version(&set.ver);
            }
            Ok(request) => request.v2,
            Err(_) => RequestV2::decode(entry.data.clone()).ok(),
        };
        if let Some(request) = request {
            self.apply(&request);
        }
    }

    fn set_version(&mut self, version: &str) {
        if version.parse::<Version>().is_ok_and(|version| version >= UNREADABLE_FROM) {
            self.0.clear();
        }
    }

    /// Keys of clients are below `/1`. `POST` creates a key in the directory that it names.
    fn apply(&mut self, request: &RequestV2) {
        if request.method == "PUT" && request.path == "/0/version" {
            return self.set_version(&request.val);
        }
        let Some(key) = request.path.strip_prefix("/1") else { return };
        let (name, below) = match key.strip_prefix('/') {
            Some(key) => key.split_once('/').unwrap_or((key, "")),
            None if key.is_empty() && request.method == "POST" => ("", ""),
            None => return,
        };
        let is_unconditional = request.prev_value.is_empty() && request.prev_index == 0;
        match request.method.as_str() {
            // An update or a comparison needs the key, so it creates none.
            "PUT" if request.prev_exist.unwrap_or(!is_unconditional) => {}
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
            ("PUT /1/a if, PUT /1/a exists", false),
            ("PUT /1/a absent", true),
            ("PUT /1/a if absent", true),
            ("PUT /1/a, PUT /0/version 3.5.0", true),
            ("PUT /1/a, PUT /0/version 3.6.0", false),
        ] {
            let mut keys = V2Keys::default();
            for words in requests.split(", ") {
                let words: Vec<&str> = words.split(' ').collect();
                keys.apply(&RequestV2 {
                    method: words[0].to_owned(),
                    path: words[1].to_owned(),
                    recursive: words.contains(&"recursive"),
                    prev_index: words.contains(&"if").into(),
                    prev_exist: [("exists", true), ("absent", false)]
                        .into_iter()
                        .find_map(|(word, exists)| words.contains(&word).then_some(exists)),
                    val: words[words.len() - 1].to_owned(),
                    ..RequestV2::default()
                });
            }
            assert_eq!(!keys.is_empty(), remains, "{requests}");
        }
    }

    #[test]
    fn no_key_remains_after_the_entry_that_raises_the_cluster_version() {
        for (version, remains) in [("3.5.0", true), ("3.6.0", false), ("3.7.0", false)] {
            let set = api::membershippb::ClusterVersionSetRequest { ver: version.to_owned() };
            let request =
                InternalRaftRequest { cluster_version_set: Some(set), ..Default::default() };
            let mut keys = V2Keys([("a".to_owned(), false)].into());
            keys.apply_entry(&Entry { data: request.encode_to_vec().into(), ..Entry::default() });
            assert_eq!(!keys.is_empty(), remains, "{version}");
        }
    }
}
