//! Writes the pages of a commit, and grows the file for them.
//!
//! The file may be longer than its pages: it grows in steps of 16 MiB, or only by the needed length
//! if the disk has no space for a whole step. The space is reserved before it is written.

use std::path::Path;

use platform::DiskFile;

use crate::error::Error;
use crate::freelist::Run;

/// Maximum bytes of consecutive pages collected for one write. A larger buffer would not be faster.
const WRITE_BYTES: usize = 1 << 20;

/// Collects consecutive pages and writes them at once.
#[derive(Debug)]
pub(crate) struct PageWriter<'w> {
    path: &'w Path,
    file: &'w dyn DiskFile,
    page_size: usize,
    growth_bytes: u64,
    file_bytes: &'w mut u64,
    buffer: Vec<u8>,
    /// The number of the first page in the buffer.
    start: u64,
}

impl<'w> PageWriter<'w> {
    /// `file_bytes` is the size of the file, which grows in steps of `growth_bytes`.
    pub(crate) fn new(
        path: &'w Path,
        file: &'w dyn DiskFile,
        page_size: usize,
        growth_bytes: u64,
        file_bytes: &'w mut u64,
    ) -> Self {
        PageWriter { path, file, page_size, growth_bytes, file_bytes, buffer: Vec::new(), start: 0 }
    }

    /// Adds a page with its overflow pages; `fill` gets it zeroed.
    pub(crate) fn page<T>(
        &mut self,
        run: Run,
        fill: impl FnOnce(&mut [u8]) -> T,
    ) -> Result<T, Error> {
        let at = self.buffer.len();
        if at >= WRITE_BYTES || run.start != self.start + (at / self.page_size) as u64 {
            self.flush()?;
            self.start = run.start;
        }
        let at = self.buffer.len();
        self.buffer.resize(at + run.len as usize * self.page_size, 0);
        Ok(fill(&mut self.buffer[at..]))
    }

    pub(crate) fn flush(&mut self) -> Result<(), Error> {
        if self.buffer.is_empty() {
            return Ok(());
        }
        let offset = self.start * self.page_size as u64;
        self.grow(offset + self.buffer.len() as u64)?;
        let written = self.file.write_all_at(&self.buffer, offset);
        self.start += (self.buffer.len() / self.page_size) as u64;
        self.buffer.clear();
        written.map_err(|source| Error::io(self.path, "write", source))
    }

    /// Allocates disk space before writing to it, so that a full disk is reported here and not by a
    /// sync.
    fn grow(&mut self, needed: u64) -> Result<(), Error> {
        if needed <= *self.file_bytes {
            return Ok(());
        }
        let from = *self.file_bytes;
        let step = needed.next_multiple_of(self.growth_bytes.max(1));
        let grown = self.file.allocate(from, step - from).or_else(|error| {
            // There is no space for a whole step, but what is needed now may still fit.
            if step == needed { Err(error) } else { self.file.allocate(from, needed - from) }
        });
        let len =
            self.file.len().map_err(|source| Error::io(self.path, "get the size of", source))?;
        *self.file_bytes = len;
        match grown {
            Ok(()) => Ok(()),
            Err(source) => Err(Error::io(self.path, "extend", source)),
        }
    }
}
