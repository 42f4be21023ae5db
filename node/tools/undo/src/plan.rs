//! Compares the keys of a scope then and now, and decides for each what is written.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::Path;
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use api::mvccpb::KeyValue;
use bytes::Bytes;
use readable::{escape, size};

use crate::history::{Cursor, History, Live, View, contradicts};
use crate::kubernetes::checks::{
    Candidate, Checks, Returning, Survivors, before_deletion, still_running,
};
use crate::kubernetes::order::{self, Stage};
use crate::kubernetes::{Object, backlog};
use crate::request::Request;
use crate::revisions::Revisions;
use crate::scope::Scope;
use crate::spool::{Change, Spool};
use crate::summary::{Fate, Summary, keys};

/// The states of more leases are not kept, because each key may have its own.
const KNOWN_LEASES_MAX: usize = 100_000;

/// Only a restart empties the collector's queue, its retries and its cache of deleted owners.
const RESTART_NOTE: &str = "If you can, restart kube-controller-manager before the writes. Its garbage collector counts the owners as deleted, and may delete their dependents again.";

/// The inputs of a plan.
pub struct Planner<'a> {
    pub request: &'a Request,
    pub scope: &'a Scope,
    /// The earlier revisions, from wherever they come.
    pub past: &'a dyn History,
    /// The running cluster.
    pub cluster: &'a dyn Live,
    /// Whether a lease still exists.
    pub has_lease: &'a dyn Fn(i64) -> Result<bool>,
    /// Called with the number of keys that were compared so far.
    pub advance: &'a dyn Fn(u64),
    /// The user knows that the past is that of another cluster, so its revisions prove nothing.
    pub accepts_other_cluster: bool,
    pub scratch_dir: &'a Path,
}

/// What an undo would write, and what it leaves.
pub struct Plan {
    heading: String,
    pub(crate) summary: Summary,
    /// The changes of ordinary keys, in order.
    pub(crate) keys: Spool,
    /// The changes of the candidates.
    pub(crate) objects: Spool,
    pub(crate) candidates: Vec<Candidate>,
    pub(crate) stages: Vec<Stage>,
    /// The time before the first stage.
    pub(crate) backlog: Duration,
    /// The size of all changes.
    pub bytes: u64,
}

/// The state of a comparison.
struct Draft<'a> {
    planner: &'a Planner<'a>,
    plan: Plan,
    survivors: Survivors,
    leases: BTreeMap<i64, bool>,
    compared: u64,
}

/// One key in the last good state, at the revision of `--until`, and now.
struct Versions {
    then: KeyValue,
    /// `None` without that flag.
    until: Option<Option<KeyValue>>,
    now: Option<KeyValue>,
}

impl Planner<'_> {
    /// The plan that brings back the state of a revision.
    ///
    /// # Errors
    /// A state cannot be read, is of another cluster, or has objects whose deletion still runs.
    pub fn restore(&self, revision: i64) -> Result<Plan> {
        let until = self.request.until;
        if let Some(until) = until.filter(|until| *until <= revision) {
            bail!("--until is {until}, expected a revision after the last good one, {revision}");
        }
        let mut draft = Draft::new(self)?;
        let then = draft.before_container_deletion(View { history: self.past, revision })?;
        let now = View { history: self.cluster, revision: 0 };
        for range in self.scope.ranges(&[then, now])? {
            let mut earlier = then.cursor(&range);
            let mut middle = until.map(|until| then.at(until).cursor(&range));
            let mut current = now.cursor(&range);
            while let Some(pair) = earlier.next()? {
                draft.add_new(then, &mut current, Some(&pair.key))?;
                let until = middle.as_mut().map(|cursor| cursor.seek(&pair.key)).transpose()?;
                let now = current.seek(&pair.key)?;
                draft.compare(then, Versions { then: pair, until, now })?;
            }
            draft.add_new(then, &mut current, None)?;
        }
        let Self { scope, request, .. } = self;
        let revision = then.revision;
        ensure!(
            draft.compared > 0,
            "{scope} has no key, neither at revision {revision} nor now; check the revision; {}",
            scope.hint()
        );
        let ignores_running_deletion = request.ignore_running_deletion;
        let checks = Checks {
            registry: &scope.registry,
            then,
            now,
            ignores_running_deletion,
            accepts_encryption: request.accept_old_encryption,
        };
        checks.run(&mut draft.plan.candidates, &draft.survivors)?;
        if !ignores_running_deletion {
            draft.plan.backlog = backlog::remaining(&checks, self.cluster, &draft.plan.candidates)?;
        }
        if let seconds @ 2.. = draft.plan.backlog.as_secs() {
            draft.plan.summary.notes.insert(format!(
                "The deletion is recent, and the garbage collector may still be busy with it, so the writes wait {seconds} s, or longer while other deletions go on."
            ));
        }
        draft.finish(format!("The plan for {scope}, from revision {revision}:"))
    }

    /// The plan that takes back the writes of some revisions, where no later write has followed.
    ///
    /// # Errors
    /// A state cannot be read, or a Namespace or a definition would be deleted.
    pub fn revert(&self, revisions: &Revisions) -> Result<Plan> {
        let mut draft = Draft::new(self)?;
        let now = View { history: self.cluster, revision: 0 };
        let past = View {
            history: self.past,
            revision: revisions.bounds().map_or(1, |(first, _)| first - 1),
        };
        for range in self.scope.ranges(&[now])? {
            let mut earlier = past.cursor(&range);
            let mut current = now.cursor(&range);
            while let Some(pair) = current.next()? {
                draft.count();
                if !revisions.contains(pair.mod_revision) {
                    if revisions.contains(pair.create_revision) {
                        draft.note(Fate::ChangedLater, &pair, "");
                    }
                } else if revisions.contains(pair.create_revision) {
                    draft.delete(&pair)?;
                } else {
                    // Another client may have written the key between the first revision and this one.
                    let previous = match earlier.seek(&pair.key)? {
                        Some(found) if is_previous(&found, &pair) => Some(found),
                        _ => past.at(pair.mod_revision - 1).get(&pair.key)?,
                    };
                    if let Some(previous) = previous {
                        draft.put(previous, Some(&pair))?;
                    }
                }
            }
        }
        draft.finish(format!("The plan for {}, without the revisions {revisions}:", self.scope))
    }
}

fn is_previous(earlier: &KeyValue, later: &KeyValue) -> bool {
    earlier.create_revision == later.create_revision && earlier.version == later.version - 1
}

impl<'a> Draft<'a> {
    fn new(planner: &'a Planner<'a>) -> Result<Self> {
        let plan = Plan {
            heading: String::new(),
            summary: Summary::new(planner.request.limit),
            keys: Spool::new(planner.scratch_dir)?,
            objects: Spool::new(planner.scratch_dir)?,
            candidates: Vec::new(),
            stages: Vec::new(),
            backlog: Duration::ZERO,
            bytes: 0,
        };
        Ok(Self {
            planner,
            plan,
            survivors: Survivors::default(),
            leases: BTreeMap::new(),
            compared: 0,
        })
    }

    /// A revision in the middle of the deletion of a whole scope would lack a part of its objects.
    fn before_container_deletion(&mut self, mut then: View<'a>) -> Result<View<'a>> {
        let Some(key) = self.planner.scope.container() else { return Ok(then) };
        let given = then.revision;
        while let Some(pair) = then.get(&key)?
            && self.object(&pair).is_some_and(|object| object.is_terminating)
            && (2..=then.revision).contains(&pair.mod_revision)
        {
            then.revision = pair.mod_revision - 1;
        }
        if then.revision < given {
            self.plan.summary.notes.insert(format!(
                "At revision {given} the deletion had begun, so the plan uses the last revision before it."
            ));
        }
        Ok(then)
    }

    /// Passes the keys that exist only now, up to a key or to the end.
    fn add_new(
        &mut self,
        then: View<'_>,
        current: &mut Cursor<'_>,
        end: Option<&Bytes>,
    ) -> Result<()> {
        while current.peek()?.is_some_and(|pair| end.is_none_or(|end| pair.key < *end))
            && let Some(pair) = current.next()?
        {
            self.count();
            self.check_origin(then, None, &pair)?;
            self.observe(&pair, false)?;
            self.note(Fate::New, &pair, "");
        }
        Ok(())
    }

    fn compare(&mut self, view: View<'_>, versions: Versions) -> Result<()> {
        let Versions { then, until, now } = versions;
        self.count();
        let is_terminating =
            |pair: &KeyValue| self.object(pair).is_some_and(|object| object.is_terminating);
        // The deletion of an object has begun by then, however long its finalizers have taken.
        let is_deleted_in_time =
            until.as_ref().is_none_or(|pair| pair.as_ref().is_none_or(is_terminating));
        let Some(now) = now else {
            if is_deleted_in_time {
                return self.bring_back(view, then, None);
            }
            self.note(Fate::DeletedLater, &then, "");
            return Ok(());
        };
        self.check_origin(view, Some(&then), &now)?;
        let is_same = then.value == now.value && then.lease == now.lease;
        let may_be_marked = !is_same && !is_terminating(&then) && is_deleted_in_time;
        self.observe(&now, may_be_marked)?;
        if is_same {
            return Ok(());
        }
        let is_recreated = self.object(&then).zip(self.object(&now)).is_some_and(|(old, new)| {
            if old.is_opaque() || new.is_opaque() {
                then.create_revision != now.create_revision
            } else {
                old.uid != new.uid
            }
        });
        let is_later = |until: Option<KeyValue>| {
            until.is_none_or(|pair| pair.mod_revision != now.mod_revision)
        };
        let fate = if is_recreated {
            Fate::Recreated
        } else if until.is_some_and(is_later) {
            Fate::ChangedLater
        } else if self.planner.request.overwritten {
            return self.bring_back(view, then, Some(&now));
        } else {
            Fate::Overwritten
        };
        self.note(fate, &now, &sizes(&then, &now));
        Ok(())
    }

    fn check_origin(&self, view: View<'_>, then: Option<&KeyValue>, now: &KeyValue) -> Result<()> {
        ensure!(
            self.planner.accepts_other_cluster || !contradicts(view.revision, then, now),
            "the backup is of another cluster or history: at revision {} it does not have the key {} as this cluster had it; nothing was written; choose another backup, or add --accept-other-cluster",
            view.revision,
            escape(&now.key)
        );
        Ok(())
    }

    /// Looks at an existing object for signs that the deletion still runs.
    fn observe(&mut self, pair: &KeyValue, may_be_marked: bool) -> Result<()> {
        let Some((place, object)) =
            self.planner.scope.registry.place(&pair.key).zip(self.object(pair))
        else {
            return Ok(());
        };
        let name = || place.describe(&object.kind);
        if !object.is_terminating {
            if let [owner] = &object.owners[..] {
                self.survivors.dependents.entry(owner.uid.clone()).or_insert_with(name);
            }
        } else if self.planner.scope.container().is_some_and(|key| key == pair.key) {
            return Err(still_running(&name()));
        } else if may_be_marked && !place.is("pods") {
            self.survivors.terminating.get_or_insert_with(name);
        }
        Ok(())
    }

    /// Plans the earlier version of a key, unless it is one that must not return.
    fn bring_back(&mut self, view: View<'_>, then: KeyValue, now: Option<&KeyValue>) -> Result<()> {
        let registry = &self.planner.scope.registry;
        let Some((place, object)) = registry.place(&then.key).zip(self.object(&then)) else {
            if then.value.starts_with(b"k8s\0") && registry.place(&then.key).is_none() {
                self.plan.summary.notes.insert(
                    "Some values are objects of Kubernetes under another prefix. Set --etcd-prefix, or they return without checks and in the wrong order.".to_owned(),
                );
            }
            // A lock whose holder has released it would block all others until the holder exits.
            if then.lease != 0 && then.key.ends_with(format!("/{:x}", then.lease).as_bytes()) {
                self.note(Fate::Lock, &then, "");
                return Ok(());
            }
            return self.put(then, now);
        };
        // The kubelet has stopped a deleted Pod for good, and its address may be that of another.
        let is_pod = place.is("pods");
        if is_pod && now.is_none() && object.owners.is_empty() && !object.is_opaque() {
            self.note(Fate::BarePod, &then, "");
        } else if is_pod || place.is_generated() || object.lists_pods || then.lease != 0 {
            self.note(Fate::Generated, &then, "");
        } else if let Some(intact) = before_deletion(view, then.clone())? {
            if object.is_terminating && place.is_container() {
                self.plan.summary.notes.insert(format!(
                    "{} was being deleted at that revision. Choose an earlier one to get all its objects.",
                    place.describe(&object.kind)
                ));
            }
            if now.is_none_or(|now| now.value != intact.value) {
                self.add_candidate(intact, now)?;
            }
        } else {
            self.note(Fate::Terminating, &then, "");
        }
        Ok(())
    }

    fn add_candidate(&mut self, then: KeyValue, now: Option<&KeyValue>) -> Result<()> {
        let (fate, remark, change) = change_to(&then, now);
        let candidate = Candidate {
            // A slice would keep its whole page in memory.
            key: Bytes::copy_from_slice(&then.key),
            object: self.object(&then).unwrap_or_default(),
            created: then.create_revision,
            offset: self.plan.objects.push(&change)?,
            bytes: change.bytes(),
            has_revived_owner: false,
            fate,
            remark,
        };
        self.plan.candidates.push(candidate);
        Ok(())
    }

    fn put(&mut self, then: KeyValue, now: Option<&KeyValue>) -> Result<()> {
        if then.lease != 0 && !self.has_lease(then.lease)? {
            self.note(Fate::LeaseEnded, &then, &format!("lease {:x}", then.lease));
            return Ok(());
        }
        let (fate, remark, change) = change_to(&then, now);
        self.note(fate, &then, &remark);
        self.push(&change)
    }

    fn delete(&mut self, pair: &KeyValue) -> Result<()> {
        let place =
            self.planner.scope.registry.place(&pair.key).filter(|_| self.object(pair).is_some());
        if let Some(place) = place.filter(|place| place.is_container()) {
            bail!(
                "the plan would delete {0} and leave the objects that controllers have made since; nothing was written; run `kubectl delete {0}` first",
                place.describe("")
            );
        }
        self.note(Fate::Deleted, pair, "");
        self.push(&Change {
            key: pair.key.clone(),
            value: None,
            lease: 0,
            revision: pair.mod_revision,
        })
    }

    fn push(&mut self, change: &Change) -> Result<()> {
        self.plan.bytes += change.bytes() as u64;
        self.plan.keys.push(change).map(drop)
    }

    fn has_lease(&mut self, id: i64) -> Result<bool> {
        if let Some(exists) = self.leases.get(&id) {
            return Ok(*exists);
        }
        if self.leases.len() >= KNOWN_LEASES_MAX {
            self.leases.clear();
        }
        let exists = (self.planner.has_lease)(id)?;
        self.leases.insert(id, exists);
        Ok(exists)
    }

    /// `None` for an ordinary key, also if an application has put it below the prefix of Kubernetes.
    fn object(&self, pair: &KeyValue) -> Option<Object> {
        self.planner.scope.registry.place(&pair.key).and_then(|_| Object::parse(&pair.value))
    }

    fn note(&mut self, fate: Fate, pair: &KeyValue, remark: &str) {
        let object = self.object(pair);
        add_line(
            &mut self.plan.summary,
            self.planner.scope,
            fate,
            &pair.key,
            object.as_ref(),
            remark,
        );
    }

    fn count(&mut self) {
        self.compared += 1;
        (self.planner.advance)(self.compared);
    }

    fn finish(self, heading: String) -> Result<Plan> {
        let Self { planner: Planner { scope, .. }, mut plan, .. } = self;
        let mut notes = BTreeSet::new();
        for candidate in &plan.candidates {
            let Candidate { key, object, fate, remark, .. } = candidate;
            add_line(&mut plan.summary, scope, *fate, key, Some(object), remark);
            if candidate.is_written() {
                plan.bytes += candidate.bytes as u64;
                notes.extend(object.caveat());
            }
        }
        if plan.summary.count(Fate::Replaced) > 0 {
            notes.insert("The values that this replaces can be brought back only until the next compaction, or from an archive.");
        }
        plan.summary.notes.extend(notes.into_iter().map(str::to_owned));
        plan.candidates.retain(Candidate::is_written);
        if Returning::of(&plan.candidates).has_dependents() {
            plan.summary.notes.insert(RESTART_NOTE.to_owned());
        }
        plan.stages = order::stages(&scope.registry, &plan.candidates);
        plan.keys.flush()?;
        plan.objects.flush()?;
        Ok(Plan { heading, ..plan })
    }
}

fn change_to(then: &KeyValue, now: Option<&KeyValue>) -> (Fate, String, Change) {
    let change = Change {
        key: then.key.clone(),
        value: Some(then.value.clone()),
        lease: then.lease,
        revision: now.map_or(0, |now| now.mod_revision),
    };
    match now {
        Some(now) => (Fate::Replaced, sizes(then, now), change),
        None => (Fate::Returns, String::new(), change),
    }
}

fn sizes(then: &KeyValue, now: &KeyValue) -> String {
    let [before, after] = [then, now].map(|pair| size(pair.value.len() as u64));
    format!("{before} then, {after} since revision {}", now.mod_revision)
}

/// Adds an ordinary key by its bytes, and an object by its kind and name.
pub(crate) fn add_line(
    summary: &mut Summary,
    scope: &Scope,
    fate: Fate,
    key: &[u8],
    object: Option<&Object>,
    remark: &str,
) {
    let described = scope.registry.place(key).zip(object);
    let kind =
        described.map(
            |(place, object)| {
                if object.is_opaque() { place.type_name() } else { object.kind.clone() }
            },
        );
    summary.add(fate, kind.as_deref(), || {
        let name =
            described.map_or_else(|| escape(key), |(place, object)| place.describe(&object.kind));
        if remark.is_empty() { name } else { format!("{name}  ({remark})") }
    });
}

impl Plan {
    /// The number of keys that it writes.
    pub fn writes(&self) -> u64 {
        [Fate::Returns, Fate::Replaced, Fate::Deleted]
            .map(|fate| self.summary.count(fate))
            .iter()
            .sum()
    }

    /// The question that the user must confirm.
    pub fn question(&self) -> String {
        let deleted = self.summary.count(Fate::Deleted);
        match self.writes() - deleted {
            0 => format!("Delete {}?", keys(deleted)),
            written if deleted > 0 => format!("Delete {}, and write {written}?", keys(deleted)),
            written => format!("Write {} ({})?", keys(written), size(self.bytes)),
        }
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.heading)?;
        if self.summary.is_empty() {
            writeln!(f, "\nNo key differs.")?;
        }
        write!(f, "{}", self.summary)
    }
}
