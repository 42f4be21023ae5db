//! The tasks around a repair: one stops a member that has found damage, and one looks after the
//! damaged file that an earlier repair has kept.

use std::sync::Arc;
use std::time::{Duration, Instant};

use health::Cause;

use crate::member::Member;
use crate::repair::files::Files;

/// How often the known damage is read. A read of a client only records it.
const DAMAGE_INTERVAL: Duration = Duration::from_secs(1);

/// How often the kept file and the free space are checked.
const KEPT_INTERVAL: Duration = Duration::from_secs(5);

/// The kept file is a warning for this long after a start. In a Pod nobody may be able to delete it.
const WARNING_TIME: Duration = Duration::from_secs(24 * 3600);

/// Stops the member for a repair as soon as the others can do without it. Until then it serves what it
/// can read, and keeps its vote.
pub(super) async fn watch_for_damage(member: Arc<Member>) {
    loop {
        tokio::time::sleep(DAMAGE_INTERVAL).await;
        if member.leave_if_damaged().await.is_ok() {
            return;
        }
    }
}

/// Reports the kept file, and removes it before the database needs its space.
pub(super) async fn watch_kept_database(member: Arc<Member>) {
    let began = Instant::now();
    loop {
        let checking = member.clone();
        let check = move || {
            let files = Files::new(checking.disk.as_ref(), &checking.config.storage);
            files.make_room(checking.state.get().backend.size_bytes());
            files.has_kept().then(|| files.kept_path())
        };
        let Ok(Some(kept)) = tokio::task::spawn_blocking(check).await else {
            return member.health.set_sign(Cause::Repaired, None);
        };
        let text =
            format!("a repair has replaced a damaged database, which is now {}", kept.display());
        member.health.set_sign(Cause::Repaired, (began.elapsed() < WARNING_TIME).then_some(text));
        tokio::time::sleep(KEPT_INTERVAL).await;
    }
}
