//! Coalescing of outgoing appends.

use raftpb::{Message, MessageType};

/// Merges consecutive appends to the same peer in `messages[first..]`.
///
/// raft-rs creates one message per step: a turn that processes many acknowledgements creates an
/// empty append to each peer for each new commit index. One message with all entries and the last
/// commit index has the same effect, because a commit index applies to all entries of its message,
/// and an acknowledgement of the last entry includes the entries before it.
pub(crate) fn coalesce(messages: &mut Vec<Message>, first: usize, max_bytes: u64) {
    // Position and size of the last append per peer. There are only a few peers, so a list is fast
    // enough.
    let mut last: Vec<(u64, usize, u64)> = Vec::new();
    let mut merged = false;
    for at in first..messages.len() {
        if messages[at].msg_type != i32::from(MessageType::MsgApp) {
            continue;
        }
        let to = messages[at].to;
        let bytes = bytes_of(&messages[at]);
        let Some(seen) = last.iter_mut().find(|(peer, ..)| *peer == to) else {
            last.push((to, at, bytes));
            continue;
        };
        let (head, tail) = messages.split_at_mut(at);
        let before = &mut head[seen.1];
        let now = &mut tail[0];
        if seen.2 + bytes <= max_bytes && follows(before, now) {
            before.entries.append(&mut now.entries);
            before.commit = before.commit.max(now.commit);
            now.to = 0;
            seen.2 += bytes;
            merged = true;
        } else {
            seen.1 = at;
            seen.2 = bytes;
        }
    }
    if merged {
        messages.retain(|message| message.to != 0);
    }
}

/// The size of the data of all entries.
pub(crate) fn bytes_of(message: &Message) -> u64 {
    message.entries.iter().map(|entry| entry.data.len() as u64).sum()
}

fn follows(before: &Message, now: &Message) -> bool {
    let last = before.entries.last();
    let (index, term) =
        last.map_or((before.index, before.log_term), |entry| (entry.index, entry.term));
    now.term == before.term && now.index == index && now.log_term == term
}

#[cfg(test)]
mod tests {
    use raftpb::Entry;

    use super::*;

    fn append(to: u64, index: u64, entries: &[u64], commit: u64) -> Message {
        Message {
            msg_type: MessageType::MsgApp.into(),
            to,
            term: 2,
            index,
            log_term: 2,
            commit,
            entries: entries
                .iter()
                .map(|&index| Entry {
                    index,
                    term: 2,
                    data: vec![0; 10].into(),
                    ..Entry::default()
                })
                .collect(),
            ..Message::default()
        }
    }

    #[test]
    fn consecutive_appends_are_merged() {
        let mut messages = vec![
            append(2, 4, &[5, 6], 3),
            append(3, 4, &[5, 6], 3),
            append(2, 6, &[], 5),
            append(2, 6, &[7], 6),
            append(3, 5, &[], 5),
        ];
        coalesce(&mut messages, 0, 100);
        assert_eq!(
            messages,
            [append(2, 4, &[5, 6, 7], 6), append(3, 4, &[5, 6], 3), append(3, 5, &[], 5)]
        );
    }

    #[test]
    fn the_limit_in_bytes_and_older_messages_are_respected() {
        let before = vec![append(2, 4, &[5], 3), append(2, 5, &[6], 3), append(2, 6, &[7], 3)];
        let mut messages = before.clone();
        coalesce(&mut messages, 0, 20);
        assert_eq!(messages, [append(2, 4, &[5, 6], 3), append(2, 6, &[7], 3)]);
        let mut messages = before.clone();
        coalesce(&mut messages, 2, 20);
        assert_eq!(messages, before);
    }
}
