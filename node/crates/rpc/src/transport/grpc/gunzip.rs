//! Decompresses a message with gzip, with the errors of grpc-go.

use std::io::{self, Read as _};

use api::Code;
use bytes::Bytes;
use flate2::bufread::GzDecoder;

use crate::status::Status;

/// gzip data is a series of members (RFC 1952, section 2.2). Clients send one, or one for each block
/// of many KiB. An empty member has 20 bytes and needs a new decoder, so a message full of them would
/// occupy its thread for a second.
pub const GZIP_MEMBERS_MAX: usize = 1024;

/// Returns the content of all members of `payload`.
///
/// # Errors
/// A byte is not part of a valid member, or the result exceeds `bytes_max`.
pub(super) fn gunzip(mut payload: &[u8], bytes_max: usize) -> Result<Bytes, Status> {
    if payload.is_empty() {
        return Err(failed("decompress the message", "EOF"));
    }
    let mut message = Vec::new();
    for member in 0..GZIP_MEMBERS_MAX {
        let decoder = GzDecoder::new(&mut payload);
        let has_header = decoder.header().is_some();
        // One byte more than the limit shows that the message is too large.
        let room = (bytes_max - message.len()) as u64 + 1;
        if let Err(error) = decoder.take(room).read_to_end(&mut message) {
            let step = if member == 0 && !has_header {
                "decompress the message"
            } else {
                "read decompressed data"
            };
            return Err(failed(step, &cause(&error, has_header)));
        }
        if message.len() > bytes_max {
            let text =
                format!("grpc: received message after decompression larger than max {bytes_max}");
            return Err(Status::new(Code::ResourceExhausted, text));
        }
        if payload.is_empty() {
            return Ok(message.into());
        }
    }
    let text = format!(
        "quorate: the message has more than {GZIP_MEMBERS_MAX} gzip members: compress it in one piece"
    );
    Err(Status::new(Code::ResourceExhausted, text))
}

fn failed(step: &str, cause: &str) -> Status {
    Status::new(Code::Internal, format!("grpc: failed to {step}: {cause}"))
}

/// Go's text for an error, where it is known.
fn cause(error: &io::Error, has_header: bool) -> String {
    let text = error.to_string();
    if error.kind() == io::ErrorKind::UnexpectedEof {
        "unexpected EOF".to_owned()
    } else if !has_header {
        "gzip: invalid header".to_owned()
    } else if text.contains("checksum") {
        "gzip: invalid checksum".to_owned()
    } else {
        text
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;

    #[test]
    fn the_number_of_gzip_members_and_their_sum_are_limited() {
        let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        encoder.write_all(b"ab").unwrap();
        let member = encoder.finish().unwrap();
        let of = |count, bytes_max| gunzip(&member.repeat(count), bytes_max);
        assert_eq!(of(3, 6).unwrap(), "ababab");
        assert!(of(3, 5).unwrap_err().message.contains("larger than max"));
        assert!(of(GZIP_MEMBERS_MAX, 1 << 20).is_ok());
        let error = of(GZIP_MEMBERS_MAX + 1, 1 << 20).unwrap_err();
        assert!(error.message.contains("gzip members"), "{error:?}");
    }
}
