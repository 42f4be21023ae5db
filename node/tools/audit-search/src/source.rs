//! The files of audit logs, in the order in which they were written.
//!
//! Only the names of the member's own rotated files show that order. logrotate counts backwards, and
//! earlier releases have used its names, so other files are ordered by their first lines.

use std::collections::HashSet;
use std::fs::File;
use std::io::{self, BufRead as _, BufReader, ErrorKind, Read, Seek as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use audit::{Name, Rotated};
use flate2::read::MultiGzDecoder;

use crate::entry::Entry;
use crate::report::Report;

/// No member writes a line of this length. A longer one is read in pieces, which count as damaged.
const LINE_BYTES_MAX: u64 = 1 << 20;

/// An open file, which a rotation does not affect.
pub(crate) struct Source {
    pub(crate) path: PathBuf,
    file: File,
}

/// Opens the files of all logs, the oldest first, and each file once.
pub(crate) fn open(paths: &[PathBuf], report: &mut Report<'_>) -> Result<Vec<Source>> {
    let mut sources = Vec::new();
    let mut seen = HashSet::new();
    // A pattern of the shell names the rotated files too, but not in their order.
    let is_rotated = |path: &Path| {
        paths.iter().any(|log| log.parent() == path.parent() && Rotated::of(log, path).is_some())
    };
    for path in paths.iter().filter(|path| !is_rotated(path)) {
        // The member's own files keep their order also if its clock was set back.
        let mut own_time = String::new();
        for (source, is_own) in open_log(path, report)? {
            let metadata = source.file.metadata().with_context(|| cannot_read(&source.path))?;
            if !seen.insert((metadata.dev(), metadata.ino())) {
                continue;
            }
            let mut time = source.first_time()?;
            if is_own {
                time = time.max(own_time);
                own_time = time.clone();
            }
            sources.push((time, source));
        }
    }
    sources.sort_by(|(first, _), (second, _)| first.cmp(second));
    Ok(sources.into_iter().map(|(_, source)| source).collect())
}

/// The files of one log, each with whether its place in this list is its place in time.
fn open_log(path: &Path, report: &mut Report<'_>) -> Result<Vec<(Source, bool)>> {
    ensure!(
        path.metadata().ok().is_none_or(|found| found.is_file()),
        "{} is not a file; expected the --audit-log-path of a member, or a copy",
        path.display()
    );
    // Before the list, so that a rotation between the two hides no file.
    let current = File::open(path);
    let rotated = audit::rotated_files(path).with_context(|| cannot_read(path))?;
    note_missing(&rotated, report);
    let is_removed = |file: &io::Result<File>| {
        file.as_ref().is_err_and(|error| error.kind() == ErrorKind::NotFound)
    };
    let mut files = Vec::new();
    for Rotated { name, path, is_compressed } in &rotated {
        if *is_compressed && rotated.iter().any(|other| other.path == path.with_extension("")) {
            // logrotate is still writing it.
        } else if *is_compressed && !is_gzip(path) {
            report.note(format!("{}: skipped, since only gzip is read; unpack it", path.display()));
        } else {
            files.push((path.clone(), File::open(path), matches!(name, Name::Own(_))));
        }
    }
    files.retain(|(_, file, _)| !is_removed(file));
    // After logrotate has moved the file, the member creates it with its next line.
    if files.is_empty() || !is_removed(&current) {
        files.push((path.to_owned(), current, true));
    }
    let source = |(path, file, is_own): (PathBuf, io::Result<File>, bool)| {
        let file = file.with_context(|| cannot_read(&path))?;
        Ok((Source { path, file }, is_own))
    };
    files.into_iter().map(source).collect()
}

fn note_missing(rotated: &[Rotated], report: &mut Report<'_>) {
    for (file, next) in rotated.iter().zip(rotated.iter().skip(1)) {
        if let (Name::Own(low), Name::Own(high)) | (Name::Numbered(low), Name::Numbered(high)) =
            (file.name, next.name)
            && high - low > 1
        {
            let [file, next] = [file, next].map(|file| file.path.display());
            report.note(format!("a file between {file} and {next} is missing"));
        }
    }
}

fn is_gzip(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "gz")
}

fn cannot_read(path: &Path) -> String {
    format!("cannot read {}", path.display())
}

impl Source {
    /// Passes on each line that the file has now.
    pub(crate) fn read(&self, mut each: impl FnMut(&str)) -> Result<()> {
        self.read_while(|line| {
            each(line);
            true
        })
    }

    /// Empty for a file without an entry.
    fn first_time(&self) -> Result<String> {
        let mut time = None;
        self.read_while(|line| {
            time = Entry::parse(line).map(|entry| entry.time);
            time.is_none()
        })?;
        Ok(time.unwrap_or_default())
    }

    fn read_while(&self, mut each: impl FnMut(&str) -> bool) -> Result<()> {
        let mut read = || {
            (&self.file).rewind()?;
            let stored = (&self.file).take(self.file.metadata()?.len());
            let text: Box<dyn Read> = if is_gzip(&self.path) {
                Box::new(MultiGzDecoder::new(stored))
            } else {
                Box::new(stored)
            };
            let mut reader = BufReader::new(text);
            let mut line = Vec::new();
            while reader.by_ref().take(LINE_BYTES_MAX).read_until(b'\n', &mut line)? > 0
                && each(String::from_utf8_lossy(&line).trim_end())
            {
                line.clear();
            }
            io::Result::Ok(())
        };
        read().with_context(|| cannot_read(&self.path))
    }
}
