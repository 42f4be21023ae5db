//! A naive model of etcd's API: keys with revisions, transactions, compactions, leases, alarms,
//! users and roles. It shares no code with the product.
//!
//! The model executes the requests of the committed log in their order, and keeps every state. The
//! log thus supplies the serial order for which a checker of histories would have to search.
//!
//! ```text
//!   position   0 ──step──▶ 1 ──step──▶ 2 ── …      a step: one request, its caller and its reply
//!   revision   1           2           2           a revision: the pairs, and the events before them
//! ```

mod entries;
mod kv;
mod users;

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use api::Error;
use api::etcdserverpb as pb;
use api::etcdserverpb::alarm_request::AlarmAction;
use api::mvccpb::{Event, KeyValue};
use bytes::Bytes;
use raftpb::Entry;

use self::kv::Transaction;
pub(crate) use self::users::Caller;
use self::users::Users;
use crate::calls::{Reply, Request, Response};

/// The live keys at one revision.
pub(crate) type Pairs = BTreeMap<Bytes, Rc<KeyValue>>;

#[derive(Debug)]
pub(crate) struct Model {
    /// By position.
    states: Vec<State>,
    /// Each leads from the state with its own index to the next one.
    steps: Vec<Step>,
    /// By number; a new store has revision 1.
    revisions: Vec<Revision>,
}

/// Everything on which a reply depends.
#[derive(Debug, Clone)]
pub(crate) struct State {
    pub revision: i64,
    /// -1 before the first compaction.
    pub compacted: i64,
    pub users: Rc<Users>,
    pub leases: Rc<BTreeSet<i64>>,
    /// As type and member.
    alarms: BTreeSet<(i32, u64)>,
}

/// A request of the committed log.
#[derive(Debug)]
pub(crate) struct Step {
    /// Of its entry.
    pub index: u64,
    pub request: Request,
    pub caller: Caller,
    pub reply: Reply,
}

#[derive(Debug, Default)]
pub(crate) struct Revision {
    pub pairs: Pairs,
    /// The changes that have led to it, with their previous pairs.
    pub events: Vec<Event>,
}

impl Default for Model {
    fn default() -> Model {
        let first = State {
            revision: 1,
            compacted: -1,
            users: Rc::default(),
            leases: Rc::default(),
            alarms: BTreeSet::new(),
        };
        Model {
            states: vec![first],
            steps: Vec::new(),
            revisions: vec![Revision::default(), Revision::default()],
        }
    }
}

impl Model {
    /// Executes the next committed entry. Returns its step, unless it has no request of the API.
    pub(crate) fn apply(&mut self, entry: &Entry) -> Option<&Step> {
        let (request, caller) = entries::request_of(entry)?;
        let mut state = self.latest().clone();
        let reply = self.execute(&mut state, &caller, &request);
        state.revision = self.revisions.len() as i64 - 1;
        self.states.push(state);
        self.steps.push(Step { index: entry.index, request, caller, reply });
        self.steps.last()
    }

    /// The reply to a request that only reads keys, in any state.
    pub(crate) fn read(&self, state: &State, caller: &Caller, request: &Request) -> Reply {
        let Request::Kv(op) = request else {
            unreachable!("{request} reads no keys");
        };
        self.permit(state, caller, request)?;
        let response = Transaction::new(self, state).run(op)?;
        Ok(Response::Kv(state.revision, response))
    }

    /// Checks only the permission for a request.
    pub(crate) fn permit(
        &self,
        state: &State,
        caller: &Caller,
        request: &Request,
    ) -> Result<(), Error> {
        state.users.permit(caller, request, &self.at(state.revision).pairs)
    }

    /// The number of steps so far.
    pub(crate) fn position(&self) -> usize {
        self.steps.len()
    }

    /// The state after `position` steps.
    pub(crate) fn state(&self, position: usize) -> &State {
        &self.states[position]
    }

    /// The state after the entry with this index.
    pub(crate) fn state_at_entry(&self, index: u64) -> &State {
        self.state(self.steps.partition_point(|step| step.index <= index))
    }

    /// The step that has led to `position`.
    pub(crate) fn step(&self, position: usize) -> &Step {
        &self.steps[position - 1]
    }

    /// The state after the last step.
    pub(crate) fn latest(&self) -> &State {
        self.state(self.position())
    }

    /// A revision up to that of the latest state, also a compacted one.
    pub(crate) fn at(&self, revision: i64) -> &Revision {
        &self.revisions[revision as usize]
    }

    /// Changes `state` only if the request succeeds.
    fn execute(&mut self, state: &mut State, caller: &Caller, request: &Request) -> Reply {
        let no_space = i32::from(pb::AlarmType::Nospace);
        if kv::needs_space(request) && state.alarms.iter().any(|(alarm, _)| *alarm == no_space) {
            return Err(Error::NoSpace);
        }
        self.permit(state, caller, request)?;
        match request {
            Request::Kv(op) => {
                let mut transaction = Transaction::new(self, state);
                let response = transaction.run(op)?;
                self.revisions.extend(transaction.end());
                return Ok(Response::Kv(self.revisions.len() as i64 - 1, response));
            }
            Request::Compact(revision) if *revision <= state.compacted => {
                return Err(Error::Compacted);
            }
            Request::Compact(revision) if *revision > state.revision => {
                return Err(Error::FutureRevision);
            }
            Request::Compact(revision) => state.compacted = *revision,
            Request::LeaseGrant { id, ttl } => {
                let is_new = Rc::make_mut(&mut state.leases).insert(*id);
                return if is_new { Ok(Response::Ttl(*ttl)) } else { Err(Error::LeaseExists) };
            }
            Request::LeaseRevoke(id) => {
                if !Rc::make_mut(&mut state.leases).remove(id) {
                    return Err(Error::LeaseNotFound);
                }
                let mut transaction = Transaction::new(self, state);
                transaction.delete_where(|kv| kv.lease == *id);
                self.revisions.extend(transaction.end());
            }
            Request::Alarm(request) => return Ok(Response::Alarms(state.alarm(request))),
            Request::Auth(change) => {
                Rc::make_mut(&mut state.users).change(change, self.position() + 1)?;
            }
            Request::LeaseKeepAlive(_)
            | Request::Lock(_)
            | Request::Defragment
            | Request::Authenticate(_) => {
                unreachable!("{request} is no step")
            }
        }
        Ok(Response::Done)
    }
}

impl State {
    fn alarm(&mut self, request: &pb::AlarmRequest) -> Vec<pb::AlarmMember> {
        let named = (request.alarm, request.member_id);
        let listed = match request.action() {
            AlarmAction::Get => Vec::from_iter(self.alarms.iter().copied()),
            AlarmAction::Activate => {
                self.alarms.insert(named);
                vec![named]
            }
            AlarmAction::Deactivate => Vec::from_iter(self.alarms.take(&named)),
        };
        listed.into_iter().map(|(alarm, member_id)| pb::AlarmMember { member_id, alarm }).collect()
    }
}
