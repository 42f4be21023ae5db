//! Reads fields of protobuf without decoding or copying the message.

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

/// The value of a field, as far as the encoding shows its type.
#[derive(Clone, Copy, Debug)]
pub enum Field<'a> {
    Varint(u64),
    Fixed32(u32),
    Fixed64(u64),
    Bytes(&'a [u8]),
}

/// All fields of a message with their numbers; `None` if it is invalid or has groups.
pub fn fields(mut rest: &[u8]) -> Option<Vec<(u32, Field<'_>)>> {
    let mut fields = Vec::new();
    while !rest.is_empty() {
        let (number, kind) = decode_key(&mut rest).ok()?;
        let field = match kind {
            WireType::Varint => Field::Varint(decode_varint(&mut rest).ok()?),
            WireType::ThirtyTwoBit => {
                Field::Fixed32(u32::from_le_bytes(rest.split_off(..4)?.try_into().ok()?))
            }
            WireType::SixtyFourBit => {
                Field::Fixed64(u64::from_le_bytes(rest.split_off(..8)?.try_into().ok()?))
            }
            WireType::LengthDelimited => {
                let length = usize::try_from(decode_varint(&mut rest).ok()?).ok()?;
                Field::Bytes(rest.split_off(..length)?)
            }
            WireType::StartGroup | WireType::EndGroup => return None,
        };
        fields.push((number, field));
    }
    Some(fields)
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
