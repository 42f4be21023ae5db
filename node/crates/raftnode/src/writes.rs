//! The writes to the WAL that are not durable yet, and the messages that wait for them.
//!
//! ```text
//!   Ready ──▶ on_ready ──┬──▶ persist(n) ──▶ WAL ──▶ on_persisted(n) ──▶ messages
//!                        ├──▶ messages that depend on the write ──▶ pending ──┘
//!                        └──▶ other messages, at once
//! ```
//!
//! [`Writes::send`] has the rule that decides which messages wait.

use std::collections::VecDeque;

use marks::mark;
use raft::{Raft, RawNode, StateRole, eraftpb};
use raftpb::{HardState, Message, MessageType, Snapshot, convert};

use crate::log::Log;
use crate::removed_leader::outgoing;
use crate::turn::{Effects, PersistNumber};

/// What was returned for writing, and what is durable.
pub(crate) struct Writes {
    /// Writes that were returned and are not durable yet, with the messages that depend on them.
    pending: VecDeque<PendingWrite>,
    /// The durable term and vote.
    durable: (u64, u64),
    /// The durable commit index, see `Delivery::deliver`.
    durable_commit: u64,
    /// The last durable entry that has not been reported to raft-rs yet, see
    /// [`Writes::on_persisted`]; 0 for none.
    unreported_entry: u64,
    /// The last hard state that was returned for writing.
    written: HardState,
    /// Whether the commit index has changed since the last write.
    commit_unwritten: bool,
    /// The number of the last `Ready`.
    number: PersistNumber,
}

/// A write that is not durable yet.
struct PendingWrite {
    number: PersistNumber,
    /// False if there was nothing to write: its messages only wait for the writes before it.
    writes: bool,
    /// First and last index of its entries.
    entries: Option<(u64, u64)>,
    /// Term and vote after this write.
    hard: (u64, u64),
    /// The commit index after this write.
    commit: u64,
    messages: Vec<Message>,
    install: Option<Snapshot>,
}

impl Writes {
    /// `hard_state` is the one with which raft starts, `written` the last one in the WAL.
    pub(crate) fn new(hard_state: HardState, written: HardState) -> Writes {
        Writes {
            pending: VecDeque::new(),
            durable: (hard_state.term, hard_state.vote),
            durable_commit: hard_state.commit,
            unreported_entry: 0,
            written,
            commit_unwritten: false,
            number: 0,
        }
    }

    pub(crate) fn durable_commit(&self) -> u64 {
        self.durable_commit
    }

    /// Whether the log, the term and the vote are durable.
    pub(crate) fn all_durable(&self, raft: &Raft<Log>) -> bool {
        self.pending.is_empty()
            && raft.raft_log.unstable_entries().is_empty()
            && raft.raft_log.unstable_snapshot().is_none()
            && self.durable == (raft.term, raft.vote)
    }

    /// Asserts that these outgoing messages are of no term that a crash could undo: a member that
    /// loses a term can vote in it again, or follow a leader that it has already helped to depose.
    pub(crate) fn assert_terms_are_durable(&self, messages: &[Message]) {
        let (term, _) = self.durable;
        for message in messages {
            let msg_type = message.msg_type();
            // A pre-vote is about a term that nobody has entered.
            let is_pre_vote =
                matches!(msg_type, MessageType::MsgPreVote | MessageType::MsgPreVoteResp);
            assert!(
                is_pre_vote || message.term <= term,
                "{msg_type:?} of term {} is sent, but only term {term} is durable",
                message.term
            );
        }
    }

    /// Returns the write and the messages of a `Ready` in `effects`, and advances raft. The result
    /// is its committed entries. `snapshot` is the one of this `Ready`.
    pub(crate) fn on_ready(
        &mut self,
        raw: &mut RawNode<Log>,
        mut ready: raft::Ready,
        snapshot: Option<Snapshot>,
        is_removed: bool,
        effects: &mut Effects,
    ) -> Vec<eraftpb::Entry> {
        self.number = ready.number();
        let entries = ready.take_entries();
        let must_write = !entries.is_empty() || snapshot.is_some();
        let hard = (raw.raft.term, raw.raft.vote);
        let moved = hard != (self.written.term, self.written.vote);
        let committed = ready.take_committed_entries();
        let mut messages = ready.take_messages();
        messages.append(&mut ready.take_persisted_messages());

        // A commit index can be learned again after a crash, so it is not worth a sync, unless a
        // conf change waits for it.
        let writes = must_write || moved || self.commits_conf_change(&committed);
        let span = entries.first().zip(entries.last());
        let span = span.map(|(first, last)| (first.index, last.index));
        if writes {
            self.write(raw, entries, snapshot.clone(), effects);
        } else if raw.raft.raft_log.committed > self.written.commit {
            self.commit_unwritten = true;
        }
        raw.advance_append_async(ready);
        let write = PendingWrite {
            number: self.number,
            writes,
            entries: span,
            hard,
            commit: self.written.commit,
            messages: Vec::new(),
            install: snapshot,
        };
        self.send(raw, messages, write, is_removed, effects);
        committed
    }

    /// Releases the messages and the snapshot that waited for the writes up to `number`. Returns
    /// the number of the `Ready` that the caller must report to raft-rs as persisted.
    pub(crate) fn on_persisted(
        &mut self,
        number: PersistNumber,
        effects: &mut Effects,
    ) -> Option<PersistNumber> {
        assert!(
            number <= self.number,
            "write {number} reported as durable, but the last one was {}",
            self.number
        );
        let mut last = None;
        let mut last_entry = self.unreported_entry;
        // An item that writes nothing gets no report of its own, and ends with the write before it.
        while let Some(write) = self.pending.front()
            && (write.number <= number || !write.writes)
        {
            let write = self.pending.pop_front().expect("checked above");
            last = Some(write.number);
            last_entry = write.entries.map_or(last_entry, |(_, last)| last);
            self.durable = write.hard;
            if write.writes {
                self.durable_commit = self.durable_commit.max(write.commit);
            }
            effects.messages.extend(write.messages);
            if write.install.is_some() {
                effects.install = write.install;
            }
        }
        // raft-rs only compares index and term. If two leaders alternated, an entry may have been
        // overwritten and then written again. Until the last of these writes is durable, the disk
        // may contain the other entry.
        let is_rewritten =
            |write: &PendingWrite| write.entries.is_some_and(|(first, _)| first <= last_entry);
        let is_rewritten = self.pending.iter().any(is_rewritten);
        let last = last?;
        if is_rewritten {
            mark!("durable entry is overwritten by a pending write");
            self.unreported_entry = last_entry;
            return None;
        }
        self.unreported_entry = 0;
        Some(last)
    }

    /// Writes the commit index if nothing else has been written since the last tick. It needs no
    /// sync and no message depends on it, but after a restart fewer entries must be committed
    /// again.
    pub(crate) fn write_commit(&mut self, raft: &Raft<Log>, effects: &mut Effects) {
        if !self.commit_unwritten {
            return;
        }
        self.commit_unwritten = false;
        self.set_written(hard_state_of(raft));
        let persist = effects.persist.get_or_insert_default();
        persist.number = self.number;
        persist.hard_state = Some(self.written);
    }

    fn write(
        &mut self,
        raw: &mut RawNode<Log>,
        entries: Vec<eraftpb::Entry>,
        snapshot: Option<Snapshot>,
        effects: &mut Effects,
    ) {
        let hard_state = hard_state_of(&raw.raft);
        let persist = effects.persist.get_or_insert_default();
        persist.number = self.number;
        persist.must_sync = true;
        if hard_state != self.written {
            persist.hard_state = Some(hard_state);
            self.set_written(hard_state);
        }
        if snapshot.is_some() {
            persist.snapshot = snapshot;
        }
        let written = entries.iter().cloned().map(convert::entry_from_raft);
        persist.entries.extend(written);
        raw.mut_store().append(entries);
        self.commit_unwritten = false;
    }

    fn set_written(&mut self, next: HardState) {
        // A lower term or a second vote allows two leaders in a term, and a lower commit index lets
        // an applied entry be overwritten.
        let last = self.written;
        let keeps_vote = next.term == last.term && (last.vote == 0 || next.vote == last.vote);
        assert!(
            (next.term > last.term || keeps_vote) && next.commit >= last.commit,
            "{next:?} is written after {last:?}"
        );
        self.written = next;
    }

    /// Returns the messages that can be sent now, and keeps the others until this write and all
    /// before it are durable.
    ///
    /// A leader's messages do not depend on its own disk, except for its vote for itself. All other
    /// messages acknowledge data that must be durable. The only exception is the response to a
    /// heartbeat, which only depends on the term. Reads therefore do not wait for the syncs of
    /// writes, and a leader does not lose its leadership because of a follower's slow disk.
    fn send(
        &mut self,
        raw: &mut RawNode<Log>,
        messages: Vec<eraftpb::Message>,
        mut write: PendingWrite,
        is_removed: bool,
        effects: &mut Effects,
    ) {
        if !write.writes && self.pending.is_empty() {
            let messages =
                messages.into_iter().map(|message| outgoing(&raw.raft, is_removed, message));
            effects.messages.extend(messages);
            raw.on_persist_ready(self.number);
            return;
        }
        let is_durable = self.durable == write.hard;
        let leads = raw.raft.state == StateRole::Leader;
        for message in messages {
            let message = outgoing(&raw.raft, is_removed, message);
            let is_heartbeat_response = message.msg_type
                == i32::from(MessageType::MsgHeartbeatResp)
                && message.term == write.hard.0;
            if is_durable && (leads || is_heartbeat_response) {
                effects.messages.push(message);
            } else {
                write.messages.push(message);
            }
        }
        if write.writes || !write.messages.is_empty() {
            self.pending.push_back(write);
        }
    }

    /// Whether these entries include a conf change whose commit index is not durable.
    fn commits_conf_change(&self, committed: &[eraftpb::Entry]) -> bool {
        committed.iter().any(|entry| {
            entry.entry_type == eraftpb::EntryType::EntryConfChange
                && entry.index > self.durable_commit
        })
    }
}

fn hard_state_of(raft: &Raft<Log>) -> HardState {
    convert::hard_state_from_raft(&raft.hard_state())
}
