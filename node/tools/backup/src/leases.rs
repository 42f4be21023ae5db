//! The leases of the keys that a replay writes.
//!
//! Events have only the ID of a lease. The archiver queries its TTL for each segment, and gets none
//! if the lease has ended meanwhile; an earlier segment or the snapshot may still have it.

use std::collections::{HashMap, HashSet};

use anyhow::Result;
use api::leasepb::Lease;
use api::mvccpb::Event;
use backend::{Bucket, Writer};
use prost::Message as _;

use crate::layout::{Segment, UNKNOWN_TTL};

/// A long history has millions of leases. Beyond this many without keys, their TTLs are dropped.
const UNUSED_MAX: usize = 1 << 20;

#[derive(Default)]
pub(crate) struct Leases {
    /// The lease of each key that the replay has written.
    of_key: HashMap<Vec<u8>, i64>,
    /// The last known TTL of each lease. A client may use an ID again, with another TTL.
    ttls: HashMap<i64, i64>,
}

impl Leases {
    /// Records an event that the replay has applied.
    pub(crate) fn record(&mut self, segment: &Segment, event: &Event) {
        let Some(kv) = &event.kv else { return };
        if kv.lease == 0 {
            self.of_key.remove(&kv.key[..]);
            return;
        }
        self.of_key.insert(kv.key.to_vec(), kv.lease);
        self.ttls.extend(segment.known_ttl(kv.lease).map(|ttl| (kv.lease, ttl)));
        if self.ttls.len() > 2 * self.of_key.len() + UNUSED_MAX {
            let used = self.used();
            self.ttls.retain(|id, _| used.contains(id));
        }
    }

    /// Adds the leases that still have keys to the database.
    pub(crate) fn write(&self, writer: &mut Writer) -> Result<()> {
        for id in self.used() {
            let key = id.to_be_bytes();
            let ttl = self.ttls.get(&id).copied();
            if ttl.is_some() || writer.get(Bucket::Lease, &key)?.is_none() {
                let lease = Lease { id, ttl: ttl.unwrap_or(UNKNOWN_TTL), remaining_ttl: 0 };
                writer.put(Bucket::Lease, &key, lease.encode_to_vec().into());
            }
        }
        Ok(())
    }

    fn used(&self) -> HashSet<i64> {
        self.of_key.values().copied().collect()
    }
}
