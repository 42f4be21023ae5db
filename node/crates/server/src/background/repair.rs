//! The tasks around a repair: one stops a member that has found damage, and one looks after the
//! damaged file that an earlier repair has kept.

use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use health::Cause;

use crate::background::pace;
use crate::member::Member;
use crate::repair::files::Files;

/// How often the known damage is read. A read of a client only records it.
const DAMAGE_INTERVAL: Duration = Duration::from_secs(1);

/// How often a damaged member logs why it stays.
const REASON_INTERVAL: Duration = Duration::from_secs(60);

/// How often the kept file and the free space are checked.
const KEPT_INTERVAL: Duration = Duration::from_secs(5);

/// The kept file is a warning for this long after its repair. In a Pod nobody may be able to delete it.
const WARNING_TIME: Duration = Duration::from_secs(24 * 3600);

/// Stops the member for a repair as soon as the others can do without it. Until then it serves what it
/// can read, and keeps its vote.
pub(super) async fn watch_for_damage(member: Arc<Member>) {
    let mut logged = None;
    loop {
        pace::wait(&member, DAMAGE_INTERVAL).await;
        let Err(reason) = member.leave_if_damaged().await else {
            return;
        };
        let is_due = logged.is_none_or(|at: Instant| at.elapsed() >= REASON_INTERVAL);
        if is_due && member.state.get().damage().is_some() {
            tracing::warn!(reason, "this member does not repair its damaged database now");
            logged = Some(Instant::now());
        }
    }
}

/// Reports the kept file, and removes it before the database needs its space.
pub(super) async fn watch_kept_database(member: Arc<Member>) {
    loop {
        let checking = member.clone();
        let check = move || {
            let files = Files::new(checking.disk.as_ref(), &checking.config.storage);
            files.make_room(checking.state.get().backend.size_bytes());
            let is_recent = !files.repairs_within(WARNING_TIME, SystemTime::now()).is_empty();
            files.has_kept().then(|| (files.kept_path(), is_recent))
        };
        let Ok(Some((kept, is_recent))) = tokio::task::spawn_blocking(check).await else {
            return member.health.set_sign(Cause::Repaired, None);
        };
        let text =
            format!("a repair has replaced a damaged database, which is now {}", kept.display());
        member.health.set_sign(Cause::Repaired, is_recent.then_some(text));
        pace::wait(&member, KEPT_INTERVAL).await;
    }
}
