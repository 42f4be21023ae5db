//! The alarm with which a mirror stops the writes of its source.
//!
//! It is the only change that a mirror makes in the source, and it may stay only together with a
//! complete directory. The mirror's thread and the handler of signals both clear it, so one lock
//! orders the request that raises it, the completion of the directory, and the exit.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use anyhow::{Context as _, Result, ensure};
use api::etcdserverpb::alarm_request::AlarmAction;
use api::etcdserverpb::{AlarmMember, AlarmType};
use replica::member::{self, Endpoints, Member};

use super::output::note;
use super::source;

/// The member ID in the alarm: "mirror" in ASCII. No member has it, so a mirror never clears the alarm
/// of a member, and a later run recognizes the alarm of an earlier one.
const MIRROR_ID: u64 = 0x6d69_7272_6f72;

/// Attempts to clear the alarm before an exit; each tries all endpoints. Then the user has to.
const CLEAR_ATTEMPTS_MAX: usize = 3;

pub(super) struct Alarm {
    /// `None` if the user stops the clients.
    kind: Option<AlarmType>,
    state: Mutex<State>,
}

#[derive(Clone, Copy)]
enum State {
    Absent,
    /// Also if the request has failed, because the source may have applied it.
    Raised(Instant),
    /// The directory is complete.
    Switched,
}

impl Alarm {
    pub(super) fn new(kind: Option<AlarmType>) -> Alarm {
        Alarm { kind, state: Mutex::new(State::Absent) }
    }

    pub(super) fn is_used(&self) -> bool {
        self.kind.is_some()
    }

    /// Raises the alarm, unless the source has one that stops as much. That one is not the mirror's
    /// to clear, and in etcd 3.5 a second alarm would replace its effect.
    pub(super) fn raise(&self, member: &Member) -> Result<()> {
        let Some(kind) = self.kind else {
            return Ok(());
        };
        if let Some(existing) = source::alarms(member)?.iter().find(|alarm| covers(alarm, kind)) {
            note(format_args!("{}; the mirror raises no other", describe(existing)));
            return Ok(());
        }
        let rest = if kind == AlarmType::Corrupt {
            "it also rejects deletions, and no lease expires"
        } else {
            "deletions and the expiry of leases continue, because of --stop-writes"
        };
        note(format_args!(
            "the source rejects puts from now on, until `etcdctl alarm disarm`; {rest}"
        ));
        let mut state = self.state();
        *state = State::Raised(Instant::now());
        source::set_alarm(member, MIRROR_ID, kind, AlarmAction::Activate)
    }

    /// Fails if another client has cleared the alarm, as some programs do by themselves.
    pub(super) fn confirm(&self, member: &Member) -> Result<()> {
        let Some(kind) = self.kind else {
            return Ok(());
        };
        ensure!(
            source::alarms(member)?.iter().any(|alarm| covers(alarm, kind)),
            "another client has cleared the alarm during the switch; stop what runs `alarm disarm`"
        );
        Ok(())
    }

    /// Clears the alarm if this run has raised it.
    pub(super) fn clear(&self, member: &Member) -> Result<()> {
        let was_raised = self.deactivate(&mut self.state(), || Ok(member.clone()))?;
        if was_raised {
            note(format_args!("{CLEARED}"));
        }
        Ok(())
    }

    /// Completes the directory, and keeps the alarm if that succeeds. Returns when it was raised.
    pub(super) fn keep_after(
        &self,
        finish: impl FnOnce() -> Result<()>,
    ) -> Result<Option<Instant>> {
        let mut state = self.state();
        finish()?;
        match std::mem::replace(&mut *state, State::Switched) {
            State::Raised(at) => Ok(Some(at)),
            State::Absent | State::Switched => Ok(None),
        }
    }

    /// Clears the alarm through a new connection, and calls `end` while nothing can raise it again.
    /// Does neither after the switch.
    pub(super) fn abandon(&self, source: &member::Flags, end: impl FnOnce()) {
        let mut state = self.state();
        if matches!(*state, State::Switched) {
            return;
        }
        let mut endpoints = Endpoints::new(source);
        let mut attempt = || self.deactivate(&mut state, || endpoints.connect());
        let mut result = attempt();
        for _ in 1..CLEAR_ATTEMPTS_MAX {
            result = result.or_else(|_| attempt());
        }
        match result.context("the source may still reject writes") {
            Ok(true) => note(format_args!("{CLEARED}")),
            Ok(false) => {}
            Err(error) => note(format_args!("{error:#}; run `etcdctl alarm disarm`")),
        }
        end();
    }

    fn deactivate(
        &self,
        state: &mut State,
        connect: impl FnOnce() -> Result<Member>,
    ) -> Result<bool> {
        let (State::Raised(_), Some(kind)) = (*state, self.kind) else {
            return Ok(false);
        };
        source::set_alarm(&connect()?, MIRROR_ID, kind, AlarmAction::Deactivate)?;
        *state = State::Absent;
        Ok(true)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

const CLEARED: &str = "the source accepts puts again";

/// Reports the alarms that the source has before the mirror has changed anything.
pub(super) fn report_existing(member: &Member) -> Result<()> {
    for alarm in source::alarms(member)? {
        let remedy = match alarm.alarm() {
            _ if alarm.member_id == MIRROR_ID => {
                "unless its new cluster is in use, run `etcdctl alarm disarm`"
            }
            AlarmType::Corrupt => {
                "a member may have wrong data; compare them with `etcdctl endpoint hashkv --cluster`"
            }
            _ => "to end that, free space in it, and run `etcdctl alarm disarm`",
        };
        note(format_args!(
            "warning: {}, so it rejects writes, and etcd before 3.5.36 may check no permissions; {remedy}",
            describe(&alarm)
        ));
    }
    Ok(())
}

fn describe(alarm: &AlarmMember) -> String {
    let origin = match alarm.member_id {
        MIRROR_ID => "an earlier mirror".to_owned(),
        id => format!("member {id:x}"),
    };
    format!("the source already has the alarm {} of {origin}", alarm.alarm().as_str_name())
}

/// Whether an alarm stops all writes that one of this kind does.
fn covers(alarm: &AlarmMember, kind: AlarmType) -> bool {
    alarm.alarm() == kind || alarm.alarm() == AlarmType::Corrupt
}
