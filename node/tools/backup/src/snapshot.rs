//! Downloads a snapshot from the store.

use std::io::{self, Write as _};
use std::path::Path;

use anyhow::{Context as _, Result, ensure};
use mvcc::Arrived;
use replica::database::{Damaged, Database};
use replica::snapshot_file::SnapshotFile;

use crate::codec::{Hashing, hex};
use crate::progress::Progress;
use crate::store::Store;

/// The error for a stored object that is not the expected one.
#[derive(Debug)]
pub(crate) struct WrongObject(String);

impl std::error::Error for WrongObject {}

impl std::fmt::Display for WrongObject {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

/// Downloads a snapshot into a file, checks both of its SHA-256 sums, and opens it.
pub(crate) fn download(
    store: &Store,
    key: &str,
    sha256: &str,
    file: &Path,
    progress: &Progress,
) -> Result<Database> {
    progress.step("downloading the snapshot");
    let object = store.get_snapshot(key)?;
    let size = object.size();
    let mut stored = Hashing::new(progress.reading(object, size));
    let decoded = store.codec.decode(&mut stored).and_then(|mut snapshot| {
        let mut output = SnapshotFile::create(file)?;
        io::copy(&mut snapshot, &mut output)?;
        output.flush()?;
        Ok(output)
    });
    // A wrong checksum explains an error of the decoder, so it is reported first.
    let found = hex(stored.finish()?);
    ensure!(
        found.eq_ignore_ascii_case(sha256),
        WrongObject(format!(
            "the snapshot is damaged, truncated or another one: its SHA-256 is {found}, expected {sha256}; check the key, or use another backup"
        ))
    );
    let written = decoded.context("cannot unpack the snapshot")?.finish()?;
    open(file, written.arrived, progress)
}

/// Verifies all pages of a snapshot, and logs the keys in the damaged ones.
pub(crate) fn open(file: &Path, arrived: Arrived, progress: &Progress) -> Result<Database> {
    progress.step("checking the database");
    Database::open(file, arrived).inspect_err(|error| {
        for line in error.downcast_ref::<Damaged>().iter().flat_map(|damaged| &damaged.lines) {
            eprintln!("damaged: {line}");
        }
    })
}
