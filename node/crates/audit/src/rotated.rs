//! The names of rotated files: the member's own, and those of logrotate.
//!
//! logrotate renames and removes `FILE.NUMBER`, where 1 is the newest. So the member's own files are
//! `FILE.NUMBER.full`, and it removes no others. Earlier releases wrote `FILE.NUMBER` with growing
//! numbers; such files are recognized by the times of their lines.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

const OWN_EXTENSION: &str = ".full";

/// The extensions that logrotate's `compress` and `compresscmd` give.
const COMPRESSED: [&str; 5] = [".gz", ".bz2", ".xz", ".zst", ".lz4"];

/// The shortest date of `dateformat`, a year and a month. A shorter number after a dash is more likely
/// the log of another member.
const DATE_BYTES_MIN: usize = 6;

/// A file that a rotation has made.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Rotated {
    pub name: Name,
    pub path: PathBuf,
    pub is_compressed: bool,
}

/// How a rotated file is named.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Name {
    /// `FILE-DATE`, by logrotate.
    Dated,
    /// `FILE.NUMBER`, by logrotate or an earlier release.
    Numbered(u64),
    /// `FILE.NUMBER.full`; the highest number is the newest.
    Own(u64),
}

impl Rotated {
    /// `None` if the name of `path` is not that of a rotated file of `log`.
    pub fn of(log: &Path, path: &Path) -> Option<Rotated> {
        let rest = path.file_name()?.as_encoded_bytes();
        let rest = rest.strip_prefix(log.file_name()?.as_encoded_bytes())?;
        let rest = str::from_utf8(rest).ok()?;
        let plain = COMPRESSED.iter().find_map(|extension| rest.strip_suffix(extension));
        let name = Name::parse(plain.unwrap_or(rest))?;
        Some(Rotated { name, path: path.to_owned(), is_compressed: plain.is_some() })
    }
}

impl Name {
    fn parse(suffix: &str) -> Option<Name> {
        let number = |text: &str| {
            let digits = text.strip_prefix('.')?;
            digits.parse().ok().filter(|_| digits.bytes().all(|byte| byte.is_ascii_digit()))
        };
        if let Some(own) = suffix.strip_suffix(OWN_EXTENSION) {
            return number(own).map(Name::Own);
        }
        let date = suffix.strip_prefix(['.', '-', '_'])?;
        let is_date = date.len() >= DATE_BYTES_MIN
            && date.bytes().all(|byte| byte.is_ascii_digit() || b".-_T".contains(&byte));
        // A date grows with time like the number of an earlier release, but its file must stay.
        if is_date { Some(Name::Dated) } else { number(suffix).map(Name::Numbered) }
    }
}

/// The rotated files of the log at `path`, in the order of their [`Name`]s.
///
/// # Errors
/// Its directory cannot be read.
pub fn rotated_files(path: &Path) -> io::Result<Vec<Rotated>> {
    let mut rotated = Vec::new();
    for entry in fs::read_dir(directory_of(path))? {
        rotated.extend(Rotated::of(path, &entry?.path()));
    }
    rotated.sort();
    Ok(rotated)
}

/// Renames the log, and removes the oldest of the member's own files beyond `kept_max`.
pub(crate) fn rotate(path: &Path, kept_max: usize) -> io::Result<()> {
    adopt_numbered(path)?;
    let own = |file: Rotated| match file.name {
        Name::Own(number) => Some((number, file.path)),
        Name::Dated | Name::Numbered(_) => None,
    };
    let rotated: Vec<_> = rotated_files(path)?.into_iter().filter_map(own).collect();
    let next = rotated.last().map_or(1, |(number, _)| number.saturating_add(1));
    fs::rename(path, own_path(path, next))?;
    for (_, path) in rotated.iter().rev().skip(kept_max - 1) {
        fs::remove_file(path)?;
    }
    Ok(())
}

/// Gives the files of an earlier release the present names, so that they count for the size of the log.
/// Their times grow with their numbers, which is never so for two files of logrotate.
fn adopt_numbered(path: &Path) -> io::Result<()> {
    let mut numbered = Vec::new();
    for file in rotated_files(path)? {
        match file.name {
            Name::Own(_) => return Ok(()),
            Name::Numbered(number) if !file.is_compressed => {
                numbered.push((first_time(&file.path), number, file.path));
            }
            Name::Numbered(_) | Name::Dated => {}
        }
    }
    let grows = numbered.is_sorted_by(|(older, ..), (newer, ..)| older.is_some() && older < newer);
    if grows && numbered.len() > 1 {
        for (_, number, old) in numbered.iter().rev() {
            fs::rename(old, own_path(path, *number))?;
        }
    }
    Ok(())
}

/// The time of the first line, which can be compared as text.
fn first_time(path: &Path) -> Option<Vec<u8>> {
    let mut start = [0; r#"{"time":"1970-01-01T00:00:00.000000Z"#.len()];
    File::open(path).ok()?.read_exact(&mut start).ok()?;
    start.strip_prefix(br#"{"time":""#).map(<[u8]>::to_vec)
}

fn own_path(path: &Path, number: u64) -> PathBuf {
    path.with_added_extension(format!("{number}{OWN_EXTENSION}"))
}

pub(crate) fn directory_of(path: &Path) -> &Path {
    path.parent().filter(|parent| *parent != Path::new("")).unwrap_or(Path::new("."))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The names in a directory after a rotation that keeps two files. Each file begins on its day.
    fn after_rotation(files: &[(&str, u32)]) -> String {
        let dir = tempfile::tempdir().unwrap();
        for (suffix, day) in files.iter().chain(&[("", 9)]) {
            let line = format!("{{\"time\":\"2027-01-0{day}T00:00:00.000000Z\"}}\n");
            fs::write(dir.path().join(format!("a{suffix}")), line).unwrap();
        }
        rotate(&dir.path().join("a"), 2).unwrap();
        let names = fs::read_dir(dir.path()).unwrap().map(|entry| entry.unwrap().file_name());
        let mut names: Vec<String> = names.map(|name| name.into_string().unwrap()).collect();
        names.sort();
        names.join(" ")
    }

    #[test]
    fn the_files_of_logrotate_stay() {
        let files = [(".1", 8), (".2", 7), (".3", 6), (".4.gz", 5), ("-20270101", 1)];
        assert_eq!(after_rotation(&files), "a-20270101 a.1 a.1.full a.2 a.3 a.4.gz");
        assert_eq!(after_rotation(&[(".1", 8)]), "a.1 a.1.full");
        let files = [(".20270101", 1), (".20270102", 2)];
        assert_eq!(after_rotation(&files), "a.1.full a.20270101 a.20270102");
        let files = [(".1", 1), (".4.full", 6), (".5.full", 7)];
        assert_eq!(after_rotation(&files), "a.1 a.5.full a.6.full");
    }

    #[test]
    fn the_files_of_an_earlier_release_are_continued() {
        assert_eq!(after_rotation(&[(".8", 1), (".9", 2), (".10", 3)]), "a.10.full a.11.full");
    }

    #[test]
    fn the_log_of_another_member_is_not_a_rotated_file() {
        for other in ["a", "a2", "a-2", "a.old", "a.+1", "a.full", "a.gz", "b.1"] {
            assert_eq!(Rotated::of(Path::new("a"), Path::new(other)), None, "{other}");
        }
    }
}
