//! A reader of DER elements.
//!
//! Each element must have a correct encoding. As in Go, the caller decides whether anything may follow
//! the elements that it has read. Every function returns `None` for malformed input.

pub(crate) const BOOLEAN: u8 = 1;
pub(crate) const INTEGER: u8 = 2;
pub(crate) const BIT_STRING: u8 = 3;
pub(crate) const OCTET_STRING: u8 = 4;
pub(crate) const OID: u8 = 6;
pub(crate) const SEQUENCE: u8 = 0x30;
pub(crate) const SET: u8 = 0x31;

/// The whole element NULL.
pub(crate) const NULL: &[u8] = &[5, 0];

/// The tag `[number]` of a primitive element.
pub(crate) const fn primitive(number: u8) -> u8 {
    0x80 | number
}

/// The tag `[number]` of an element that contains others.
pub(crate) const fn constructed(number: u8) -> u8 {
    0xa0 | number
}

/// The bytes that are not read yet.
#[derive(Clone, Copy)]
pub(crate) struct Der<'a>(pub(crate) &'a [u8]);

/// An `AlgorithmIdentifier`.
pub(crate) struct Identifier<'a> {
    pub(crate) id: &'a [u8],
    /// A whole element, or empty.
    pub(crate) parameters: &'a [u8],
}

impl<'a> Der<'a> {
    pub(crate) fn is_empty(self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn is_at(self, tag: u8) -> bool {
        self.0.first() == Some(&tag)
    }

    /// The tag and the content of the next element.
    pub(crate) fn any(&mut self) -> Option<(u8, &'a [u8])> {
        let (&[tag, first], mut rest) = self.0.split_first_chunk::<2>()?;
        // X.509 has no tags of several bytes.
        if tag & 0x1f == 0x1f {
            return None;
        }
        let mut length = usize::from(first);
        if first >= 0x80 {
            let digits;
            (digits, rest) = rest.split_at_checked(length - 0x80)?;
            if digits.len() > 4 || *digits.first()? == 0 {
                return None;
            }
            length = usize::try_from(to_u64(digits)?).ok()?;
            if length < 0x80 {
                return None;
            }
        }
        let (content, rest) = rest.split_at_checked(length)?;
        self.0 = rest;
        Some((tag, content))
    }

    /// The next element with its tag and length.
    pub(crate) fn whole(&mut self) -> Option<&'a [u8]> {
        let before = self.0;
        self.any()?;
        before.get(..before.len() - self.0.len())
    }

    /// The content of the next element, which must have this tag.
    pub(crate) fn read(&mut self, tag: u8) -> Option<Der<'a>> {
        let (found, content) = self.any()?;
        (found == tag).then_some(Der(content))
    }

    pub(crate) fn sequence(&mut self) -> Option<Der<'a>> {
        self.read(SEQUENCE)
    }

    /// Reads the next element if it has this tag.
    pub(crate) fn optional(&mut self, tag: u8) -> Option<Option<Der<'a>>> {
        if self.is_at(tag) { self.read(tag).map(Some) } else { Some(None) }
    }

    /// Calls `read` until all bytes are read.
    pub(crate) fn all<T>(
        mut self,
        mut read: impl FnMut(&mut Der<'a>) -> Option<T>,
    ) -> Option<Vec<T>> {
        let mut items = Vec::new();
        while !self.is_empty() {
            items.push(read(&mut self)?);
        }
        Some(items)
    }

    /// A boolean whose default is false.
    pub(crate) fn flag(&mut self) -> Option<bool> {
        match self.optional(BOOLEAN)? {
            None | Some(Der([0])) => Some(false),
            Some(Der([0xff])) => Some(true),
            Some(_) => None,
        }
    }

    /// An integer in two's complement; at least one byte.
    pub(crate) fn integer(&mut self, tag: u8) -> Option<&'a [u8]> {
        match self.read(tag)?.0 {
            [] | [0, 0..0x80, ..] | [0xff, 0x80..=0xff, ..] => None,
            bytes => Some(bytes),
        }
    }

    /// An integer above zero, without leading zeros.
    pub(crate) fn positive(&mut self) -> Option<&'a [u8]> {
        match self.integer(INTEGER)? {
            [0] | [0x80..=0xff, ..] => None,
            bytes => Some(without_zeros(bytes)),
        }
    }

    pub(crate) fn i64(&mut self, tag: u8) -> Option<i64> {
        let bytes = self.integer(tag).filter(|bytes| bytes.len() <= 8)?;
        let sign = -i64::from(is_negative(bytes));
        let digits = bytes.iter();
        Some(digits.fold(sign, |sum, byte| (sum << 8) | i64::from(*byte)))
    }

    /// The content of an object identifier whose numbers have at most 31 bits.
    pub(crate) fn oid(&mut self) -> Option<&'a [u8]> {
        let fits = |number: &[u8]| matches!(number, [0..0x88, _, _, _, _]) || number.len() < 5;
        self.large_oid().filter(|id| numbers(id).all(fits))
    }

    /// The content of an object identifier with numbers of any size.
    pub(crate) fn large_oid(&mut self) -> Option<&'a [u8]> {
        let id = self.read(OID)?.0;
        let is_minimal = numbers(id).all(|number| !number.starts_with(&[0x80]));
        (*id.last()? < 0x80 && is_minimal).then_some(id)
    }

    /// The bytes of a bit string, and how many bits of the last one are unused.
    pub(crate) fn bits(&mut self) -> Option<(&'a [u8], u8)> {
        let (&unused, bytes) = self.read(BIT_STRING)?.0.split_first()?;
        let zeros = bytes.last().map_or(0, |last| last.trailing_zeros().min(7));
        (u32::from(unused) <= zeros).then_some((bytes, unused))
    }

    pub(crate) fn identifier(&mut self) -> Option<Identifier<'a>> {
        let mut fields = self.sequence()?;
        let id = fields.oid()?;
        let parameters = if fields.is_empty() { fields.0 } else { fields.whole()? };
        Some(Identifier { id, parameters })
    }
}

/// The numbers of an object identifier, each in base 128.
fn numbers(id: &[u8]) -> impl Iterator<Item = &[u8]> {
    id.split_inclusive(|byte| *byte < 0x80)
}

/// An identifier from [`Der::oid`] in its usual notation.
pub(crate) fn dotted(id: &[u8]) -> String {
    let mut values = numbers(id).map(|number| {
        let digits = number.iter();
        digits.fold(0, |sum, digit| (sum << 7) | u64::from(digit & 0x7f))
    });
    let both = values.next().unwrap_or_default();
    let first = (both / 40).min(2);
    let values = [first, both - 40 * first].into_iter().chain(values);
    let texts: Vec<String> = values.map(|value| value.to_string()).collect();
    texts.join(".")
}

pub(crate) fn is_negative(integer: &[u8]) -> bool {
    matches!(integer, [0x80..=0xff, ..])
}

pub(crate) fn without_zeros(number: &[u8]) -> &[u8] {
    let zeros = number.iter().take_while(|byte| **byte == 0).count();
    &number[zeros..]
}

/// A number with leading zeros up to `length` bytes; `None` if it is too large.
pub(crate) fn padded(number: &[u8], length: usize) -> Option<Vec<u8>> {
    let digits = without_zeros(number);
    let mut padded = vec![0; length.checked_sub(digits.len())?];
    padded.extend_from_slice(digits);
    Some(padded)
}

pub(crate) fn to_u64(number: &[u8]) -> Option<u64> {
    let digits = number.iter();
    (number.len() <= 8).then(|| digits.fold(0, |sum, byte| (sum << 8) | u64::from(*byte)))
}
