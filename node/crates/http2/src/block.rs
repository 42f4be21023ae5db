//! Encoding of response headers with HPACK (RFC 7541).
//!
//! The dynamic table is not used. That costs a gRPC response about 30 bytes, and makes a block
//! independent of the connection and of the order in which streams are sent.

/// The static table (RFC 7541, appendix A). Its first index is 1 (§2.3.3).
pub(crate) const STATIC_TABLE: [(&str, &str); 61] = [
    (":authority", ""),
    (":method", "GET"),
    (":method", "POST"),
    (":path", "/"),
    (":path", "/index.html"),
    (":scheme", "http"),
    (":scheme", "https"),
    (":status", "200"),
    (":status", "204"),
    (":status", "206"),
    (":status", "304"),
    (":status", "400"),
    (":status", "404"),
    (":status", "500"),
    ("accept-charset", ""),
    ("accept-encoding", "gzip, deflate"),
    ("accept-language", ""),
    ("accept-ranges", ""),
    ("accept", ""),
    ("access-control-allow-origin", ""),
    ("age", ""),
    ("allow", ""),
    ("authorization", ""),
    ("cache-control", ""),
    ("content-disposition", ""),
    ("content-encoding", ""),
    ("content-language", ""),
    ("content-length", ""),
    ("content-location", ""),
    ("content-range", ""),
    ("content-type", ""),
    ("cookie", ""),
    ("date", ""),
    ("etag", ""),
    ("expect", ""),
    ("expires", ""),
    ("from", ""),
    ("host", ""),
    ("if-match", ""),
    ("if-modified-since", ""),
    ("if-none-match", ""),
    ("if-range", ""),
    ("if-unmodified-since", ""),
    ("last-modified", ""),
    ("link", ""),
    ("location", ""),
    ("max-forwards", ""),
    ("proxy-authenticate", ""),
    ("proxy-authorization", ""),
    ("range", ""),
    ("referer", ""),
    ("refresh", ""),
    ("retry-after", ""),
    ("server", ""),
    ("set-cookie", ""),
    ("strict-transport-security", ""),
    ("transfer-encoding", ""),
    ("user-agent", ""),
    ("vary", ""),
    ("via", ""),
    ("www-authenticate", ""),
];

/// Encoded response headers or trailers. A block is valid on every connection, so a constant one is
/// built once, and sending it is one copy.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Block(pub(crate) Vec<u8>);

impl Block {
    /// Response headers with this `:status`. Trailers start as `Block::default()`.
    pub fn status(status: u16) -> Block {
        let status = status.to_string();
        match STATIC_TABLE.iter().position(|entry| *entry == (":status", &status)) {
            // RFC 7541 §6.1: an indexed field.
            Some(at) => Block(vec![0x80 | (at as u8 + 1)]),
            None => Block::default().with(":status", status),
        }
    }

    /// Adds a field. The name must be in lower case, and the value valid in HTTP.
    #[must_use]
    pub fn with(mut self, name: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Block {
        let name = name.as_ref();
        let known = STATIC_TABLE.iter().position(|entry| entry.0.as_bytes() == name);
        // RFC 7541 §6.2.2: a literal without indexing, which leaves the client's table as it is.
        // The index 0 means that the name follows.
        put_integer(&mut self.0, 0, 4, known.map_or(0, |at| at + 1));
        if known.is_none() {
            self.put_text(name);
        }
        self.put_text(value.as_ref());
        self
    }

    fn put_text(&mut self, text: &[u8]) {
        // RFC 7541 §5.2: the highest bit is 0, for text without the Huffman code.
        put_integer(&mut self.0, 0, 7, text.len());
        self.0.extend_from_slice(text);
    }
}

/// Appends `value`, which starts in the lowest `bits` of a byte whose other bits are `flags`
/// (RFC 7541 §5.1).
pub(crate) fn put_integer(output: &mut Vec<u8>, flags: u8, bits: u32, value: usize) {
    let mask = (1 << bits) - 1;
    output.push(flags | value.min(mask) as u8);
    // A prefix of all ones means that more follows, so a value equal to it needs a further 0.
    let Some(mut rest) = value.checked_sub(mask) else {
        return;
    };
    while rest >= 0x80 {
        output.push(rest as u8 | 0x80);
        rest >>= 7;
    }
    output.push(rest as u8);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn integers_are_those_of_the_rfc() {
        let mut output = Vec::new();
        for (bits, value) in [(5, 10), (5, 1337), (8, 42), (5, 31)] {
            put_integer(&mut output, 0, bits, value);
        }
        assert_eq!(output, [10, 31, 154, 10, 42, 31, 0]);
    }

    #[test]
    fn the_static_table_is_used() {
        let block = Block::status(200).with("content-type", "a").with("b", "c");
        assert_eq!(block.0, b"\x88\x0f\x10\x01a\0\x01b\x01c");
        assert_eq!(Block::status(431).0, b"\x08\x03431");
    }
}
