//! The meta pages.
//!
//! ```text
//! 16      20        24          28      32        40         48         56               64     72         80
//! | magic | version | page size | flags | root u64 | seq u64 | freelist | high water mark | txid | checksum |
//! ```
//! The checksum is FNV-1a (64 bits) over bytes 16..72 of the page.
//!
//! Quorate adds the tag `qck1` at byte 80, the checksum of the root page at byte 84, and its
//! complement at byte 88. bbolt writes zeros there. A sum without its complement counts as absent, so
//! damage in these bytes does not condemn an intact root page.
//!
//! `root` and `seq` are those of the root bucket; `flags` and `seq` are 0. The high water mark is
//! one above the highest page ever used. A database with a `txid` of 2^63 or more is rejected as
//! damaged.
//!
//! Transaction `n` writes page `n % 2`. The meta page of the later transaction is used, or the
//! other one if its magic, version, checksum or fields are invalid. If page 0 is invalid, page 1 is
//! searched for with each page size.

use crate::checksum::{Link, PageSum, TAG};
use crate::page::{FLAG_META, PAGE_HEADER_BYTES, PageHeader, read_u32, read_u64};

/// bolt's magic number.
pub(crate) const MAGIC: u32 = 0xED0C_DAED;
/// bolt's format version.
pub(crate) const VERSION: u32 = 2;
/// Stored as the freelist page if the file has no freelist (`NoFreelistSync`).
pub(crate) const NO_FREELIST: u64 = u64::MAX;
/// Number of bytes covered by the checksum.
const CHECKSUMMED_BYTES: usize = 56;
/// Bytes of a meta page that bbolt uses.
const BOLT_BYTES: usize = PAGE_HEADER_BYTES + CHECKSUMMED_BYTES + 8;
/// The same with the checksum of the root page.
pub(crate) const META_BYTES: usize = BOLT_BYTES + 12;

/// Smallest supported page size; bbolt does not search for smaller ones either.
pub(crate) const PAGE_BYTES_MIN: usize = 1 << 10;
/// Largest supported page size: that of the systems with the largest pages (arm64, ppc64).
pub(crate) const PAGE_BYTES_MAX: usize = 1 << 16;

/// The content of a meta page.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Meta {
    pub(crate) page_size: u32,
    pub(crate) flags: u32,
    pub(crate) root: u64,
    pub(crate) root_sum: Option<PageSum>,
    pub(crate) sequence: u64,
    pub(crate) freelist: u64,
    /// One above the highest page ever used.
    pub(crate) high_water: u64,
    pub(crate) txid: u64,
}

/// Why a meta page is invalid.
#[derive(Debug)]
pub(crate) enum BadMeta {
    Short(usize),
    Magic(u32),
    Version(u32),
    Checksum { stored: u64, computed: u64 },
    Field(String),
}

impl std::fmt::Display for BadMeta {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            BadMeta::Short(len) => write!(f, "only {len} bytes"),
            BadMeta::Magic(seen) => write!(f, "magic {seen:#010x}, expected {MAGIC:#010x}"),
            BadMeta::Version(seen) => write!(f, "version {seen}, expected {VERSION}"),
            BadMeta::Checksum { stored, computed } => {
                write!(f, "checksum {stored:#018x}, expected {computed:#018x}")
            }
            BadMeta::Field(what) => f.write_str(what),
        }
    }
}

impl Meta {
    /// Reads and checks a meta page.
    pub(crate) fn read(page: &[u8]) -> Result<Meta, BadMeta> {
        if page.len() < META_BYTES {
            return Err(BadMeta::Short(page.len()));
        }
        let u32_at = |at: usize| read_u32(page, PAGE_HEADER_BYTES + at).unwrap_or_default();
        let u64_at = |at: usize| read_u64(page, PAGE_HEADER_BYTES + at).unwrap_or_default();
        if u32_at(0) != MAGIC {
            return Err(BadMeta::Magic(u32_at(0)));
        }
        if u32_at(4) != VERSION {
            return Err(BadMeta::Version(u32_at(4)));
        }
        let computed = fnv1a(&page[PAGE_HEADER_BYTES..PAGE_HEADER_BYTES + CHECKSUMMED_BYTES]);
        if u64_at(CHECKSUMMED_BYTES) != computed {
            return Err(BadMeta::Checksum { stored: u64_at(CHECKSUMMED_BYTES), computed });
        }
        let meta = Meta {
            page_size: u32_at(8),
            flags: u32_at(12),
            root: u64_at(16),
            root_sum: read_u32(page, BOLT_BYTES + TAG.len())
                .filter(|_| page[BOLT_BYTES..].starts_with(TAG))
                .filter(|sum| read_u32(page, META_BYTES - 4) == Some(!sum))
                .and_then(PageSum::new),
            sequence: u64_at(24),
            freelist: u64_at(32),
            high_water: u64_at(40),
            txid: u64_at(48),
        };
        meta.check()?;
        Ok(meta)
    }

    fn check(&self) -> Result<(), BadMeta> {
        let size = self.page_size as usize;
        if !size.is_power_of_two() || !(PAGE_BYTES_MIN..=PAGE_BYTES_MAX).contains(&size) {
            return Err(BadMeta::Field(format!(
                "page size {size}, expected a power of two from {PAGE_BYTES_MIN} to {PAGE_BYTES_MAX}"
            )));
        }
        if self.high_water.checked_mul(size as u64).is_none_or(|bytes| bytes > i64::MAX as u64) {
            return Err(BadMeta::Field(format!(
                "high water mark {} exceeds the largest possible file",
                self.high_water
            )));
        }
        if !(2..self.high_water).contains(&self.root) {
            return Err(BadMeta::Field(format!(
                "root page {} outside 2..{}",
                self.root, self.high_water
            )));
        }
        if self.freelist != NO_FREELIST && !(2..self.high_water).contains(&self.freelist) {
            return Err(BadMeta::Field(format!(
                "freelist page {} outside 2..{}",
                self.freelist, self.high_water
            )));
        }
        Ok(())
    }

    pub(crate) fn root_link(&self) -> Link {
        Link { id: self.root, sum: self.root_sum }
    }

    /// The page to which this meta is written.
    pub(crate) fn page(&self) -> u64 {
        self.txid % 2
    }

    /// Encodes the meta as page number `id`; the rest of `page` is zeroed.
    pub(crate) fn write(&self, id: u64, page: &mut [u8]) {
        page.fill(0);
        PageHeader { id, flags: FLAG_META, count: 0, overflow: 0 }.write(page);
        let body = &mut page[PAGE_HEADER_BYTES..];
        body[0..4].copy_from_slice(&MAGIC.to_le_bytes());
        body[4..8].copy_from_slice(&VERSION.to_le_bytes());
        body[8..12].copy_from_slice(&self.page_size.to_le_bytes());
        body[12..16].copy_from_slice(&self.flags.to_le_bytes());
        let words = [self.root, self.sequence, self.freelist, self.high_water, self.txid];
        for (at, word) in words.into_iter().enumerate() {
            body[16 + 8 * at..24 + 8 * at].copy_from_slice(&word.to_le_bytes());
        }
        let sum = fnv1a(&body[..CHECKSUMMED_BYTES]);
        body[CHECKSUMMED_BYTES..CHECKSUMMED_BYTES + 8].copy_from_slice(&sum.to_le_bytes());
        if let Some(root_sum) = self.root_sum {
            let added = [*TAG, root_sum.get().to_le_bytes(), (!root_sum.get()).to_le_bytes()];
            page[BOLT_BYTES..META_BYTES].copy_from_slice(added.as_flattened());
        }
    }
}

fn fnv1a(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(0x0000_0100_0000_01b3)
    })
}
