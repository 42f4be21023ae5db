//! The check of a whole file. It continues after damage, and reports what each damaged page holds.

use std::path::Path;

use platform::{Disk, OpenMode};

use crate::Options;
use crate::checksum::{self, Link};
use crate::error::{Damage, Error};
use crate::freelist::PageSet;
use crate::meta::Meta;
use crate::page::Page;
use crate::pages::Pages;
use crate::walk;

/// Further damaged pages are only counted.
const LISTED_PAGES_MAX: usize = 1000;

/// This much of a damaged value is kept: enough for the key at the start of one of etcd's records.
const VALUE_BYTES_MAX: usize = 2048;

/// The result of checking all pages in use.
#[derive(Debug, Default)]
pub struct Report {
    /// The size of the intact pages.
    pub checked_bytes: u64,
    /// The part of them that no checksum covers, because etcd or an earlier release wrote it. Only
    /// its structure is checked.
    pub uncovered_bytes: u64,
    /// The number of damaged pages. The pages below a damaged branch cannot be reached.
    pub damaged_count: u64,
    /// The first thousand of them.
    pub damaged: Vec<DamagedPage>,
}

/// A damaged page, and what can still be read of it.
#[derive(Debug)]
pub struct DamagedPage {
    pub page: u64,
    pub offset: u64,
    /// The value that was found, and the expected one.
    pub what: String,
    pub place: Place,
    /// The keys of the affected records, each with the start of its value. They are not verified.
    pub records: Vec<(Vec<u8>, Vec<u8>)>,
}

/// The keys that a page is responsible for, according to the intact pages above it.
#[derive(Debug, Clone, Default)]
pub struct Place {
    /// Empty for the root bucket, which lists the others.
    pub bucket: Vec<u8>,
    /// The first key; `None` at the start of the bucket.
    pub from: Option<Vec<u8>>,
    /// The first key of the next page; `None` at the end of the bucket.
    pub to: Option<Vec<u8>>,
}

/// Checks a database or a snapshot that no process writes. It neither locks nor changes the file.
///
/// # Errors
/// The file cannot be read, has no valid meta page, or is truncated.
pub fn check_file(disk: &dyn Disk, path: &Path) -> Result<Report, Error> {
    let file = disk.open(path, OpenMode::Read).map_err(|source| Error::io(path, "open", source))?;
    let (pages, meta) = crate::open::map_pages(path, file, &(&Options::default()).into())?;
    check(&pages, &meta)
}

pub(crate) fn check(pages: &Pages, meta: &Meta) -> Result<Report, Error> {
    let mut report = Report::default();
    let mut used = PageSet::with_capacity(meta.high_water);
    let mut todo = vec![(meta.root_link(), Place::default())];
    // Terminates, because a second visit of the same page is damage.
    while let Some((link, place)) = todo.pop() {
        platform::give_way();
        match visit(pages, link, &place, &mut used) {
            Ok((bytes, below)) => {
                report.checked_bytes += bytes;
                report.uncovered_bytes += if link.sum.is_none() { bytes } else { 0 };
                todo.extend(below.into_iter().rev());
            }
            Err(Damage::Page { what, .. }) => {
                report.damaged_count += 1;
                if report.damaged.len() < LISTED_PAGES_MAX {
                    report.damaged.push(DamagedPage {
                        page: link.id,
                        offset: link.id.saturating_mul(pages.page_size as u64),
                        what: what.into_owned(),
                        place,
                        records: affected_records(pages, link),
                    });
                }
            }
            Err(error) => return Err(pages.explain(error)),
        }
    }
    Ok(report)
}

/// Checks a page. Returns its size, and the pages that it refers to.
fn visit(
    pages: &Pages,
    link: Link,
    place: &Place,
    used: &mut PageSet,
) -> Result<(u64, Vec<(Link, Place)>), Damage> {
    let page = pages.page(link)?;
    let mut below = Vec::new();
    walk::visit(&page, used, &mut |index, link| below.push((index, link)))?;
    check_place(&page, place)?;
    if !page.is_leaf() {
        pages.read_ahead(&page, 0..page.count());
    }
    let with_place = |(index, link)| {
        let key = page.key(index)?.to_vec();
        if page.is_leaf() {
            return Ok((link, Place { bucket: key, from: None, to: None }));
        }
        let to = if index + 1 < page.count() {
            Some(page.key(index + 1)?.to_vec())
        } else {
            place.to.clone()
        };
        Ok((link, Place { bucket: place.bucket.clone(), from: Some(key), to }))
    };
    let below = below.into_iter().map(with_place).collect::<Result<_, Damage>>()?;
    Ok((page.bytes().len() as u64, below))
}

fn check_place(page: &Page<'_>, place: &Place) -> Result<(), Damage> {
    let Some(last) = page.count().checked_sub(1) else {
        return Ok(());
    };
    let first = page.key(0)?;
    let last = page.key(last)?;
    if place.from.as_deref().is_some_and(|from| first < from)
        || place.to.as_deref().is_some_and(|to| last >= to)
    {
        return Err(Damage::new(page.id(), "its keys are outside their range in the page above"));
    }
    Ok(())
}

/// The records that differ from their sums if the rest of the page is intact, and otherwise all.
fn affected_records(pages: &Pages, link: Link) -> Vec<(Vec<u8>, Vec<u8>)> {
    let Some(mut page) = pages.unchecked(link.id).ok().filter(Page::is_leaf) else {
        return Vec::new();
    };
    let has_sums = matches!(checksum::check_page(&mut page, link.sum), Ok(Some(_)));
    (0..page.count())
        .filter(|index| !has_sums || !checksum::is_intact_record(&page, *index))
        .filter_map(|index| page.leaf_element(index).ok())
        .map(|record| {
            let head = &record.value[..record.value.len().min(VALUE_BYTES_MAX)];
            (record.key.to_vec(), head.to_vec())
        })
        .collect()
}
