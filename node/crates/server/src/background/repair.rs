//! The task that acts on damage of the database, and on the damaged file that a repair has kept.
//!
//! ```text
//!   damage ─▶ report it, store it, and let a better member lead and serve ─▶ fetch a database ─▶ repaired
//!                                  no repair: check the whole file ◀─ fails ─┘   ▲
//!                                       │ intact: the finding ends   └─ pause ───┘
//! ```
//!
//! The member sends its clients away during the first attempt, if another member serves. After that it
//! serves whatever it can verify, because some clients have no other endpoint. A halted member serves
//! nothing. A member whose hash differs only lets a better one lead, because a leader sends snapshots.

use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use health::Cause;
use marks::mark;
use tokio::sync::Notify;

use crate::background::pace;
use crate::damage;
use crate::member::Member;
use crate::repair::files::Files;
use crate::repair::running::Repairer;
use crate::state::State;
use crate::state::findings::Finding;
use crate::state::health::Retreat;

/// How often the known damage is read. A read of a client only records it.
const DAMAGE_INTERVAL: Duration = Duration::from_secs(1);

/// The pause before the first attempt, in which the leadership and the clients move. It doubles with
/// each attempt that fails.
const PAUSE_FIRST: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(60);

/// The pause is also this many times as long as the attempt, which can load the disks of two members.
const PAUSE_FACTOR: u32 = 4;

/// How often the kept file and the free space are checked.
const KEPT_INTERVAL: Duration = Duration::from_secs(5);

/// The kept file is a warning for this long after its repair. In a Pod nobody may be able to delete it.
const WARNING_TIME: Duration = Duration::from_secs(24 * 3600);

pub(super) async fn run(member: Arc<Member>, repairer: Repairer) {
    let has_replaced = Notify::new();
    tokio::join!(
        watch_for_damage(&member, &repairer, &has_replaced),
        watch_kept_database(&member, &has_replaced)
    );
}

async fn watch_for_damage(member: &Arc<Member>, repairer: &Repairer, has_replaced: &Notify) {
    let mut reporter = Reporter { member, stored: member.state.get().finding() };
    loop {
        let state = member.state.get();
        reporter.report().await;
        if state.damage().is_none() {
            drop(state);
            pace::wait(member, DAMAGE_INTERVAL).await;
            continue;
        }
        let keep_reporting = async {
            loop {
                pace::wait(member, DAMAGE_INTERVAL).await;
                reporter.report().await;
            }
        };
        tokio::select! {
            () = heal(member, repairer, &state) => {}
            () = keep_reporting => {}
        }
        if !is_current(member, &state) {
            with_files(member, |files| files.end_repair()).await;
            has_replaced.notify_one();
        }
    }
}

/// Passes the findings on the database to the verdict and to the disk.
struct Reporter<'a> {
    member: &'a Arc<Member>,
    stored: Option<Finding>,
}

impl Reporter<'_> {
    async fn report(&mut self) {
        let member = self.member;
        let state = member.state.get();
        if member.committer.is_blocked() || state.mvcc.contradiction().is_some() {
            state.findings.halt();
        }
        state.end_divergence_from_former_members();
        let damage = state.damage();
        let finding = state.finding();
        member.health.set_sign(Cause::Damaged, damage.clone());
        member.health.set_sign(Cause::Diverged, state.findings.divergence.lock().clone());
        let retreat = if state.findings.is_halted() {
            Retreat::FromClients
        } else if finding.is_none() || !member.has_better_peer().await {
            Retreat::None
        } else if damage.is_some()
            && member.config.requests.auto_withdraw
            && !state.findings.has_repair_failed()
        {
            Retreat::FromClients
        } else {
            Retreat::FromLeading
        };
        member.health.set_retreat(retreat);
        if finding != self.stored {
            let storing = finding.clone();
            if with_files(member, move |files| files.store_finding(storing.as_ref())).await
                == Some(true)
            {
                self.stored = finding;
            }
        }
    }
}

/// Returns when the damage of this state has ended.
async fn heal(member: &Member, repairer: &Repairer, state: &Arc<State>) {
    let mut backoff = PAUSE_FIRST;
    let mut pause = PAUSE_FIRST;
    loop {
        let was_halted = state.findings.is_halted();
        let until = Instant::now() + pause;
        while Instant::now() < until && state.findings.is_halted() == was_halted {
            tokio::time::sleep(PAUSE_FIRST).await;
            if !is_current(member, state) {
                return;
            }
        }
        let Some(damage) = state.damage() else { return };
        let began = Instant::now();
        let obstacle = obstacle(member, state);
        let reason = match obstacle {
            Some(obstacle) => obstacle.to_owned(),
            None => {
                tracing::warn!(damage, "the database is damaged; trying to repair it from a peer");
                let Err(reason) = repairer.repair(state).await else { return };
                reason
            }
        };
        state.findings.set_repair_failed(true);
        let database = state.backend.snapshot();
        let checked = tokio::task::spawn_blocking(move || database.check()).await;
        let report = checked.ok().and_then(Result::ok);
        if !is_current(member, state) {
            return;
        }
        let is_halted = state.findings.is_halted();
        if is_halted && obstacle.is_some() {
            let message = damage::exit_message(&member.config, &damage, report.as_ref(), &reason);
            member.lifecycle.fatal(message);
            return std::future::pending().await;
        }
        // Without checksums, a check that finds nothing proves nothing. But a member without peers will
        // get no better copy, and a person may have removed the damage with another program.
        let is_alone = state.cluster.get().members().count() < 2;
        let is_intact = |report: &backend::Report| {
            report.damaged_count == 0 && (report.uncovered_bytes == 0 || is_alone)
        };
        if !is_halted && report.as_ref().is_some_and(is_intact) {
            mark!("finding of damage ends without a repair");
            tracing::warn!(
                damage,
                "all checksums of the database hold again; check the disk and the memory of this machine"
            );
            return state.clear_damage();
        }
        backoff = (2 * backoff).min(PAUSE_MAX);
        pause = backoff.max(began.elapsed() * PAUSE_FACTOR);
        tracing::error!(
            reason,
            damaged = report.as_ref().map(damage::named_keys),
            next_attempt_in = ?pause,
            "this member cannot repair its damaged database now. If no other member has an intact one, restore a backup, see docs/on-call/repair.md"
        );
    }
}

/// Why no attempt can succeed.
fn obstacle(member: &Member, state: &State) -> Option<&'static str> {
    if !member.config.repair.is_enabled {
        Some("--auto-repair is false")
    } else if state.cluster.get().members().count() < 2 {
        Some("this member has no peers")
    } else {
        None
    }
}

fn is_current(member: &Member, state: &Arc<State>) -> bool {
    Arc::ptr_eq(state, &member.state.get())
}

/// Reports the kept file, and removes it before the database needs its space.
async fn watch_kept_database(member: &Arc<Member>, has_replaced: &Notify) {
    loop {
        let bytes = member.state.get().backend.size_bytes();
        let check = move |files: Files<'_>| {
            files.make_room(bytes);
            let is_recent = files.was_repaired_within(WARNING_TIME, SystemTime::now());
            files.has_kept().then(|| (files.kept_path(), is_recent))
        };
        let Some((kept, is_recent)) = with_files(member, check).await.flatten() else {
            member.health.set_sign(Cause::Repaired, None);
            has_replaced.notified().await;
            continue;
        };
        let text =
            format!("a repair has replaced a damaged database, which is now {}", kept.display());
        member.health.set_sign(Cause::Repaired, is_recent.then_some(text));
        pace::wait(member, KEPT_INTERVAL).await;
    }
}

/// Runs `work` on a thread that may wait for the disk.
async fn with_files<T: Send + 'static>(
    member: &Arc<Member>,
    work: impl FnOnce(Files<'_>) -> T + Send + 'static,
) -> Option<T> {
    let member = member.clone();
    let work = move || work(Files::new(member.disk.as_ref(), &member.config.storage));
    tokio::task::spawn_blocking(work).await.ok()
}
