//! A cursor over the elements of one bucket, in key order.

use crate::error::Damage;
use crate::page::{LeafElement, Page};
use crate::pages::{DEPTH_MAX, Pages};

/// A cursor that has left this many leaves is a scan, and reads the next ones ahead. Otherwise a file
/// that is not in memory would be read with one request to the disk for each page.
const SCAN_LEAVES_MIN: usize = 3;

/// Points to an element, or to the end. The keys must be ascending: so if damaged pages form a
/// cycle, the cursor returns an error instead of looping.
#[derive(Debug)]
pub(crate) struct Cursor<'a> {
    pages: &'a Pages,
    /// The path from the root to the leaf, with the index in each page.
    stack: Vec<(Page<'a>, usize)>,
    saw_nested: bool,
    leaves_left: usize,
}

impl<'a> Cursor<'a> {
    pub(crate) fn empty(pages: &'a Pages) -> Cursor<'a> {
        Cursor { pages, stack: Vec::new(), saw_nested: false, leaves_left: 0 }
    }

    /// Moves to the first element whose key is not below `from`.
    pub(crate) fn seek(
        pages: &'a Pages,
        root: Page<'a>,
        from: &[u8],
    ) -> Result<Cursor<'a>, Damage> {
        let mut cursor =
            Cursor { pages, stack: Vec::with_capacity(6), saw_nested: false, leaves_left: 0 };
        let mut page = root;
        loop {
            if page.is_leaf() {
                let (Ok(index) | Err(index)) = page.search(from)?;
                cursor.stack.push((page, index));
                break;
            }
            let index = page.child_for(from)?;
            let child = pages.child(&page, index)?;
            cursor.push(page, index)?;
            page = child;
        }
        cursor.settle()?;
        Ok(cursor)
    }

    /// Returns the current element, or `None` at the end. Nested buckets are skipped; etcd has
    /// none.
    pub(crate) fn peek(&self) -> Result<Option<LeafElement<'_>>, Damage> {
        match self.stack.last() {
            Some((page, index)) => page.leaf_element(*index).map(Some),
            None => Ok(None),
        }
    }

    /// The page of the current element.
    pub(crate) fn leaf(&self) -> Option<u64> {
        self.stack.last().map(|(page, _)| page.id())
    }

    /// Whether the page of the current element and all above it are covered by checksums.
    pub(crate) fn is_covered(&self) -> bool {
        self.stack.iter().all(|(page, _)| page.is_covered)
    }

    /// Whether a nested bucket was skipped.
    pub(crate) fn saw_nested(&self) -> bool {
        self.saw_nested
    }

    /// Moves to the next element.
    pub(crate) fn advance(&mut self) -> Result<(), Damage> {
        let Some((page, index)) = self.stack.last_mut() else {
            return Ok(());
        };
        *index += 1;
        if *index < page.count() {
            let before = page.leaf_element(*index - 1)?;
            let now = page.leaf_element(*index)?;
            if before.key >= now.key {
                return Err(Damage::new(page.id(), format!("element {index} is out of order")));
            }
            if !now.is_bucket() {
                return Ok(());
            }
        }
        self.settle()
    }

    /// Moves on from the end of a leaf to the next one, and past nested buckets.
    fn settle(&mut self) -> Result<(), Damage> {
        loop {
            let Some((page, index)) = self.stack.last() else {
                return Ok(());
            };
            if *index >= page.count() {
                self.next_leaf()?;
            } else if page.leaf_element(*index)?.is_bucket() {
                self.saw_nested = true;
                if let Some((_, index)) = self.stack.last_mut() {
                    *index += 1;
                }
            } else {
                return Ok(());
            }
        }
    }

    fn next_leaf(&mut self) -> Result<(), Damage> {
        let Some((left, _)) = self.stack.pop() else {
            return Ok(());
        };
        self.leaves_left += 1;
        // Once for each parent: at its first leaf, or when the scan begins.
        if let Some((parent, index)) = self.stack.last()
            && (self.leaves_left == SCAN_LEAVES_MIN
                || self.leaves_left > SCAN_LEAVES_MIN && *index == 0)
        {
            self.pages.read_ahead(parent, index + 1..parent.count());
        }
        let mut page = loop {
            let Some((page, index)) = self.stack.last_mut() else {
                return Ok(());
            };
            *index += 1;
            if *index < page.count() {
                let before = page.branch_element(*index - 1)?.0;
                if before >= page.branch_element(*index)?.0 {
                    return Err(Damage::new(page.id(), format!("element {index} is out of order")));
                }
                break self.pages.child(page, *index)?;
            }
            self.stack.pop();
        };
        loop {
            if page.is_leaf() {
                // The only check that needs two leaves; all others look at a single page.
                if left.count() > 0
                    && page.count() > 0
                    && left.key(left.count() - 1)? >= page.key(0)?
                {
                    return Err(Damage::new(
                        page.id(),
                        format!("its first key is not above the last key of page {}", left.id()),
                    ));
                }
                self.stack.push((page, 0));
                return Ok(());
            }
            let child = self.pages.child(&page, 0)?;
            self.push(page, 0)?;
            page = child;
        }
    }

    fn push(&mut self, page: Page<'a>, index: usize) -> Result<(), Damage> {
        if self.stack.len() >= DEPTH_MAX {
            return Err(Damage::new(
                page.id(),
                format!("more than {DEPTH_MAX} levels: the pages form a cycle"),
            ));
        }
        self.stack.push((page, index));
        Ok(())
    }
}
