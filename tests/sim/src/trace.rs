//! The trace of a run: a fingerprint of all lines, and the text of those that explain a failure.

use std::collections::VecDeque;
use std::fmt;
use std::hash::{DefaultHasher, Hasher as _};

use crate::SECOND_US;

/// A violation is found only when the next entry is committed, so many lines may follow it.
const DETAILS_KEPT: usize = 5_000;

/// Details that a failure shows.
const DETAILS_SHOWN: usize = 60;

/// Longer lines are cut in a timeline.
const SHOWN_CHARACTERS: usize = 240;

/// Two runs with the same seed have the same fingerprint.
pub(crate) struct Trace {
    hasher: DefaultHasher,
    lines: u64,
    headlines: Vec<Line>,
    details: VecDeque<Line>,
    print: bool,
}

struct Line {
    number: u64,
    at_us: u64,
    text: String,
}

impl Trace {
    /// `print` also writes each line to standard error.
    pub(crate) fn new(print: bool) -> Trace {
        let hasher = DefaultHasher::new();
        Trace { hasher, lines: 0, headlines: Vec::new(), details: VecDeque::new(), print }
    }

    pub(crate) fn line(&mut self, at_us: u64, text: fmt::Arguments<'_>, is_headline: bool) {
        self.lines += 1;
        let line = Line { number: self.lines, at_us, text: text.to_string() };
        self.hasher.write_u64(at_us);
        self.hasher.write(line.text.as_bytes());
        if self.print {
            eprintln!("{line}");
        }
        if is_headline {
            return self.headlines.push(line);
        }
        if self.details.len() == DETAILS_KEPT {
            self.details.pop_front();
        }
        self.details.push_back(line);
    }

    /// The time of the last headline.
    pub(crate) fn last_headline_us(&self) -> u64 {
        self.headlines.last().map_or(0, |line| line.at_us)
    }

    /// The digest of all lines so far.
    pub(crate) fn fingerprint(&self) -> u64 {
        self.hasher.finish()
    }

    /// All headlines and the last details up to this time.
    pub(crate) fn timeline(&self, until_us: u64) -> Vec<String> {
        let is_earlier = |line: &&Line| line.at_us <= until_us;
        let details = self.details.iter().rev().filter(is_earlier).take(DETAILS_SHOWN);
        let mut lines: Vec<&Line> =
            self.headlines.iter().filter(is_earlier).chain(details).collect();
        lines.sort_by_key(|line| line.number);
        lines.iter().map(|line| line.to_string().chars().take(SHOWN_CHARACTERS).collect()).collect()
    }
}

impl fmt::Display for Line {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:>4}.{:06} {}", self.at_us / SECOND_US, self.at_us % SECOND_US, self.text)
    }
}
