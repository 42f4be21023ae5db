//! The writes of a plan, in a temporary file.
//!
//! So the memory does not depend on their number, exactly what was confirmed is written, and a
//! compaction during the prompt takes nothing away.

use std::fs::File;
use std::io::{BufWriter, Write as _};
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use anyhow::{Context as _, Result};
use bytes::Bytes;
use prost::Message;

/// One write.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Change {
    #[prost(bytes = "bytes", tag = "1")]
    pub(crate) key: Bytes,
    /// `None` deletes the key.
    #[prost(bytes = "bytes", optional, tag = "2")]
    pub(crate) value: Option<Bytes>,
    #[prost(int64, tag = "3")]
    pub(crate) lease: i64,
    /// The `mod_revision` that the key must still have; 0 if it must be missing.
    #[prost(int64, tag = "4")]
    pub(crate) revision: i64,
}

impl Change {
    /// Roughly its part of a transaction, which has the key twice.
    pub(crate) fn bytes(&self) -> usize {
        self.encoded_len() + self.key.len()
    }
}

/// The file has no name, so nobody else can open it, and it is gone when the process ends.
pub(crate) struct Spool {
    file: BufWriter<File>,
    /// The end of the last change.
    pub(crate) end: u64,
    failure: String,
}

impl Spool {
    pub(crate) fn new(directory: &Path) -> Result<Self> {
        let failure = format!(
            "cannot write the plan to {}; set --scratch-dir to a directory with room for the values",
            directory.display()
        );
        let file = tempfile::tempfile_in(directory).context(failure.clone())?;
        Ok(Self { file: BufWriter::new(file), end: 0, failure })
    }

    /// Returns the offset of the change.
    pub(crate) fn push(&mut self, change: &Change) -> Result<u64> {
        let bytes = change.encode_to_vec();
        let length = (bytes.len() as u64).to_le_bytes();
        let written = self.file.write_all(&length).and_then(|()| self.file.write_all(&bytes));
        written.with_context(|| self.failure.clone())?;
        let offset = self.end;
        self.end += (length.len() + bytes.len()) as u64;
        Ok(offset)
    }

    /// Must follow the last push.
    pub(crate) fn flush(&mut self) -> Result<()> {
        self.file.flush().with_context(|| self.failure.clone())
    }

    /// The change at an offset, and the offset of the next one.
    pub(crate) fn read(&self, offset: u64) -> Result<(Change, u64)> {
        let mut length = [0; size_of::<u64>()];
        self.file.get_ref().read_exact_at(&mut length, offset)?;
        let start = offset + length.len() as u64;
        let mut bytes = vec![0; u64::from_le_bytes(length) as usize];
        self.file.get_ref().read_exact_at(&mut bytes, start)?;
        let next = start + bytes.len() as u64;
        Ok((Change::decode(Bytes::from(bytes))?, next))
    }
}
