//! Computes the figures of a run from its record.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::diagnosis::Diagnosis;
use crate::record::{Call, Record, Session, Watch};

/// Calls count if they start this many seconds after the beginning of the fault, or later.
pub(crate) const GRACE_S: f64 = 5.0;

/// The deadline of a call. One that starts less than this before the end of the fault does not count,
/// because that end could save it.
const CALL_TIMEOUT_S: f64 = 5.0;

/// The error with which a member promises that it has not executed a write.
const NOT_EXECUTED: &str = "there is no connection available";

#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Figures {
    /// The calls that count, and their errors.
    pub(crate) calls: usize,
    pub(crate) errors: BTreeMap<String, usize>,
    /// The longest time from the first proof of a write, its response or an event, to an event of it.
    pub(crate) watch_delay_s: f64,
    pub(crate) sessions: Vec<Session>,
    pub(crate) diagnosis: Diagnosis,
    pub(crate) wrong: Wrong,
    /// During the fault.
    pub(crate) leader_changes: usize,
    /// For each member, how often it ended its watches during the fault.
    pub(crate) stream_ends: Vec<usize>,
    /// The time from the end of the fault until all members serve; `None` if one does not.
    pub(crate) return_s: Option<f64>,
    pub(crate) restarts: usize,
    pub(crate) has_removed_member: bool,
    /// The longest time in which the client began no call, which only a busy machine makes long.
    pub(crate) client_pause_s: f64,
}

/// Violations of the guarantees, during the whole run.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Wrong {
    /// Acknowledged writes that a member does not have with their revision.
    pub(crate) lost: usize,
    /// Writes that were executed twice, or although their error denies it.
    pub(crate) duplicated: usize,
    /// Events that a watch has missed, repeated or received out of order.
    pub(crate) events: usize,
    pub(crate) stale_reads: usize,
}

impl Figures {
    pub(crate) fn new(record: &Record, diagnosis: Diagnosis, restarts: usize) -> Figures {
        let counted = record.began + GRACE_S..record.ended - CALL_TIMEOUT_S;
        let calls = || record.calls.iter().filter(|call| counted.contains(&call.start));
        let mut errors = BTreeMap::new();
        for error in calls().filter_map(|call| call.error.clone()) {
            *errors.entry(error).or_default() += 1;
        }
        let is_in_fault = |at: &&f64| (record.began..record.ended).contains(*at);
        let stream_ends = record.members.iter().map(|member| &member.stream_ends);
        let mut members = record.members.iter().filter(|member| !member.is_removed);
        let last_return = members.try_fold(record.ended, |last, member| {
            member.keys.as_ref().and(member.returned).map(|at| at.max(last))
        });
        Figures {
            calls: calls().count(),
            errors,
            watch_delay_s: watch_delay_s(record),
            sessions: record.sessions.clone(),
            diagnosis,
            wrong: Wrong::new(record),
            leader_changes: record.terms.values().filter(is_in_fault).count(),
            stream_ends: stream_ends.map(|ends| ends.iter().filter(is_in_fault).count()).collect(),
            return_s: last_return.map(|at| at - record.ended),
            restarts,
            has_removed_member: record.members.iter().any(|member| member.is_removed),
            client_pause_s: client_pause_s(record),
        }
    }

    pub(crate) fn failed_calls(&self) -> usize {
        self.errors.values().sum()
    }

    /// Of the sessions at these members: how many have ended or were revoked, and how many there are.
    pub(crate) fn sessions_lost(&self, is_chosen: impl Fn(usize) -> bool) -> (usize, usize) {
        let chosen = || self.sessions.iter().filter(|session| is_chosen(session.member));
        let lost = chosen().filter(|session| session.has_ended || session.is_revoked);
        (lost.count(), chosen().count())
    }
}

impl Wrong {
    fn new(record: &Record) -> Wrong {
        let stores = || record.members.iter().filter_map(|member| member.keys.as_ref());
        let mut wrong = Wrong::default();
        for call in &record.calls {
            let Some(key) = &call.key else {
                wrong.stale_reads +=
                    usize::from(call.error.is_none() && call.revision < call.known);
                continue;
            };
            let copies = || stores().map(|keys| keys.get(key));
            let is_kept =
                copies().all(|copy| copy.is_some_and(|copy| copy.revision == call.revision));
            wrong.lost += usize::from(call.error.is_none() && !is_kept);
            let is_denied = call.error.as_ref().is_some_and(|error| error.contains(NOT_EXECUTED));
            let allowed = i64::from(!is_denied);
            wrong.duplicated += usize::from(copies().flatten().any(|copy| copy.version > allowed));
        }
        let written = stores().flat_map(BTreeMap::values).map(|key| key.revision).collect();
        wrong.events = record.watches.iter().map(|watch| wrong_events(watch, &written)).sum();
        wrong
    }

    pub(crate) fn total(&self) -> usize {
        self.lost + self.duplicated + self.events + self.stale_reads
    }
}

fn wrong_events(watch: &Watch, written: &BTreeSet<i64>) -> usize {
    let received: BTreeSet<i64> = watch.events.iter().map(|event| event.revision).collect();
    let disorder = watch.events.windows(2).filter(|pair| pair[0].revision >= pair[1].revision);
    written.difference(&received).count() + disorder.count()
}

fn client_pause_s(record: &Record) -> f64 {
    let starts = record.calls.iter().map(|call| call.start);
    let mut starts: Vec<f64> = starts.filter(|start| *start < record.ended).collect();
    starts.sort_by(f64::total_cmp);
    starts.windows(2).map(|pair| pair[1] - pair[0]).fold(0.0, f64::max)
}

/// The time before the first proof belongs to the write, and shows in its result.
fn watch_delay_s(record: &Record) -> f64 {
    let events = || record.watches.iter().flat_map(|watch| &watch.events);
    let is_acknowledged = |call: &&Call| call.key.is_some() && call.error.is_none();
    let responses =
        record.calls.iter().filter(is_acknowledged).map(|call| (call.revision, call.end));
    let mut proven = BTreeMap::<i64, f64>::new();
    for (revision, at) in responses.chain(events().map(|event| (event.revision, event.at))) {
        proven.entry(revision).and_modify(|first| *first = first.min(at)).or_insert(at);
    }
    events().map(|event| event.at - proven[&event.revision]).fold(0.0, f64::max)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::{Event, Key, Outcome};

    /// A fault from second 10 to 40, and the writes `a` and `b` that both members and a watch have.
    fn faultless() -> Record {
        let writes = [("a", 2), ("b", 3)];
        let call = |(key, revision): (&str, i64)| Call {
            key: Some(key.to_owned()),
            start: 20.0,
            end: 21.0,
            revision,
            ..Call::default()
        };
        let keys = || writes.map(|(key, revision)| (key.to_owned(), Key { revision, version: 1 }));
        let member =
            |at| Outcome { returned: Some(at), keys: Some(keys().into()), ..Outcome::default() };
        Record {
            began: 10.0,
            ended: 40.0,
            calls: writes.map(call).into(),
            watches: vec![Watch {
                events: writes.map(|(_, revision)| Event { revision, at: 21.5 }).into(),
            }],
            members: vec![member(43.0), member(41.0)],
            ..Record::default()
        }
    }

    fn figures(change: impl FnOnce(&mut Record)) -> Figures {
        let mut record = faultless();
        change(&mut record);
        Figures::new(&record, Diagnosis::default(), 0)
    }

    fn keys(record: &mut Record) -> &mut BTreeMap<String, Key> {
        record.members[1].keys.as_mut().unwrap()
    }

    #[test]
    fn each_violation_is_counted() {
        let wrong = |change: fn(&mut Record)| {
            let Wrong { lost, duplicated, events, stale_reads } = figures(change).wrong;
            [lost, duplicated, events, stale_reads]
        };
        assert_eq!(wrong(|_| {}), [0, 0, 0, 0]);
        assert_eq!(wrong(|record| keys(record).retain(|key, _| key != "a")), [1, 0, 0, 0]);
        assert_eq!(wrong(|record| keys(record).get_mut("a").unwrap().version = 2), [0, 1, 0, 0]);
        assert_eq!(wrong(|record| record.calls[0].error = Some("timeout".into())), [0, 0, 0, 0]);
        assert_eq!(wrong(|record| record.calls[0].error = Some(NOT_EXECUTED.into())), [0, 1, 0, 0]);
        assert_eq!(wrong(|record| record.watches[0].events.truncate(1)), [0, 0, 1, 0]);
        assert_eq!(wrong(|record| record.watches[0].events.reverse()), [0, 0, 1, 0]);
        let stale: fn(&mut Record) =
            |record| record.calls.push(Call { revision: 2, known: 3, ..Call::default() });
        assert_eq!(wrong(stale), [0, 0, 0, 1]);
    }

    #[test]
    fn calls_count_by_their_start() {
        let failed = |start| Call { start, error: Some("timeout".into()), ..Call::default() };
        let figures = figures(|record| record.calls.extend([14.9, 15.0, 34.9, 35.0].map(failed)));
        assert_eq!((figures.failed_calls(), figures.calls), (2, 4));
    }

    #[test]
    fn the_latest_event_and_the_last_member_decide() {
        assert_eq!(figures(|record| record.watches[0].events[1].at = 40.0).watch_delay_s, 19.0);
        assert_eq!(figures(|_| {}).return_s, Some(3.0));
        assert_eq!(figures(|record| record.members[1].keys = None).return_s, None);
    }
}
