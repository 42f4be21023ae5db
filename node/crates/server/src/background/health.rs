//! The task that runs [`health::Monitor`]: it takes the samples, makes the reads and checks the peers.
//!
//! It touches no disk, since a disk that hangs is what it has to find.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::{Fuse, FusedFuture as _};
use health::{Monitor, SAMPLE_INTERVAL, Sample, Verdict};
use marks::mark;
use raftpb::MemberId;

use crate::background::pace;
use crate::background::signs::Signs;
use crate::loops::raft_client::RaftClient;
use crate::member::Member;

/// The pause after a read that has failed.
const READ_RETRY_PAUSE: Duration = Duration::from_millis(50);

pub(super) async fn run(member: Arc<Member>, raft_client: Arc<RaftClient>) {
    let mut monitor = Monitor::default();
    let mut signs = Signs::new(&member);
    let mut published = Published::default();
    let mut status = member.progress.status();
    let mut samples = tokio::time::interval(SAMPLE_INTERVAL);
    let mut read = pin!(Fuse::terminated());
    let mut peers = pin!(Fuse::terminated());
    loop {
        // Results first: after a pause of the process, they are older than the sample that is due.
        tokio::select! {
            biased;
            () = &mut read, if !read.is_terminated() => monitor.read_served(),
            checked = &mut peers, if !peers.is_terminated() => monitor.peers_checked(checked),
            _ = samples.tick() => {
                samples.reset_after(pace::pause(&member, SAMPLE_INTERVAL));
                signs.tick(&member);
                monitor.sample(sample(&member, &mut status));
                if monitor.begins_check(!peers.is_terminated()) {
                    let leader = MemberId(member.progress.leader());
                    let relay = monitor.relay().map(MemberId);
                    peers.set(member.peers.check_serving(leader, relay, member.audit_rules()).fuse());
                }
            }
        }
        if monitor.begins_read() {
            read.set(read_until_served(&raft_client).fuse());
        }
        member.health.set_progress(&monitor, member.progress.is_leader());
        published.update(&member);
    }
}

/// `status` is that of the last sample, and is replaced.
fn sample(member: &Member, status: &mut Arc<raftnode::Status>) -> Sample {
    let last = std::mem::replace(status, member.progress.status());
    let state = member.state.get();
    Sample {
        has_leader: member.progress.leader() != 0,
        leader_changes: member.progress.leader_changes(),
        may_withdraw: member.config.requests.auto_withdraw,
        is_learner: state.is_learner(),
        is_damaged: member.health.has_withdrawn_its_data(),
        are_indexes_old: Arc::ptr_eq(&last, status),
        has_clients: member.raft_clients.serving().iter().any(|client| client.has_deadlines())
            || state.mvcc.watch_hub().has_streams(),
        is_installing: status.installing,
        last_index: status.last_index,
        committed: status.committed,
        persisted: status.persisted,
    }
}

async fn read_until_served(raft_client: &RaftClient) {
    while raft_client.linearizable_read().await.is_err() {
        tokio::time::sleep(READ_RETRY_PAUSE).await;
    }
}

/// What was last logged and announced.
#[derive(Default)]
struct Published {
    verdict: Verdict,
    leader: u64,
    relay: Option<MemberId>,
}

impl Published {
    /// Logs what has changed, and acts on it.
    fn update(&mut self, member: &Member) {
        let event = |text: String| member.health.add_event(member.clock.unix(), text);
        let verdict = member.verdict();

        let leader = member.progress.leader();
        if std::mem::replace(&mut self.leader, leader) != leader {
            event(leader_text(member, leader));
        }
        for finding in verdict.findings().iter().filter(|found| !self.verdict.has(found.cause)) {
            tracing::warn!(%finding, "the health of this member has a new finding");
            event(format!("{}: {}", finding.cause.name(), finding.text));
        }
        for finding in self.verdict.findings().iter().filter(|found| !verdict.has(found.cause)) {
            tracing::info!(
                cause = finding.cause.name(),
                "a finding on this member's health has ended"
            );
            event(format!("{} has ended", finding.cause.name()));
        }
        let was_withdrawn = self.verdict.service.is_withdrawn();
        if verdict.service.is_withdrawn() && !was_withdrawn {
            mark!("member withdraws from its clients");
            tracing::warn!(%verdict, "this member sends its clients to the others until it has recovered");
            event("sends its clients to the other members".to_owned());
        } else if was_withdrawn && !verdict.service.is_withdrawn() {
            mark!("member returns to its clients");
            tracing::info!("this member serves its clients again");
            event("serves its clients again".to_owned());
        }
        let relay = member.health.relay();
        let new_relay = relay.filter(|_| self.relay != relay);
        if let Some(peer) = new_relay {
            mark!("member relays its calls");
            tracing::warn!(%peer, "this member relays the calls of its clients to a peer");
            event(format!("relays the calls of its clients to {}", name_of(member, peer)));
        }
        if new_relay.is_some() || verdict.service.rejects() && !self.verdict.service.rejects() {
            // Their calls begin again, and are then relayed or rejected. A write that waits may still
            // take effect, so it stays.
            for client in member.raft_clients.serving() {
                client.fail_reads(&api::Error::Withdrawn.with_reason(&verdict));
            }
        }
        self.relay = relay;
        self.verdict = verdict;
    }
}

fn leader_text(member: &Member, leader: u64) -> String {
    if leader == 0 {
        return "has lost its leader".to_owned();
    }
    format!("the leader is {}", name_of(member, MemberId(leader)))
}

fn name_of(member: &Member, id: MemberId) -> String {
    let cluster = member.state.get().cluster.get();
    let name = cluster.member(id).map(|known| known.name.clone()).filter(|name| !name.is_empty());
    name.unwrap_or_else(|| id.to_string())
}
