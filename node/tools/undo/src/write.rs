//! Executes a plan as transactions that compare the revision of each key.
//!
//! A transaction is atomic, so an interruption leaves each key as it was or as it should be. The same
//! command then plans only the rest.
//!
//! A transaction has at most one object of each type of Kubernetes. An informer whose watch ends
//! continues after the last revision that it has seen, and would miss the other objects of that one.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use api::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use api::etcdserverpb::request_op::Request;
use api::etcdserverpb::response_op::Response;
use api::etcdserverpb::{
    Compare, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest, TxnResponse,
};
use api::mvccpb::KeyValue;
use bytes::Bytes;

use crate::history::{History, Live, View};
use crate::kubernetes::checks::{Candidate, Returning, address_conflicts};
use crate::kubernetes::order::WATCH_DELAY;
use crate::kubernetes::{Object, backlog};
use crate::plan::{Plan, add_line};
use crate::revisions::Revisions;
use crate::scope::Scope;
use crate::spool::Change;
use crate::summary::{Fate, Summary, keys};

/// The default of `--max-txn-ops`. If a cluster has a lower limit, the batches shrink.
const BATCH_KEYS_MAX: usize = 128;

/// A third of the default of `--max-request-bytes`, so that other writes do not wait long.
const BATCH_BYTES_MAX: usize = 512 << 10;

/// With more ranges of revisions, it is worth another reading of the keys to shorten the command.
const PRINTED_RANGES_MAX: usize = 4;

/// The plan has the reason.
const RESTART_NOTE: &str =
    "Restart kube-controller-manager soon, unless you have done that since the deletion.";

/// The cluster and the clock, for the writes.
pub trait Writer {
    /// Executes a transaction, and repeats it while its result is unknown.
    ///
    /// # Errors
    /// Any failure that a smaller transaction would have too, or an interruption by the user.
    fn transact(&self, request: &TxnRequest) -> Result<Answer>;

    /// Waits for the controllers of Kubernetes.
    ///
    /// # Errors
    /// An interruption by the user.
    fn pause(&self, time: Duration) -> Result<()>;

    /// Reports how many keys are done.
    fn advance(&self, keys: u64);
}

/// The result of a transaction.
pub enum Answer {
    Executed {
        response: TxnResponse,
        /// An earlier attempt may have been executed too.
        is_repeated: bool,
    },
    /// It is too large, or one of its leases has ended or is not the user's.
    Rejected(String),
}

/// What a plan has done.
pub struct Outcome {
    /// Why it has stopped early.
    pub failure: Option<anyhow::Error>,
    planned: u64,
    /// The keys that were written, or that had the planned value already.
    restored: u64,
    summary: Summary,
    revisions: Revisions,
    /// The names of the objects that have returned and that no other one contains or owns, by their
    /// types and namespaces.
    roots: BTreeMap<(String, Option<String>), Vec<String>>,
    /// Whether keys were written that kubectl does not take back.
    has_other_writes: bool,
    is_revert: bool,
}

struct Run<'a> {
    writer: &'a dyn Writer,
    scope: &'a Scope,
    outcome: Outcome,
    batch: Vec<Change>,
    batch_bytes: usize,
    batch_types: BTreeSet<String>,
    done: u64,
    cluster: &'a dyn Live,
    /// The objects that return, each with whether it is a root.
    returning: BTreeMap<&'a [u8], bool>,
}

impl Plan {
    /// Writes the plan. `lines_max` limits each part of the result.
    pub fn write(
        &self,
        scope: &Scope,
        cluster: &dyn Live,
        writer: &dyn Writer,
        lines_max: usize,
    ) -> Outcome {
        let objects = Returning::of(&self.candidates);
        let is_root = |candidate: &Candidate| {
            let place = scope.registry.place(&candidate.key);
            let containers =
                place.map(|place| scope.registry.containers_of(&place)).unwrap_or_default();
            !objects.has_owner_of(candidate)
                && !containers.iter().any(|key| objects.keys.contains(&key[..]))
        };
        let returning =
            objects.all.iter().map(|candidate| (&candidate.key[..], is_root(candidate))).collect();
        let outcome = Outcome {
            failure: None,
            planned: self.writes(),
            restored: 0,
            summary: Summary::new(lines_max),
            revisions: Revisions::default(),
            roots: BTreeMap::new(),
            has_other_writes: false,
            is_revert: self.summary.count(Fate::Deleted) > 0,
        };
        let mut run = Run {
            writer,
            scope,
            outcome,
            batch: Vec::new(),
            batch_bytes: 0,
            batch_types: BTreeSet::new(),
            done: 0,
            cluster,
            returning,
        };
        run.outcome.failure = run.write_all(self).and_then(|()| run.check_objects(self)).err();
        if run.outcome.restored > 0 && objects.has_dependents() {
            run.outcome.summary.notes.insert(RESTART_NOTE.to_owned());
        }
        run.outcome
    }
}

impl Run<'_> {
    fn write_all(&mut self, plan: &Plan) -> Result<()> {
        let mut offset = 0;
        while offset < plan.keys.end {
            let (change, next) = plan.keys.read(offset)?;
            self.push(change)?;
            offset = next;
        }
        self.flush()?;
        let pause = |time| self.writer.pause(time);
        backlog::wait(&self.scope.registry, self.cluster, plan.backlog, &pause)?;
        // The prompt may have been open for a long time.
        let now = View { history: self.cluster, revision: 0 };
        if let Some((_, conflict)) =
            address_conflicts(&self.scope.registry, now, &plan.candidates)?.first()
        {
            bail!("a Service can no longer return, because {}", readable::printable(conflict));
        }
        for stage in &plan.stages {
            self.pause(stage.pause)?;
            for family in &stage.families {
                if family.len() > 1 {
                    self.flush()?;
                }
                for index in family {
                    self.push(plan.objects.read(plan.candidates[*index].offset)?.0)?;
                }
            }
        }
        self.flush()
    }

    fn pause(&mut self, time: Duration) -> Result<()> {
        self.flush()?;
        if time.is_zero() { Ok(()) } else { self.writer.pause(time) }
    }

    /// Finds the objects that a controller has not accepted.
    fn check_objects(&mut self, plan: &Plan) -> Result<()> {
        if plan.candidates.is_empty() || self.outcome.has_rejections() {
            return Ok(());
        }
        self.writer.pause(WATCH_DELAY)?;
        for candidates in plan.candidates.chunks(BATCH_KEYS_MAX) {
            let keys: Vec<Bytes> =
                candidates.iter().map(|candidate| candidate.key.clone()).collect();
            for (candidate, pair) in candidates.iter().zip(self.read(&keys)?) {
                let object = pair.and_then(|pair| Object::parse(&pair.value));
                if object.is_none_or(|object| object.is_terminating) {
                    let summary = &mut self.outcome.summary;
                    add_line(
                        summary,
                        self.scope,
                        Fate::DeletedAgain,
                        &candidate.key,
                        Some(&candidate.object),
                        "",
                    );
                }
            }
        }
        Ok(())
    }

    fn push(&mut self, change: Change) -> Result<()> {
        let is_object = change.value.as_deref().is_none_or(|value| Object::parse(value).is_some());
        let place = self.scope.registry.place(&change.key).filter(|_| is_object);
        let type_name = place.map(|place| place.type_name());
        if self.batch.len() == BATCH_KEYS_MAX
            || self.batch_bytes + change.bytes() > BATCH_BYTES_MAX
            || type_name.as_ref().is_some_and(|name| self.batch_types.contains(name))
        {
            self.flush()?;
        }
        self.batch_bytes += change.bytes();
        self.batch_types.extend(type_name);
        self.batch.push(change);
        Ok(())
    }

    fn flush(&mut self) -> Result<()> {
        let batch = std::mem::take(&mut self.batch);
        self.batch_bytes = 0;
        self.batch_types.clear();
        self.done += batch.len() as u64;
        self.write(batch)?;
        self.writer.advance(self.done);
        Ok(())
    }

    fn write(&mut self, mut changes: Vec<Change>) -> Result<()> {
        while !changes.is_empty() {
            match self.writer.transact(&transaction(&changes))? {
                Answer::Executed { response, .. } if response.succeeded => {
                    let revision = response.header.map_or(0, |header| header.revision);
                    changes.drain(..).for_each(|change| self.record(&change, Some(revision)));
                }
                Answer::Executed { is_repeated, .. } => {
                    changes = self.without_changed(changes, is_repeated)?
                }
                Answer::Rejected(reason) if changes.len() == 1 => {
                    changes
                        .drain(..)
                        .for_each(|change| self.report(Fate::Rejected, &change, &reason));
                }
                Answer::Rejected(_) => {
                    let rest = changes.split_off(changes.len() / 2);
                    self.write(std::mem::replace(&mut changes, rest))?;
                }
            }
        }
        Ok(())
    }

    /// Returns the changes whose comparison holds.
    fn without_changed(&mut self, changes: Vec<Change>, is_repeated: bool) -> Result<Vec<Change>> {
        let keys: Vec<Bytes> = changes.iter().map(|change| change.key.clone()).collect();
        let mut rest = Vec::new();
        for (change, now) in changes.into_iter().zip(self.read(&keys)?) {
            let revision = now.as_ref().map(|pair| pair.mod_revision);
            let lease = now.as_ref().map_or(0, |pair| pair.lease);
            if revision.unwrap_or(0) == change.revision {
                rest.push(change);
            } else if now.map(|pair| pair.value) == change.value && lease == change.lease {
                self.record(&change, revision.filter(|_| is_repeated));
            } else {
                self.report(Fate::ChangedMeanwhile, &change, "");
            }
        }
        Ok(rest)
    }

    fn read(&self, keys: &[Bytes]) -> Result<Vec<Option<KeyValue>>> {
        let get = |key: &Bytes| {
            operation(Request::RequestRange(RangeRequest {
                key: key.clone(),
                ..RangeRequest::default()
            }))
        };
        let request =
            TxnRequest { success: keys.iter().map(get).collect(), ..TxnRequest::default() };
        let response = match self.writer.transact(&request)? {
            Answer::Executed { response, .. } => response,
            Answer::Rejected(reason) if keys.len() == 1 => bail!("cannot read a key: {reason}"),
            Answer::Rejected(_) => {
                let (first, second) = keys.split_at(keys.len() / 2);
                return Ok([self.read(first)?, self.read(second)?].concat());
            }
        };
        let pairs = response.responses.into_iter().filter_map(|answer| match answer.response? {
            Response::ResponseRange(range) => Some(range.kvs.into_iter().next()),
            _ => None,
        });
        let pairs: Vec<_> = pairs.collect();
        ensure!(
            pairs.len() == keys.len(),
            "a member has answered {} of {} reads",
            pairs.len(),
            keys.len()
        );
        Ok(pairs)
    }

    /// `revision` is that of the write, if this run has made it.
    fn record(&mut self, change: &Change, revision: Option<i64>) {
        let outcome = &mut self.outcome;
        outcome.restored += 1;
        let Some(revision) = revision else { return };
        outcome.revisions.push(revision);
        match self.returning.get(&change.key[..]).zip(self.scope.registry.place(&change.key)) {
            Some((true, place)) => {
                let group = (place.type_name(), place.namespace.map(str::to_owned));
                outcome.roots.entry(group).or_default().push(place.name.to_owned());
            }
            Some((false, _)) => {}
            None => outcome.has_other_writes = true,
        }
    }

    fn report(&mut self, fate: Fate, change: &Change, remark: &str) {
        let object = change.value.as_deref().and_then(Object::parse);
        let remark = readable::printable(remark);
        add_line(
            &mut self.outcome.summary,
            self.scope,
            fate,
            &change.key,
            object.as_ref(),
            &remark,
        );
    }
}

fn transaction(changes: &[Change]) -> TxnRequest {
    let compare = |change: &Change| Compare {
        key: change.key.clone(),
        target: CompareTarget::Mod.into(),
        result: CompareResult::Equal.into(),
        target_union: Some(TargetUnion::ModRevision(change.revision)),
        ..Compare::default()
    };
    let write = |change: &Change| {
        let Change { key, value, lease, .. } = change.clone();
        operation(match value {
            Some(value) => {
                Request::RequestPut(PutRequest { key, value, lease, ..PutRequest::default() })
            }
            None => Request::RequestDeleteRange(DeleteRangeRequest {
                key,
                ..DeleteRangeRequest::default()
            }),
        })
    };
    TxnRequest {
        compare: changes.iter().map(compare).collect(),
        success: changes.iter().map(write).collect(),
        failure: Vec::new(),
    }
}

fn operation(request: Request) -> RequestOp {
    RequestOp { request: Some(request) }
}

impl Outcome {
    /// Whether the cluster has not accepted or not kept a key.
    pub fn has_rejections(&self) -> bool {
        self.summary.count(Fate::Rejected) + self.summary.count(Fate::DeletedAgain) > 0
    }

    /// The revisions of other clients lie between those of this run. They can be part of the command
    /// that reverts it, unless they have written a key of the scope.
    ///
    /// # Errors
    /// The keys cannot be read; the command is then only longer.
    pub fn shorten_command(&mut self, scope: &Scope, cluster: &dyn History) -> Result<()> {
        let is_long = self.has_other_writes && self.revisions.ranges() > PRINTED_RANGES_MAX;
        let Some((first, last)) = self.revisions.bounds().filter(|_| is_long && !self.is_revert)
        else {
            return Ok(());
        };
        let now = View { history: cluster, revision: 0 };
        let mut foreign = BTreeSet::new();
        for range in scope.ranges(&[now])? {
            let mut cursor = now.cursor(&range);
            while let Some(pair) = cursor.next()? {
                let revisions = [pair.create_revision, pair.mod_revision].into_iter();
                foreign.extend(revisions.filter(|revision| {
                    (first..=last).contains(revision) && !self.revisions.contains(*revision)
                }));
            }
        }
        self.revisions.close_gaps(&foreign);
        Ok(())
    }

    /// The result, and how to undo it. `command` is this command with the flags that select the
    /// cluster and the keys.
    pub fn text(&self, command: &str) -> String {
        let verb = if self.is_revert { "changed" } else { "written" };
        let mut text = if self.restored == self.planned {
            format!("Done: {} {verb}.\n", keys(self.restored))
        } else {
            format!("{} of {} {verb}.\n", self.restored, keys(self.planned))
        };
        let _ = write!(text, "{}", self.summary);
        let Some((first, last)) = self.revisions.bounds() else { return text };
        text.push_str("\nTo undo this:\n");
        // Controllers update an object at once, and its finalizers should run. The context is left to
        // the user, whose current one may be that of another cluster with the same names.
        for ((type_name, namespace), names) in &self.roots {
            let mut words = vec!["delete".to_owned()];
            words.extend(namespace.iter().map(|name| format!("--namespace={name}")));
            words.extend([type_name].into_iter().chain(names).cloned());
            let _ = writeln!(
                text,
                "  kubectl --context=CONTEXT_OF_THESE_OBJECTS {}",
                readable::command_line(&words)
            );
        }
        if self.is_revert {
            if self.revisions.ranges() > 1 {
                text.push_str("  # This also takes back what other clients have written meanwhile; see its plan.\n");
            }
            let _ =
                writeln!(text, "  {command} --revision={} --until={last} --overwritten", first - 1);
        } else if self.has_other_writes || self.roots.is_empty() {
            let _ = writeln!(text, "  {command} --revert={}", self.revisions);
        }
        text
    }
}
