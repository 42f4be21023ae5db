//! The file of a report: a compressed tar archive of limited size, with a summary.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use flate2::Compression;
use flate2::write::GzEncoder;
use k8s_openapi::jiff::Timestamp;
use tempfile::NamedTempFile;

/// A longer file loses its first lines, because the end of a log matters most.
const FILE_BYTES_MAX: usize = 4 << 20;

/// All files before compression, so that a report can be attached to a ticket. Later files are left
/// out.
const TOTAL_BYTES_MAX: usize = 64 << 20;

const LEFT_OUT: &str = "\
Left out on purpose, and marked as [removed] where it had a place:
  Secrets, ConfigMaps, and the keys and values of the store
  values of variables, of annotations of other programs, and of flags with free text
  commands, probes, messages and logs of containers that are not Quorate's
  credentials and queries of URLs
  lines of the operator's log and metrics that are not about this cluster
";

pub(super) struct Archive {
    /// In a temporary file, which only its owner can read, so that no partial report remains.
    tar: tar::Builder<GzEncoder<NamedTempFile>>,
    path: PathBuf,
    /// The directory in the archive.
    title: String,
    time: Timestamp,
    files: Vec<String>,
    total_bytes: usize,
    gaps: Vec<String>,
}

impl Archive {
    /// Fails before anything is collected if the file cannot be written.
    pub(super) fn create(path: &Path, title: String, time: Timestamp) -> Result<Self> {
        let shown = path.display();
        ensure!(path.symlink_metadata().is_err(), "{shown} exists; name another file with --file");
        let file = NamedTempFile::new_in(path.parent().unwrap_or(path))
            .with_context(|| format!("cannot write {shown}; name another file with --file"))?;
        Ok(Self {
            tar: tar::Builder::new(GzEncoder::new(file, Compression::default())),
            path: path.to_owned(),
            title,
            time,
            files: Vec::new(),
            total_bytes: 0,
            gaps: Vec::new(),
        })
    }

    pub(super) fn add(&mut self, file: &str, text: &str) -> Result<()> {
        let end = last_lines(text, FILE_BYTES_MAX);
        if self.total_bytes + end.len() > TOTAL_BYTES_MAX {
            self.gaps
                .push(format!("{file}: the report would exceed {} MiB", TOTAL_BYTES_MAX >> 20));
            return Ok(());
        }
        if end.len() < text.len() {
            self.gaps.push(format!("the start of {file}: it exceeds {} MiB", FILE_BYTES_MAX >> 20));
        }
        self.total_bytes += end.len();
        self.files.push(file.to_owned());
        self.append(file, end)
    }

    /// Adds the summary, and gives the archive its name. Returns everything that it lacks.
    pub(super) fn finish(mut self, cluster: &str, mut gaps: Vec<String>) -> Result<Vec<String>> {
        gaps.append(&mut self.gaps);
        gaps.sort();
        let list = |lines: &[String]| match lines {
            [] => "  nothing\n".to_owned(),
            lines => lines.iter().map(|line| format!("  {line}\n")).collect(),
        };
        let summary = format!(
            "Report on QuorateCluster {cluster}, written at {:.0} by kubectl-quorate {}\n\n\
             Not collected:\n{}\n{LEFT_OUT}\nFiles:\n{}",
            self.time,
            env!("CARGO_PKG_VERSION"),
            list(&gaps),
            list(&self.files),
        );
        self.append("summary.txt", &summary)?;
        let write = || -> Result<()> {
            self.tar.into_inner()?.finish()?.persist_noclobber(&self.path)?;
            Ok(())
        };
        write().with_context(|| format!("cannot write {}", self.path.display()))?;
        Ok(gaps)
    }

    fn append(&mut self, file: &str, text: &str) -> Result<()> {
        let mut header = tar::Header::new_gnu();
        header.set_size(text.len() as u64);
        header.set_mode(0o600);
        header.set_mtime(self.time.as_second().unsigned_abs());
        self.tar
            .append_data(&mut header, format!("{}/{file}", self.title), text.as_bytes())
            .with_context(|| format!("cannot write {}", self.path.display()))
    }
}

/// The last whole lines that fit.
fn last_lines(text: &str, bytes_max: usize) -> &str {
    if text.len() <= bytes_max {
        return text;
    }
    let end = &text[text.ceil_char_boundary(text.len() - bytes_max - 1)..];
    end.split_once('\n').map_or("", |(_, lines)| lines)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_file_keeps_its_last_lines() {
        assert_eq!(last_lines("ab\ncd\nef\n", 9), "ab\ncd\nef\n");
        assert_eq!(last_lines("ab\ncd\nef\n", 6), "cd\nef\n");
        assert_eq!(last_lines("ab\ncä\nef\n", 4), "ef\n");
    }

    #[test]
    fn files_beyond_the_limits_are_listed_and_no_file_is_replaced() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("report.tar.gz");
        let create = || Archive::create(&path, "report".to_owned(), Timestamp::UNIX_EPOCH);
        let mut archive = create().unwrap();
        archive.add("long", &format!("{}\nend\n", "x".repeat(FILE_BYTES_MAX))).unwrap();
        assert_eq!(archive.total_bytes, 4);
        archive.total_bytes = TOTAL_BYTES_MAX;
        archive.add("late", "text\n").unwrap();
        assert_eq!(
            archive.finish("shop/orders", Vec::new()).unwrap(),
            ["late: the report would exceed 64 MiB", "the start of long: it exceeds 4 MiB"]
        );
        assert!(create().is_err());
    }
}
