//! Suppression of repeated acknowledgements.
//!
//! A follower acknowledges an append when its entries are durable. When they are committed, the
//! leader sends the new commit index in an empty append, and the response repeats the
//! acknowledgement. With one client this doubles the number of responses, and each costs a wake-up
//! and two system calls here, and as many on the leader:
//!
//! ```text
//! leader    append 7 ─▶          ─▶ commit 7        ─▶ append 8
//! follower            ack 7 ─▶             (ack 7)             ack 8 ─▶
//! ```
//!
//! A repeated acknowledgement is therefore held until a higher one replaces it, or until the next
//! tick. Raft tolerates late messages. Only a leader that probes waits for such a response. Its
//! appends contain no new commit index, and are answered immediately.

use raftpb::{Message, MessageType};

/// The last acknowledgement, and a repeated one that is held.
#[derive(Debug, Default)]
pub(crate) struct AckDedup {
    /// Leader, term and index of the last acknowledgement that was sent.
    acknowledged: (u64, u64, u64),
    /// The commit index after the last turn.
    committed: u64,
    held: Option<Message>,
}

impl AckDedup {
    /// Removes repeated acknowledgements from the messages of a turn, and adds the held one if time
    /// has passed. `committed` is the commit index after the turn.
    pub(crate) fn pass(&mut self, messages: &mut Vec<Message>, committed: u64, ticked: bool) {
        let advanced = committed > self.committed;
        self.committed = committed;
        let mut acknowledged_now = false;
        messages.retain(|message| {
            if !is_ack(message) {
                return true;
            }
            let ack = (message.to, message.term, message.index);
            if ack == self.acknowledged && (advanced || acknowledged_now) {
                self.held = Some(message.clone());
                return false;
            }
            self.acknowledged = ack;
            acknowledged_now = true;
            self.held = None;
            true
        });
        if ticked {
            messages.extend(self.held.take());
        }
    }
}

fn is_ack(message: &Message) -> bool {
    message.msg_type == i32::from(MessageType::MsgAppResp) && !message.reject
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ack(to: u64, term: u64, index: u64) -> Message {
        Message { msg_type: MessageType::MsgAppResp.into(), to, term, index, ..Message::default() }
    }

    fn pass(
        dedup: &mut AckDedup,
        messages: &[Message],
        committed: u64,
        ticked: bool,
    ) -> Vec<Message> {
        let mut messages = messages.to_vec();
        dedup.pass(&mut messages, committed, ticked);
        messages
    }

    #[test]
    fn a_repeated_acknowledgement_waits_for_a_higher_one() {
        let mut dedup = AckDedup::default();
        assert_eq!(pass(&mut dedup, &[ack(1, 2, 7)], 6, false), [ack(1, 2, 7)]);
        assert_eq!(pass(&mut dedup, &[ack(1, 2, 7)], 7, false), []);
        assert_eq!(pass(&mut dedup, &[ack(1, 2, 8)], 7, false), [ack(1, 2, 8)]);
        assert_eq!(pass(&mut dedup, &[], 7, true), []);
    }

    /// The leader has committed with the acknowledgement of another follower while this disk was
    /// busy.
    #[test]
    fn one_turn_sends_an_acknowledgement_once() {
        let mut dedup = AckDedup::default();
        assert_eq!(pass(&mut dedup, &[], 7, false), []);
        let twice = [ack(1, 2, 7), ack(1, 2, 7)];
        assert_eq!(pass(&mut dedup, &twice, 7, false), [ack(1, 2, 7)]);
        assert_eq!(pass(&mut dedup, &[], 7, true), [ack(1, 2, 7)]);
    }

    #[test]
    fn a_tick_sends_a_held_acknowledgement() {
        let mut dedup = AckDedup::default();
        pass(&mut dedup, &[ack(1, 2, 7)], 6, false);
        assert_eq!(pass(&mut dedup, &[ack(1, 2, 7)], 7, false), []);
        assert_eq!(pass(&mut dedup, &[], 7, true), [ack(1, 2, 7)]);
        assert_eq!(pass(&mut dedup, &[], 7, true), []);
    }

    #[test]
    fn a_probe_is_answered_immediately() {
        let mut dedup = AckDedup::default();
        pass(&mut dedup, &[ack(1, 2, 7)], 7, false);
        assert_eq!(pass(&mut dedup, &[ack(1, 2, 7)], 7, false), [ack(1, 2, 7)]);
        let reject = Message { reject: true, ..ack(1, 2, 7) };
        let rejects = [reject];
        assert_eq!(pass(&mut dedup, &rejects, 8, false), rejects);
    }

    #[test]
    fn another_leader_or_a_later_term_gets_an_acknowledgement() {
        let mut dedup = AckDedup::default();
        pass(&mut dedup, &[ack(1, 2, 7)], 6, false);
        pass(&mut dedup, &[ack(1, 2, 7)], 7, false);
        assert_eq!(pass(&mut dedup, &[ack(3, 3, 7)], 8, false), [ack(3, 3, 7)]);
        assert_eq!(pass(&mut dedup, &[], 8, true), []);
    }
}
