use std::collections::BTreeMap;

use testkit::Rng;

use super::*;

/// The naive model: the whole history of every key.
#[derive(Default)]
struct Model {
    keys: BTreeMap<Vec<u8>, Vec<Known>>,
}

#[derive(Clone, Copy, Debug)]
struct Known {
    revision: Revision,
    /// `None` for a tombstone.
    origin: Option<Origin>,
    leased: bool,
}

impl Model {
    fn locate(&self, key: &[u8], at: i64) -> Option<(Revision, Origin)> {
        let known = self.keys.get(key)?.iter().rev().find(|known| known.revision.main <= at)?;
        Some((known.revision, known.origin?))
    }

    fn range(&self, from: &[u8], end: Option<&[u8]>, at: i64) -> Vec<(Vec<u8>, Revision)> {
        let inside =
            self.keys.keys().filter(|key| &key[..] >= from && end.is_none_or(|end| &key[..] < end));
        inside.filter_map(|key| Some((key.clone(), self.locate(key, at)?.0))).collect()
    }

    fn put(&mut self, key: &[u8], revision: Revision, leased: bool) -> Inserted {
        let list = self.keys.entry(key.to_vec()).or_default();
        let last = list.last().copied();
        let origin = match last.and_then(|last| last.origin) {
            Some(Origin { created, version }) => Origin { created, version: version + 1 },
            None => Origin { created: revision.main, version: 1 },
        };
        list.push(Known { revision, origin: Some(origin), leased });
        let prior = last.filter(|last| last.origin.is_some());
        Inserted {
            origin,
            prior: prior.map(|last| Prior { modified: last.revision, leased: last.leased }),
        }
    }

    fn tombstone(&mut self, key: &[u8], revision: Revision) -> Option<Prior> {
        let list = self.keys.get_mut(key)?;
        let last = list.last().copied().filter(|last| last.origin.is_some())?;
        list.push(Known { revision, origin: None, leased: false });
        Some(Prior { modified: last.revision, leased: last.leased })
    }

    /// etcd's rule: of the records at or below `at` only the newest stays, and not even that if it
    /// is a tombstone below `at`.
    fn compact(&mut self, at: i64) -> Vec<RecordKey> {
        let mut removed = Vec::new();
        for list in self.keys.values_mut() {
            let newest = list.iter().rposition(|known| known.revision.main <= at);
            let cut = match newest {
                None => 0,
                Some(newest)
                    if list[newest].origin.is_none() && list[newest].revision.main < at =>
                {
                    newest + 1
                }
                Some(newest) => newest,
            };
            removed.extend(list.drain(..cut).map(|known| RecordKey {
                revision: known.revision,
                tombstone: known.origin.is_none(),
            }));
        }
        self.keys.retain(|_, list| !list.is_empty());
        removed
    }

    fn restored(&self) -> Index {
        let mut records: Vec<_> = self
            .keys
            .iter()
            .flat_map(|(key, list)| list.iter().map(move |known| (known.revision, key, known)))
            .collect();
        records.sort_by_key(|(revision, ..)| *revision);
        let mut index = Index::default();
        for (revision, key, known) in records {
            match known.origin {
                Some(origin) => index.restore_put(key, revision, origin, known.leased),
                None => index.restore_tombstone(key, revision),
            }
        }
        index
    }
}

fn compare(
    index: &Index,
    model: &Model,
    rng: &mut Rng,
    compacted: i64,
    current: i64,
    key_of: &dyn Fn(u64) -> Vec<u8>,
) {
    for _ in 0..4 {
        let at = compacted + rng.below((current - compacted + 2) as u64) as i64;
        let key = key_of(rng.next_u64());
        let located = index.get(&key, at);
        let expected = model.locate(&key, at);
        assert_eq!(located.map(|located| located.modified), expected.map(|expected| expected.0));
        if let Some(Located { origin: Some(origin), .. }) = located {
            assert_eq!(Some(origin), expected.map(|expected| expected.1));
        }
        if at >= current
            && let Some(located) = located
        {
            assert!(located.origin.is_some(), "the origin must be known at the current revision");
        }
        let mut from = key_of(rng.next_u64());
        let mut end = Some(key_of(rng.next_u64()));
        match rng.below(4) {
            0 => {
                from = Vec::new();
                end = None;
            }
            1 => end = None,
            _ => {}
        }
        let expected = model.range(&from, end.as_deref(), at);
        let keys = Keys { from: &from, end: end.as_deref() };
        let limit = 1 + rng.below(20) as usize;
        let mut visited = Vec::new();
        index.visit(keys, at, &mut |key, located| {
            let Some(located) = located else {
                return ControlFlow::Continue(());
            };
            visited.push((key.to_vec(), located.modified));
            if visited.len() == limit { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        });
        assert_eq!(visited, expected[..limit.min(expected.len())]);
        assert_eq!(
            count(index, keys, at),
            expected.len(),
            "{from:?}..{end:?} at {at} of {current}"
        );
    }
}

fn run(seed: u64, rounds: u64, key_space: u64) {
    let mut rng = Rng::new(seed);
    let key_of = move |number: u64| {
        format!("{:03}/{}", number % key_space / 7, number % key_space).into_bytes()
    };
    let mut index = Index::default();
    let mut model = Model::default();
    let mut current = 1;
    let mut compacted = 0;
    for round in 0..rounds {
        current += 1;
        let delete = rng.below(100) < if round / 500 % 2 == 0 { 25 } else { 60 };
        for sub in 0..=rng.below(3) as i64 {
            let key = key_of(rng.next_u64());
            let revision = Revision::new(current, sub);
            let leased = rng.below(3) == 0;
            if delete {
                assert_eq!(index.tombstone(&key, revision), model.tombstone(&key, revision));
            } else {
                assert_eq!(index.put(&key, revision, leased), model.put(&key, revision, leased));
            }
        }
        if rng.below(50) == 0 {
            compacted = compacted.max(current - rng.below(60) as i64);
            // In steps of any size, but of at least one key.
            let piece = 1 + rng.below(40) as usize;
            let mut removed = Vec::new();
            let mut from = Some(Box::<[u8]>::default());
            while let Some(at) = from {
                let goal = removed.len() + piece;
                from = index.compact_leaf(compacted, &at, goal, &mut removed).next;
            }
            assert_eq!(removed, model.compact(compacted));
            assert_eq!(index.check(), model.keys.len());
        }
        if rng.below(400) == 0 {
            index = model.restored();
            index.check();
        }
        compare(&index, &model, &mut rng, compacted, current, &key_of);
    }
    assert_eq!(index.check(), model.keys.len());
}

#[test]
fn the_index_matches_a_naive_model() {
    for seed in testplatform::seeds(0..4) {
        run(seed, 1500, [20, 300, 2000, 700][seed as usize % 4]);
    }
}

/// Builds a tree of several levels with ascending, descending and random keys, then empties it.
#[test]
fn a_large_tree_keeps_its_invariants() {
    for order in 0..3u64 {
        let mut index = Index::default();
        let total = 20_000u64;
        for number in 0..total {
            let number = match order {
                0 => number,
                1 => total - 1 - number,
                _ => number.wrapping_mul(7919) % total,
            };
            index.put(format!("{number:08}").as_bytes(), Revision::new(2, 0), false);
        }
        assert_eq!(index.check(), total as usize);
        assert_eq!(count(&index, Keys { from: b"00005000", end: Some(b"00005017") }, 2), 17);
        for number in 0..total {
            if number % 100 != 0 {
                index.tombstone(format!("{number:08}").as_bytes(), Revision::new(3, 0));
            }
        }
        assert_eq!(count(&index, Keys { from: b"", end: None }, 2), total as usize);
        assert_eq!(count(&index, Keys { from: b"", end: None }, 3), 200);
        let mut removed = Vec::new();
        let mut from = Some(Box::<[u8]>::default());
        while let Some(at) = from {
            from = index.compact_leaf(4, &at, usize::MAX, &mut removed).next;
        }
        assert_eq!(index.check(), 200);
        assert_eq!(removed.len(), 2 * (total as usize - 200));
    }
}

#[test]
fn counts_at_earlier_revisions_are_corrected_within_the_log_of_changes() {
    let mut index = Index::default();
    for main in 2..20_002 {
        index.put(format!("{main:05}").as_bytes(), Revision::new(main, 0), false);
    }
    let all = Keys { from: b"", end: None };
    assert_eq!(index.count(all, 11_000), None);
    assert_eq!(index.count(all, 19_000), Some(18_999));
    for at in [1, 2, 100, 11_000, 19_000, 20_001, 30_000] {
        assert_eq!(count(&index, all, at), (at.min(20_001) - 1) as usize);
    }
}

fn count(index: &Index, keys: Keys<'_>, at: i64) -> usize {
    index.count(keys, at).unwrap_or_else(|| {
        let mut count = 0;
        index.visit(keys, at, &mut |_, located| {
            count += usize::from(located.is_some());
            ControlFlow::Continue(())
        });
        count
    })
}

/// At most 62 bytes per key in addition to the key itself, also with one older revision. With more, 18
/// for their list and 24 for each of them. In any insertion order.
#[test]
fn the_index_stays_within_its_memory_budget() {
    let keys = 20_000u64;
    for order in 0..2 {
        for key_len in [8usize, 16, 24, 40, 64] {
            let mut index = Index::default();
            for revision in 0..8u64 {
                for number in 0..keys {
                    let number = if order == 0 { number } else { number.wrapping_mul(7919) % keys };
                    index.put(
                        format!("{number:0key_len$}").as_bytes(),
                        Revision::new(2 + revision as i64, 0),
                        false,
                    );
                }
                let overhead = index.root.heap_bytes() as u64 - keys * key_len as u64;
                let budget = keys * if revision < 2 { 62 } else { 80 + 24 * revision };
                assert!(
                    overhead <= budget,
                    "{} bytes per key with {revision} older revisions",
                    overhead / keys
                );
            }
        }
    }
}
