//! Which objects cannot return, and whether their deletion is still running.
//!
//! An object is left out only on proof. If a value that would decide it is encrypted, it returns.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, bail};
use api::mvccpb::KeyValue;
use bytes::Bytes;
use readable::printable;

use super::formats;
use super::object::{Object, Owner, Spec};
use super::registry::{Place, Registry};
use crate::history::{Compacted, KeyRange, View};
use crate::summary::Fate;

/// An object that is missing or overwritten.
pub(crate) struct Candidate {
    pub(crate) key: Bytes,
    pub(crate) object: Object,
    /// The `create_revision` that it had.
    pub(crate) created: i64,
    /// Of its change in the plan's file.
    pub(crate) offset: u64,
    pub(crate) bytes: usize,
    /// An owner was deleted, and an earlier undo has brought it back.
    pub(crate) has_revived_owner: bool,
    pub(crate) fate: Fate,
    /// The particulars of the fate, or nothing.
    pub(crate) remark: String,
}

impl Candidate {
    pub(crate) fn is_written(&self) -> bool {
        self.fate.is_written()
    }

    pub(super) fn leave_out(&mut self, fate: Fate, remark: String) {
        self.fate = fate;
        self.remark = printable(&remark);
    }
}

/// The candidates that are missing and will be written, and what among them another one refers to.
pub(crate) struct Returning<'a> {
    pub(crate) all: Vec<&'a Candidate>,
    pub(crate) keys: BTreeSet<&'a [u8]>,
    uids: BTreeSet<&'a str>,
    has_opaque: bool,
}

impl<'a> Returning<'a> {
    pub(crate) fn of(candidates: &'a [Candidate]) -> Self {
        let all: Vec<_> =
            candidates.iter().filter(|candidate| candidate.fate == Fate::Returns).collect();
        let keys = all.iter().map(|candidate| &candidate.key[..]).collect();
        let uids = all.iter().map(|candidate| &*candidate.object.uid).collect();
        let has_opaque = all.iter().any(|candidate| candidate.object.is_opaque());
        Self { all, keys, uids, has_opaque }
    }

    pub(crate) fn has_owner_of(&self, candidate: &Candidate) -> bool {
        candidate.object.owners.iter().any(|owner| self.uids.contains(&*owner.uid))
    }

    /// Whether the deletion of an owner may have put it into the garbage collector's queue. An encrypted
    /// object may be a dependent or an owner, if it is not alone.
    pub(crate) fn may_be_queued(&self, candidate: &Candidate) -> bool {
        let Candidate { object, has_revived_owner, .. } = candidate;
        let is_unknown = object.is_opaque() || self.has_opaque && !object.owners.is_empty();
        *has_revived_owner || self.has_owner_of(candidate) || is_unknown && self.all.len() > 1
    }

    /// Whether that is so for any object.
    pub(crate) fn has_dependents(&self) -> bool {
        self.all.iter().any(|candidate| self.may_be_queued(candidate))
    }
}

/// The signs that a deletion is still running, from the objects that exist now.
#[derive(Default)]
pub(crate) struct Survivors {
    /// One that was marked for deletion since the last good state.
    pub(crate) terminating: Option<String>,
    /// For the UID of an owner, one object that has no other owner.
    pub(crate) dependents: BTreeMap<String, String>,
}

/// The state of the cluster, for the checks.
pub(crate) struct Checks<'a> {
    pub(crate) registry: &'a Registry,
    pub(crate) then: View<'a>,
    pub(crate) now: View<'a>,
    /// Only a deletion that is certain to remove the objects again is an error.
    pub(crate) ignores_running_deletion: bool,
    /// The user knows that the API server can decrypt all values.
    pub(crate) accepts_encryption: bool,
}

/// The last version of an object without a deletion timestamp; `None` if that is compacted.
pub(crate) fn before_deletion(view: View<'_>, mut pair: KeyValue) -> Result<Option<KeyValue>> {
    while Object::parse(&pair.value).is_some_and(|object| object.is_terminating) {
        // The first version is terminating if somebody has copied it. Revision 0 would be the current.
        if pair.version <= 1 || pair.mod_revision <= 1 {
            return Ok(None);
        }
        match view.at(pair.mod_revision - 1).get(&pair.key) {
            Ok(Some(earlier)) if earlier.mod_revision < pair.mod_revision => pair = earlier,
            Err(error) if !error.is::<Compacted>() => return Err(error),
            _ => return Ok(None),
        }
    }
    Ok(Some(pair))
}

/// The error for an object whose deletion would remove what returns.
pub(crate) fn still_running(name: &str) -> anyhow::Error {
    anyhow::anyhow!(
        "{name} is still being deleted, and its controllers would delete again what returns; nothing was written; wait until kubectl no longer finds it, or see its finalizers for what it waits for"
    )
}

/// The Services whose address another one has, by their indexes. Two Services with one address would get
/// each other's connections.
pub(crate) fn address_conflicts(
    registry: &Registry,
    now: View<'_>,
    candidates: &[Candidate],
) -> Result<Vec<(usize, String)>> {
    let mut wanted = BTreeMap::new();
    for (index, candidate) in candidates.iter().enumerate() {
        if let Spec::Service { allocations, .. } = &candidate.object.spec
            && candidate.is_written()
        {
            wanted.extend(allocations.iter().map(|allocation| (allocation, index)));
        }
    }
    let mut conflicts = Vec::new();
    let mut services = now.cursor(&KeyRange::prefix(&registry.key("services/specs/")));
    while !wanted.is_empty()
        && let Some(pair) = services.next()?
    {
        let spec = Object::parse(&pair.value).unwrap_or_default().spec;
        let (Spec::Service { allocations, .. }, Some(place)) = (spec, registry.place(&pair.key))
        else {
            continue;
        };
        for allocation in allocations {
            if let Some(&index) =
                wanted.get(&allocation).filter(|index| candidates[**index].key != pair.key)
            {
                conflicts
                    .push((index, format!("{} has its {allocation}", place.describe("Service"))));
            }
        }
    }
    Ok(conflicts)
}

impl Checks<'_> {
    /// Changes the fate of the candidates that cannot return.
    pub(crate) fn run(&self, candidates: &mut [Candidate], survivors: &Survivors) -> Result<()> {
        if !self.accepts_encryption {
            formats::check_encryption(self, candidates)?;
        }
        formats::check_versions(self, candidates)?;
        for (index, conflict) in address_conflicts(self.registry, self.now, candidates)? {
            candidates[index].leave_out(Fate::AddressTaken, conflict);
        }
        self.check_volumes(candidates)?;
        let mut owners = Owners::default();
        // An object that stays away may be the owner or the container of others.
        let written =
            |all: &[Candidate]| all.iter().filter(|candidate| candidate.is_written()).count();
        loop {
            let before = written(candidates);
            self.check_containers(candidates)?;
            self.check_owners(candidates, &mut owners)?;
            if written(candidates) == before {
                break;
            }
        }
        if let Some(name) = &survivors.terminating {
            self.suspect(&format!("{name} is still being deleted"))?;
        }
        for owner in candidates.iter().filter(|candidate| candidate.fate == Fate::Returns) {
            if let Some(name) = survivors.dependents.get(&owner.object.uid) {
                self.suspect(&format!(
                    "the garbage collector has yet to delete {name}, whose owner is gone"
                ))?;
            }
        }
        self.check_retries(candidates)
    }

    /// The collector retries an object that was in its queue when the type went, with pauses of up to
    /// 1,000 seconds. When the object is back, it deletes it, because it has cached that the owner is gone.
    fn check_retries(&self, candidates: &[Candidate]) -> Result<()> {
        if self.ignores_running_deletion {
            return Ok(());
        }
        let returning = Returning::of(candidates);
        let mut checked = BTreeSet::new();
        for candidate in returning.all.iter().filter(|found| returning.may_be_queued(found)) {
            let place = self.registry.place(&candidate.key);
            if let Some(key) = place.and_then(|place| self.registry.definition_of(&place))
                && checked.insert(key.clone())
                && let Some(then) = self.then.get(&key)?
                // A chart or an earlier undo may have created it again.
                && self.now.get(&key)?.is_none_or(|now| now.create_revision != then.create_revision)
            {
                bail!(
                    "the garbage collector may still be trying to delete {}, because its definition was deleted; nothing was written; restart kube-controller-manager, then add --ignore-running-deletion",
                    self.describe(&candidate.key, &candidate.object.kind)
                );
            }
        }
        Ok(())
    }

    fn suspect(&self, sign: &str) -> Result<()> {
        if !self.ignores_running_deletion {
            bail!(
                "{sign}, so nothing was written; wait until the deletion has ended, or add --ignore-running-deletion"
            );
        }
        Ok(())
    }

    /// A claim without its volume would be `Lost`, and keep a StatefulSet from getting a new one.
    fn check_volumes(&self, candidates: &mut [Candidate]) -> Result<()> {
        let mut returning = BTreeSet::new();
        for candidate in candidates.iter_mut().filter(|candidate| candidate.fate == Fate::Returns) {
            match &candidate.object.spec {
                Spec::Volume { is_deleted_with_claim: true, claim_uid }
                    if !claim_uid.is_empty() =>
                {
                    candidate
                        .leave_out(Fate::VolumeGone, "its storage is deleted with it".to_owned());
                }
                _ => drop(returning.insert(candidate.key.clone())),
            }
        }
        for candidate in candidates.iter_mut().filter(|candidate| candidate.fate == Fate::Returns) {
            let Spec::Claim { volume } = &candidate.object.spec else { continue };
            let key = self.registry.key(&format!("persistentvolumes/{volume}"));
            if volume.is_empty() || returning.contains(&key[..]) {
                continue;
            }
            let cause = match self.now.get(&key)?.and_then(|pair| Object::parse(&pair.value)) {
                None => "was deleted",
                Some(found) if found.is_terminating => "is being deleted",
                Some(Object { spec: Spec::Volume { claim_uid, .. }, .. })
                    if !claim_uid.is_empty() && claim_uid != candidate.object.uid =>
                {
                    "belongs to another claim"
                }
                Some(Object { spec: Spec::Volume { is_deleted_with_claim: true, .. }, .. }) => {
                    "is about to be deleted, unless you set its reclaim policy to Retain"
                }
                Some(_) => continue,
            };
            candidate.leave_out(Fate::VolumeGone, format!("the volume {volume} {cause}"));
        }
        Ok(())
    }

    fn check_containers(&self, candidates: &mut [Candidate]) -> Result<()> {
        let returning = candidates.iter().filter(|candidate| candidate.fate == Fate::Returns);
        let returning: BTreeSet<Bytes> = returning.map(|candidate| candidate.key.clone()).collect();
        let mut is_gone = BTreeMap::new();
        for candidate in candidates.iter_mut().filter(|candidate| candidate.is_written()) {
            let Some(place) = self.registry.place(&candidate.key) else { continue };
            for key in self.registry.containers_of(&place) {
                if !is_gone.contains_key(&key) {
                    let found = !returning.contains(&key[..]) && self.is_container_gone(&key)?;
                    is_gone.insert(key.clone(), found);
                }
                if is_gone[&key] {
                    candidate.leave_out(Fate::ContainerGone, self.describe(&key, ""));
                }
            }
        }
        Ok(())
    }

    /// An aggregated API has a group in its keys too, and never had a definition.
    fn is_container_gone(&self, key: &[u8]) -> Result<bool> {
        let then = self.then.get(key)?;
        let Some(now) = self.now.get(key)? else {
            return Ok(then.is_some());
        };
        let object = Object::parse(&now.value).unwrap_or_default();
        let name = self.describe(key, &object.kind);
        if object.is_terminating {
            return Err(still_running(&name));
        }
        let is_updated = then.is_some_and(|then| {
            then.create_revision == now.create_revision && then.mod_revision != now.mod_revision
        });
        if object.is_opaque() && is_updated {
            self.suspect(&format!(
                "{name} is encrypted and has changed, so it may be in deletion"
            ))?;
        }
        Ok(false)
    }

    /// The garbage collector would delete an object at once if all its owners are gone.
    fn check_owners(&self, candidates: &mut [Candidate], owners: &mut Owners) -> Result<()> {
        let written = candidates.iter().filter(|candidate| candidate.is_written());
        let written: BTreeSet<String> =
            written.map(|candidate| candidate.object.uid.clone()).collect();
        for candidate in candidates.iter_mut().filter(|candidate| candidate.is_written()) {
            let Some(place) = self.registry.place(&candidate.key) else { continue };
            let mut are_all_gone = true;
            for owner in &candidate.object.owners {
                let is_written = written.contains(&owner.uid);
                let state =
                    if is_written { None } else { Some(owners.state(self, &place, owner)?) };
                are_all_gone &= state == Some(OwnerState::Gone);
                candidate.has_revived_owner |= state == Some(OwnerState::Revived);
            }
            if let Some(owner) = candidate.object.owners.first().filter(|_| are_all_gone) {
                candidate.leave_out(Fate::OwnerGone, format!("{} {}", owner.kind, owner.name));
            }
        }
        Ok(())
    }

    fn describe(&self, key: &[u8], kind: &str) -> String {
        self.registry.place(key).map_or_else(|| readable::escape(key), |place| place.describe(kind))
    }
}

/// Finds the owners that the plan does not write.
#[derive(Default)]
struct Owners {
    /// A key of each type.
    types: Option<Vec<Bytes>>,
    /// By UID.
    states: BTreeMap<String, OwnerState>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum OwnerState {
    /// It has stayed, or was not found in the last good state.
    Kept,
    Gone,
    /// It was deleted, and is back with its UID.
    Revived,
}

impl Owners {
    fn state(
        &mut self,
        checks: &Checks<'_>,
        dependent: &Place<'_>,
        owner: &Owner,
    ) -> Result<OwnerState> {
        if let Some(state) = self.states.get(&owner.uid) {
            return Ok(*state);
        }
        let mut state = OwnerState::Kept;
        if let Some(key) = self.key_of(checks, dependent, owner)? {
            let pair = checks.now.get(&key)?;
            let now = pair.as_ref().and_then(|pair| Object::parse(&pair.value));
            let now = now.filter(|now| now.is_opaque() || now.uid == owner.uid);
            if now.as_ref().is_some_and(|now| now.is_terminating) {
                return Err(still_running(&checks.describe(&key, &owner.kind)));
            }
            if now.is_none() {
                state = OwnerState::Gone;
            } else if pair.is_some_and(|pair| pair.create_revision > checks.then.revision) {
                state = OwnerState::Revived;
            }
        }
        self.states.insert(owner.uid.clone(), state);
        Ok(state)
    }

    /// A reference has the kind, and a key the plural. So this tries the similar types, and the UID
    /// decides. `None` if the owner is in another store, or is encrypted.
    fn key_of(
        &mut self,
        checks: &Checks<'_>,
        dependent: &Place<'_>,
        owner: &Owner,
    ) -> Result<Option<Vec<u8>>> {
        let types = match &mut self.types {
            Some(types) => types,
            empty => empty.insert(checks.registry.first_keys(checks.then)?),
        };
        let places = types.iter().filter_map(|key| checks.registry.place(key));
        for place in places.filter(|place| place.may_have_kind(&owner.kind)) {
            let namespace = place.namespace.and(dependent.namespace).map(|name| format!("{name}/"));
            let path = namespace.unwrap_or_default() + &owner.name;
            let key = [place.folder, path.as_bytes()].concat();
            let then = checks.then.get(&key)?.and_then(|pair| Object::parse(&pair.value));
            if then.is_some_and(|then| then.uid == owner.uid) {
                return Ok(Some(key));
            }
        }
        Ok(None)
    }
}
