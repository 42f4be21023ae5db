//! The parts of a gRPC response: headers, length-prefixed messages, gzip, and the status.

use std::borrow::Cow;
use std::sync::{Arc, LazyLock};

use api::Code;
use bytes::Bytes;
use http::StatusCode;
use http2::Block;
use prost::Message;
use server::reconfig_check::digest::Digest;
use tokio::task::spawn_blocking;

use crate::limits::huge;
use crate::limits::memory::{self, Held, Memory};
use crate::status::Status;
use crate::transport::metadata;

/// Bytes before each message.
pub(crate) const PREFIX_BYTES: usize = 5;

/// The content type without a subtype.
pub(super) const CONTENT_TYPE: &str = "application/grpc";

/// Larger messages are encoded on another thread, so that other clients and health checks do not
/// wait. Encoding a message of this size takes less than a millisecond.
const ENCODE_INLINE_BYTES_MAX: usize = 1 << 20;

/// Larger messages are compressed on another thread. Compressing a message of this size takes about
/// a millisecond.
const COMPRESS_INLINE_BYTES_MAX: usize = 32 * 1024;

static USUAL_HEADERS: LazyLock<Block> = LazyLock::new(|| begin(StatusCode::OK, None));
static SUCCESS: LazyLock<Block> = LazyLock::new(|| with_code(Block::default(), Code::OK, ""));

/// The headers of a response with messages. `subtype` is that of the request's content type.
pub(super) fn headers(
    subtype: Option<&str>,
    gzip: bool,
    digest: Option<Digest>,
) -> Cow<'static, Block> {
    if subtype.is_none() && !gzip && digest.is_none() {
        return Cow::Borrowed(&USUAL_HEADERS);
    }
    let mut block = begin(StatusCode::OK, subtype);
    if let Some(digest) = digest {
        block = block.with(metadata::DIGEST, digest.to_string());
    }
    if gzip {
        block = block.with("grpc-encoding", "gzip");
    }
    Cow::Owned(block)
}

/// The trailers after the messages.
pub(super) fn trailers(result: &Result<(), Status>) -> Cow<'static, Block> {
    match result {
        Ok(()) => Cow::Borrowed(&SUCCESS),
        Err(status) => Cow::Owned(with_status(Block::default(), status)),
    }
}

/// A whole response without messages.
pub(super) fn trailers_only(http: StatusCode, status: &Status, subtype: Option<&str>) -> Block {
    with_status(begin(http, subtype), status)
}

fn begin(http: StatusCode, subtype: Option<&str>) -> Block {
    let block = Block::status(http.as_u16());
    match subtype {
        None => block.with("content-type", CONTENT_TYPE),
        Some(subtype) => block.with("content-type", format!("{CONTENT_TYPE}+{subtype}")),
    }
}

fn with_status(block: Block, status: &Status) -> Block {
    let block = with_code(block, status.code, &status.message);
    match &status.reason {
        Some(reason) => block.with("quorate-reason", metadata::printable(reason)),
        None => block,
    }
}

/// The message is sent even if it is empty, as by grpc-go: simple clients expect exactly these two
/// trailers, in this order.
fn with_code(block: Block, code: Code, message: &str) -> Block {
    block
        .with("grpc-status", (code as i32).to_string())
        .with("grpc-message", percent_encode(message))
}

/// gRPC's percent-encoding: the characters from space to `~` except `%` are kept.
fn percent_encode(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for byte in text.bytes() {
        if (0x20..=0x7e).contains(&byte) && byte != b'%' {
            out.push(byte as char);
        } else {
            out.push_str(&format!("%{byte:02X}"));
        }
    }
    out
}

/// The bytes before a message of this length.
pub(super) fn prefix(is_compressed: bool, length: usize) -> [u8; PREFIX_BYTES] {
    let [a, b, c, d] = (length as u32).to_be_bytes();
    [u8::from(is_compressed), a, b, c, d]
}

/// Encodes a message of this length with its prefix.
pub(crate) fn encode<R: Message>(message: &R, length: usize, held: Held) -> Bytes {
    let mut buffer = Vec::with_capacity(PREFIX_BYTES + length);
    buffer.extend_from_slice(&prefix(false, length));
    // `encode` would compute the length again.
    message.encode_raw(&mut buffer);
    held.attach_to(buffer.into())
}

/// Encodes the message of a unary response with its prefix, and counts its memory.
///
/// # Errors
/// There is no memory for it; with `is_write`, as [`Status::after_write`].
pub(crate) async fn encode_response(
    message: impl Message + 'static,
    is_write: bool,
    memory: &Arc<Memory>,
) -> Result<Bytes, Status> {
    let length = message.encoded_len();
    if length <= memory::SMALL_BYTES_MAX {
        return Ok(encode(&message, length, Held::default()));
    }
    let failed = |status: Status| if is_write { status.after_write() } else { status };
    let held = Held::response(memory, length).map_err(failed)?;
    if length <= ENCODE_INLINE_BYTES_MAX {
        return Ok(encode(&message, length, held));
    }
    let encode = move || encode(&message, length, held);
    let encoded = if length < huge::BYTES_MIN {
        spawn_blocking(encode).await
    } else {
        Box::pin(memory.huge.encode(encode)).await
    };
    encoded.map_err(|_| failed(api::Error::Stopped.into()))
}

/// Compresses a message with gzip.
pub(super) async fn compress(message: Bytes, memory: &Arc<Memory>) -> Bytes {
    if message.len() <= COMPRESS_INLINE_BYTES_MAX {
        return compressed(&message, memory);
    }
    let copy = message.clone();
    let memory = memory.clone();
    // This fails only while the runtime stops. The prefix states whether a message is compressed.
    spawn_blocking(move || compressed(&copy, &memory)).await.unwrap_or(message)
}

/// The message compressed with gzip; an empty message is not compressed, as in grpc-go.
fn compressed(message: &Bytes, memory: &Arc<Memory>) -> Bytes {
    use std::io::Write as _;
    if message.len() <= PREFIX_BYTES {
        return message.clone();
    }
    let mut out = vec![0; PREFIX_BYTES];
    let mut encoder = flate2::write::GzEncoder::new(&mut out, flate2::Compression::default());
    let written = encoder.write_all(&message[PREFIX_BYTES..]).and_then(|()| encoder.try_finish());
    drop(encoder);
    if written.is_err() {
        return message.clone();
    }
    let length = out.len() - PREFIX_BYTES;
    out[..PREFIX_BYTES].copy_from_slice(&prefix(true, length));
    // The message itself was admitted, and is dropped now.
    Held::without_limit(memory, out.len()).attach_to(out.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_percent_encoded_as_grpc_says() {
        assert_eq!(
            percent_encode("etcdserver: key is not provided"),
            "etcdserver: key is not provided"
        );
        assert_eq!(percent_encode("50% of ü\n"), "50%25 of %C3%BC%0A");
    }
}
