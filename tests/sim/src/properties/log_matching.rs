//! Log matching: if two logs contain an entry with the same index and term, they are identical up
//! to that entry.
//!
//! Every log is mirrored as a chain of digests. The link of an entry depends on all entries before
//! it, so two logs with equal links are equal.
//!
//! An entry counts once it has left the member's memory, to its disk or to a peer. Before that, a
//! power cut can erase it, and the only voter of a cluster, which needs no other vote, may then
//! lead in the same term again and write a different entry.

use std::collections::BTreeMap;

use raftpb::Entry;

use super::{Checked, Violation};
use crate::trace::digest_on;

/// The digests of one member's log.
#[derive(Debug, Clone)]
pub(crate) struct Mirror {
    begin: u64,
    begin_chain: u64,
    /// Term and link of each entry.
    links: Vec<(u64, u64)>,
    /// The entries up to this index have left the member's memory.
    published: u64,
}

impl Mirror {
    pub(super) fn new(begin: u64, begin_chain: u64) -> Mirror {
        Mirror { begin, begin_chain, links: Vec::new(), published: begin }
    }

    /// The link at `index`; `None` if the log does not contain it.
    pub(super) fn chain_at(&self, index: u64) -> Option<u64> {
        if index == self.begin {
            return Some(self.begin_chain);
        }
        self.link_at(index).map(|(_, link)| link)
    }

    fn link_at(&self, index: u64) -> Option<(u64, u64)> {
        let offset = usize::try_from(index.checked_sub(self.begin + 1)?).ok()?;
        self.links.get(offset).copied()
    }

    pub(super) fn begin(&self) -> u64 {
        self.begin
    }
}

/// The link of `entry`, which follows the entry with the link `before`.
pub(super) fn link(before: u64, entry: &Entry) -> u64 {
    let digest = digest_on(before, &entry.term.to_le_bytes());
    let digest = digest_on(digest, &entry.index.to_le_bytes());
    let digest = digest_on(digest, &entry.entry_type.to_le_bytes());
    digest_on(digest, &entry.data)
}

#[derive(Debug, Default)]
pub(super) struct LogMatching {
    links: BTreeMap<(u64, u64), u64>,
}

impl LogMatching {
    /// Appends entries to a member's log in memory, and first truncates what they replace.
    pub(super) fn append(mirror: &mut Mirror, entries: &[Entry]) -> Checked {
        for entry in entries {
            let Some(before) = mirror.chain_at(entry.index - 1) else {
                return Err(Violation::new(
                    "log matching",
                    format!(
                        "entry {} leaves a gap in the log that begins at {}",
                        entry.index, mirror.begin
                    ),
                ));
            };
            let link = link(before, entry);
            mirror.links.truncate((entry.index - mirror.begin - 1) as usize);
            mirror.links.push((entry.term, link));
            mirror.published = mirror.published.min(entry.index - 1);
        }
        Ok(())
    }

    /// The log up to this index left the member's memory. Ignored if the entry was replaced
    /// meanwhile.
    pub(super) fn publish(&mut self, mirror: &mut Mirror, index: u64, term: u64) -> Checked {
        if mirror.link_at(index).is_none_or(|(found, _)| found != term) {
            return Ok(());
        }
        for index in mirror.published + 1..=index {
            let Some((term, link)) = mirror.link_at(index) else {
                continue;
            };
            let known = *self.links.entry((index, term)).or_insert(link);
            if known != link {
                return Err(Violation::new(
                    "log matching",
                    format!(
                        "two logs contain entry {index} of term {term} and differ at or before it"
                    ),
                ));
            }
        }
        mirror.published = mirror.published.max(index);
        Ok(())
    }
}
