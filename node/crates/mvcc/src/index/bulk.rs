//! Converts an index to and from the blocks of its cache.
//!
//! In a block, each key has: the length that it shares with the previous key and that of the rest,
//! the rest, its entry, and if it is live and leased the ID of the lease (8 bytes, little-endian).

use std::ops::ControlFlow;

use bytes::Bytes;
use prost::encoding::{decode_varint, encode_varint};

use super::Index;
use super::entry::Entry;
use super::tree::Builder;
use crate::{RecordKey, Revision};

/// A block ends after this many bytes. Writers wait while it is encoded, for about 100 µs.
const BLOCK_BYTES: usize = 32 << 10;

/// The result of [`Index::encode_block`].
#[derive(Debug, Default)]
pub(crate) struct Encoded {
    pub bytes: Vec<u8>,
    /// The offsets at which IDs of leases are missing, with the records that contain them.
    pub leases: Vec<(usize, Revision)>,
    /// The first key of the next block.
    pub next: Option<Vec<u8>>,
}

impl Index {
    /// Encodes the next keys, from `from` on.
    pub(crate) fn encode_block(&self, from: &[u8]) -> Encoded {
        let mut block = Encoded::default();
        let mut previous = &[][..];
        let _ = self.root.visit(from, None, false, &mut |key, entry| {
            let bytes = &mut block.bytes;
            if bytes.len() >= BLOCK_BYTES {
                block.next = Some(key.to_vec());
                return ControlFlow::Break(());
            }
            encode_key(previous, key, bytes);
            entry.encode(bytes);
            if is_leased(entry) {
                block.leases.push((bytes.len(), entry.modified()));
                bytes.extend_from_slice(&[0; 8]);
            }
            previous = key;
            ControlFlow::Continue(())
        });
        block
    }

    pub(super) fn built(builder: Builder, last_main: i64) -> Index {
        let mut index = Index { root: builder.finish(), ..Index::default() };
        index.restored(last_main);
        index
    }
}

/// Builds an index from the blocks of [`Index::encode_block`].
#[derive(Default)]
pub(crate) struct Decoder {
    builder: Builder,
    /// A compaction that has finished since the blocks were encoded.
    compaction: Option<i64>,
    removed: Vec<RecordKey>,
    leases: Vec<(Bytes, i64)>,
    last_main: i64,
}

impl Decoder {
    pub(crate) fn new(compaction: Option<i64>) -> Decoder {
        Decoder { compaction, ..Decoder::default() }
    }

    /// `None`: the block is malformed.
    pub(crate) fn block(&mut self, mut bytes: &[u8]) -> Option<()> {
        let mut key = Vec::new();
        while !bytes.is_empty() {
            decode_key(&mut bytes, &mut key)?;
            let mut entry = Entry::decode(&mut bytes)?;
            self.last_main = self.last_main.max(entry.modified().main);
            if is_leased(&entry) {
                let id = i64::from_le_bytes(bytes.split_off(..8)?.try_into().ok()?);
                self.leases.push((Bytes::copy_from_slice(&key), id));
            }
            self.removed.clear();
            let is_kept = self.compaction.is_none_or(|at| entry.compact(at, &mut self.removed));
            if is_kept && !self.builder.push(&key, entry) {
                return None;
            }
        }
        Some(())
    }

    /// Returns the index, its highest revision, and the keys with a lease.
    pub(crate) fn finish(self) -> (Index, i64, Vec<(Bytes, i64)>) {
        let index = Index::built(self.builder, self.last_main);
        (index, self.last_main, self.leases)
    }
}

/// Appends a key that follows `previous`, and returns the number of its bytes that are not shared.
pub(super) fn encode_key(previous: &[u8], key: &[u8], bytes: &mut Vec<u8>) -> usize {
    let shared = previous.iter().zip(key).take_while(|(a, b)| a == b).count();
    encode_varint(shared as u64, bytes);
    encode_varint((key.len() - shared) as u64, bytes);
    bytes.extend_from_slice(&key[shared..]);
    key.len() - shared
}

/// Replaces `key` by the one that follows it.
pub(super) fn decode_key(bytes: &mut &[u8], key: &mut Vec<u8>) -> Option<()> {
    let mut length = || usize::try_from(decode_varint(bytes).ok()?).ok();
    let shared = length()?;
    let rest = length()?;
    key.truncate(shared);
    key.extend_from_slice(bytes.split_off(..rest)?);
    Some(())
}

fn is_leased(entry: &Entry) -> bool {
    entry.current().is_some_and(|current| current.leased)
}
