//! Carries the times of leases across a hand-over that nobody has requested.
//!
//! A new leader gives each lease its whole TTL, because it does not know when the lease was renewed.
//! With etcd a slow disk causes no election, so a dead holder would keep its lock longer here, and
//! without an end if hand-overs follow each other. The new leader therefore asks its predecessor.

use std::sync::Arc;
use std::time::{Duration, Instant};

use lease::LeaseId;
use marks::mark;
use rafthttp::Question;
use raftnode::Role;
use raftpb::MemberId;

use crate::member::Member;
use crate::member::leases::LeaseTimes;

/// Election timeouts that each lease has at least, for renewals that the hand-over has delayed.
const LEFT_TIMEOUTS_MIN: u32 = 2;

/// How often a new leader checks whether its lessor has been promoted.
const PROMOTION_POLL: Duration = Duration::from_millis(50);

/// Leases that are shortened at a time. Renewals and the applier wait meanwhile.
const LEASES_PER_STEP: usize = 1000;

/// Shortens the leases whenever this member is elected.
pub(super) async fn run(member: Arc<Member>) {
    let mut leadership = member.progress.leadership();
    let mut previous: Option<(MemberId, u64)> = None;
    while leadership.changed().await.is_ok() {
        let soft = *leadership.borrow_and_update();
        let Some(leader) = soft.leader else { continue };
        // With a term in between, a third member may have renewed leases.
        if let Some((predecessor, term)) = previous.replace((leader, soft.term))
            && soft.role == Role::Leader
            && soft.term == term + 1
            && predecessor != member.id
            && member.peers.runs_quorate(predecessor)
        {
            take_over(&member, predecessor, soft.term).await;
        }
    }
}

async fn take_over(member: &Member, predecessor: MemberId, term: u64) {
    let lessor = member.state.get().lessor.clone();
    while lessor.primary_term() != Some(term) {
        if member.progress.leading_term() != Some(term) {
            return;
        }
        tokio::time::sleep(PROMOTION_POLL).await;
    }
    if lessor.count() == 0 {
        return;
    }
    let deadline = Instant::now() + member.config.raft.request_timeout();
    let request = (term - 1).to_string().into();
    let Some(answer) = member.peers.ask(predecessor, Question::LeaseTimes, request, deadline).await
    else {
        return;
    };
    let now = member.clock.now();
    let left_min = LEFT_TIMEOUTS_MIN * member.config.raft.election_timeout();
    let shortened = tokio::task::spawn_blocking(move || {
        let times: LeaseTimes = serde_json::from_slice(&answer).unwrap_or_default();
        for step in times.chunks(LEASES_PER_STEP) {
            mark!("leases keep their times after a hand-over");
            let step = step.iter().map(|(id, ms)| (LeaseId(*id), Duration::from_millis(*ms)));
            lessor.shorten(term, &step.collect::<Vec<_>>(), left_min, now);
        }
    });
    let _ = shortened.await;
}
