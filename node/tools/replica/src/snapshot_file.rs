//! Writes a snapshot to a local file. It is a database followed by its SHA-256, as etcd sends it.

use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use anyhow::{Context as _, Result, ensure};
use mvcc::{Arrived, Arriving};
use ring::digest::{Context, SHA256};

const CHECKSUM_BYTES: usize = 32;
const WRITE_BYTES: usize = 1 << 20;

/// A file is synced after this many bytes. Gigabytes at once would delay the log of a member on the same disk.
const SYNC_BYTES: usize = 8 << 20;

/// What is known of a complete file without reading it.
pub struct Written {
    pub checksum: [u8; CHECKSUM_BYTES],
    /// For [`Database::open`](crate::database::Database::open).
    pub arrived: Arrived,
}

/// Hashes and indexes the bytes as they are written, as a follower does (decision 46): a large file
/// would have to be read from the disk again.
pub struct SnapshotFile {
    file: BufWriter<File>,
    hash: Context,
    arriving: Arriving,
    /// The last bytes, which are not hashed because they may be the checksum.
    tail: Vec<u8>,
    bytes: u64,
    unsynced_bytes: usize,
}

impl SnapshotFile {
    /// Creates a file that only its owner can read.
    pub fn create(file: &Path) -> Result<Self> {
        let created =
            File::options().write(true).create(true).truncate(true).mode(0o600).open(file);
        let created = created.with_context(|| format!("cannot create {}", file.display()))?;
        Ok(SnapshotFile {
            file: BufWriter::with_capacity(WRITE_BYTES, created),
            hash: Context::new(&SHA256),
            arriving: Arriving::default(),
            tail: Vec::new(),
            bytes: 0,
            unsynced_bytes: 0,
        })
    }

    /// Verifies the checksum at the end, and cuts it off.
    pub fn finish(self) -> Result<Written> {
        let size = self.bytes;
        // etcd's test: pages are multiples of 512 bytes.
        ensure!(
            size > 512 && size % 512 == CHECKSUM_BYTES as u64,
            "the object is truncated or not a snapshot: its {size} bytes do not end with a checksum; expected a backup or a file of `etcdctl snapshot save`"
        );
        ensure!(
            self.hash.finish().as_ref() == self.tail,
            "the snapshot is damaged: the database does not match the checksum at its end; use another backup"
        );
        let file = self.file.into_inner().map_err(io::Error::from)?;
        file.set_len(size - CHECKSUM_BYTES as u64)?;
        Ok(Written { checksum: self.tail[..].try_into()?, arrived: self.arriving.finish() })
    }
}

impl Write for SnapshotFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.unsynced_bytes >= SYNC_BYTES {
            self.file.get_ref().sync_data()?;
            self.unsynced_bytes = 0;
        }
        let written = self.file.write(bytes)?;
        self.bytes += written as u64;
        self.unsynced_bytes += written;
        self.tail.extend_from_slice(&bytes[..written]);
        let content = self.tail.len().saturating_sub(CHECKSUM_BYTES);
        self.hash.update(&self.tail[..content]);
        self.arriving.push(&self.tail[..content]);
        self.tail.drain(..content);
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written(snapshot: &[u8], piece: usize) -> Result<([u8; 32], Vec<u8>)> {
        let dir = tempfile::tempdir()?;
        let path = dir.path().join("db");
        let mut file = SnapshotFile::create(&path)?;
        snapshot.chunks(piece).try_for_each(|piece| file.write_all(piece))?;
        Ok((file.finish()?.checksum, std::fs::read(path)?))
    }

    #[test]
    fn the_checksum_is_found_wherever_the_pieces_end() {
        let database: Vec<u8> = (0..2048_u32).map(|n| (n % 251) as u8).collect();
        let checksum = ring::digest::digest(&SHA256, &database);
        let snapshot = [&database, checksum.as_ref()].concat();
        for piece in [1, 31, 32, 33, 2047, 2048, 2049, 4096] {
            let (found, file) = written(&snapshot, piece).expect("a snapshot");
            assert_eq!((&found[..], &file), (checksum.as_ref(), &database));
            for at in [0, 2047, 2048, 2079] {
                let mut damaged = snapshot.clone();
                damaged[at] ^= 1;
                let error = written(&damaged, piece).expect_err("damage");
                assert!(error.to_string().contains("is damaged"), "{error}");
            }
            for length in [0, 32, 2048, 2079] {
                let error = written(&snapshot[..length], piece).expect_err("too short");
                assert!(error.to_string().contains("is truncated"), "{error}");
            }
        }
    }
}
