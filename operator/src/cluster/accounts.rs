//! The users and roles of a store, as values that can be compared.

use std::collections::{BTreeMap, BTreeSet};

use crd::Access;

/// The users and roles of a store.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Accounts {
    pub enabled: bool,
    /// the roles of each user
    pub users: BTreeMap<String, BTreeSet<String>>,
    pub roles: BTreeMap<String, Permissions>,
}

/// A store may have several permissions for one range.
pub(crate) type Permissions = Vec<(Range, Access)>;

/// Keys in etcd's form: an empty end means one key, and a zero byte all keys from the first one on.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Range {
    pub key: Vec<u8>,
    pub end: Vec<u8>,
}
