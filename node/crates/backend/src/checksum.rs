//! The checksums of pages and records, in the bytes at the end of a page that bbolt does not use.
//!
//! ```text
//! | header | elements | keys and values | zeros | slot u32 × elements | page sum u32 | "qck1" |
//! ```
//! The trailer ends with the last overflow page. Numbers are little-endian, and sums are CRC-32
//! (IEEE).
//!
//! | element | its slot holds |
//! |---|---|
//! | a record: a key with a value | the sum of the key and the value |
//! | the child of a branch | the page sum of the child, or 0 if that is unknown |
//! | a bucket | the page sum of its root, or 0 if that is unknown or inline |
//!
//! The page sum covers the header, the elements, the slots, and then the keys and values that are
//! not records. A result of 0 is stored as 1. The meta page has the sum of the root page.
//!
//! So each sum is confirmed by the page above it. A page that has lost its trailer, or an older one
//! in its place after a lost write, does not match its [`Link`]. A page whose link has no sum is not
//! *covered*: bbolt wrote it or its parent. Its own trailer is still checked, if it has one.

use std::num::NonZeroU32;

use crate::error::Damage;
use crate::page::{ELEMENT_BYTES, PAGE_HEADER_BYTES, Page, read_u32};

/// The last bytes of a trailer. They also precede the sum of the root in a meta page.
pub(crate) const TAG: &[u8; 4] = b"qck1";

const SUM_BYTES: usize = 4;

pub(crate) type PageSum = NonZeroU32;

/// A reference to a page, with the sum that it must have.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Link {
    pub(crate) id: u64,
    pub(crate) sum: Option<PageSum>,
}

/// The size of the trailer of a page with this many elements.
pub(crate) fn trailer_bytes(elements: usize) -> usize {
    elements * SUM_BYTES + SUM_BYTES + TAG.len()
}

/// Writes the trailer of a complete page that has room for it. `child_sum` returns the slot of an
/// element that is not a record.
pub(crate) fn write_trailer(
    bytes: &mut [u8],
    id: u64,
    child_sum: impl Fn(usize) -> Option<PageSum>,
) -> PageSum {
    const VALID: &str = "this program has just encoded the page";
    let count = Page::parse((&*bytes).into(), id).expect(VALID).count();
    let (body, trailer) = bytes.split_at_mut(bytes.len() - trailer_bytes(count));
    let page = Page::parse((&*body).into(), id).expect(VALID);
    let (slots, end) = trailer.split_at_mut(count * SUM_BYTES);
    for (index, slot) in slots.as_chunks_mut::<SUM_BYTES>().0.iter_mut().enumerate() {
        let sum = match page.record(index).expect(VALID) {
            Some(record) => crc32fast::hash(record),
            None => child_sum(index).map_or(0, PageSum::get),
        };
        *slot = sum.to_le_bytes();
    }
    let sum = page_sum(&page, slots).expect(VALID);
    end[..SUM_BYTES].copy_from_slice(&sum.get().to_le_bytes());
    end[SUM_BYTES..].copy_from_slice(TAG);
    sum
}

/// Checks everything except the records, and makes the slots available to [`Page::link`]. Returns
/// the page sum, if there is a trailer.
pub(crate) fn check_page(
    page: &mut Page<'_>,
    expected: Option<PageSum>,
) -> Result<Option<PageSum>, Damage> {
    // bbolt fills a page to its last byte, so a value could imitate a trailer.
    let data_end = page.data_end()?;
    let Some(start) = trailer_start(page).filter(|start| *start >= data_end) else {
        return compare_with_link(page.id(), None, expected).map(|()| None);
    };
    let slots = &page.bytes()[start..start + page.count() * SUM_BYTES];
    let stored = read_u32(page.bytes(), start + slots.len()).unwrap_or_default();
    let computed = page_sum(page, slots)?;
    if computed.get() != stored {
        let what = format!("its checksum is {computed:#010x}, expected {stored:#010x}");
        return Err(Damage::new(page.id(), what));
    }
    compare_with_link(page.id(), Some(computed), expected)?;
    page.set_slots(start);
    Ok(Some(computed))
}

/// Checks that an intact page is the one that its parent refers to.
pub(crate) fn compare_with_link(
    id: u64,
    found: Option<PageSum>,
    expected: Option<PageSum>,
) -> Result<(), Damage> {
    let what = match (found, expected) {
        (None, Some(expected)) => format!("it has no checksum, expected {expected:#010x}"),
        (Some(found), Some(expected)) if found != expected => format!(
            "it is another version of the page, with checksum {found:#010x} in place of {expected:#010x}"
        ),
        _ => return Ok(()),
    };
    Err(Damage::new(id, what))
}

/// Checks the records of a page that has passed [`check_page`].
pub(crate) fn check_records(page: &Page<'_>) -> Result<(), Damage> {
    if !page.is_leaf() {
        return Ok(());
    }
    for index in 0..page.count() {
        let Some(stored) = page.slot(index) else { break };
        let Some(record) = page.record(index)? else { continue };
        let computed = crc32fast::hash(record);
        if computed != stored {
            let what = format!(
                "the checksum of record {index} is {computed:#010x}, expected {stored:#010x}"
            );
            return Err(Damage::new(page.id(), what));
        }
    }
    Ok(())
}

/// Whether an element of an unchecked page is a record that matches its slot. That proves that its
/// key and its value were written together, but not that the page is part of the tree.
pub(crate) fn is_intact_record(page: &Page<'_>, index: usize) -> bool {
    let stored = trailer_start(page).and_then(|at| read_u32(page.bytes(), at + index * SUM_BYTES));
    match (stored, page.record(index)) {
        (Some(stored), Ok(Some(record))) => crc32fast::hash(record) == stored,
        _ => false,
    }
}

fn trailer_start(page: &Page<'_>) -> Option<usize> {
    let start = page.bytes().len().checked_sub(trailer_bytes(page.count()))?;
    page.bytes().ends_with(TAG).then_some(start)
}

fn page_sum(page: &Page<'_>, slots: &[u8]) -> Result<PageSum, Damage> {
    let table_end = PAGE_HEADER_BYTES + page.count() * ELEMENT_BYTES;
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&page.bytes()[..table_end]);
    hasher.update(slots);
    if page.is_leaf() {
        for index in (0..page.count()).filter(|index| page.is_bucket(*index)) {
            let bucket = page.leaf_element(index)?;
            hasher.update(bucket.key);
            hasher.update(bucket.value);
        }
    } else {
        hasher.update(&page.bytes()[table_end..page.data_end()?]);
    }
    Ok(PageSum::new(hasher.finalize()).unwrap_or(PageSum::MIN))
}
