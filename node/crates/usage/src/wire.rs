//! Reads single fields of protobuf without decoding or copying the message.

use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};

/// The bytes at a path of field numbers, each the first of its number; `None` if there are none, or if
/// the message is invalid.
pub fn field<'a>(message: &'a [u8], path: &[u32]) -> Option<&'a [u8]> {
    path.iter().try_fold(message, |mut rest, wanted| {
        while !rest.is_empty() {
            let (number, kind) = decode_key(&mut rest).ok()?;
            if number == *wanted && kind == WireType::LengthDelimited {
                let length = decode_varint(&mut rest).ok()?;
                return rest.get(..usize::try_from(length).ok()?);
            }
            skip_field(kind, number, &mut rest, DecodeContext::default()).ok()?;
        }
        None
    })
}

/// The key for which an encoded request counts: that of a transaction's first comparison, or else of
/// its first operation.
pub fn key_of_request<'a>(method: &str, request: &'a [u8]) -> Option<&'a [u8]> {
    match method {
        "Range" | "Put" | "DeleteRange" | "RangeStream" | "Lock" | "Unlock" | "Campaign" => {
            field(request, &[1])
        }
        "Txn" => field(request, &[1, 3])
            .or_else(|| (1..=3).find_map(|operation| field(request, &[2, operation, 1]))),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_key_of_a_transaction_is_found_and_a_cut_message_has_none() {
        let compare = b"\x0a\x05\x10\x02\x1a\x01k";
        assert_eq!(key_of_request("Txn", compare), Some(&b"k"[..]));
        let put = b"\x12\x05\x12\x03\x0a\x01p";
        assert_eq!(key_of_request("Txn", put), Some(&b"p"[..]));
        assert_eq!(key_of_request("Authenticate", b"\x0a\x01u"), None);
        for length in 0..compare.len() {
            assert_eq!(key_of_request("Txn", &compare[..length]), None);
        }
    }
}
