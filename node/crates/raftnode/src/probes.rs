//! A limit for the repetitions of a probe.
//!
//! Until a follower has answered an append, raft-rs sends it again after each response to a heartbeat,
//! with up to a megabyte of entries. Each round of linearizable reads is a heartbeat, and a follower
//! whose disk hangs answers all of them, but no append. Small reads would so fill the leader's link.

use std::collections::BTreeSet;

use raft::eraftpb::{Message, MessageType};
use raft::{ProgressState, RawNode};

use crate::log::Log;

/// Lets each probe be repeated once in a tick.
#[derive(Debug, Default)]
pub(crate) struct Probes {
    repeated: BTreeSet<u64>,
}

impl Probes {
    pub(crate) fn tick(&mut self) {
        self.repeated.clear();
    }

    /// Passes any message to raft-rs.
    pub(crate) fn step(&mut self, raw: &mut RawNode<Log>, message: Message) -> raft::Result<()> {
        let peer = message.from;
        if message.get_msg_type() == MessageType::MsgHeartbeatResponse
            && message.term == raw.raft.term
            && let Some(progress) = raw.raft.mut_prs().get_mut(peer)
            && progress.state == ProgressState::Probe
            && progress.paused
            && !self.repeated.insert(peer)
        {
            // The response must still confirm reads. Only in this state does it cause no append.
            progress.state = ProgressState::Snapshot;
            let stepped = raw.step(message);
            if let Some(progress) = raw.raft.mut_prs().get_mut(peer) {
                progress.state = ProgressState::Probe;
                progress.pause();
            }
            return stepped;
        }
        raw.step(message)
    }
}
