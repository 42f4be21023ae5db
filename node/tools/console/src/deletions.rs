//! The deletions in a span of revisions, and their grouping into bursts. No I/O.

use std::collections::{BTreeMap, VecDeque};

use crate::store::Keys;

/// The keys that are kept of one revision, and of all. Of further keys only the number and the common
/// prefix are kept, and then the oldest revisions are dropped.
const REVISION_BYTES_MAX: usize = 256 << 10;
const BYTES_MAX: usize = 4 << 20;

/// About what a key or a revision needs in addition to its bytes.
const OVERHEAD_BYTES: usize = 64;

/// A controller deletes one key a revision, between the writes of others. Its deletions in one folder
/// are one burst if they are this close and this many. Fewer are more likely a person's, between which
/// a key can have been created; one command for all of them would miss that key.
const BURST_GAP_MAX: i64 = 50;
const BURST_REVISIONS_MIN: usize = 10;

/// The keys that a burst names.
const BURST_KEYS_MAX: usize = 100;

/// All deletions after the revision `after`, up to `until`.
#[derive(Debug, Default)]
pub(crate) struct Deletions {
    pub after: i64,
    pub until: i64,
    /// `after` is the compacted revision, so nothing older can be found.
    pub is_compacted: bool,
    /// Older revisions were dropped because of [`BYTES_MAX`].
    pub is_full: bool,
    /// One for each revision, the oldest first.
    revisions: VecDeque<Burst>,
    bytes: usize,
    /// The bytes of the last revision.
    last_bytes: usize,
}

/// Deletions that belong together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Burst {
    pub first: i64,
    pub last: i64,
    pub count: u64,
    /// What all keys begin with.
    pub prefix: Vec<u8>,
    /// The first keys, each with the revision of its deletion.
    pub keys: Vec<(Vec<u8>, i64)>,
}

impl Deletions {
    pub(crate) fn starting_after(after: i64) -> Self {
        Self { after, until: after, ..Self::default() }
    }

    /// Adds the deletion of a key. Revisions must not decrease.
    pub(crate) fn add(&mut self, key: &[u8], revision: i64) {
        if self.revisions.back().is_none_or(|last| last.first != revision) {
            let prefix = key.to_vec();
            let empty = Burst { first: revision, last: revision, count: 0, prefix, keys: vec![] };
            self.revisions.push_back(empty);
            self.last_bytes = 0;
        }
        let Some(last) = self.revisions.back_mut() else { return };
        last.count += 1;
        last.prefix.truncate(common_bytes(&last.prefix, key));
        if self.last_bytes < REVISION_BYTES_MAX {
            last.keys.push((key.to_vec(), revision));
            self.last_bytes += cost(key);
            self.bytes += cost(key);
        }
        while self.bytes > BYTES_MAX
            && let Some(oldest) = self.revisions.pop_front()
        {
            self.bytes -= oldest.bytes();
            self.after = oldest.last;
            self.is_compacted = false;
            self.is_full = true;
        }
    }

    /// Drops what a watch that has broken off has added after `until`, since the next one repeats it.
    pub(crate) fn drop_unfinished(&mut self) {
        while let Some(last) = self.revisions.pop_back_if(|last| last.first > self.until) {
            self.bytes -= last.bytes();
        }
    }

    /// Whether every deleted key is known by name, so that a part of the range can be selected.
    pub(crate) fn has_all_keys(&self) -> bool {
        !self.is_full && self.revisions.iter().all(|burst| burst.keys.len() as u64 == burst.count)
    }

    /// The deletions in a part of the range, by revision, the oldest first.
    pub(crate) fn of(&self, keys: &Keys) -> Vec<Burst> {
        let select = |burst: &Burst| {
            if keys.contains(&burst.prefix) && matches!(keys, Keys::Prefix(_)) {
                return Some(burst.clone());
            }
            let selected = burst.keys.iter().filter(|(key, _)| keys.contains(key));
            selected.map(|(key, revision)| Burst::of(key, *revision)).reduce(Burst::join)
        };
        self.revisions.iter().filter(|burst| burst.last <= self.until).filter_map(select).collect()
    }
}

/// Groups the result of [`Deletions::of`]; the newest first.
pub(crate) fn bursts(revisions: Vec<Burst>) -> Vec<Burst> {
    let mut runs: Vec<Vec<Burst>> = Vec::new();
    let mut open = BTreeMap::<Vec<u8>, usize>::new();
    for revision in revisions {
        if revision.count > 1 {
            runs.push(vec![revision]);
            continue;
        }
        let slash = revision.prefix.iter().rposition(|byte| *byte == b'/');
        let folder = revision.prefix[..slash.map_or(0, |slash| slash + 1)].to_vec();
        let is_near = |run: &&usize| {
            let previous = runs[**run].last();
            previous.is_some_and(|last| revision.first.saturating_sub(last.last) <= BURST_GAP_MAX)
        };
        match open.get(&folder).filter(is_near) {
            Some(run) => runs[*run].push(revision),
            None => {
                open.insert(folder, runs.len());
                runs.push(vec![revision]);
            }
        }
    }
    let mut bursts = Vec::new();
    for run in runs {
        if run.len() < BURST_REVISIONS_MIN {
            bursts.extend(run);
        } else {
            bursts.extend(run.into_iter().reduce(Burst::join));
        }
    }
    for burst in &mut bursts {
        burst.keys.truncate(BURST_KEYS_MAX);
    }
    bursts.sort_by_key(|burst| std::cmp::Reverse(burst.last));
    bursts
}

impl Burst {
    fn of(key: &[u8], revision: i64) -> Burst {
        let keys = vec![(key.to_vec(), revision)];
        Burst { first: revision, last: revision, count: 1, prefix: key.to_vec(), keys }
    }

    fn join(mut self, later: Burst) -> Burst {
        self.last = later.last;
        self.count += later.count;
        self.prefix.truncate(common_bytes(&self.prefix, &later.prefix));
        self.keys.extend(later.keys);
        self
    }

    fn bytes(&self) -> usize {
        self.keys.iter().map(|(key, _)| cost(key)).sum()
    }
}

/// A revision's first key is also its prefix.
fn cost(key: &[u8]) -> usize {
    2 * key.len() + OVERHEAD_BYTES
}

fn common_bytes(first: &[u8], second: &[u8]) -> usize {
    first.iter().zip(second).take_while(|(a, b)| a == b).count()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(deletions: &Deletions, prefix: &str) -> Vec<String> {
        let line = |burst: Burst| {
            let prefix = String::from_utf8_lossy(&burst.prefix).into_owned();
            format!("{}-{} {} {prefix}", burst.first, burst.last, burst.count)
        };
        bursts(deletions.of(&Keys::Prefix(prefix.into()))).into_iter().map(line).collect()
    }

    #[test]
    fn the_deletions_of_a_controller_are_one_burst_and_those_of_a_person_are_not() {
        let mut deletions = Deletions { until: 1000, ..Deletions::default() };
        deletions.add(b"/app/a", 3);
        deletions.add(b"/app/b", 5);
        deletions.add(b"/app/x/1", 6);
        deletions.add(b"/app/y/2", 6);
        for number in 0..12 {
            deletions.add(format!("/pods/ns/web-{number}").as_bytes(), 100 + 7 * number);
            deletions.add(format!("/maps/ns/map-{number}").as_bytes(), 101 + 7 * number);
        }
        deletions.add(b"/pods/ns/web-later", 900);
        let expected = [
            "900-900 1 /pods/ns/web-later",
            "101-178 12 /maps/ns/map-",
            "100-177 12 /pods/ns/web-",
            "6-6 2 /app/",
            "5-5 1 /app/b",
            "3-3 1 /app/a",
        ];
        assert_eq!(lines(&deletions, ""), expected);
        assert_eq!(lines(&deletions, "/app/y"), ["6-6 1 /app/y/2"]);
        assert_eq!(deletions.of(&Keys::One("/app/".into())), []);
    }

    #[test]
    fn many_deletions_are_counted_in_bounded_memory() {
        let mut deletions = Deletions { until: 200_000, ..Deletions::default() };
        for number in 0..100_000 {
            deletions.add(format!("/all/{number}").as_bytes(), 2);
        }
        assert_eq!(lines(&deletions, "/"), ["2-2 100000 /all/"]);
        assert!(!deletions.has_all_keys() && !deletions.is_full);
        for revision in 3..100_000 {
            deletions.add(b"/one", revision);
        }
        assert!(deletions.bytes <= BYTES_MAX && deletions.is_full);
        assert_eq!(deletions.revisions[0].first, deletions.after + 1);
    }

    #[test]
    fn a_revision_that_was_received_in_part_is_not_counted_twice() {
        let mut deletions = Deletions::starting_after(1);
        deletions.add(b"a", 2);
        assert_eq!(lines(&deletions, ""), [""; 0]);
        deletions.drop_unfinished();
        deletions.add(b"a", 2);
        deletions.add(b"b", 2);
        deletions.until = 2;
        assert_eq!(lines(&deletions, ""), ["2-2 2 "]);
    }
}
