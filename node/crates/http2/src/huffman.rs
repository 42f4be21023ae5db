//! Decoding of HPACK's Huffman code (RFC 7541, appendix B).
//!
//! The code is canonical: codes ascend by length, and within a length by symbol. So the lengths
//! define it, and the tables are computed from them at compile time.

/// The length of the code of each byte, and of the symbol 256, which must not occur.
#[rustfmt::skip]
const LENGTHS: [u8; 257] = [
    13, 23, 28, 28, 28, 28, 28, 28, 28, 24, 30, 28, 28, 30, 28, 28,
    28, 28, 28, 28, 28, 28, 30, 28, 28, 28, 28, 28, 28, 28, 28, 28,
    6, 10, 10, 12, 13, 6, 8, 11, 10, 10, 8, 11, 8, 6, 6, 6,
    5, 5, 5, 6, 6, 6, 6, 6, 6, 6, 7, 8, 15, 6, 12, 10,
    13, 6, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7,
    7, 7, 7, 7, 7, 7, 7, 7, 8, 7, 8, 13, 19, 13, 14, 6,
    15, 5, 6, 5, 6, 5, 6, 6, 6, 5, 7, 7, 6, 6, 6, 5,
    6, 7, 6, 5, 5, 6, 7, 7, 7, 7, 7, 15, 11, 14, 13, 28,
    20, 22, 20, 20, 22, 22, 22, 23, 22, 23, 23, 23, 23, 23, 24, 23,
    24, 24, 22, 23, 24, 23, 23, 23, 23, 21, 22, 23, 22, 23, 23, 24,
    22, 21, 20, 22, 22, 23, 23, 21, 23, 22, 22, 24, 21, 22, 23, 23,
    21, 21, 22, 21, 23, 22, 23, 23, 20, 22, 22, 22, 23, 22, 22, 23,
    26, 26, 20, 19, 22, 23, 22, 25, 26, 26, 26, 27, 27, 26, 24, 25,
    19, 21, 26, 27, 27, 26, 27, 24, 21, 21, 26, 26, 28, 27, 27, 27,
    20, 24, 20, 21, 22, 21, 21, 23, 22, 22, 25, 25, 24, 24, 26, 23,
    26, 27, 26, 26, 27, 27, 27, 27, 27, 28, 27, 27, 27, 27, 27, 26,
    30,
];

/// Codes up to this length take one lookup. They include all letters and digits.
const SHORT_BITS: u32 = 8;

struct Tables {
    /// The symbols in the order of their codes, each after its code in the highest bits.
    sorted: [(u32, u16); 257],
    /// The symbol and its length for each value of the next bits; the length is 0 for a longer code.
    short: [(u8, u8); 1 << SHORT_BITS],
}

static TABLES: Tables = {
    let mut tables = Tables { sorted: [(0, 0); 257], short: [(0, 0); 1 << SHORT_BITS] };
    let mut code = 0_u32;
    let mut count = 0;
    let mut length = 1;
    while length <= 30 {
        let mut symbol = 0;
        while symbol < LENGTHS.len() {
            if LENGTHS[symbol] as u32 == length {
                tables.sorted[count] = (code, symbol as u16);
                count += 1;
                let next = code.wrapping_add(1 << (32 - length));
                let mut prefix = code >> (32 - SHORT_BITS);
                while length <= SHORT_BITS && prefix < next >> (32 - SHORT_BITS) {
                    tables.short[prefix as usize] = (symbol as u8, length as u8);
                    prefix += 1;
                }
                code = next;
            }
            symbol += 1;
        }
        length += 1;
    }
    assert!(code == 0, "the codes cover all sequences of bits");
    tables
};

/// Appends the decoded `input` to `output`. Returns `None` if it is invalid.
pub(crate) fn decode(input: &[u8], output: &mut Vec<u8>) -> Option<()> {
    // The shortest code has five bits.
    output.reserve(input.len() * 8 / 5);
    let mut input = input.iter();
    // The next `count` bits are the highest of `bits`.
    let mut bits = 0_u64;
    let mut count = 0;
    loop {
        // The longest code has 30 bits, so after this a code is incomplete only at the end.
        if count < 32 {
            for byte in input.by_ref().take(4) {
                bits |= u64::from(*byte) << (56 - count);
                count += 8;
            }
        }
        let (symbol, length) = match TABLES.short[(bits >> (64 - SHORT_BITS)) as usize] {
            (_, 0) => {
                // The codes are sorted, so the last one that is not above these bits is their
                // prefix.
                let next = (bits >> 32) as u32;
                let after = TABLES.sorted.partition_point(|(code, _)| *code <= next);
                let symbol = TABLES.sorted[after - 1].1;
                (symbol, u32::from(LENGTHS[usize::from(symbol)]))
            }
            (symbol, length) => (u16::from(symbol), u32::from(length)),
        };
        if length > count {
            // RFC 7541 §5.2: padding has at most seven bits, and is the start of the code of the
            // symbol 256, which consists of ones.
            let is_padding = count < 8 && bits.leading_ones() == count;
            return is_padding.then_some(());
        }
        // RFC 7541 §5.2: the symbol 256 itself is an error.
        output.push(u8::try_from(symbol).ok()?);
        bits <<= length;
        count -= length;
    }
}

/// The inverse of [`decode`].
#[cfg(test)]
pub(crate) fn encode(text: &[u8]) -> Vec<u8> {
    let mut output = Vec::new();
    let mut bits = 0_u64;
    let mut count = 0;
    for byte in text {
        let entry = TABLES.sorted.iter().find(|entry| entry.1 == u16::from(*byte));
        bits |= u64::from(entry.unwrap().0) << (32 - count);
        count += LENGTHS[usize::from(*byte)];
        while count >= 8 {
            output.push((bits >> 56) as u8);
            bits <<= 8;
            count -= 8;
        }
    }
    if count > 0 {
        output.push((bits >> 56) as u8 | 0xff >> count);
    }
    output
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decoded(input: &[u8]) -> Option<Vec<u8>> {
        let mut output = Vec::new();
        decode(input, &mut output).map(|()| output)
    }

    #[test]
    fn long_codes_are_those_of_the_rfc() {
        assert_eq!(decoded(b"\xff\xc7").unwrap(), [0]);
        assert_eq!(decoded(b"\xff\xff\xff\xf3").unwrap(), [10]);
        assert_eq!(decoded(b"\xff\xff\xfb\xbf").unwrap(), [255]);
    }

    #[test]
    fn every_byte_is_decoded_at_every_bit_offset() {
        for byte in 0..=255 {
            for before in 0..8 {
                let text = [vec![b'0'; before], vec![byte; 3]].concat();
                assert_eq!(decoded(&encode(&text)), Some(text));
            }
        }
    }

    #[test]
    fn wrong_padding_and_the_end_symbol_are_invalid() {
        assert_eq!(decoded(b"\x07").unwrap(), b"0");
        for input in [&b"\x06"[..], b"\x07\xff", b"\xff", b"\xff\xff\xff\xfc\x1f"] {
            assert_eq!(decoded(input), None, "{input:x?}");
        }
    }
}
