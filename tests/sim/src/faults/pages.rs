//! The pages in use of a database file, for the faults that aim at them. The crate `backend` has the
//! format. The file may be damaged already, so a page that cannot be read is left out.

use std::collections::BTreeSet;
use std::ops::Range;
use std::path::Path;

use platform::{Disk as _, OpenMode};
use testplatform::MemDisk;

use crate::cluster::DATABASE;

pub(super) const PAGE_BYTES: usize = 4096;

/// The tag and the sum of the root page, which a meta page of bbolt does not have.
pub(super) const ROOT_SUM: Range<usize> = 80..88;

const HEADER_BYTES: usize = 16;
const ELEMENT_BYTES: usize = 16;
const BRANCH: usize = 1;
const BUCKET: usize = 1;

/// The content of a member's database file at one moment.
pub(super) struct File {
    pub inode: u64,
    pub bytes: Vec<u8>,
}

/// A branch or a leaf. All ranges are offsets in the file.
pub(super) struct Page {
    /// With its overflow pages.
    pub bytes: Range<usize>,
    /// The header, the elements, the keys and the values.
    pub data: Range<usize>,
    pub trailer: Range<usize>,
    /// Each key with its value, except buckets.
    pub records: Vec<Range<usize>>,
}

impl File {
    /// `None` if there is none, or if it has no meta pages yet.
    pub(super) fn read(disk: &MemDisk) -> Option<File> {
        let path = Path::new(DATABASE);
        let inode = disk.inode(path).ok()?.number;
        let mut bytes = vec![0; disk.written(inode).last()?.end as usize];
        disk.open(path, OpenMode::Read).ok()?.read_exact_at(&mut bytes, 0).ok()?;
        (bytes.len() > 2 * PAGE_BYTES).then_some(File { inode, bytes })
    }

    /// The pages of the last commit, with the leaves of each bucket in the order of their keys.
    pub(super) fn pages(&self) -> Vec<Page> {
        let meta = [0, PAGE_BYTES].into_iter().max_by_key(|meta| self.number(meta + 64, 8));
        let mut todo = Vec::from_iter(meta.and_then(|meta| self.number(meta + 32, 8)));
        let mut visited = BTreeSet::new();
        let mut pages = Vec::new();
        while let Some(id) = todo.pop() {
            let mut below = Vec::new();
            if id >= 2 && visited.insert(id) {
                pages.extend(self.page(id, &mut below));
            }
            todo.extend(below.into_iter().rev());
        }
        pages
    }

    fn page(&self, id: usize, below: &mut Vec<usize>) -> Option<Page> {
        let start = id.checked_mul(PAGE_BYTES).filter(|start| *start < self.bytes.len())?;
        let is_branch = self.number(start + 8, 2)? == BRANCH;
        let count = self.number(start + 10, 2)?;
        let end = start + (1 + self.number(start + 12, 4)?) * PAGE_BYTES;
        let mut data_end = start + HEADER_BYTES;
        let mut records = Vec::new();
        for element in (data_end..).step_by(ELEMENT_BYTES).take(count) {
            let field = |index: usize| self.number(element + 4 * index, 4);
            if is_branch {
                data_end = element + field(0)? + field(1)?;
                below.push(self.number(element + 8, 8)?);
                continue;
            }
            let key = element + field(1)?;
            let value = key + field(2)?;
            data_end = value + field(3)?;
            if field(0)? == BUCKET {
                below.push(self.number(value, 8)?);
            } else {
                records.push(key..data_end);
            }
        }
        let trailer = end.checked_sub(4 * count + 8)?..end;
        records.retain(|record| !record.is_empty() && record.end <= trailer.start);
        let is_valid = end <= self.bytes.len() && data_end <= trailer.start;
        is_valid.then_some(Page { bytes: start..end, data: start..data_end, trailer, records })
    }

    fn number(&self, offset: usize, len: usize) -> Option<usize> {
        let mut number = [0; 8];
        number[..len].copy_from_slice(self.bytes.get(offset..offset + len)?);
        Some(usize::from_le_bytes(number))
    }
}
