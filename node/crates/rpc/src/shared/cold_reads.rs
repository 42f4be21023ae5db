//! Reads that need pages of the database which are not in memory; see decision 73.
//!
//! A serving thread reads the database only within [`without_disk`]. If that fails, the read runs
//! again on another thread, so that only its own client waits for the disk.

use std::sync::Arc;

use marks::mark;
use server::ColdRead;
pub(crate) use server::without_disk;
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;

/// The cold reads of one serving thread that run at a time; further ones wait. The other threads of its
/// pool stay free for work that needs no disk, such as large responses.
const COLD_READS_MAX: usize = 6;

/// The cold reads of one serving thread.
pub(crate) struct ColdReads(Arc<Semaphore>);

/// Ends a read whose caller is dropped, because the client has cancelled.
struct Caller(Arc<ColdRead>);

impl Default for ColdReads {
    fn default() -> ColdReads {
        ColdReads(Arc::new(Semaphore::new(COLD_READS_MAX)))
    }
}

impl ColdReads {
    /// Runs a short read on this thread, and again on another one if it needs the disk.
    pub(crate) async fn anywhere<T: Send + 'static>(
        &self,
        read: impl Fn() -> T + Send + 'static,
    ) -> Result<T, api::Error> {
        match without_disk(&read) {
            Some(result) => Ok(result),
            None => self.run(read).await,
        }
    }

    /// Runs a read that needs the disk on another thread.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        read: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, api::Error> {
        mark!("cold read moves to another thread");
        let permit = self.0.clone().acquire_owned().await.map_err(|_| api::Error::Stopped)?;
        let caller = Caller(Arc::default());
        let cold = caller.0.clone();
        let done = spawn_blocking(move || {
            let _permit = permit;
            cold.run(read)
        });
        done.await.map_err(|_| api::Error::Stopped)
    }
}

impl Drop for Caller {
    fn drop(&mut self) {
        self.0.abandon();
    }
}
