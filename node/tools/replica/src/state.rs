//! The state of a cluster: a checksum of all keys with their values, revisions and leases.
//!
//! A revision does not identify data, because a cluster whose volumes are rolled back uses its
//! revisions again. `HashKV` does not either, because it depends on the compactions. This checksum
//! is a sum over the keys, so that each event updates it.

use std::collections::BTreeMap;

use anyhow::Result;
use api::mvccpb::event::EventType;
use api::mvccpb::{Event, KeyValue};
use bytes::Bytes;
use ring::digest::{Context, SHA256};

/// The limit of a page adapts, so that it has about this size.
const PAGE_BYTES: usize = 4 << 20;
/// The limit of the first page, since values may have megabytes.
const PAGE_KEYS_FIRST: usize = 8;
/// Bounds a page in which large values follow small ones.
const PAGE_KEYS_MAX: usize = 128;

#[derive(Debug, Default)]
pub struct State {
    /// The term of each key, by the digest of the key.
    terms: BTreeMap<[u8; 16], u64>,
    sum: u64,
}

impl State {
    /// Reads all keys of one revision. `page` gets the first key and the limit, and returns `None`
    /// if the revision is compacted; so does this function then.
    pub fn read(
        mut page: impl FnMut(Bytes, i64) -> Result<Option<Vec<KeyValue>>>,
    ) -> Result<Option<Self>> {
        let mut state = Self::default();
        let mut from = Bytes::from_static(b"\0");
        let mut limit = PAGE_KEYS_FIRST;
        while let Some(kvs) = page(from.clone(), limit as i64)? {
            let Some(last) = kvs.last() else {
                return Ok(Some(state));
            };
            anyhow::ensure!(last.key >= from, "the keys of a range are not in order");
            from = [&last.key[..], b"\0"].concat().into();
            let mut bytes = 1;
            for kv in &kvs {
                state.set(&kv.key, Some(term(kv)));
                bytes += kv.key.len() + kv.value.len();
            }
            limit = (limit * PAGE_BYTES / bytes).clamp(1, PAGE_KEYS_MAX.min(2 * limit));
        }
        Ok(None)
    }

    /// Applies the events of one revision. Applying them again changes nothing.
    pub fn apply(&mut self, events: &[Event]) {
        for event in events {
            if let Some(kv) = &event.kv {
                let is_put = event.r#type() == EventType::Put;
                self.set(&kv.key, is_put.then(|| term(kv)));
            }
        }
    }

    /// The checksum.
    pub fn sum(&self) -> u64 {
        self.sum
    }

    fn set(&mut self, key: &[u8], term: Option<u64>) {
        let old = match term {
            Some(term) => self.terms.insert(digest(&[key]), term),
            None => self.terms.remove(&digest::<16>(&[key])),
        };
        let rest = self.sum.wrapping_sub(old.unwrap_or(0));
        self.sum = rest.wrapping_add(term.unwrap_or(0));
    }
}

fn term(kv: &KeyValue) -> u64 {
    let length = kv.key.len() as i64;
    let numbers = [kv.create_revision, kv.mod_revision, kv.version, kv.lease, length];
    let numbers = numbers.map(i64::to_be_bytes);
    u64::from_be_bytes(digest(&[numbers.as_flattened(), &kv.key, &kv.value]))
}

/// The first bytes of the SHA-256.
fn digest<const N: usize>(parts: &[&[u8]]) -> [u8; N] {
    let mut context = Context::new(&SHA256);
    parts.iter().for_each(|part| context.update(part));
    let digest = context.finish();
    std::array::from_fn(|at| digest.as_ref()[at])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn kv(key: &str, value: &str) -> KeyValue {
        KeyValue {
            key: key.to_owned().into(),
            value: value.to_owned().into(),
            create_revision: 2,
            mod_revision: 3,
            version: 4,
            lease: 5,
        }
    }

    fn state(kvs: &[KeyValue]) -> State {
        let page = |from: Bytes, limit| {
            let rest = kvs.iter().filter(|kv| kv.key >= from);
            Ok(Some(rest.take(limit as usize).cloned().collect()))
        };
        State::read(page).unwrap().unwrap()
    }

    #[test]
    fn events_lead_to_the_sum_of_a_read() {
        let mut kvs: Vec<_> = (100..200).map(|n| kv(&n.to_string(), "a")).collect();
        let mut followed = state(&kvs);
        let event = |kind: EventType, kv: KeyValue| Event {
            r#type: kind.into(),
            kv: Some(kv),
            prev_kv: None,
        };
        kvs[70].value = "b".into();
        let events =
            [event(EventType::Put, kvs[70].clone()), event(EventType::Delete, kvs.remove(3))];
        assert_ne!(followed.sum(), state(&kvs).sum());
        for _ in 0..2 {
            followed.apply(&events);
            assert_eq!(followed.sum(), state(&kvs).sum());
        }
    }

    /// The number is stored in archives, and follows from `node/tools/backup/README.md`.
    #[test]
    fn the_sum_is_that_of_the_format() {
        assert_eq!(state(&[kv("a", "bc"), kv("ab", "c")]).sum(), 0x723f_bb99_deec_b577);
    }
}
