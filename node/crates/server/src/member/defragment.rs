//! A defragmentation that a client has requested, and etcd's log lines about it.

use std::time::Instant;

use crate::loops::committer::Cause;
use crate::member::Member;

impl Member {
    /// Replaces the database file by a compact copy. Reads and writes continue meanwhile.
    pub async fn defragment(&self) -> Result<(), api::Error> {
        let began = Instant::now();
        let path = self.config.storage.database_path();
        let (size_before, in_use_before) = self.database_sizes();
        tracing::info!(
            path = %path.display(),
            current_db_size_bytes = size_before,
            current_db_size = readable::size(size_before),
            current_db_size_in_use_bytes = in_use_before,
            current_db_size_in_use = readable::size(in_use_before),
            "defragmenting"
        );
        let done = self.committer.defragment(Cause::Requested);
        if let Err(error) = done.await.map_err(|_| api::Error::Stopped)? {
            tracing::warn!(error, "failed to defragment");
            return Err(api::Error::Other(error.into()));
        }
        let (size, in_use) = self.database_sizes();
        tracing::info!(
            path = %path.display(),
            current_db_size_bytes_diff = size as i64 - size_before as i64,
            current_db_size_bytes = size,
            current_db_size = readable::size(size),
            current_db_size_in_use_bytes_diff = in_use as i64 - in_use_before as i64,
            current_db_size_in_use_bytes = in_use,
            current_db_size_in_use = readable::size(in_use),
            took = ?began.elapsed(),
            "finished defragmenting directory"
        );
        Ok(())
    }

    /// The size of the file, and of its pages that are in use.
    fn database_sizes(&self) -> (u64, u64) {
        let state = self.state.get();
        (state.backend.size_bytes(), state.backend.size_in_use_bytes())
    }
}
