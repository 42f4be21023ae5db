//! The trace of a run: a fingerprint of all lines, and the text of the last ones.

use std::collections::VecDeque;
use std::fmt;

/// Lines that a failure shows.
const TAIL_LINES: usize = 200;

/// Two runs with the same seed have the same fingerprint.
#[derive(Debug)]
pub(crate) struct Trace {
    fingerprint: u64,
    lines: u64,
    tail: VecDeque<String>,
    print: bool,
}

impl Trace {
    /// `print` also writes each line to standard error.
    pub(crate) fn new(print: bool) -> Trace {
        Trace { fingerprint: digest(&[]), lines: 0, tail: VecDeque::new(), print }
    }

    pub(crate) fn line(&mut self, now_us: u64, text: fmt::Arguments<'_>) {
        let line = format!("{:>10}.{:03} {text}", now_us / 1000, now_us % 1000);
        self.fingerprint = digest_on(self.fingerprint, line.as_bytes());
        self.lines += 1;
        if self.print {
            eprintln!("{line}");
        }
        if self.tail.len() == TAIL_LINES {
            self.tail.pop_front();
        }
        self.tail.push_back(line);
    }

    /// The digest of all lines so far.
    pub(crate) fn fingerprint(&self) -> u64 {
        self.fingerprint
    }

    pub(crate) fn lines(&self) -> u64 {
        self.lines
    }

    /// The last [`TAIL_LINES`] lines.
    pub(crate) fn tail(&self) -> Vec<String> {
        self.tail.iter().cloned().collect()
    }
}

/// FNV-1a, 64 bits: simple, and the same on every machine and in every run.
pub(crate) fn digest(bytes: &[u8]) -> u64 {
    digest_on(0xcbf2_9ce4_8422_2325, bytes)
}

/// The digest of the bytes behind `digest` followed by `bytes`.
pub(crate) fn digest_on(digest: u64, bytes: &[u8]) -> u64 {
    bytes
        .iter()
        .fold(digest, |digest, byte| (digest ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3))
}
