//! gRPC's message framing: one byte compression flag, four bytes length, message.

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use prost::Message;

use crate::Error;

/// Compression flag and length.
const HEAD_BYTES: usize = 5;

/// No server with etcd's limits sends a larger message, so a greater length means a corrupt frame.
const MESSAGE_BYTES_MAX: usize = 1 << 30;

/// Encodes a message, uncompressed, with its frame header.
pub fn framed(message: &impl Message) -> Bytes {
    let length = message.encoded_len();
    let mut frame = BytesMut::with_capacity(HEAD_BYTES + length);
    frame.put_u8(0);
    frame.put_u32(u32::try_from(length).expect("requests are far smaller than 4 GiB"));
    message.encode_raw(&mut frame);
    frame.freeze()
}

/// Splits received data into messages.
#[derive(Debug, Default)]
pub(crate) struct Messages {
    /// The received data if it is one buffer; avoids a copy.
    whole: Bytes,
    /// The received data if it is more than one buffer.
    joined: BytesMut,
}

impl Messages {
    pub(crate) fn push(&mut self, data: Bytes) {
        if self.whole.is_empty() && self.joined.is_empty() {
            self.whole = data;
            return;
        }
        if !self.whole.is_empty() {
            self.joined.extend_from_slice(&std::mem::take(&mut self.whole));
        }
        self.joined.extend_from_slice(&data);
    }

    /// The length of the next message, once its beginning has arrived.
    pub(crate) fn next_length(&self) -> Option<usize> {
        let head = if self.joined.is_empty() { &self.whole[..] } else { &self.joined[..] };
        let [_, length @ ..] = head.first_chunk::<HEAD_BYTES>()?;
        Some(u32::from_be_bytes(*length) as usize)
    }

    /// The next complete message.
    pub(crate) fn next(&mut self) -> Result<Option<Bytes>, Error> {
        let head = if self.joined.is_empty() { &self.whole[..] } else { &self.joined[..] };
        let Some((&[flag, a, b, c, d], rest)) = head.split_first_chunk::<HEAD_BYTES>() else {
            return Ok(None);
        };
        let length = u32::from_be_bytes([a, b, c, d]) as usize;
        if flag != 0 {
            return Err(Error::Broken(format!(
                "received a message with compression flag {flag}, expected 0"
            )));
        }
        if length > MESSAGE_BYTES_MAX {
            return Err(Error::Broken(format!(
                "received a message of {length} bytes, expected at most {MESSAGE_BYTES_MAX}"
            )));
        }
        if rest.len() < length {
            return Ok(None);
        }
        if self.joined.is_empty() {
            self.whole.advance(HEAD_BYTES);
            return Ok(Some(self.whole.split_to(length)));
        }
        self.joined.advance(HEAD_BYTES);
        Ok(Some(self.joined.split_to(length).freeze()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use api::mvccpb::KeyValue;

    #[test]
    fn messages_are_decoded_wherever_the_data_is_split() {
        let messages: Vec<KeyValue> = (0..5_usize)
            .map(|n| KeyValue {
                key: vec![b'k'; n * n * 7].into(),
                version: 3,
                ..Default::default()
            })
            .collect();
        let wire: Vec<u8> = messages.iter().flat_map(framed).collect();
        for step in 1..wire.len() {
            let mut decoder = Messages::default();
            let mut seen = Vec::new();
            for piece in wire.chunks(step) {
                decoder.push(Bytes::copy_from_slice(piece));
                while let Some(message) = decoder.next().expect("valid frames") {
                    seen.push(KeyValue::decode(message).expect("a valid message"));
                }
            }
            assert_eq!(seen, messages, "split every {step} bytes");
        }
    }

    #[test]
    fn a_compressed_or_too_large_message_is_an_error() {
        for bytes in [&[1_u8, 0, 0, 0, 0][..], &[0, 255, 255, 255, 255]] {
            let mut decoder = Messages::default();
            decoder.push(Bytes::copy_from_slice(bytes));
            assert!(decoder.next().is_err(), "{bytes:?}");
        }
    }
}
