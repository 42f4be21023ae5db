//! File names in the log's directory: segments, and the files that a log leaves behind.
//!
//! ```text
//! <sequence>-<index>.wal  a segment; both numbers are 16 lower-case hexadecimal digits
//! 0.tmp, 1.tmp            the next segment: preallocated, without records; may be left over
//! synced                  how far the last segment is durable; see `synced`
//! <segment>.wal.broken    a copy of a segment from before a torn tail was cut off; never read
//! ```
//!
//! Sequence numbers begin at 0 and have no gaps. The index in the name is that of the first entry
//! that can follow: one more than the index of the last entry (or later snapshot) saved before. It
//! may be lower than the index in the name of the previous segment, if a new leader replaced
//! entries. The log after an index begins in the last segment whose index is not greater.
//!
//! A new log is created in a directory without other files (except for `lost+found`), as `0.tmp`,
//! which is synced and then renamed. No other file is removed, and the directory may be a mount
//! point.

use std::fmt;
use std::path::Path;

use platform::{Disk, OpenMode};

use crate::decode::{Decoder, Segment, Step};
use crate::error::Error;
use crate::record::kind;

/// Created by the file system in the root directory of a volume.
const LOST_AND_FOUND: &str = "lost+found";

/// Created by a member, also by etcd, to check that the directory is writable.
const TOUCH: &str = ".touch";

/// The note of how far the last segment is durable.
pub(crate) const SYNCED: &str = "synced";

/// Foreign files listed in an error; a directory may hold thousands.
const FOREIGN_NAMES_MAX: usize = 5;

/// `<sequence>-<index>.wal`, both 16 hexadecimal digits: the position of the segment in the log,
/// and the index of the first entry that it can hold.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct SegmentName {
    pub(crate) sequence: u64,
    pub(crate) index: u64,
}

impl fmt::Display for SegmentName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}-{:016x}.wal", self.sequence, self.index)
    }
}

impl SegmentName {
    pub(crate) fn parse(name: &str) -> Option<SegmentName> {
        let (sequence, index) = name.strip_suffix(".wal")?.split_once('-')?;
        if sequence.len() != 16 || index.len() != 16 {
            return None;
        }
        let number = |digits: &str| {
            let hexadecimal = digits.bytes().all(|digit| digit.is_ascii_hexdigit());
            if hexadecimal { u64::from_str_radix(digits, 16).ok() } else { None }
        };
        Some(SegmentName { sequence: number(sequence)?, index: number(index)? })
    }
}

/// The name of a segment that has no records yet.
pub(crate) fn temporary(number: u64) -> String {
    format!("{number}.tmp")
}

/// Returns an error if the directory holds files that a log does not leave behind.
pub(crate) fn reject_foreign_files(disk: &dyn Disk, dir: &Path) -> Result<(), Error> {
    let mut names = disk.read_dir(dir).map_err(|source| Error::io("list", dir, source))?;
    names.retain(|name| !is_leftover(disk, dir, name));
    if names.is_empty() {
        return Ok(());
    }
    if names.len() > FOREIGN_NAMES_MAX {
        let more = names.len() - FOREIGN_NAMES_MAX;
        names.truncate(FOREIGN_NAMES_MAX);
        names.push(format!("and {more} more"));
    }
    Err(Error::ForeignFiles { dir: dir.to_owned(), names })
}

fn is_leftover(disk: &dyn Disk, dir: &Path, name: &str) -> bool {
    if name == LOST_AND_FOUND || name == TOUCH || name == SYNCED {
        return true;
    }
    // The caller returns AlreadyExists for these, which is the better error.
    if name.ends_with(".wal") {
        return true;
    }
    if let Some(copied) = name.strip_suffix(".broken") {
        return SegmentName::parse(copied).is_some();
    }
    let number = name.strip_suffix(".tmp").map(str::parse::<u64>);
    matches!(number, Some(Ok(_))) && is_reserved_segment(disk, &dir.join(name)).unwrap_or(false)
}

/// Returns whether the file was left behind by [`crate::Wal::preallocation`] or a segment cut: it
/// holds zeros, or the first records of a segment.
fn is_reserved_segment(disk: &dyn Disk, path: &Path) -> Result<bool, Error> {
    let failed = |source| Error::io("read", path, source);
    let file = disk.open(path, OpenMode::Read).map_err(failed)?;
    let len = file.len().map_err(failed)?;
    let segment =
        Segment { name: SegmentName { sequence: 0, index: 0 }, path: path.to_owned(), file, len };
    Ok(match Decoder::new(vec![segment]).next()? {
        Step::Record(record) => record.kind == kind::CRC,
        Step::End => true,
        Step::Torn => false,
    })
}

/// Lists the segments of a directory in order and ignores all other files.
pub(crate) fn list(disk: &dyn Disk, dir: &Path) -> Result<Vec<SegmentName>, Error> {
    let names = disk.read_dir(dir).map_err(|source| Error::io("list", dir, source))?;
    let mut names: Vec<SegmentName> =
        names.iter().filter_map(|name| SegmentName::parse(name)).collect();
    names.sort_unstable_by_key(|name| name.sequence);
    if names.is_empty() {
        return Err(Error::NotFound { dir: dir.to_owned() });
    }
    Ok(names)
}

/// Returns the segments needed to read the log after `index`: the last one with an index in its
/// name that is not greater (as in etcd's `searchIndex`), and all after it. They must be
/// consecutive.
pub(crate) fn from_index(
    dir: &Path,
    names: &[SegmentName],
    index: u64,
) -> Result<Vec<SegmentName>, Error> {
    let first = names
        .iter()
        .rposition(|name| name.index <= index)
        .ok_or_else(|| Error::SegmentNotFound { dir: dir.to_owned(), index })?;
    let names = &names[first..];
    for pair in names.windows(2) {
        if pair[0].sequence.checked_add(1) != Some(pair[1].sequence) {
            return Err(Error::SegmentMissing {
                dir: dir.to_owned(),
                after: pair[0].sequence,
                found: pair[1].sequence,
            });
        }
    }
    Ok(names.to_vec())
}

/// Returns the newest consecutive segments. After a power failure during a purge, older segments
/// may remain before a gap; they are not needed.
pub(crate) fn consecutive(names: &[SegmentName]) -> &[SegmentName] {
    let gap = names
        .windows(2)
        .rposition(|pair| pair[0].sequence.checked_add(1) != Some(pair[1].sequence));
    &names[gap.map_or(0, |gap| gap + 1)..]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(sequence: u64, index: u64) -> SegmentName {
        SegmentName { sequence, index }
    }

    #[test]
    fn segment_names_parse_as_written() {
        let written = name(0x1f, 0xa3f1).to_string();
        assert_eq!(written, "000000000000001f-000000000000a3f1.wal");
        assert_eq!(SegmentName::parse(&written), Some(name(0x1f, 0xa3f1)));
        for wrong in [
            "0.tmp",
            "0000000000000000-0000000000000000.wal.broken",
            "000000000000000-00000000000000000.wal",
            "+00000000000000f-0000000000000000.wal",
            "0000000000000000.wal",
            "é00000000000000-0000000000000000.wal",
        ] {
            assert_eq!(SegmentName::parse(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn the_last_segment_not_beyond_the_index_is_chosen() {
        // Segment 2 begins before segment 1: a new leader had replaced entries 98 and 99.
        let names = [name(0, 0), name(1, 100), name(2, 98), name(3, 150)];
        let first = |index| from_index(Path::new("wal"), &names, index).unwrap()[0].sequence;
        assert_eq!(
            [first(0), first(97), first(98), first(100), first(149), first(150)],
            [0, 0, 2, 2, 2, 3]
        );
        assert!(matches!(
            from_index(Path::new("wal"), &names[1..], 97),
            Err(Error::SegmentNotFound { index: 97, .. })
        ));
        let with_gap = [name(0, 0), name(2, 98)];
        assert!(matches!(
            from_index(Path::new("wal"), &with_gap, 5),
            Err(Error::SegmentMissing { after: 0, found: 2, .. })
        ));
        assert_eq!(consecutive(&with_gap), &with_gap[1..]);
        assert_eq!(consecutive(&names), &names);
    }
}
