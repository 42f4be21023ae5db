//! The memory for the pairs that one entry returns: the results of its ranges, and previous pairs.
//!
//! A small request can ask for the whole store, and every member applies it. Beyond the limit the
//! pairs are not read, and the client gets an error although the entry was applied, as with the quota.

use std::cell::Cell;

use mvcc::Meter;

/// Counts the pairs of one entry.
#[derive(Debug)]
pub(crate) struct Results {
    bytes: Cell<usize>,
    bytes_max: usize,
}

impl Results {
    pub(crate) fn new(bytes_max: usize) -> Self {
        Self { bytes: Cell::new(0), bytes_max }
    }

    pub(crate) fn bytes_max(&self) -> usize {
        self.bytes_max
    }

    pub(crate) fn is_exceeded(&self) -> bool {
        self.bytes.get() > self.bytes_max
    }

    /// Returns the response, unless pairs are missing in it.
    pub(crate) fn complete<T>(&self, response: T) -> Result<T, api::Error> {
        if self.is_exceeded() { Err(api::Error::ResponseTooLarge) } else { Ok(response) }
    }
}

impl Meter for Results {
    fn count(&self, bytes: usize) -> bool {
        self.bytes.update(|counted| counted.saturating_add(bytes));
        !self.is_exceeded()
    }
}
