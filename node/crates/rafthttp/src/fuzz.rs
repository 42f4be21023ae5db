//! Fuzz target: the streams that members of etcd sent, with changed bytes.

use ::fuzz::{below, mutate, pick};
use bytes::{Bytes, BytesMut};
use raftpb::{MemberId, Message};

use crate::codec::{Decoder, Encoder, StreamKind};

const LIMIT: usize = 1 << 20;

const STREAMS: [(StreamKind, &[u8]); 4] = [
    (StreamKind::Message, include_bytes!("../testdata/etcd-3.7.3-message-a.bin")),
    (StreamKind::Message, include_bytes!("../testdata/etcd-3.7.3-message-b.bin")),
    (StreamKind::MsgApp, include_bytes!("../testdata/etcd-3.7.3-msgapp-a.bin")),
    (StreamKind::MsgApp, include_bytes!("../testdata/etcd-3.7.3-msgapp-b.bin")),
];

#[test]
fn a_changed_stream_gives_the_same_messages_in_pieces_of_any_size() {
    ::fuzz::run("peer streams", 1_000, |rng| {
        let (kind, valid) = *pick(rng, &STREAMS);
        let mut bytes = valid[..valid.len() >> below(rng, 5)].to_vec();
        mutate(rng, &mut bytes);
        let (messages, is_valid) = decode(kind, &bytes, usize::MAX);
        let (in_pieces, _) = decode(kind, &bytes, 1 + below(rng, 200));
        assert_eq!(in_pieces, messages);
        let mut encoder = Encoder::new(StreamKind::Message);
        let mut encoded = BytesMut::new();
        for message in &messages {
            encoder.encode(message, &mut encoded);
        }
        assert_eq!(decode(StreamKind::Message, &encoded, usize::MAX).0, messages);
        is_valid
    });
}

/// Returns the messages before the first error, and whether there was none.
fn decode(kind: StreamKind, bytes: &[u8], piece_bytes: usize) -> (Vec<Message>, bool) {
    let mut decoder = Decoder::new(kind, MemberId(1), MemberId(2), LIMIT);
    let mut messages = Vec::new();
    for piece in bytes.chunks(piece_bytes) {
        decoder.push(Bytes::copy_from_slice(piece));
        loop {
            match decoder.next() {
                Ok(Some(message)) => messages.push(message),
                Ok(None) => break,
                Err(_) => return (messages, false),
            }
        }
    }
    (messages, true)
}
