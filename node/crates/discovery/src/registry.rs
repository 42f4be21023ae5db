//! The registrations of one cluster in the discovery service: their keys, order and validity.
//!
//! ```text
//!   /_etcd/registry/TOKEN/_config/size        the number of members, written by the user
//!   /_etcd/registry/TOKEN/members/MEMBER_ID   name=peerURL[,name=peerURL…], written by each member
//! ```
//!
//! If more members register than the cluster has, the first ones in the order of their create
//! revisions belong to it. Each member reads the same keys and so obtains the same list.
//!
//! This module is pure. [`crate::service`] reads and writes the keys.

use std::collections::BTreeMap;

use api::mvccpb::KeyValue;
use raftpb::MemberId;

use crate::{Error, Peer};

const PREFIX: &str = "/_etcd/registry";

/// The keys of one discovery token.
#[derive(Debug)]
pub(crate) struct Keys {
    /// `/_etcd/registry/TOKEN`
    cluster: String,
}

impl Keys {
    /// As in etcd, a token is a relative path: empty parts and `.` are dropped.
    pub(crate) fn new(token: &str) -> Keys {
        let mut cluster = PREFIX.to_owned();
        for part in token.split('/').filter(|part| !part.is_empty() && *part != ".") {
            cluster.push('/');
            cluster.push_str(part);
        }
        Keys { cluster }
    }

    /// The prefix of all keys of the token.
    pub(crate) fn all(&self) -> String {
        format!("{}/", self.cluster)
    }

    pub(crate) fn size(&self) -> String {
        format!("{}/_config/size", self.cluster)
    }

    fn members(&self) -> String {
        format!("{}/members/", self.cluster)
    }

    pub(crate) fn member(&self, id: MemberId) -> String {
        format!("{}{id}", self.members())
    }
}

/// The value of a member's key.
pub(crate) fn registration(name: &str, peer_urls: &[String]) -> String {
    let mut pairs: Vec<String> = peer_urls.iter().map(|url| format!("{name}={url}")).collect();
    pairs.sort();
    pairs.join(",")
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Registration {
    key: String,
    /// `name=peerURL[,name=peerURL…]`
    value: String,
    create_revision: i64,
}

/// The keys that the service stores for one token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Registry {
    size: usize,
    /// In the order of their create revisions.
    registrations: Vec<Registration>,
}

impl Registry {
    /// Reads the keys of a token. Invalid registrations are ignored, as in etcd.
    pub(crate) fn read(keys: &Keys, stored: &[KeyValue]) -> Result<Registry, Error> {
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
        let mut registrations = Vec::new();
        for pair in stored {
            let key = text(&pair.key);
            let value = text(&pair.value);
            if !key.starts_with(&keys.members()) {
                continue;
            }
            if value.contains('=') {
                registrations.push(Registration {
                    key,
                    value,
                    create_revision: pair.create_revision,
                });
            } else {
                tracing::warn!(
                    member_key = key,
                    member_info = value,
                    "invalid peer info returned from discovery service; it is ignored"
                );
            }
        }
        registrations.sort_by_key(|registration| registration.create_revision);
        let size_key = keys.size();
        let size =
            stored.iter().find(|pair| pair.key == size_key.as_bytes()).map(|pair| &pair.value);
        let Some(size) = size else {
            let reason = if registrations.is_empty() {
                "the service does not know this --discovery-token, or it has expired: use the token that was created for this cluster, or create it"
            } else {
                "members have registered with this --discovery-token, but its size was deleted: write it again"
            };
            return Err(Error::service(
                "discovery: size key not found",
                &format!("{reason} with the number of members: `etcdctl put {size_key} 3`"),
            ));
        };
        match std::str::from_utf8(size).map(str::parse::<i64>) {
            Ok(Ok(size)) if size > 0 => {
                Ok(Registry { size: usize::try_from(size).unwrap_or(usize::MAX), registrations })
            }
            _ => Err(Error::service(
                "discovery: size key is bad",
                &format!(
                    "{size_key} is {:?}, expected the number of members: correct it, for example `etcdctl put {size_key} 3`",
                    String::from_utf8_lossy(size)
                ),
            )),
        }
    }

    pub(crate) fn size(&self) -> usize {
        self.size
    }

    /// The number of registered members.
    pub(crate) fn found(&self) -> usize {
        self.registrations.len()
    }

    pub(crate) fn is_complete(&self) -> bool {
        self.registrations.len() >= self.size
    }

    /// The registered value of a member's key.
    pub(crate) fn value(&self, key: &str) -> Option<&str> {
        let registration =
            self.registrations.iter().find(|registration| registration.key == key)?;
        Some(&registration.value)
    }

    /// Checks that the member with this key belongs to the cluster, or can still register.
    pub(crate) fn check_place(&self, key: &str) -> Result<(), Error> {
        if !self.is_complete() || self.chosen().any(|registration| registration.key == key) {
            return Ok(());
        }
        Err(Error::service(
            "discovery: cluster is full",
            &format!(
                "this --discovery-token is for a cluster of {}, and these members have registered: {}. For another cluster, create another token; to join this one, add this member (`etcdctl member add`) and start it without discovery, with --initial-cluster-state=existing",
                self.size,
                self.list()
            ),
        ))
    }

    /// The members of the complete cluster.
    pub(crate) fn peers(&self, keys: &Keys) -> Result<Vec<Peer>, Error> {
        let mut peers: Vec<Peer> = Vec::new();
        // The key of the registration with a name or a URL.
        let mut names: BTreeMap<&str, &str> = BTreeMap::new();
        let mut urls: BTreeMap<&str, &str> = BTreeMap::new();
        let prefix = keys.members();
        for registration in self.chosen() {
            let key = registration.key.as_str();
            for pair in registration.value.split(',').filter(|pair| !pair.is_empty()) {
                let Some((name, url)) = pair.split_once('=') else {
                    return Err(Error::service(
                        "discovery: invalid peer URL",
                        &format!(
                            "{key} is {:?}, expected name=peerURL: delete it (`etcdctl del {key}`) and start that member again",
                            registration.value
                        ),
                    ));
                };
                if let Some(other) = names.insert(name, key).filter(|other| *other != key) {
                    let ids = [other, key].map(|key| key.trim_start_matches(&prefix));
                    return Err(Error::service(
                        "found duplicate peer from discovery service",
                        &format!(
                            "the members {} and {} have both registered with --name={name} ({}): start one of them with another --name, then the other one again",
                            ids[0],
                            ids[1],
                            self.list()
                        ),
                    ));
                }
                if urls.insert(url, key).is_some() {
                    return Err(Error::service(
                        &format!("discovery cluster {} has duplicate url", self.list()),
                        &format!(
                            "{url} is registered twice: delete the wrong registration (`etcdctl del {key}`), and start that member again with its own --initial-advertise-peer-urls"
                        ),
                    ));
                }
                peers.push(Peer { name: name.to_owned(), url: url.to_owned() });
            }
        }
        Ok(peers)
    }

    /// The registrations that belong to the cluster.
    fn chosen(&self) -> impl Iterator<Item = &Registration> {
        self.registrations.iter().take(self.size)
    }

    /// The registered members in the form of `--initial-cluster`.
    pub(crate) fn list(&self) -> String {
        let values: Vec<&str> =
            self.chosen().map(|registration| registration.value.as_str()).collect();
        values.join(",")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stored(pairs: &[(&str, &str)]) -> Vec<KeyValue> {
        let pair = |(at, (key, value)): (usize, &(&str, &str))| KeyValue {
            key: format!("/_etcd/registry/t/{key}").into(),
            value: (*value).to_owned().into(),
            create_revision: at as i64,
            ..KeyValue::default()
        };
        pairs.iter().enumerate().map(pair).collect()
    }

    fn read(pairs: &[(&str, &str)]) -> Result<Registry, String> {
        Registry::read(&Keys::new("t"), &stored(pairs)).map_err(|error| error.to_string())
    }

    fn peers(pairs: &[(&str, &str)]) -> Result<String, String> {
        let peers = read(pairs)?.peers(&Keys::new("t"));
        let peers = peers.map_err(|error| error.to_string())?;
        let peers = peers.iter().map(|peer| format!("{}={}", peer.name, peer.url));
        Ok(peers.collect::<Vec<_>>().join(","))
    }

    #[test]
    fn keys_are_those_of_etcd() {
        let keys = Keys::new("/a//b/./");
        assert_eq!(keys.size(), "/_etcd/registry/a/b/_config/size");
        assert_eq!(keys.member(MemberId(0x0a1b)), "/_etcd/registry/a/b/members/a1b");
        let urls = ["http://b:1".to_owned(), "http://a:1".to_owned()];
        assert_eq!(registration("m", &urls), "m=http://a:1,m=http://b:1");
    }

    #[test]
    fn the_first_members_belong_to_the_cluster() {
        let mut pairs = vec![
            ("members/9", "a=http://a:1,a=http://a:2"),
            ("_config/size", "2"),
            ("members/7", "no registration"),
            ("members/8", " b=http://b:1 "),
        ];
        let all = "a=http://a:1,a=http://a:2,b=http://b:1";
        assert_eq!(peers(&pairs).as_deref(), Ok(all));
        pairs.push(("members/1", "c=http://c:1"));
        assert_eq!(peers(&pairs).as_deref(), Ok(all));

        let registry = read(&pairs).expect("a valid size");
        let keys = Keys::new("t");
        assert_eq!(registry.check_place(&keys.member(MemberId(8))), Ok(()));
        for late in [1, 2] {
            let full = registry.check_place(&keys.member(MemberId(late)));
            let full = full.expect_err("it is full").to_string();
            assert!(full.contains("(discovery: cluster is full)"), "{full}");
        }
    }

    #[test]
    fn a_cluster_needs_a_size() {
        let error = |pairs: &[(&str, &str)]| read(pairs).expect_err("no size");
        assert!(error(&[]).contains("does not know this --discovery-token"));
        let deleted = error(&[("members/1", "a=http://a:1")]);
        assert!(deleted.contains("but its size was deleted"), "{deleted}");
        for size in ["", "three", "0", "-1", " 3", "1.5", "99999999999999999999"] {
            let bad = error(&[("_config/size", size)]);
            assert!(bad.contains("(discovery: size key is bad)"), "{size}: {bad}");
        }
        assert!(read(&[("_config/size", "9223372036854775807")]).is_ok());
    }

    #[test]
    fn a_name_or_url_can_be_registered_once() {
        let error = |second: &str| {
            let first = "a=http://a:1,a=http://a:2";
            peers(&[("_config/size", "2"), ("members/1", first), ("members/2", second)])
                .expect_err("a duplicate")
        };
        let name = error("a=http://b:1");
        assert!(name.contains("the members 1 and 2 have both registered with --name=a"), "{name}");
        let url = error("b=http://a:2");
        assert!(url.contains("has duplicate url): http://a:2 is registered twice"), "{url}");
        let invalid = error("b=http://b:1,c");
        assert!(invalid.contains("(discovery: invalid peer URL)"), "{invalid}");
    }
}
