//! Opens a store together with its only writer.

use std::sync::Arc;

use backend::{Backend, Writer};

use crate::indexed::compactions;
use crate::{Error, Indexed, Mvcc, MvccWriter, Restored};

impl Mvcc {
    /// Opens the store and resumes an interrupted compaction.
    ///
    /// Reads the whole bucket `key`, so the time is linear in its size.
    pub fn open(
        backend: Backend,
        writer: &mut Writer,
    ) -> Result<(Arc<Self>, MvccWriter, Restored), Error> {
        Self::open_indexed(Indexed::read(backend)?, writer)
    }

    /// [`Mvcc::open`] for a database whose index the caller has built.
    pub fn open_indexed(
        indexed: Indexed,
        writer: &mut Writer,
    ) -> Result<(Arc<Self>, MvccWriter, Restored), Error> {
        let Indexed { state, restored } = indexed;
        let (finished, _) = compactions(&writer.view())?;
        let mvcc = Arc::new(Mvcc::new(state, finished));
        let mvcc_writer = MvccWriter::new(mvcc.clone());
        Ok((mvcc, mvcc_writer, restored))
    }
}
