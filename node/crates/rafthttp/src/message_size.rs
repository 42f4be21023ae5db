//! The memory of a raft message, computed before it is decoded.
//!
//! An entry without data has two bytes in a message and about a hundred in memory. Without this
//! check, a message of the largest size could use all memory of the member.

use bytes::Bytes;
use prost::Message as _;
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use raftpb::{Entry, Message};

use crate::codec::{Error, within};

/// Entries in one message. A leader puts at most 1 MiB of entries into a message, and a follower at
/// most 1 MiB of proposals, each with several bytes. A message with more is rejected.
pub const ENTRIES_MAX: u64 = 1 << 20;

/// The metadata of a snapshot, which lists the members: twenty bytes for each. A larger one is
/// rejected.
pub const METADATA_BYTES_MAX: usize = 64 << 10;

/// The memory of an entry without its data. A growing list has up to twice the necessary capacity.
const ENTRY_BYTES: usize = 2 * size_of::<Entry>();

/// Fields of `raftpb.Message`, and the metadata in a `raftpb.Snapshot`.
const ENTRIES: u32 = 7;
const SNAPSHOT: u32 = 9;
const METADATA: u32 = 2;

/// Returns the memory that the decoded message needs, including the encoded bytes, which it refers
/// to.
pub(crate) fn decoded_bytes(message: &[u8]) -> Result<usize, Error> {
    let mut entries = 0_u64;
    let mut metadata = 0;
    fields(message, |field, value| {
        match field {
            ENTRIES => entries += 1,
            SNAPSHOT => fields(value, |field, value| {
                if field == METADATA {
                    metadata += value.len();
                }
                Ok(())
            })?,
            _ => {}
        }
        Ok(())
    })?;
    if entries > ENTRIES_MAX {
        return Err(Error::TooManyEntries { entries });
    }
    within("the metadata of a snapshot", metadata as u64, METADATA_BYTES_MAX)?;
    Ok(message.len() + entries as usize * ENTRY_BYTES)
}

/// Decodes a message that needs at most `limit` bytes of memory.
pub(crate) fn read_message(bytes: Bytes, limit: usize) -> Result<Message, Error> {
    within("a decoded message", decoded_bytes(&bytes)? as u64, limit)?;
    Message::decode(bytes).map_err(unreadable)
}

/// Calls `visit` for each field that contains bytes.
fn fields(
    mut message: &[u8],
    mut visit: impl FnMut(u32, &[u8]) -> Result<(), Error>,
) -> Result<(), Error> {
    while !message.is_empty() {
        let (field, wire_type) = decode_key(&mut message).map_err(unreadable)?;
        if wire_type != WireType::LengthDelimited {
            skip_field(wire_type, field, &mut message, DecodeContext::default())
                .map_err(unreadable)?;
            continue;
        }
        let length = decode_varint(&mut message).map_err(unreadable)?;
        let value =
            usize::try_from(length).ok().and_then(|length| message.split_at_checked(length));
        let Some((value, rest)) = value else {
            return Err(Error::Unreadable {
                what: "message",
                reason: format!(
                    "field {field} has {length} bytes, but only {} follow",
                    message.len()
                ),
            });
        };
        visit(field, value)?;
        message = rest;
    }
    Ok(())
}

fn unreadable(error: prost::DecodeError) -> Error {
    Error::Unreadable { what: "message", reason: error.to_string() }
}

#[cfg(test)]
mod tests {
    use raftpb::{ConfState, Snapshot, SnapshotMetadata};

    use super::*;

    #[test]
    fn a_message_of_empty_entries_is_rejected_before_it_is_decoded() {
        let empty_entry = [0x3a, 0];
        let many = Bytes::from(empty_entry.repeat(100_000));
        assert_eq!(read_message(many.clone(), 100 << 20).unwrap().entries.len(), 100_000);
        let rejected = read_message(many, 1 << 20).unwrap_err();
        assert!(matches!(rejected, Error::TooLarge { .. }), "{rejected}");
        let more = Bytes::from(empty_entry.repeat(ENTRIES_MAX as usize + 1));
        let rejected = read_message(more, usize::MAX).unwrap_err();
        assert!(matches!(rejected, Error::TooManyEntries { .. }), "{rejected}");
    }

    #[test]
    fn a_snapshot_with_too_many_members_is_rejected_before_it_is_decoded() {
        let message = |members: u64| Message {
            snapshot: Some(Snapshot {
                data: vec![0; 1 << 20].into(),
                metadata: Some(SnapshotMetadata {
                    conf_state: Some(ConfState {
                        voters: (0..members).collect(),
                        ..ConfState::default()
                    }),
                    ..SnapshotMetadata::default()
                }),
            }),
            ..Message::default()
        };
        let read = |message: &Message| read_message(message.encode_to_vec().into(), usize::MAX);
        assert_eq!(read(&message(1000)).unwrap(), message(1000));
        assert!(read(&message(100_000)).is_err());
    }

    #[test]
    fn a_truncated_message_is_unreadable() {
        for bytes in [&[0x3a][..], &[0x3a, 5, 1], &[0x08], &[0xff; 12]] {
            assert!(read_message(Bytes::copy_from_slice(bytes), usize::MAX).is_err());
        }
    }
}
