//! Tests the members before raft receives a membership change that an etcd follower has forwarded.
//! The raft loop cannot wait for a test, so the transport passes such changes to this task.

use std::sync::Arc;

use raftpb::{MemberId, Message};
use tokio::sync::mpsc;

use crate::loops::raft_client::RaftClient;
use crate::member::Member;
use crate::reconfig_check::terms::Terms;

/// Passes each proposal on to raft, whatever the result of the test: the check decides.
pub(super) async fn run(
    member: Arc<Member>,
    raft_client: Arc<RaftClient>,
    mut proposals: mpsc::Receiver<Message>,
) {
    while let Some(proposal) = proposals.recv().await {
        // Raft accepts one change at a time.
        let mut entries = proposal.entries.iter();
        let first = entries.find_map(|entry| raftpb::conf::check_conf_change(entry).ok()?);
        if let Some((conf_change, change)) = first {
            let checker = &member.reconfig_checker;
            let terms = Terms {
                rule: checker.rule(),
                tested: member.test_members(&raft_client, &change).await.ok(),
            };
            let id = (Some(MemberId(proposal.from)), conf_change.id);
            checker.proposed.insert(id, terms);
        }
        member.inbox.messages(vec![proposal]);
    }
}
