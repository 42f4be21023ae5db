//! Receives the database that a leader sends to a follower that is too far behind in the log.

use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use failpoint::failpoint;
use platform::DiskFile;

use crate::{Error, Snapshotter, database_index};

/// Size of the buffer between the reader and the disk.
const COPY_BYTES: usize = 1 << 20;

/// Received bytes go to the disk in pieces of this size. One sync of gigabytes at the end would delay
/// every log on that disk by seconds.
const WRITE_BACK_BYTES: u64 = 4 << 20;

/// A database that is being received. Dropping it before [`DatabaseReceiver::finish`] removes the
/// file.
#[derive(Debug)]
pub struct DatabaseReceiver {
    snapshotter: Snapshotter,
    index: u64,
    file: Arc<dyn DiskFile>,
    temporary: Option<PathBuf>,
    written: u64,
}

impl Snapshotter {
    /// Returns the path at which a received database for the snapshot at `index` is stored.
    pub fn database_path(&self, index: u64) -> PathBuf {
        self.dir.join(format!("{index:016x}.snap.db"))
    }

    /// Whether that file exists. An error counts as yes, so that the use of the file reports it.
    pub fn may_have_database(&self, index: u64) -> bool {
        self.disk.exists(&self.database_path(index)).unwrap_or(true)
    }

    /// Renames the database `db`, so that the log can rebuild it. Returns its new path.
    ///
    /// An interrupted rebuild leaves another database that is too old. That must not replace the one
    /// that was set aside, so there is a second name.
    pub fn set_database_aside(&self) -> Result<PathBuf, Error> {
        let database = self.dir.join("db");
        let mut kept = self.dir.join("db.broken");
        if self.disk.exists(&kept).unwrap_or(true) {
            kept = self.dir.join("db.2.broken");
        }
        let renamed = self.disk.rename(&database, &kept);
        renamed.map_err(|source| Error::io("rename", &database, source))?;
        self.sync_dir()?;
        Ok(kept)
    }

    /// Creates a receiver for the database of the snapshot at `index`.
    pub fn receive_database(&self, index: u64) -> Result<DatabaseReceiver, Error> {
        let (temporary, file) = self.temporary()?;
        let snapshotter = self.clone();
        Ok(DatabaseReceiver { snapshotter, index, file, temporary: Some(temporary), written: 0 })
    }

    /// Saves the database of the snapshot at `index` from a reader and returns its length in bytes.
    pub fn save_database(&self, index: u64, reader: &mut dyn Read) -> Result<u64, Error> {
        let mut receiver = self.receive_database(index)?;
        let mut buffer = vec![0; COPY_BYTES];
        loop {
            match reader.read(&mut buffer) {
                Ok(0) => break,
                Ok(n) => receiver.write(&buffer[..n])?,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(source) => {
                    return Err(Error::io("receive", &self.database_path(index), source));
                }
            }
        }
        let written = receiver.written();
        receiver.finish()?;
        Ok(written)
    }

    /// Removes the received database of the snapshot at `index`, if there is one.
    pub fn remove_database(&self, index: u64) -> Result<(), Error> {
        self.remove(&format!("{index:016x}.snap.db"))
    }

    /// Removes received databases older than the snapshot at `index`; they were installed or are
    /// obsolete. Returns their names.
    pub fn release_databases(&self, index: u64) -> Result<Vec<String>, Error> {
        let mut names =
            self.names(|name| database_index(name).is_some_and(|received| received < index))?;
        names.sort_unstable();
        for name in &names {
            self.remove(name)?;
        }
        Ok(names)
    }
}

impl DatabaseReceiver {
    /// Appends received bytes.
    pub fn write(&mut self, bytes: &[u8]) -> Result<(), Error> {
        let failed = |source| Error::io("write", self.path(), source);
        self.file.write_all_at(bytes, self.written).map_err(failed)?;
        let written = self.written + bytes.len() as u64;
        if written / WRITE_BACK_BYTES != self.written / WRITE_BACK_BYTES {
            self.file.write_back().map_err(failed)?;
        }
        self.written = written;
        Ok(())
    }

    /// Returns the temporary path, at which the caller can check the database before
    /// [`DatabaseReceiver::finish`].
    pub fn path(&self) -> &Path {
        self.temporary.as_deref().unwrap_or(Path::new(""))
    }

    /// Returns the number of bytes received so far.
    pub fn written(&self) -> u64 {
        self.written
    }

    /// Syncs the received bytes. [`DatabaseReceiver::finish`] does this too, and is fast afterwards.
    pub fn sync(&self) -> Result<(), Error> {
        self.file.sync_all().map_err(|source| Error::io("sync", self.path(), source))
    }

    /// Makes the database durable under its final name and returns the path. Only then may the
    /// caller pass the snapshot message to raft: the log must never have a record of a snapshot
    /// without its database.
    pub fn finish(mut self) -> Result<PathBuf, Error> {
        self.sync()?;
        let temporary =
            self.temporary.take().expect("finish consumes the receiver, so it runs once");
        let target = self.snapshotter.database_path(self.index);
        let publish = || {
            self.snapshotter.publish(&temporary, &target)?;
            failpoint!("snapDBDirSyncError", text => {
                return Err(Error::io("sync", &target, io::Error::other(text)));
            });
            Ok(())
        };
        self.snapshotter.keep_or_remove(publish(), &temporary)?;
        Ok(target)
    }
}

impl Drop for DatabaseReceiver {
    fn drop(&mut self) {
        if let Some(temporary) = self.temporary.take() {
            // Best effort: the next start removes it too.
            let _ = self.snapshotter.disk.remove_file(&temporary);
        }
    }
}
