//! Decoding of request headers with HPACK (RFC 7541).
//!
//! All decoded text is appended to one buffer, and the dynamic table and the fields of a block refer
//! to it. So an indexed field costs neither a copy nor a check, however long it is, and stays valid
//! if the same block evicts its entry. The buffer is compacted between blocks.
//!
//! # Invariants
//!
//! - The dynamic table equals the client's after each block. So a block is decoded to its end, and
//!   changes the table, also if it is malformed or too large (RFC 9113 §4.3 and §10.5.1).
//! - There are two kinds of errors. Invalid HPACK (`None`) ends the connection; invalid fields
//!   ([`Summary::is_malformed`]) end only the stream.
//! - An entry of the table keeps the results of its checks, so an invalid field is invalid again
//!   each time that an index names it.
//! - Within a block, `text` only grows, so each [`Text`] stays valid until the block has been used.

use std::collections::VecDeque;

use crate::block::STATIC_TABLE;
use crate::huffman;

/// The size of the dynamic table, which is the default of the protocol (RFC 9113 §4.3.1).
pub(crate) const TABLE_BYTES: usize = 4096;

/// What a field counts in addition to its name and value, both in the table (RFC 7541 §4.1) and in
/// a header list (RFC 9113 §6.5.2).
const FIELD_BYTES: usize = 32;

/// More fields, or more text than four tables, are freed as soon as the request has been read.
const FIELDS_KEPT_MAX: usize = 128;

/// The pseudo-headers, as bits.
pub(crate) mod pseudo {
    pub(crate) const AUTHORITY: u8 = 1;
    pub(crate) const METHOD: u8 = 2;
    pub(crate) const PATH: u8 = 4;
    pub(crate) const SCHEME: u8 = 8;
    pub(crate) const STATUS: u8 = 16;
    pub(crate) const PROTOCOL: u8 = 32;
}

/// The decoder of one connection.
#[derive(Debug)]
pub(crate) struct Decoder {
    text: Vec<u8>,
    /// The table refers to no text after this offset.
    text_kept: usize,
    /// The newest entry is the first.
    table: VecDeque<Field>,
    table_bytes: usize,
    table_bytes_max: usize,
    fields: Vec<Field>,
}

/// What is known of a decoded block.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Summary {
    /// The size of the header list.
    pub(crate) bytes: usize,
    /// The bits of [`pseudo`].
    pub(crate) pseudo: u8,
    /// It has an invalid name or value, or a pseudo-header that is unknown, repeated or late.
    pub(crate) is_malformed: bool,
}

#[derive(Debug, Clone, Copy)]
struct Field {
    name: Text,
    value: Text,
    /// A bit of [`pseudo`], or 0.
    pseudo: u8,
    is_name_valid: bool,
    is_value_valid: bool,
}

/// A range of [`Decoder::text`], or a name or value of the static table.
#[derive(Debug, Clone, Copy)]
enum Text {
    Static(&'static str),
    Decoded { start: u32, end: u32 },
}

impl Decoder {
    pub(crate) fn new() -> Decoder {
        Decoder {
            text: Vec::new(),
            text_kept: 0,
            table: VecDeque::new(),
            table_bytes: 0,
            table_bytes_max: TABLE_BYTES,
            fields: Vec::new(),
        }
    }

    /// Decodes a complete block, and keeps its fields as far as they fit into `list_bytes_max`.
    /// Returns `None` if it is invalid; then the decoder cannot be used any more.
    pub(crate) fn decode(&mut self, mut block: &[u8], list_bytes_max: usize) -> Option<Summary> {
        self.fields.clear();
        self.text.truncate(self.text_kept);
        // The table needs at most half of this, so the copy is paid for by the text that it drops.
        if self.text.len() > 2 * TABLE_BYTES {
            self.compact();
        }
        let mut summary = Summary::default();
        let mut has_regular = false;
        while let Some(first) = block.first() {
            let field = match first {
                // RFC 7541 §6.1: an indexed field.
                0x80.. => self.entry(integer(&mut block, 7)?)?,
                // RFC 7541 §6.2.1: a literal that enters the table.
                0x40.. => {
                    let field = self.literal(&mut block, 6)?;
                    self.insert(field);
                    field
                }
                // RFC 7541 §6.3: a new size of the table, at most that of the settings.
                0x20.. => {
                    let bytes = integer(&mut block, 5)?;
                    // RFC 7541 §4.2 allows an update only at the start of a block. Go accepts one
                    // after a field if the table is empty.
                    if bytes > TABLE_BYTES || (summary.bytes > 0 && self.table_bytes > 0) {
                        return None;
                    }
                    self.table_bytes_max = bytes;
                    self.evict();
                    continue;
                }
                // RFC 7541 §6.2.2 and §6.2.3: literals that do not enter the table. They differ
                // only for a proxy that encodes them again.
                _ => self.literal(&mut block, 4)?,
            };
            // RFC 9113 §8.2.1 for names and values. §8.3: pseudo-headers come first, each once.
            summary.is_malformed |= !(field.is_name_valid && field.is_value_valid)
                || (field.pseudo != 0 && (has_regular || summary.pseudo & field.pseudo != 0));
            summary.pseudo |= field.pseudo;
            has_regular |= field.pseudo == 0;
            summary.bytes = summary.bytes.saturating_add(field.bytes());
            // One byte of input can add a field, so the list needs a limit of its own.
            if summary.bytes <= list_bytes_max {
                self.fields.push(field);
            }
        }
        // RFC 9113 §8.3 forbids `:status` in any request. Go rejects it here only next to a
        // pseudo-header of requests; alone, it leaves a request without a method.
        summary.is_malformed |=
            summary.pseudo & pseudo::STATUS != 0 && summary.pseudo != pseudo::STATUS;
        Some(summary)
    }

    /// The names and values of the last block.
    pub(crate) fn fields(&self) -> impl Iterator<Item = (&[u8], &[u8])> + Clone {
        let fields = self.fields.iter();
        fields.map(|field| (field.name.of(&self.text), field.value.of(&self.text)))
    }

    /// Frees the memory of the last block if that was unusually large.
    pub(crate) fn trim(&mut self) {
        if self.text.len() > 4 * TABLE_BYTES || self.fields.len() > FIELDS_KEPT_MAX {
            self.shrink();
        }
    }

    /// Frees all memory that the table does not need.
    pub(crate) fn shrink(&mut self) {
        self.fields = Vec::new();
        self.compact();
        self.text.shrink_to_fit();
        self.table.shrink_to_fit();
    }

    fn entry(&self, index: usize) -> Option<Field> {
        // RFC 7541 §2.3.3: the dynamic table follows the static one. An index beyond both is an
        // error, and so is 0 (§6.1).
        let at = index.checked_sub(1)?;
        let Some((name, value)) = STATIC_TABLE.get(at) else {
            return self.table.get(at - STATIC_TABLE.len()).copied();
        };
        Some(Field {
            name: Text::Static(name),
            value: Text::Static(value),
            pseudo: pseudo_bit(name.as_bytes()),
            is_name_valid: true,
            is_value_valid: true,
        })
    }

    fn literal(&mut self, block: &mut &[u8], index_bits: u32) -> Option<Field> {
        let (name, pseudo, is_name_valid) = match integer(block, index_bits)? {
            0 => {
                let name = self.string(block)?;
                let bytes = name.of(&self.text);
                let pseudo = pseudo_bit(bytes);
                // A colon is not part of a token, so an unknown pseudo-header is invalid
                // (RFC 9113 §8.3).
                (name, pseudo, pseudo != 0 || is_token(bytes))
            }
            index => {
                let entry = self.entry(index)?;
                (entry.name, entry.pseudo, entry.is_name_valid)
            }
        };
        let value = self.string(block)?;
        // Go's rule. RFC 9113 §8.2.1 requires only the rejection of NUL, CR and LF, but also that
        // of white space at either end, which Go accepts.
        let is_allowed = |byte: &u8| !byte.is_ascii_control() || *byte == b'\t';
        let is_value_valid = value.of(&self.text).iter().all(is_allowed);
        Some(Field { name, value, pseudo, is_name_valid, is_value_valid })
    }

    fn string(&mut self, block: &mut &[u8]) -> Option<Text> {
        // RFC 7541 §5.2: the length is that of the encoded text.
        let is_huffman = block.first()? & 0x80 != 0;
        let length = integer(block, 7)?;
        // Before anything is allocated, so that a false length costs no memory.
        let bytes = block.split_off(..length)?;
        let start = u32::try_from(self.text.len()).ok()?;
        if is_huffman {
            huffman::decode(bytes, &mut self.text)?;
        } else {
            self.text.extend_from_slice(bytes);
        }
        let end = u32::try_from(self.text.len()).ok()?;
        Some(Text::Decoded { start, end })
    }

    fn insert(&mut self, field: Field) {
        // RFC 7541 §4.4 evicts first. The result is the same, also for a field that is larger than
        // the table: it evicts all others and then itself, which is no error.
        self.table.push_front(field);
        self.table_bytes += field.bytes();
        self.text_kept = self.text.len();
        self.evict();
    }

    fn evict(&mut self) {
        // RFC 7541 §4.3 and §4.4. The text stays, because a field of this block may refer to it.
        while self.table_bytes > self.table_bytes_max
            && let Some(oldest) = self.table.pop_back()
        {
            self.table_bytes -= oldest.bytes();
        }
    }

    /// Drops the text that the table does not refer to. There must be no fields.
    fn compact(&mut self) {
        let mut kept = Vec::with_capacity(self.table_bytes);
        for field in &mut self.table {
            for text in [&mut field.name, &mut field.value] {
                if let Text::Decoded { .. } = text {
                    let start = kept.len() as u32;
                    kept.extend_from_slice(text.of(&self.text));
                    *text = Text::Decoded { start, end: kept.len() as u32 };
                }
            }
        }
        self.text_kept = kept.len();
        self.text = kept;
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        self.text.capacity() + (self.table.capacity() + self.fields.capacity()) * size_of::<Field>()
    }
}

impl Field {
    fn bytes(&self) -> usize {
        self.name.len() + self.value.len() + FIELD_BYTES
    }
}

impl Text {
    #[inline]
    fn of(self, decoded: &[u8]) -> &[u8] {
        match self {
            Text::Static(text) => text.as_bytes(),
            Text::Decoded { start, end } => &decoded[start as usize..end as usize],
        }
    }

    fn len(self) -> usize {
        match self {
            Text::Static(text) => text.len(),
            Text::Decoded { start, end } => (end - start) as usize,
        }
    }
}

/// Takes an integer that starts in the lowest `bits` of the first byte. RFC 7541 §5.1 leaves the
/// limit to the decoder. As in Go, at most nine bytes follow, so the sum cannot overflow.
fn integer(block: &mut &[u8], bits: u32) -> Option<usize> {
    let mask = (1 << bits) - 1;
    let mut value = u64::from(*block.split_off_first()?) & mask;
    if value < mask {
        return Some(value as usize);
    }
    for shift in (0..63).step_by(7) {
        let byte = *block.split_off_first()?;
        value += u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return usize::try_from(value).ok();
        }
    }
    None
}

fn pseudo_bit(name: &[u8]) -> u8 {
    match name {
        b":authority" => pseudo::AUTHORITY,
        b":method" => pseudo::METHOD,
        b":path" => pseudo::PATH,
        b":scheme" => pseudo::SCHEME,
        b":status" => pseudo::STATUS,
        b":protocol" => pseudo::PROTOCOL,
        _ => 0,
    }
}

/// Whether this is a token of HTTP without upper case (RFC 9113 §8.2.1).
fn is_token(name: &[u8]) -> bool {
    let is_allowed =
        |byte: &u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9') || b"-_.!#$%&'*+^`|~".contains(byte);
    !name.is_empty() && name.iter().all(is_allowed)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Decodes blocks in hexadecimal, and compares their fields and the size of the table.
    fn check(table_bytes_max: usize, blocks: [&str; 3], expected: [(&str, usize); 3]) {
        let mut decoder = Decoder { table_bytes_max, ..Decoder::new() };
        for (hex, (fields, table_bytes)) in blocks.into_iter().zip(expected) {
            let byte = |at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap();
            let block: Vec<u8> = (0..hex.len()).step_by(2).map(byte).collect();
            assert!(!decoder.decode(&block, 4096).unwrap().is_malformed);
            let lines: Vec<_> =
                decoder.fields().map(|(name, value)| [name, value].join(&b' ')).collect();
            assert_eq!(String::from_utf8(lines.join(&b'|')).unwrap(), fields);
            assert_eq!(decoder.table_bytes, table_bytes);
        }
    }

    #[test]
    fn the_requests_of_the_rfc_are_decoded() {
        let expected = [
            (":method GET|:scheme http|:path /|:authority www.example.com", 57),
            (
                ":method GET|:scheme http|:path /|:authority www.example.com|cache-control no-cache",
                110,
            ),
            (
                ":method GET|:scheme https|:path /index.html|:authority www.example.com|custom-key custom-value",
                164,
            ),
        ];
        let plain = [
            "828684410f7777772e6578616d706c652e636f6d",
            "828684be58086e6f2d6361636865",
            "828785bf400a637573746f6d2d6b65790c637573746f6d2d76616c7565",
        ];
        let huffman = [
            "828684418cf1e3c2e5f23a6ba0ab90f4ff",
            "828684be5886a8eb10649cbf",
            "828785bf408825a849e95ba97d7f8925a849e95bb8e8b4bf",
        ];
        check(4096, plain, expected);
        check(4096, huffman, expected);
    }

    #[test]
    fn the_responses_of_the_rfc_are_decoded_with_evictions() {
        let blocks = [
            "488264025885aec3771a4b6196d07abe941054d444a8200595040b8166e082a62d1bff6e919d29ad171863c78f0b97c8e9ae82ae43d3",
            "4883640effc1c0bf",
            "88c16196d07abe941054d444a8200595040b8166e084a62d1bffc05a839bd9ab77ad94e7821dd7f2e6c7b335dfdfcd5b3960d5af\
             27087f3672c1ab270fb5291f9587316065c003ed4ee5b1063d5007",
        ];
        let expected = [
            (
                ":status 302|cache-control private|date Mon, 21 Oct 2013 20:13:21 GMT|location https://www.example.com",
                222,
            ),
            (
                ":status 307|cache-control private|date Mon, 21 Oct 2013 20:13:21 GMT|location https://www.example.com",
                222,
            ),
            (
                ":status 200|cache-control private|date Mon, 21 Oct 2013 20:13:22 GMT|location https://www.example.com|\
              content-encoding gzip|set-cookie foo=ASDJKHQKBZXOQWEOPIUAXQWEOIU; max-age=3600; version=1",
                215,
            ),
        ];
        check(256, blocks, expected);
    }

    #[test]
    fn invalid_blocks_are_rejected() {
        let blocks: [&[u8]; 7] = [
            b"\x80",
            b"\xbe",
            b"\x40\x01a",
            b"\x00\x01a\x02b",
            b"\x3f\xe2\x1f",
            b"\x40\x01a\x01b\x20",
            b"\xff\x80\x80\x80\x80\x80\x80\x80\x80\x80\x00",
        ];
        for block in blocks {
            assert_eq!(Decoder::new().decode(block, 4096), None, "{block:x?}");
        }
    }

    #[test]
    fn indexed_fields_allocate_nothing() {
        let mut decoder = Decoder::new();
        decoder.decode(b"\x83\x40\x05token\x03abc", 4096).unwrap();
        let before = (decoder.text.len(), decoder.memory_bytes());
        decoder.decode(b"\x83\xbe", 4096).unwrap();
        assert_eq!((decoder.text.len(), decoder.memory_bytes()), before);
    }
}
