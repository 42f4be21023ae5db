//! Generated traffic on a cluster of Quorate and etcd: users, outdated tokens, leases with the keys
//! of several users, nested transactions, compactions and alarms.
//!
//! Each request goes to a random member, unless `docs/reference/known-differences.md` lists it for a release
//! in the cluster and the check accepts that release. Such a request goes to Quorate, which must
//! keep the members equal before the proposal.

use std::collections::BTreeSet;
use std::ops::Range;

use ::fuzz::{Rng as _, SeededRng, pick};
use api::etcdserverpb as pb;
use pb::alarm_request::AlarmAction;
use pb::request_op::Request as Op;

use super::{Mixed, QUORATE};
use crate::model::{Caller, Request, Traffic};

/// Requests between two comparisons. Two alarms begin in each period, and end after a tenth of it.
const PERIOD: usize = 100;

/// The releases that apply all requests like Quorate during an alarm.
const EQUAL_IN_ALARMS: [&str; 3] = ["etcd-3.5.37", "etcd-last-release", "etcd"];

/// Runs one cluster for each seed, with a member of Quorate and one of each release.
pub(in crate::migration) fn run(
    releases: &[&str],
    has_auth: bool,
    seeds: Range<u64>,
    steps: usize,
) {
    let programs = [&[QUORATE], releases].concat();
    for seed in testplatform::seeds(seeds) {
        let Some(mixed) = Mixed::start(&programs, has_auth, &[]) else {
            return;
        };
        let mut run = Run {
            outdated: mixed.clients[0].tokens.clone(),
            mixed,
            programs: &programs,
            rng: SeededRng::new(seed),
            traffic: Traffic::new(seed, has_auth),
            alarm: None,
            results: BTreeSet::new(),
        };
        for number in 1..=steps {
            run.step(number);
            if number % PERIOD == 0 {
                let context = format!("seed {seed}, step {number}");
                run.mixed.verify("equal", &context);
                let roles: BTreeSet<String> = run.mixed.roles().into_iter().collect();
                assert_eq!(roles.len(), 1, "{context}: {roles:#?}");
            }
        }
        let of_auth = ["permission denied", "revision of auth store is old"];
        let expected = ["success", "database space exceeded", "corrupt cluster"].into_iter();
        for part in expected.chain(of_auth.into_iter().filter(|_| has_auth)) {
            let was_met = run.results.iter().any(|result| result.contains(part));
            assert!(was_met, "seed {seed}: no {part:?} in {:#?}", run.results);
        }
    }
}

struct Run<'a> {
    mixed: Mixed,
    programs: &'a [&'a str],
    rng: SeededRng,
    traffic: Traffic,
    /// The tokens from before the last change of a role.
    outdated: Vec<String>,
    alarm: Option<pb::AlarmType>,
    /// The texts of all errors so far.
    results: BTreeSet<String>,
}

impl Run<'_> {
    fn step(&mut self, number: usize) {
        match number % PERIOD {
            30 => self.change_alarm(Some(pb::AlarmType::Nospace)),
            70 => self.change_alarm(Some(pb::AlarmType::Corrupt)),
            50 | 75 => self.change_alarm(None),
            _ => {}
        }
        let (caller, request) = self.traffic.request();
        let members: Vec<usize> = (0..self.programs.len())
            .filter(|member| self.may_receive(*member, caller, &request))
            .collect();
        let client = &mut self.mixed.clients[*pick(&mut self.rng, &members)];
        let current = client.tokens.clone();
        if self.rng.one_in(6) {
            client.tokens.clone_from(&self.outdated);
        }
        let answer = client.call(caller, &request);
        client.tokens.clone_from(&current);
        match answer {
            Ok(answer) => {
                self.results.insert("success".to_owned());
                self.traffic.record(&request, &answer);
                if self.mixed.has_auth
                    && matches!(request, Request::Grant(..) | Request::Revoke(..))
                {
                    self.outdated = current;
                    self.mixed.clients[0].log_in();
                    self.mixed.share_tokens();
                }
            }
            Err(text) => _ = self.results.insert(text),
        }
    }

    fn change_alarm(&mut self, alarm: Option<pb::AlarmType>) {
        if let Some(active) = std::mem::replace(&mut self.alarm, alarm) {
            self.mixed.alarm(AlarmAction::Deactivate, active);
        }
        if let Some(alarm) = alarm {
            self.mixed.alarm(AlarmAction::Activate, alarm);
        }
    }

    fn may_receive(&self, member: usize, caller: Caller, request: &Request) -> bool {
        let releases = &self.programs[1..];
        let differs_in_alarm = releases.iter().any(|release| !EQUAL_IN_ALARMS.contains(release));
        let removes_ranges = releases.iter().any(|release| *release != "etcd");
        let may_lack_permission = self.mixed.has_auth && caller != Caller::Root;
        let may_fail = |op: &pb::RequestOp| match &op.request {
            Some(Op::RequestRange(range)) => range.revision != 0 || may_lack_permission,
            _ => false,
        };
        let has_failing_range = match request {
            Request::Txn(txn) => txn.success.iter().chain(&txn.failure).any(may_fail),
            _ => false,
        };
        let is_listed =
            (self.alarm.is_some() && differs_in_alarm) || (has_failing_range && removes_ranges);
        member == 0 || !is_listed
    }
}
