//! Tests of the framings: with bytes written by hand, with random messages in pieces of random
//! size, with random bytes, and with streams recorded between two members of etcd 3.7.3.

use super::*;
use raftpb::MessageType as Type;
use testkit::Rng;

const LIMIT: usize = 1 << 20;
const LOCAL: MemberId = MemberId(0xb);
const REMOTE: MemberId = MemberId(0xa);

fn entry(term: u64, index: u64, data: &[u8]) -> Entry {
    Entry { entry_type: 0, term, index, data: Bytes::copy_from_slice(data) }
}

fn append(term: u64, log_term: u64, index: u64, entries: Vec<Entry>, commit: u64) -> Message {
    Message {
        msg_type: Type::MsgApp as i32,
        from: REMOTE.0,
        to: LOCAL.0,
        term,
        log_term,
        index,
        entries,
        commit,
        ..Message::default()
    }
}

fn encode(encoder: &mut Encoder, message: &Message) -> Vec<u8> {
    let mut out = BytesMut::new();
    encoder.encode(message, &mut out);
    out.to_vec()
}

fn decoder(kind: StreamKind) -> Decoder {
    Decoder::new(kind, LOCAL, REMOTE, LIMIT)
}

fn decode_all(decoder: &mut Decoder, bytes: &[u8], piece: usize) -> Result<Vec<Message>, Error> {
    let mut messages = Vec::new();
    for piece in bytes.chunks(piece) {
        decoder.push(Bytes::copy_from_slice(piece));
        while let Some(message) = decoder.next()? {
            messages.push(message);
        }
    }
    Ok(messages)
}

#[test]
fn message_frames_byte_for_byte() {
    let mut encoder = Encoder::new(StreamKind::Message);
    let vote =
        Message { msg_type: Type::MsgVote as i32, to: 2, from: 1, term: 3, ..Message::default() };
    let expected = [0, 0, 0, 0, 0, 0, 0, 8, 8, 5, 16, 2, 24, 1, 32, 3];
    assert_eq!(encode(&mut encoder, &vote), expected);
    let heartbeat = [0, 0, 0, 0, 0, 0, 0, 2, 8, 8];
    assert_eq!(encode(&mut encoder, &link_heartbeat()), heartbeat);
}

#[test]
fn msgapp_frames_byte_for_byte() {
    let mut encoder = Encoder::new(StreamKind::MsgApp);
    assert_eq!(encode(&mut encoder, &link_heartbeat()), [0]);

    // The first append of a connection has the full form.
    let first = append(1, 1, 4, vec![entry(1, 5, b"x")], 4);
    let whole = encode(&mut encoder, &first);
    assert_eq!(whole[0], 2);
    assert_eq!(whole[1..9], (whole.len() as u64 - 9).to_be_bytes());

    // The next one continues it and has the short form.
    let second = append(1, 1, 5, vec![entry(1, 6, b"y")], 5);
    let mut expected = vec![1];
    expected.extend(1_u64.to_be_bytes());
    expected.extend(7_u64.to_be_bytes());
    expected.extend([16, 1, 24, 6, 34, 1, b'y']);
    expected.extend(5_u64.to_be_bytes());
    assert_eq!(encode(&mut encoder, &second), expected);

    // An empty append at the same index also has the short form, and does not change the state.
    let empty = append(1, 1, 6, vec![], 6);
    let mut expected = vec![1];
    expected.extend(0_u64.to_be_bytes());
    expected.extend(6_u64.to_be_bytes());
    assert_eq!(encode(&mut encoder, &empty), expected);

    // After a gap, with another previous term, or in a new term, an append has the full form.
    for message in [
        append(1, 1, 9, vec![entry(1, 10, b"")], 6),
        append(2, 1, 10, vec![entry(2, 11, b"")], 6),
        append(2, 1, 11, vec![], 6),
    ] {
        assert_eq!(encode(&mut encoder, &message)[0], 2, "{message:?}");
    }
}

#[test]
fn the_short_form_continues_the_previous_message() {
    let mut encoder = Encoder::new(StreamKind::MsgApp);
    let messages = [
        append(7, 6, 100, vec![entry(7, 101, b"a"), entry(7, 102, b"b")], 90),
        append(7, 7, 102, vec![entry(7, 103, b"c")], 101),
        append(7, 7, 103, vec![], 103),
    ];
    let bytes: Vec<u8> =
        messages.iter().flat_map(|message| encode(&mut encoder, message)).collect();
    for piece in [1, 2, 9, 1000] {
        let got = decode_all(&mut decoder(StreamKind::MsgApp), &bytes, piece).unwrap();
        assert_eq!(got, messages);
    }
}

#[test]
fn each_connection_starts_with_a_new_state() {
    // A new decoder gets a short form from another connection. It does not have the index of the
    // previous message, and detects this by the entry's own index.
    let mut encoder = Encoder::new(StreamKind::MsgApp);
    encode(&mut encoder, &append(1, 1, 4, vec![entry(1, 5, b"x")], 4));
    let short = encode(&mut encoder, &append(1, 1, 5, vec![entry(1, 6, b"y")], 5));
    assert_eq!(short[0], 1);
    let refused = decode_all(&mut decoder(StreamKind::MsgApp), &short, 1000);
    let misplaced = Error::Misplaced { found: 6, expected: 1 };
    assert_eq!(refused, Err(misplaced));
}

#[test]
fn limits_apply_before_memory_is_allocated() {
    let huge = u64::MAX.to_be_bytes();
    let over = (LIMIT as u64 + 1).to_be_bytes();
    for size in [huge, over] {
        let mut stream = decoder(StreamKind::Message);
        assert!(matches!(decode_all(&mut stream, &size, 8), Err(Error::TooLarge { .. })));
        for form in [1, 2] {
            let bytes = [&[form][..], &size].concat();
            let refused = decode_all(&mut decoder(StreamKind::MsgApp), &bytes, 9);
            assert!(matches!(refused, Err(Error::TooLarge { .. })), "form {form}");
        }
        let bytes = [&[1][..], &2_u64.to_be_bytes(), &size].concat();
        let refused = decode_all(&mut decoder(StreamKind::MsgApp), &bytes, 9);
        assert!(matches!(refused, Err(Error::TooLarge { .. })), "an entry");
    }
    // Many small entries, whose sum is too large.
    let each = LIMIT / 4;
    let body = entry(0, 0, &vec![0; each]);
    let mut bytes = vec![1];
    bytes.extend(8_u64.to_be_bytes());
    for index in 1..=8 {
        let mut out = BytesMut::new();
        put_sized(&Entry { index, ..body.clone() }, &mut out);
        bytes.extend_from_slice(&out);
    }
    let refused = decode_all(&mut decoder(StreamKind::MsgApp), &bytes, 4096);
    assert!(matches!(refused, Err(Error::TooLarge { .. })), "{refused:?}");
}

#[test]
fn unknown_types_and_broken_messages_are_errors() {
    let refused = decode_all(&mut decoder(StreamKind::MsgApp), &[3], 1);
    assert_eq!(refused, Err(Error::UnknownType(3)));
    let broken = [0, 0, 0, 0, 0, 0, 0, 1, 0xff];
    let refused = decode_all(&mut decoder(StreamKind::Message), &broken, 9);
    assert!(matches!(refused, Err(Error::Unreadable { .. })));
}

/// The appends of a leader: most continue the previous one, some go back, have a new term, or
/// follow a heartbeat.
fn random_appends(random: &mut Rng) -> Vec<Message> {
    let mut term = 1 + random.below(3);
    let mut last = random.below(20);
    let mut last_term = 0;
    let mut messages = Vec::new();
    for _ in 0..random.below(30) {
        match random.below(10) {
            0 => term += 1,
            1 => last = random.below(last + 1),
            2 => {
                messages.push(link_heartbeat());
                continue;
            }
            3 => last_term = random.below(term + 1),
            _ => {}
        }
        let entries: Vec<Entry> = (1..=random.below(4))
            .map(|next| entry(term, last + next, &vec![7; random.below(300) as usize]))
            .collect();
        let commit = random.below(50);
        messages.push(append(term, last_term, last, entries.clone(), commit));
        if let Some(newest) = entries.last() {
            last = newest.index;
            last_term = term;
        }
    }
    messages
}

#[test]
fn random_streams_are_decoded_from_pieces_of_any_size() {
    for seed in testplatform::seeds(0..500) {
        let mut random = Rng::new(seed);
        let messages = random_appends(&mut random);
        for kind in [StreamKind::MsgApp, StreamKind::Message] {
            let mut encoder = Encoder::new(kind);
            let bytes: Vec<u8> =
                messages.iter().flat_map(|message| encode(&mut encoder, message)).collect();
            let piece = 1 + random.below(400) as usize;
            let got = decode_all(&mut decoder(kind), &bytes, piece).unwrap();
            assert_eq!(got, messages, "seed {seed}, pieces of {piece}");
        }
    }
}

#[test]
fn random_bytes_never_cause_a_panic() {
    for seed in testplatform::seeds(0..2000) {
        let mut random = Rng::new(seed);
        // Small numbers, so that lengths are often valid.
        let bytes: Vec<u8> = (0..random.below(400))
            .map(|_| random.below(if seed % 2 == 0 { 4 } else { 256 }) as u8)
            .collect();
        for kind in [StreamKind::MsgApp, StreamKind::Message] {
            // Any result is correct, except for a panic or an allocation of more memory than was
            // received.
            let _ = decode_all(&mut decoder(kind), &bytes, 1 + random.below(50) as usize);
        }
    }
}

#[test]
fn damaged_streams_never_cause_a_panic() {
    for seed in testplatform::seeds(0..500) {
        let mut random = Rng::new(seed);
        let mut encoder = Encoder::new(StreamKind::MsgApp);
        let mut bytes: Vec<u8> = random_appends(&mut random)
            .iter()
            .flat_map(|message| encode(&mut encoder, message))
            .collect();
        if bytes.is_empty() {
            continue;
        }
        for _ in 0..3 {
            let at = random.below(bytes.len() as u64) as usize;
            bytes[at] = random.below(256) as u8;
        }
        let _ = decode_all(&mut decoder(StreamKind::MsgApp), &bytes, 64);
    }
}

const A: MemberId = MemberId(0xbdae_9bbc_11dd_390d);
const B: MemberId = MemberId(0x0294_3212_f5e2_cf73);

/// Decodes a recording, and checks that encoding the messages produces the same bytes.
fn recorded(kind: StreamKind, from: MemberId, to: MemberId, bytes: &[u8]) -> Vec<Message> {
    let mut decoder = Decoder::new(kind, to, from, LIMIT);
    let messages = decode_all(&mut decoder, bytes, 1000).unwrap();
    assert!(decoder.take_rest().is_empty(), "the recording ends with a frame");
    let mut encoder = Encoder::new(kind);
    let ours: Vec<u8> = messages.iter().flat_map(|message| encode(&mut encoder, message)).collect();
    assert!(ours == bytes, "{kind:?} of {from}: the encoded bytes differ");
    let between = |message: &&Message| message.from == from.0 && message.to == to.0;
    messages.iter().filter(between).cloned().collect()
}

fn count(messages: &[Message], kind: Type) -> usize {
    let alike = |message: &&Message| message.msg_type == kind as i32;
    messages.iter().filter(alike).count()
}

#[test]
fn appends_of_etcd_are_encoded_with_the_same_bytes() {
    let first = include_bytes!("../testdata/etcd-3.7.3-msgapp-a.bin");
    let mut log: Vec<Entry> = Vec::new();
    for message in recorded(StreamKind::MsgApp, A, B, first) {
        assert_eq!(message.msg_type, Type::MsgApp as i32);
        log.extend(message.entries);
    }
    let second = include_bytes!("../testdata/etcd-3.7.3-msgapp-b.bin");
    for message in recorded(StreamKind::MsgApp, B, A, second) {
        log.extend(message.entries);
    }
    let places: Vec<(u64, u64)> = log.iter().map(|entry| (entry.term, entry.index)).collect();
    let expected = (3..=15).map(|index| (2, index)).chain([(3, 16), (3, 17)]);
    assert_eq!(places, expected.collect::<Vec<_>>());
    let holds =
        |part: &[u8]| log.iter().any(|entry| entry.data.windows(part.len()).any(|w| w == part));
    assert!(holds(b"value number 8") && holds(&[b'x'; 3000]));
}

#[test]
fn messages_of_etcd_are_encoded_with_the_same_bytes() {
    let first = include_bytes!("../testdata/etcd-3.7.3-message-a.bin");
    let a = recorded(StreamKind::Message, A, B, first);
    let second = include_bytes!("../testdata/etcd-3.7.3-message-b.bin");
    let b = recorded(StreamKind::Message, B, A, second);
    for (messages, kind) in [
        (&a, Type::MsgPreVote),
        (&a, Type::MsgVote),
        (&a, Type::MsgHeartbeat),
        (&a, Type::MsgTimeoutNow),
        (&b, Type::MsgPreVoteResp),
        (&b, Type::MsgVoteResp),
        (&b, Type::MsgAppResp),
        (&b, Type::MsgProp),
        (&b, Type::MsgHeartbeatResp),
    ] {
        assert!(count(messages, kind) > 0, "no {kind:?}");
    }
}
