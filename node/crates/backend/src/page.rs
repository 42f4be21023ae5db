//! Reads pages, checking every offset and length.
//!
//! ```text
//! 0        8      10      12        16
//! | id u64 | flags | count | overflow | elements … | keys and values … |
//! branch element: pos u32, key length u32, page u64
//! leaf element:   flags u32, pos u32, key length u32, value length u32
//! ```
//! `pos` is relative to the start of the element. Numbers are little-endian. (bbolt uses the byte
//! order of the machine; of the machines that etcd supports, only s390x is big-endian.)
//!
//! `id` is the number of the page, or 0 for an inline page. The 16 bits of `flags` are its kind: 1
//! branch, 2 leaf, 4 meta, 16 freelist. `overflow` is the number of following pages that belong to
//! this one. In a leaf element, the flag 1 marks a value that is a bucket.
//!
//! Keys and values are in the order of the elements, without gaps, and a value follows its key.
//! Keys are in strictly ascending order and never empty. The key of an element in a branch is the
//! first key of the child, which holds all keys below that of the next element.

use std::borrow::Cow;

use crate::checksum::{Link, PageSum};
use crate::error::Damage;
use crate::freelist::Run;

/// Bytes before the first element.
pub(crate) const PAGE_HEADER_BYTES: usize = 16;
/// Size of an element, both in leaves and in branches.
pub(crate) const ELEMENT_BYTES: usize = 16;
/// Bytes before the inline page in a bucket's value: root page and sequence.
pub(crate) const BUCKET_HEADER_BYTES: usize = 16;

pub(crate) const FLAG_BRANCH: u16 = 0x01;
pub(crate) const FLAG_LEAF: u16 = 0x02;
pub(crate) const FLAG_META: u16 = 0x04;
pub(crate) const FLAG_FREELIST: u16 = 0x10;

/// Flag of a leaf element whose value is a bucket.
pub(crate) const ELEMENT_BUCKET: u32 = 0x01;

/// The first 16 bytes of a page.
#[derive(Debug, Clone, Copy)]
pub(crate) struct PageHeader {
    pub(crate) id: u64,
    pub(crate) flags: u16,
    pub(crate) count: u16,
    pub(crate) overflow: u32,
}

impl PageHeader {
    /// Returns `None` if there are fewer than 16 bytes.
    pub(crate) fn read(bytes: &[u8]) -> Option<PageHeader> {
        Some(PageHeader {
            id: read_u64(bytes, 0)?,
            flags: read_u16(bytes, 8)?,
            count: read_u16(bytes, 10)?,
            overflow: read_u32(bytes, 12)?,
        })
    }

    pub(crate) fn write(self, bytes: &mut [u8]) {
        bytes[0..8].copy_from_slice(&self.id.to_le_bytes());
        bytes[8..10].copy_from_slice(&self.flags.to_le_bytes());
        bytes[10..12].copy_from_slice(&self.count.to_le_bytes());
        bytes[12..16].copy_from_slice(&self.overflow.to_le_bytes());
    }
}

/// A leaf or branch page. Its header and element table are within its bytes.
#[derive(Debug, Clone)]
pub(crate) struct Page<'a> {
    bytes: Cow<'a, [u8]>,
    id: u64,
    count: usize,
    leaf: bool,
    overflow: u32,
    /// The offset of the slots in the trailer, once they are verified.
    slots: Option<usize>,
    /// Whether the page above has confirmed its checksum.
    pub(crate) is_covered: bool,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct LeafElement<'p> {
    pub(crate) flags: u32,
    pub(crate) key: &'p [u8],
    pub(crate) value: &'p [u8],
}

impl LeafElement<'_> {
    pub(crate) fn is_bucket(&self) -> bool {
        self.flags & ELEMENT_BUCKET != 0
    }
}

impl<'a> Page<'a> {
    /// Checks the header of the page at `id`. `bytes` is the whole page, including overflow pages.
    pub(crate) fn parse(bytes: Cow<'a, [u8]>, id: u64) -> Result<Page<'a>, Damage> {
        let header = PageHeader::read(&bytes).ok_or_else(|| {
            Damage::new(id, format!("{} bytes are too few for a page", bytes.len()))
        })?;
        if header.id != id {
            return Err(Damage::new(id, format!("its header has page number {}", header.id)));
        }
        Page::parse_body(bytes, header)
    }

    /// Checks an inline page, which follows the header in a bucket's value. Its ID is ignored:
    /// bbolt writes any number there. `at` is the page that contains it, for error messages.
    pub(crate) fn parse_inline(bytes: Cow<'a, [u8]>, at: u64) -> Result<Page<'a>, Damage> {
        let mut header = PageHeader::read(&bytes).ok_or_else(|| {
            Damage::new(at, format!("inline bucket: {} bytes are too few for a page", bytes.len()))
        })?;
        if header.flags != FLAG_LEAF {
            return Err(Damage::new(
                at,
                format!("inline bucket: flags {:#06x}, expected a leaf", header.flags),
            ));
        }
        header.id = at;
        // The page that contains it has the checksum.
        Ok(Page { is_covered: true, ..Page::parse_body(bytes, header)? })
    }

    fn parse_body(bytes: Cow<'a, [u8]>, header: PageHeader) -> Result<Page<'a>, Damage> {
        let leaf = match header.flags {
            FLAG_LEAF => true,
            FLAG_BRANCH => false,
            flags => {
                return Err(Damage::new(
                    header.id,
                    format!("flags {flags:#06x}, expected a leaf or a branch"),
                ));
            }
        };
        let count = usize::from(header.count);
        if PAGE_HEADER_BYTES + count * ELEMENT_BYTES > bytes.len() {
            return Err(Damage::new(
                header.id,
                format!("{count} elements do not fit into {} bytes", bytes.len()),
            ));
        }
        if !leaf && count == 0 {
            return Err(Damage::new(header.id, "a branch without elements"));
        }
        let PageHeader { id, overflow, .. } = header;
        Ok(Page { bytes, id, count, leaf, overflow, slots: None, is_covered: false })
    }

    pub(crate) fn id(&self) -> u64 {
        self.id
    }

    pub(crate) fn is_leaf(&self) -> bool {
        self.leaf
    }

    pub(crate) fn count(&self) -> usize {
        self.count
    }

    /// With its overflow pages.
    pub(crate) fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// The page and its overflow pages.
    pub(crate) fn run(&self) -> Run {
        Run { start: self.id, len: 1 + u64::from(self.overflow) }
    }

    pub(crate) fn set_slots(&mut self, offset: usize) {
        self.slots = Some(offset);
    }

    /// The slot of an element, if the page has a verified trailer.
    pub(crate) fn slot(&self, index: usize) -> Option<u32> {
        read_u32(&self.bytes, self.slots? + index * size_of::<u32>())
    }

    /// The checksum of the page that a child or a bucket refers to, if it is known.
    pub(crate) fn child_sum(&self, index: usize) -> Option<PageSum> {
        PageSum::new(self.slot(index)?)
    }

    /// The link to a child of a branch.
    pub(crate) fn link(&self, index: usize) -> Result<Link, Damage> {
        Ok(Link { id: self.branch_element(index)?.1, sum: self.child_sum(index) })
    }

    /// Whether an element of a leaf is a bucket.
    pub(crate) fn is_bucket(&self, index: usize) -> bool {
        u32_at(&self.bytes, PAGE_HEADER_BYTES + index * ELEMENT_BYTES) & ELEMENT_BUCKET != 0
    }

    /// The key of an element followed by its value; `None` for a child or a bucket.
    pub(crate) fn record(&self, index: usize) -> Result<Option<&[u8]>, Damage> {
        if !self.leaf || self.is_bucket(index) {
            return Ok(None);
        }
        let (_, start, key, value) = self.leaf_range(index)?;
        Ok(Some(&self.bytes[start..start + key + value]))
    }

    /// The offset after the last key or value.
    pub(crate) fn data_end(&self) -> Result<usize, Damage> {
        let Some(last) = self.count.checked_sub(1) else {
            return Ok(PAGE_HEADER_BYTES);
        };
        if self.leaf {
            let (_, start, key, value) = self.leaf_range(last)?;
            return Ok(start + key + value);
        }
        let at = PAGE_HEADER_BYTES + last * ELEMENT_BYTES;
        Ok(at + u32_at(&self.bytes, at) as usize + self.branch_element(last)?.0.len())
    }

    pub(crate) fn into_bytes(self) -> Cow<'a, [u8]> {
        self.bytes
    }

    /// Returns the flags of a leaf element, the offset of its key, and the lengths of key and
    /// value. `index` must be below `count`.
    pub(crate) fn leaf_range(&self, index: usize) -> Result<(u32, usize, usize, usize), Damage> {
        let at = PAGE_HEADER_BYTES + index * ELEMENT_BYTES;
        let element = &self.bytes[at..at + ELEMENT_BYTES];
        let flags = u32_at(element, 0);
        let start = at + u32_at(element, 4) as usize;
        let key = u32_at(element, 8) as usize;
        let value = u32_at(element, 12) as usize;
        self.check_range(index, start, key, value)?;
        Ok((flags, start, key, value))
    }

    pub(crate) fn leaf_element(&self, index: usize) -> Result<LeafElement<'_>, Damage> {
        let (flags, start, key, value) = self.leaf_range(index)?;
        let middle = start + key;
        Ok(LeafElement {
            flags,
            key: &self.bytes[start..middle],
            value: &self.bytes[middle..middle + value],
        })
    }

    /// Returns the key and child page of a branch element. `index` must be below `count`.
    pub(crate) fn branch_element(&self, index: usize) -> Result<(&[u8], u64), Damage> {
        let at = PAGE_HEADER_BYTES + index * ELEMENT_BYTES;
        let element = &self.bytes[at..at + ELEMENT_BYTES];
        let start = at + u32_at(element, 0) as usize;
        let key = u32_at(element, 4) as usize;
        let child = read_u64(element, 8).unwrap_or_default();
        self.check_range(index, start, key, 0)?;
        Ok((&self.bytes[start..start + key], child))
    }

    pub(crate) fn key(&self, index: usize) -> Result<&[u8], Damage> {
        if self.leaf {
            Ok(self.leaf_element(index)?.key)
        } else {
            Ok(self.branch_element(index)?.0)
        }
    }

    /// Searches for the first element whose key is not below `key`: `Ok` if the key is equal,
    /// otherwise `Err`.
    pub(crate) fn search(&self, key: &[u8]) -> Result<Result<usize, usize>, Damage> {
        let mut low = 0;
        let mut high = self.count;
        while low < high {
            let middle = low + (high - low) / 2;
            match self.key(middle)?.cmp(key) {
                std::cmp::Ordering::Less => low = middle + 1,
                std::cmp::Ordering::Equal => return Ok(Ok(middle)),
                std::cmp::Ordering::Greater => high = middle,
            }
        }
        Ok(Err(low))
    }

    /// Returns the index of the child of a branch that may contain `key`.
    pub(crate) fn child_for(&self, key: &[u8]) -> Result<usize, Damage> {
        Ok(match self.search(key)? {
            Ok(index) => index,
            Err(index) => index.saturating_sub(1),
        })
    }

    #[inline]
    fn check_range(
        &self,
        index: usize,
        start: usize,
        key: usize,
        value: usize,
    ) -> Result<(), Damage> {
        // The sums cannot overflow: four numbers below 2^32, in 64 bits.
        if key == 0
            || start < PAGE_HEADER_BYTES + self.count * ELEMENT_BYTES
            || start + key + value > self.bytes.len()
        {
            return Err(Damage::new(
                self.id,
                format!(
                    "element {index}: key of {key} and value of {value} bytes at {start}, in a page of {} elements and {} bytes",
                    self.count,
                    self.bytes.len()
                ),
            ));
        }
        Ok(())
    }
}

pub(crate) fn read_u16(bytes: &[u8], at: usize) -> Option<u16> {
    bytes.get(at..)?.first_chunk().map(|bytes| u16::from_le_bytes(*bytes))
}

pub(crate) fn read_u32(bytes: &[u8], at: usize) -> Option<u32> {
    bytes.get(at..)?.first_chunk().map(|bytes| u32::from_le_bytes(*bytes))
}

pub(crate) fn read_u64(bytes: &[u8], at: usize) -> Option<u64> {
    bytes.get(at..)?.first_chunk().map(|bytes| u64::from_le_bytes(*bytes))
}

/// Reads from an element, which has 16 bytes.
fn u32_at(element: &[u8], at: usize) -> u32 {
    read_u32(element, at).unwrap_or_default()
}
