//! The order in which objects return. Controllers act on each write at once.
//!
//! - An owner shares a transaction with its newest dependent of each type, and the others follow at
//!   once, so that its controller creates no new ones.
//! - The garbage collector caches that an owner is gone, and does not check that again. If it sees an
//!   object before that object's owner, it examines the owner, and deletes it if the cache has the
//!   owner's owner. So each level from the third on waits until it has seen the level above.
//! - Custom objects wait until the API server serves their type.
//! - An encrypted object may depend on any other, so it comes after them. Among each other they keep
//!   the order of their creation, in which an owner is first.
//! - A Namespace comes last. Until then nothing can be created in it, so no controller can take the
//!   name of an object that has yet to return.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::checks::Candidate;
use super::registry::Registry;

/// The time in which controllers see a write.
pub(crate) const WATCH_DELAY: Duration = Duration::from_secs(1);

/// The garbage collector looks for new types every 30 seconds, and then has to list them.
const DISCOVERY_DELAY: Duration = Duration::from_secs(40);

/// References may form a cycle, in which any order is as good as another.
const LEVELS_MAX: usize = 16;

/// These come first, in this order. The token of a missing ServiceAccount is deleted, and operators
/// replace a missing Secret or claim by a new, empty one.
const FIRST_TYPES: [&str; 6] = [
    "serviceaccounts",
    "secrets",
    "configmaps",
    "persistentvolumes",
    "persistentvolumeclaims",
    "services",
];

/// Objects that are written without a pause between them.
#[derive(Debug, Default)]
pub(crate) struct Stage {
    /// Before the first one.
    pub(crate) pause: Duration,
    /// Each is an owner and then its dependents, as indexes of candidates.
    pub(crate) families: Vec<Vec<usize>>,
}

/// The order within a stage.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    /// By the place in [`FIRST_TYPES`].
    First(usize),
    Usual,
    Encrypted {
        created: i64,
    },
    Namespace,
}

/// What an object waits for.
#[derive(Default)]
struct Needs {
    /// Its only owner, if they can be written together.
    head: Option<usize>,
    /// The objects that must be in an earlier stage, each with the pause after that.
    earlier: Vec<(usize, Duration)>,
}

/// Orders the candidates, all of which are written.
pub(crate) fn stages(registry: &Registry, candidates: &[Candidate]) -> Vec<Stage> {
    let needs = needs(registry, candidates);
    let mut levels = vec![0; candidates.len()];
    for _ in 0..LEVELS_MAX {
        for (index, need) in needs.iter().enumerate() {
            let after = need.earlier.iter().map(|(other, _)| levels[*other] + 1);
            let level = after.chain(need.head.map(|head| levels[head])).max().unwrap_or(0);
            levels[index] = level.min(LEVELS_MAX);
        }
    }
    let earlier = needs.iter().flat_map(|need| &need.earlier).map(|(other, _)| *other);
    let needed: BTreeSet<usize> =
        needs.iter().filter_map(|need| need.head).chain(earlier).collect();
    let is = |index: usize, resource: &str| {
        registry.place(&candidates[index].key).is_some_and(|place| place.is(resource))
    };
    // An object that others wait for cannot wait for them.
    let is_last_namespace = |index: usize| {
        is(index, "namespaces") && needs[index].head.is_none() && !needed.contains(&index)
    };
    let is_late = |index: usize| candidates[index].object.is_opaque() && !needed.contains(&index);
    // In a namespace that exists, an operator would use this pause to replace a Secret.
    let pauses_before_late = (0..candidates.len()).any(is_last_namespace)
        && (0..candidates.len()).any(is_late)
        && candidates.iter().any(|candidate| !candidate.object.owners.is_empty());
    let last_level = levels.iter().copied().max().unwrap_or(0) + usize::from(pauses_before_late);

    let mut stages: Vec<Stage> = (0..=last_level).map(|_| Stage::default()).collect();
    if pauses_before_late {
        stages[last_level].pause = WATCH_DELAY;
    }
    let mut families: BTreeMap<(usize, Rank, usize), Vec<usize>> = BTreeMap::new();
    for (index, need) in needs.iter().enumerate() {
        let level = levels[index];
        let head = need.head.filter(|head| levels[*head] == level).unwrap_or(index);
        let (level, rank) = if is_last_namespace(index) {
            (last_level, Rank::Namespace)
        } else if is_late(index) {
            (last_level, Rank::Encrypted { created: candidates[index].created })
        } else {
            (
                level,
                FIRST_TYPES
                    .iter()
                    .position(|resource| is(head, resource))
                    .map_or(Rank::Usual, Rank::First),
            )
        };
        for (other, pause) in &need.earlier {
            let next = &mut stages[last_level.min(levels[*other] + 1)];
            next.pause = next.pause.max(*pause);
        }
        let family = families.entry((level, rank, head)).or_default();
        family.insert(if head == index { 0 } else { family.len() }, index);
    }
    for ((level, ..), mut family) in families {
        sort_dependents(registry, candidates, &mut family[1..]);
        stages[level].families.push(family);
    }
    stages
}

/// The newest of each type first, since that is the one which a controller would create again.
fn sort_dependents(registry: &Registry, candidates: &[Candidate], dependents: &mut [usize]) {
    dependents.sort_by_key(|index| Reverse(candidates[*index].created));
    let mut types = BTreeSet::new();
    let type_of =
        |index: usize| registry.place(&candidates[index].key).map(|place| place.type_name());
    let newest: BTreeSet<usize> =
        dependents.iter().copied().filter(|index| types.insert(type_of(*index))).collect();
    dependents.sort_by_key(|index| !newest.contains(index));
}

fn needs<'a>(registry: &Registry, candidates: &'a [Candidate]) -> Vec<Needs> {
    let all = || candidates.iter().enumerate();
    let by_key: BTreeMap<&[u8], usize> =
        all().map(|(index, candidate)| (&candidate.key[..], index)).collect();
    let by_uid: BTreeMap<&str, usize> =
        all().map(|(index, candidate)| (&*candidate.object.uid, index)).collect();
    // Their UIDs are unknown, so a reference to one is recognised by the name.
    let name_of = |(index, candidate): (usize, &'a Candidate)| {
        Some((registry.place(&candidate.key)?.name, index))
    };
    let encrypted: BTreeSet<(&str, usize)> =
        all().filter(|(_, candidate)| candidate.object.is_opaque()).filter_map(name_of).collect();
    let definition = |candidate: &Candidate| {
        let key = registry.definition_of(&registry.place(&candidate.key)?)?;
        by_key.get(&key[..]).copied()
    };
    let of_one = |candidate: &'a Candidate| {
        let mut needs = Needs::default();
        needs.earlier.extend(definition(candidate).map(|index| (index, WATCH_DELAY)));
        let owners = &candidate.object.owners;
        for &index in owners.iter().filter_map(|owner| by_uid.get(&*owner.uid)) {
            let owner = &candidates[index];
            match (owner.object.owners.is_empty(), definition(owner)) {
                (true, _) if owners.len() == 1 => needs.head = Some(index),
                (false, Some(_)) => needs.earlier.push((index, DISCOVERY_DELAY)),
                _ => needs.earlier.push((index, WATCH_DELAY)),
            }
        }
        for owner in owners.iter().filter(|owner| !by_uid.contains_key(&*owner.uid)) {
            let namesakes = encrypted.range((&*owner.name, 0)..=(&*owner.name, usize::MAX));
            let is_owner = |index: &usize| {
                registry
                    .place(&candidates[*index].key)
                    .is_some_and(|place| place.may_have_kind(&owner.kind))
            };
            needs.earlier.extend(
                namesakes
                    .map(|(_, index)| *index)
                    .filter(is_owner)
                    .map(|index| (index, WATCH_DELAY)),
            );
        }
        needs
    };
    candidates.iter().map(of_one).collect()
}
