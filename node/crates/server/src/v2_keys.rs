//! The guard for keys of etcd's v2 API, which the next snapshot of this member drops.
//!
//! A member refuses them only where that keeps the keys and cannot cost the quorum. Otherwise one v2
//! request to a leader of etcd 3.5 would end all members that run Quorate.
//!
//! | the member | with keys |
//! |---|---|
//! | takes over a directory from etcd | does not start, so etcd 3.5 can continue there |
//! | is a learner that has caught up after its start | ends before it serves |
//! | any other | logs an error |

use std::path::PathBuf;

use platform::{Disk, OpenMode};
use tokio::sync::watch;

use crate::config::Storage;

/// An empty file next to the database, which shows that no etcd has run there since Quorate did. At
/// its start, etcd removes the files of that directory whose names begin with `tmp`.
const TAKEN_OVER: &str = "tmp-quorate";

/// The member must not go on.
#[derive(Debug, thiserror::Error)]
#[error(
    "the v2 store has keys, which Quorate does not serve and would drop: with etcd 3.5 (--enable-v2), copy what you need from /v2/keys and delete all keys there, with `?recursive=true`; or start with --v2-deprecation=write-only-drop-data to drop them"
)]
pub struct WouldDrop;

/// Decides whether a member starts although its directory has keys.
pub(crate) fn allow_start(disk: &dyn Disk, storage: &Storage) -> Result<(), WouldDrop> {
    let is_taken_over = disk.exists(&taken_over(storage)).unwrap_or(false);
    if is_taken_over || storage.may_drop_v2_keys { Ok(()) } else { Err(WouldDrop) }
}

/// Records that the directory has passed [`allow_start`]. To be called before the member receives
/// entries.
pub(crate) fn take_over(disk: &dyn Disk, storage: &Storage) {
    let path = taken_over(storage);
    if disk.exists(&path).unwrap_or(false) {
        return;
    }
    let created = disk.open(&path, OpenMode::Create);
    if let Err(error) = created.and_then(|_| disk.sync_dir(&storage.snap_dir())) {
        // A full disk must not prevent the start.
        tracing::warn!(%error, path = %path.display(), "cannot create a file; keys of the v2 API would prevent the next start");
    }
}

/// Logs each time that keys begin to exist.
pub(crate) async fn report(mut has_keys: watch::Receiver<bool>, storage: &Storage) {
    while has_keys.wait_for(|has| *has).await.is_ok() {
        if storage.may_drop_v2_keys {
            tracing::warn!(
                "the v2 store has keys: they are not served, and the next snapshot drops them"
            );
        } else {
            tracing::error!(
                "the v2 store has keys, which this member does not serve or keep: they are lost with the last member of etcd 3.5, and on each one that receives a snapshot from this member. Copy what you need from /v2/keys, delete all keys there, and stop the clients of the v2 API"
            );
        }
        let _ = has_keys.wait_for(|has| !*has).await;
    }
}

fn taken_over(storage: &Storage) -> PathBuf {
    storage.snap_dir().join(TAKEN_OVER)
}
