//! The workload of space: fills the database with large values, and defragments members. After the
//! alarm NOSPACE it does what the manual says: delete, compact, defragment, disarm.

use std::collections::VecDeque;

use api::etcdserverpb as pb;
use api::etcdserverpb::alarm_request::AlarmAction;
use platform::Rng;
use raftpb::MemberId;

use super::{Context, Workload, requests};
use crate::calls::{REQUEST_BYTES_MAX, Reply, Request, Response};
use crate::violation::Checked;
use crate::{FAULTS_TO_US, MILLISECOND_US};

/// Longest time between two lists of the alarms, and the wait for a compaction.
const PAUSE_US: u64 = 600 * MILLISECOND_US;

const KEYS: u64 = 100;

#[derive(Default)]
pub(super) struct Space {
    plan: VecDeque<Step>,
    last: Option<Step>,
}

#[derive(Clone, Copy)]
enum Step {
    ListAlarms,
    Fill,
    Delete,
    Compact,
    /// Without an ID, any voter.
    Defragment(Option<MemberId>),
    Disarm(MemberId),
}

impl Workload for Space {
    fn next(&mut self, context: &mut Context<'_>) -> Option<Request> {
        let step = self.plan.pop_front().unwrap_or(Step::ListAlarms);
        self.last = Some(step);
        Some(match step {
            Step::ListAlarms => Request::Alarm(pb::AlarmRequest::default()),
            Step::Fill => {
                let key = format!("large/{}", context.rng.below(KEYS));
                // The rest is for the key and for what the quota adds.
                let padding = context.rng.below(REQUEST_BYTES_MAX - 1024);
                Request::Kv(requests::put(key.into(), requests::value(context, padding), 0))
            }
            Step::Delete => Request::Kv(requests::delete("large/".into(), "large0".into(), false)),
            Step::Compact => Request::Compact(context.recent_revision(0)),
            Step::Defragment(_) => Request::Defragment,
            Step::Disarm(member) => Request::Alarm(pb::AlarmRequest {
                action: AlarmAction::Deactivate.into(),
                member_id: member.0,
                alarm: pb::AlarmType::Nospace.into(),
            }),
        })
    }

    fn on_reply(&mut self, reply: &Reply, context: &mut Context<'_>) -> Checked<u64> {
        match (self.last, reply) {
            (Some(Step::ListAlarms), Ok(Response::Alarms(alarms))) => {
                self.plan(alarms, context);
                let pause_us = if self.plan.is_empty() { context.think_us() } else { 0 };
                return Ok(pause_us + context.rng.below(PAUSE_US));
            }
            (Some(Step::Compact), _) => return Ok(PAUSE_US),
            (Some(Step::Disarm(_)), Ok(_)) => context.counters.reach("alarm disarmed"),
            _ => {}
        }
        Ok(context.rng.below(PAUSE_US / 4))
    }

    fn member(&self) -> Option<MemberId> {
        match self.last? {
            Step::Defragment(member) => member,
            _ => None,
        }
    }
}

impl Space {
    /// A client whose first calls write this many large values, and then delete them at once.
    pub(super) fn filling(values: usize) -> Space {
        let plan = std::iter::repeat_n(Step::Fill, values).chain([Step::Delete]);
        Space { plan: plan.collect(), last: None }
    }

    fn plan(&mut self, alarms: &[pb::AlarmMember], context: &mut Context<'_>) {
        let members = alarms.iter().map(|alarm| MemberId(alarm.member_id));
        if !alarms.is_empty() {
            self.plan.extend([Step::Delete, Step::Compact]);
            self.plan.extend(members.clone().map(|member| Step::Defragment(Some(member))));
            self.plan.extend(members.map(Step::Disarm));
        } else if (context.settings.calm_until_us()..FAULTS_TO_US).contains(&context.now_us) {
            match context.rng.below(20) {
                0 | 1 => self.plan.push_back(Step::Delete),
                2..4 => self.plan.push_back(Step::Defragment(None)),
                4 => self.plan.extend([Step::Fill; 3]),
                5..8 if context.settings.quota_bytes.is_some() => self.plan.extend([Step::Fill; 6]),
                // The deletion is larger than one message of a watch may be.
                8 if context.settings.quota_bytes.is_none() && context.rng.one_in(8) => {
                    self.plan.extend([Step::Fill; 70]);
                    self.plan.push_back(Step::Delete);
                }
                _ => {}
            }
        }
    }
}
