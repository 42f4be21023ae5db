//! Revisions, and the keys of records in the bucket `key`.
//!
//! ```text
//! put        main: 8 bytes big endian | '_' | sub: 8 bytes big endian
//! tombstone  main: 8 bytes big endian | '_' | sub: 8 bytes big endian | 't'
//! ```

use crate::Error;

/// Length of the record key of a put.
pub(crate) const RECORD_KEY_LEN: usize = 17;
/// Length of the record key of a tombstone.
pub(crate) const TOMBSTONE_KEY_LEN: usize = 18;

const SEPARATOR: u8 = b'_';
const TOMBSTONE_MARK: u8 = b't';

/// The revision of one change, as in etcd: main revision and sub-revision.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Revision {
    /// The revision of the transaction.
    pub main: i64,
    /// The number of the change within the transaction, from 0.
    pub sub: i64,
}

impl Revision {
    pub fn new(main: i64, sub: i64) -> Self {
        Self { main, sub }
    }

    /// Encodes the revision in 17 bytes: the key of a put's record, and the format of the compact
    /// revisions in the bucket `meta`.
    pub fn to_bytes(self) -> [u8; RECORD_KEY_LEN] {
        let mut bytes = [SEPARATOR; RECORD_KEY_LEN];
        bytes[..8].copy_from_slice(&self.main.to_be_bytes());
        bytes[9..].copy_from_slice(&self.sub.to_be_bytes());
        bytes
    }
}

/// The key of a record in the bucket `key`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RecordKey {
    pub revision: Revision,
    /// Whether the change deleted the key.
    pub tombstone: bool,
}

impl RecordKey {
    /// Encodes the record key: 17 bytes, or 18 for a tombstone.
    pub fn to_bytes(self) -> RecordKeyBytes {
        let mut bytes = [TOMBSTONE_MARK; TOMBSTONE_KEY_LEN];
        bytes[..RECORD_KEY_LEN].copy_from_slice(&self.revision.to_bytes());
        let len = if self.tombstone { TOMBSTONE_KEY_LEN } else { RECORD_KEY_LEN };
        RecordKeyBytes { bytes, len }
    }

    /// Decodes a record key.
    ///
    /// As in etcd, 18 bytes that do not end in `t` are a put.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, Error> {
        let malformed = || Error::MalformedRecordKey { key: bytes.to_vec() };
        if bytes.len() != RECORD_KEY_LEN && bytes.len() != TOMBSTONE_KEY_LEN {
            return Err(malformed());
        }
        let number = |at: usize| {
            bytes[at..at + 8].iter().fold(0u64, |sum, byte| sum << 8 | u64::from(*byte)) as i64
        };
        let main = number(0);
        let sub = number(9);
        if bytes[8] != SEPARATOR || main < 0 || sub < 0 {
            return Err(malformed());
        }
        let tombstone = bytes.get(RECORD_KEY_LEN) == Some(&TOMBSTONE_MARK);
        Ok(Self { revision: Revision { main, sub }, tombstone })
    }
}

/// An encoded record key, without an allocation.
#[derive(Clone, Copy, Debug)]
pub struct RecordKeyBytes {
    bytes: [u8; TOMBSTONE_KEY_LEN],
    len: usize,
}

impl std::ops::Deref for RecordKeyBytes {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.bytes[..self.len]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn record_keys_survive_encoding_and_decoding() {
        for tombstone in [false, true] {
            let key = RecordKey { revision: Revision::new(0x0102_0304, 7), tombstone };
            let bytes = key.to_bytes();
            assert_eq!(bytes.len(), if tombstone { 18 } else { 17 });
            assert_eq!(&bytes[..9], b"\0\0\0\0\x01\x02\x03\x04_");
            assert_eq!(RecordKey::from_bytes(&bytes).unwrap(), key);
        }
    }

    #[test]
    fn malformed_record_keys_are_rejected() {
        assert!(RecordKey::from_bytes(b"").is_err());
        assert!(RecordKey::from_bytes(&[b'_'; 16]).is_err());
        assert!(RecordKey::from_bytes(&[0; 17]).is_err());
        let mut negative = Revision::new(1, 1).to_bytes();
        negative[0] = 0x80;
        assert!(RecordKey::from_bytes(&negative).is_err());
    }
}
