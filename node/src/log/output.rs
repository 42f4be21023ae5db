//! The outputs of `--log-outputs`, and the thread that writes to each. Only that thread waits for
//! its output.

use std::fs::{File, Metadata};
use std::io::{self, Write};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::fs::MetadataExt as _;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result};
use audit::OutputLock;

use super::format::{Format, Line};
use super::queue::Queue;
use super::rotation::{RotatedFile, Rotation};
use crate::journal::{self, Journal};

/// The pause before the next write to a full pipe that the parent has made non-blocking.
const FULL_PAUSE: Duration = Duration::from_millis(10);

/// The journal and the rotated file have the queue of standard error, for lines that they reject.
pub(super) enum Output {
    Stream(Stream<Box<dyn Descriptor>>),
    Journal(Journal, Arc<Queue>),
    Rotated(RotatedFile, Arc<Queue>),
}

/// A file, a pipe, a socket or a terminal.
pub(super) trait Descriptor: Write + AsFd + Send {}

impl<T: Write + AsFd + Send> Descriptor for T {}

pub(super) struct Stream<W> {
    target: W,
    /// The audit log may write to the same output.
    lock: OutputLock,
    /// A failed write has left the start of a line.
    is_torn: bool,
}

impl Output {
    pub(super) fn stderr() -> Output {
        Output::stream(io::stderr())
    }

    /// Opens an output other than standard error.
    pub(super) fn open(
        name: &str,
        rotation: Option<Rotation>,
        stderr: &Arc<Queue>,
    ) -> Result<Output> {
        let cannot_open = || format!("--log-outputs={name} cannot be opened");
        Ok(match (name, rotation) {
            // Without the buffer of `Stdout`, which would split and delay writes.
            ("stdout", _) => {
                Output::stream(duplicate(io::stdout().as_fd()).with_context(cannot_open)?)
            }
            (journal::OUTPUT, _) => {
                let journal = Journal::open().with_context(|| {
                    format!(
                        "--log-outputs={name}: can't find journal at {}; start systemd-journald, or use stderr",
                        journal::SOCKET
                    )
                })?;
                Output::Journal(journal, stderr.clone())
            }
            (path, Some(rotation)) => {
                let file = RotatedFile::new(path.into(), rotation)
                    .context("the thread that removes old log files cannot start")?;
                Output::Rotated(file, stderr.clone())
            }
            // As in etcd, the umask decides the mode.
            (path, None) => {
                let file = File::options().create(true).append(true).open(path);
                Output::stream(file.with_context(cannot_open)?)
            }
        })
    }

    /// The device and the inode of a stream.
    pub(super) fn file_id(&self) -> Option<(u64, u64)> {
        let Output::Stream(stream) = self else {
            return None;
        };
        let metadata = metadata(stream.target.as_fd())?;
        Some((metadata.dev(), metadata.ino()))
    }

    /// Starts the writer, which ends with the process. Returns its queue.
    pub(super) fn start(self, format: Format) -> Result<Arc<Queue>> {
        let queue = Arc::new(Queue::default());
        let taken = queue.clone();
        std::thread::Builder::new()
            .name("log-writer".to_owned())
            .spawn(move || self.run(&taken, format))
            .context("the thread that writes the log cannot start")?;
        Ok(queue)
    }

    fn stream(target: impl Descriptor + 'static) -> Output {
        let lock = metadata(target.as_fd()).as_ref().map(OutputLock::of).unwrap_or_default();
        Output::Stream(Stream { target: Box::new(target), lock, is_torn: false })
    }

    fn run(mut self, queue: &Queue, format: Format) {
        let mut unreported = 0;
        loop {
            let batch = queue.take();
            unreported += batch.dropped;
            if unreported > 0 && self.write(&[Arc::new(format.dropped(unreported))]) == 0 {
                unreported = 0;
            }
            let lost = self.write(&batch.lines);
            server::count_dropped_log_lines(lost);
            unreported += lost;
            queue.finish(&batch);
        }
    }

    /// Returns the number of lines that are lost.
    fn write(&mut self, lines: &[Arc<Line>]) -> u64 {
        match self {
            Output::Stream(stream) => return stream.lock.clone().hold(|| stream.write(lines)),
            Output::Journal(journal, stderr) => {
                for line in lines {
                    let text = line.text.trim_end_matches('\n');
                    if journal.send(line.level, line.package, text).is_err() {
                        stderr.push(line.clone());
                    }
                }
            }
            Output::Rotated(file, stderr) => {
                for line in lines {
                    if file.write(line.text.as_bytes()).is_err() {
                        stderr.push(line.clone());
                    }
                }
            }
        }
        0
    }
}

impl<W: Write> Stream<W> {
    /// Returns the number of lines that were not written completely.
    fn write(&mut self, lines: &[Arc<Line>]) -> u64 {
        if self.is_torn && !self.write_bytes(b"\n").is_empty() {
            return lines.len() as u64;
        }
        let text: String = lines.iter().map(|line| line.text.as_str()).collect();
        let rest = self.write_bytes(text.as_bytes());
        rest.iter().filter(|byte| **byte == b'\n').count() as u64
    }

    /// Returns the bytes that were not written.
    fn write_bytes<'a>(&mut self, mut rest: &'a [u8]) -> &'a [u8] {
        while !rest.is_empty() {
            match self.target.write(rest) {
                Ok(written @ 1..) => {
                    self.is_torn = rest[written - 1] != b'\n';
                    rest = &rest[written..];
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    std::thread::sleep(FULL_PAUSE);
                }
                Ok(0) | Err(_) => break,
            }
        }
        rest
    }
}

fn metadata(descriptor: BorrowedFd<'_>) -> Option<Metadata> {
    duplicate(descriptor).ok()?.metadata().ok()
}

fn duplicate(descriptor: BorrowedFd<'_>) -> io::Result<File> {
    descriptor.try_clone_to_owned().map(File::from)
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;

    /// Returns the results of its script, and then takes everything.
    struct Scripted {
        results: VecDeque<Result<usize, io::ErrorKind>>,
        written: Vec<u8>,
    }

    impl Write for Scripted {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            let count = self.results.pop_front().unwrap_or(Ok(bytes.len()))?;
            self.written.extend(&bytes[..count]);
            Ok(count)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn a_full_pipe_delays_a_line_and_a_full_disk_spoils_only_one() {
        let results = [
            Ok(2),
            Err(io::ErrorKind::WouldBlock),
            Ok(4),
            Err(io::ErrorKind::StorageFull),
            Err(io::ErrorKind::StorageFull),
        ];
        let mut stream = Stream {
            target: Scripted { results: results.into(), written: Vec::new() },
            lock: OutputLock::default(),
            is_torn: false,
        };
        let line = |text| Arc::new(Line::plain(text));
        assert_eq!(stream.write(&[line("one"), line("two"), line("three")]), 2);
        assert_eq!(stream.write(&[line("four")]), 1);
        assert_eq!(stream.write(&[line("five")]), 0);
        assert_eq!(stream.target.written, b"one\ntw\nfive\n");
    }
}
