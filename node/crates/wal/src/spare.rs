//! The next segment, which is preallocated before the log needs it.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use marks::mark;
use parking_lot::Mutex;
use platform::{Disk, DiskFile, OpenMode};

use crate::error::Error;
use crate::names;

/// A locked file, and its temporary name.
pub(crate) type Segment = (PathBuf, Arc<dyn DiskFile>);

/// Locked while a segment is preallocated, so that the log waits for that one.
#[derive(Debug, Default)]
pub(crate) struct Spare {
    segment: Option<Segment>,
    /// Number of preallocated segments so far. Their temporary names alternate, so that a new file
    /// never has the name from which the previous one is being renamed.
    prepared: u64,
    is_closed: bool,
}

impl Spare {
    pub(crate) fn is_missing(&self) -> bool {
        self.segment.is_none()
    }

    /// Returns the segment that was not used. No further one is created.
    pub(crate) fn close(&mut self) -> Option<Segment> {
        self.is_closed = true;
        self.segment.take()
    }
}

/// The preallocation of the next segment; see [`Wal::preallocation`](crate::Wal::preallocation).
#[derive(Debug)]
pub struct Preallocation {
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) dir: PathBuf,
    pub(crate) bytes: u64,
    pub(crate) spare: Arc<Mutex<Spare>>,
}

impl Preallocation {
    /// Creates the segment, unless it exists or the log was closed. An error, such as a full disk,
    /// does not stop the log.
    pub fn run(self) -> Result<(), Error> {
        let mut spare = self.spare.lock();
        if !spare.is_closed {
            spare.segment = Some(self.take_from(&mut spare)?);
        }
        Ok(())
    }

    /// Returns the segment for the log, and creates it first if needed.
    pub(crate) fn take(self) -> Result<Segment, Error> {
        self.take_from(&mut self.spare.lock())
    }

    fn take_from(&self, spare: &mut Spare) -> Result<Segment, Error> {
        if let Some(segment) = spare.segment.take() {
            return Ok(segment);
        }
        let segment = reserve_segment(&*self.disk, &self.dir, spare.prepared % 2, self.bytes)?;
        spare.prepared += 1;
        Ok(segment)
    }
}

/// Creates `<number>.tmp`, a preallocated segment without records, and locks it. Reuses an existing
/// file of that name.
pub(crate) fn reserve_segment(
    disk: &dyn Disk,
    dir: &Path,
    number: u64,
    bytes: u64,
) -> Result<Segment, Error> {
    let path = dir.join(names::temporary(number));
    let failed = |source| Error::io("reserve space for", &path, source);
    let file = disk.open(&path, OpenMode::Create).map_err(failed)?;
    if !file.try_lock_exclusive().map_err(failed)? {
        return Err(Error::Locked { file: path });
    }
    // An existing file may hold records.
    let reserved = file.set_len(0).and_then(|()| file.allocate(0, bytes));
    if let Err(source) = reserved {
        mark!("log segment cannot be preallocated");
        // Best effort: frees the space that was allocated.
        let _ = disk.remove_file(&path);
        return Err(failed(source));
    }
    Ok((path, file))
}
