//! etcd's warning about a snapshot that takes long to send, to a peer or to a client.

use std::time::Duration;

use tokio::time::{Instant, timeout};

/// As in etcd, a transfer is slow below this rate, but not before [`SLOW_AFTER_MIN`].
const EXPECTED_BYTES_PER_SECOND: u64 = 100 << 20;
const SLOW_AFTER_MIN: Duration = Duration::from_secs(30);

/// Runs the transfer of a database of this size, and logs a warning each time that the expected
/// duration has passed.
pub async fn logging_slow_transfer<T>(bytes: u64, transfer: impl Future<Output = T>) -> T {
    let began = Instant::now();
    let expected = Duration::from_secs(bytes / EXPECTED_BYTES_PER_SECOND).max(SLOW_AFTER_MIN);
    let mut transfer = std::pin::pin!(transfer);
    loop {
        if let Ok(result) = timeout(expected, &mut transfer).await {
            return result;
        }
        tracing::warn!(
            taking = ?began.elapsed(),
            bytes,
            size = readable::size(bytes),
            "snapshotting taking too long to transfer"
        );
    }
}
