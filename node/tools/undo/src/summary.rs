//! The text of a plan or a result: the keys by their fate. It contains no values, which may be secret.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// A part shows the counts of at most this many kinds of objects.
const KINDS_MAX: usize = 12;

/// What an undo does with a key that differs, in the order of the text.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Fate {
    Returns,
    Replaced,
    Deleted,

    Overwritten,
    ChangedLater,
    DeletedLater,
    New,
    Recreated,

    LeaseEnded,
    Lock,
    Generated,
    BarePod,
    Terminating,
    UnknownEncryption,
    OtherVersion,
    AddressTaken,
    VolumeGone,
    ContainerGone,
    OwnerGone,

    ChangedMeanwhile,
    Rejected,
    DeletedAgain,
}

impl Fate {
    pub(crate) fn is_written(self) -> bool {
        matches!(self, Self::Returns | Self::Replaced | Self::Deleted)
    }

    fn mark(self) -> char {
        match self {
            Self::Returns => '+',
            Self::Replaced => '~',
            Self::Deleted => '-',
            Self::Overwritten | Self::ChangedLater | Self::DeletedLater => '=',
            Self::New | Self::Recreated | Self::Generated => '=',
            _ => '!',
        }
    }

    fn title(self) -> &'static str {
        match self {
            Self::Returns => "Missing, and will return",
            Self::Replaced => "Will get the earlier value",
            Self::Deleted => "Will be deleted",
            Self::Overwritten => "Overwritten, and will stay so unless you add --overwritten",
            Self::ChangedLater => "Written again later, and will stay",
            Self::DeletedLater => "Deleted after the revision of --until, and will stay deleted",
            Self::New => "New, and will stay",
            Self::Recreated => "Created again with another UID, and will stay",
            Self::LeaseEnded => "Cannot return, because the lease has ended",
            Self::Lock => "Will not return, because a lock or an election has moved on",
            Self::Generated => "Left to Kubernetes, which makes such objects by itself",
            Self::BarePod => "Cannot return; create these Pods again, because they had no owner",
            Self::Terminating => {
                "Cannot return, because the deletion began before the oldest available revision"
            }
            Self::UnknownEncryption => {
                "Will not return, because no object of the type shows that the API server can still decrypt it; if it can, add --accept-old-encryption"
            }
            Self::OtherVersion => "Cannot return, because the definition has changed",
            Self::AddressTaken => "Cannot return, because an address was given away",
            Self::VolumeGone => "Cannot return, because the volume is gone",
            Self::ContainerGone => {
                "Cannot return before the Namespace or the definition; undo that with its objects"
            }
            Self::OwnerGone => "Cannot return, because the owner is gone; undo its deletion first",
            Self::ChangedMeanwhile => "Changed by another client since the plan, and not written",
            Self::Rejected => "Rejected by the cluster",
            Self::DeletedAgain => "Written, but deleted again by a controller",
        }
    }
}

/// Counts all keys, and keeps the first lines of each fate.
#[derive(Debug)]
pub(crate) struct Summary {
    lines_max: usize,
    parts: BTreeMap<Fate, Part>,
    pub(crate) notes: BTreeSet<String>,
}

#[derive(Debug, Default)]
struct Part {
    count: u64,
    kinds: BTreeMap<String, u64>,
    lines: Vec<String>,
}

impl Summary {
    pub(crate) fn new(lines_max: usize) -> Self {
        Self { lines_max, parts: BTreeMap::new(), notes: BTreeSet::new() }
    }

    /// `kind` is that of an object of Kubernetes. The line must be safe for a terminal.
    pub(crate) fn add(&mut self, fate: Fate, kind: Option<&str>, line: impl FnOnce() -> String) {
        let part = self.parts.entry(fate).or_default();
        part.count += 1;
        if let Some(kind) = kind {
            *part.kinds.entry(readable::printable(kind)).or_default() += 1;
        }
        // Their number says enough.
        if part.lines.len() < self.lines_max && fate != Fate::Generated {
            part.lines.push(line());
        }
    }

    pub(crate) fn count(&self, fate: Fate) -> u64 {
        self.parts.get(&fate).map_or(0, |part| part.count)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.parts.is_empty()
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (fate, part) in &self.parts {
            write!(f, "\n{}: {}", fate.title(), keys(part.count))?;
            let mut kinds: Vec<_> = part.kinds.iter().collect();
            kinds.sort_by_key(|(_, count)| std::cmp::Reverse(**count));
            let shown = kinds.iter().take(KINDS_MAX).map(|(kind, count)| format!("{count} {kind}"));
            let more = (kinds.len() > KINDS_MAX).then(|| "…".to_owned());
            if !kinds.is_empty() {
                write!(f, " ({})", shown.chain(more).collect::<Vec<_>>().join(", "))?;
            }
            writeln!(f)?;
            for line in &part.lines {
                writeln!(f, "  {} {line}", fate.mark())?;
            }
            let hidden = part.count - part.lines.len() as u64;
            if hidden > 0 && !part.lines.is_empty() {
                writeln!(f, "    and {hidden} more, which a higher --limit shows")?;
            }
        }
        for note in &self.notes {
            writeln!(f, "\nNote: {note}")?;
        }
        Ok(())
    }
}

/// `1 key`, `2 keys`.
pub(crate) fn keys(count: u64) -> String {
    format!("{count} key{}", if count == 1 { "" } else { "s" })
}
