//! Computes the figures of a run from its record.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::diagnosis::Diagnosis;
use crate::losses::Losses;
use crate::record::{Call, Hold, Record, Session, Watch};
use crate::ways::Way;

/// Calls count if they start this many seconds after the beginning of the fault, or later.
pub(crate) const GRACE_S: f64 = 5.0;

/// The error with which a member promises that it has not executed a write.
const NOT_EXECUTED: &str = "there is no connection available";

/// Unless a field names another way, calls, watches and sessions are those of the client with all endpoints.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Figures {
    pub(crate) losses: BTreeMap<Way, Losses>,
    pub(crate) one_endpoint: OneEndpoint,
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
    pub(crate) has_compacted: bool,
    pub(crate) abandoned_lease_s: Option<f64>,
}

/// Of the calls that the client with one endpoint began during the fault, and of its watches.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct OneEndpoint {
    pub(crate) failed_calls: usize,
    /// Those from [`GRACE_S`] on.
    pub(crate) failed_calls_after_grace: usize,
    /// The median duration of the writes or that of the reads, whichever is longer.
    pub(crate) median_s: f64,
    pub(crate) watch_delay_s: f64,
}

/// Violations of the guarantees for any client, during the whole run.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Wrong {
    /// Acknowledged writes that a member does not have with their revision.
    pub(crate) lost: usize,
    /// Writes that were executed twice, or although their error denies it.
    pub(crate) duplicated: usize,
    /// Events that a watch has missed, repeated or received out of order, without an error.
    pub(crate) events: usize,
    pub(crate) stale_reads: usize,
    /// Pairs of clients that held one lock at the same time.
    pub(crate) shared_locks: usize,
}

impl Figures {
    pub(crate) fn new(record: &Record, diagnosis: Diagnosis, restarts: usize) -> Figures {
        // The end of the fault could save a later call.
        let counted = record.began + GRACE_S..record.ended - Way::All.call_timeout_s();
        let calls = || calls_of(record, Way::All).filter(|call| counted.contains(&call.start));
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
            losses: BTreeMap::new(),
            one_endpoint: OneEndpoint::new(record),
            calls: calls().count(),
            errors,
            watch_delay_s: watch_delay_s(record, Way::All),
            sessions: record
                .sessions
                .iter()
                .filter(|session| session.way == Way::All)
                .cloned()
                .collect(),
            diagnosis,
            wrong: Wrong::new(record),
            leader_changes: record.terms.values().filter(is_in_fault).count(),
            stream_ends: stream_ends.map(|ends| ends.iter().filter(is_in_fault).count()).collect(),
            return_s: last_return.map(|at| at - record.ended),
            restarts,
            has_removed_member: record.members.iter().any(|member| member.is_removed),
            client_pause_s: client_pause_s(record),
            has_compacted: record.has_compacted,
            abandoned_lease_s: record.abandoned_lease_s,
        }
    }

    pub(crate) fn failed_calls(&self) -> usize {
        self.errors.values().sum()
    }

    /// Of the sessions at these members: how many have ended or were revoked, and how many there are.
    pub(crate) fn sessions_lost(&self, is_chosen: impl Fn(usize) -> bool) -> (usize, usize) {
        let chosen = || self.sessions.iter().filter(|session| is_chosen(session.member));
        let lost = chosen().filter(|session| session.is_lost());
        (lost.count(), chosen().count())
    }
}

impl OneEndpoint {
    fn new(record: &Record) -> OneEndpoint {
        let calls = |from_s: f64| {
            let counted = record.began + from_s..record.ended;
            calls_of(record, Way::One).filter(move |call| counted.contains(&call.start))
        };
        let failed = |from_s| calls(from_s).filter(|call| call.error.is_some()).count();
        let median_s = |is_write: bool| {
            let chosen = calls(0.0).filter(|call| call.key.is_some() == is_write);
            let mut durations: Vec<f64> = chosen.map(|call| call.end - call.start).collect();
            durations.sort_by(f64::total_cmp);
            durations.get(durations.len() / 2).copied().unwrap_or_default()
        };
        OneEndpoint {
            failed_calls: failed(0.0),
            failed_calls_after_grace: failed(GRACE_S),
            median_s: median_s(true).max(median_s(false)),
            watch_delay_s: watch_delay_s(record, Way::One),
        }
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
        wrong.shared_locks = shared_locks(&record.holds);
        wrong
    }

    pub(crate) fn counts(&self) -> [usize; 5] {
        [self.lost, self.duplicated, self.events, self.stale_reads, self.shared_locks]
    }
}

fn calls_of(record: &Record, way: Way) -> impl Iterator<Item = &Call> {
    record.calls.iter().filter(move |call| call.way == way)
}

fn shared_locks(holds: &[Hold]) -> usize {
    let pairs = holds
        .iter()
        .enumerate()
        .flat_map(|(index, first)| holds[index + 1..].iter().map(move |second| (first, second)));
    let overlap = |(first, second): &(&Hold, &Hold)| {
        first.lock == second.lock && first.start < second.end && second.start < first.end
    };
    pairs.filter(overlap).count()
}

fn wrong_events(watch: &Watch, written: &BTreeSet<i64>) -> usize {
    let received: BTreeSet<i64> = watch.events.iter().map(|event| event.revision).collect();
    let is_reported = |revision: &i64| {
        watch.compacted.iter().any(|&(first, end)| (first..end).contains(revision))
    };
    let disorder = watch.events.windows(2).filter(|pair| pair[0].revision >= pair[1].revision);
    written.difference(&received).filter(|revision| !is_reported(revision)).count()
        + disorder.count()
}

fn client_pause_s(record: &Record) -> f64 {
    let starts = calls_of(record, Way::All).map(|call| call.start);
    let mut starts: Vec<f64> = starts.filter(|start| *start < record.ended).collect();
    starts.sort_by(f64::total_cmp);
    starts.windows(2).map(|pair| pair[1] - pair[0]).fold(0.0, f64::max)
}

/// The time before the first proof belongs to the write, and shows in its result.
fn watch_delay_s(record: &Record, way: Way) -> f64 {
    let events = || record.watches.iter().flat_map(|watch| &watch.events);
    let is_acknowledged = |call: &&Call| call.key.is_some() && call.error.is_none();
    let responses =
        record.calls.iter().filter(is_acknowledged).map(|call| (call.revision, call.end));
    let mut proven = BTreeMap::<i64, f64>::new();
    for (revision, at) in responses.chain(events().map(|event| (event.revision, event.at))) {
        proven.entry(revision).and_modify(|first| *first = first.min(at)).or_insert(at);
    }
    let watches = record.watches.iter().filter(|watch| watch.way == way);
    let of_way = watches.flat_map(|watch| &watch.events);
    of_way.map(|event| event.at - proven[&event.revision]).fold(0.0, f64::max)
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
                ..Watch::default()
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
            let Wrong { lost, duplicated, events, stale_reads, .. } = figures(change).wrong;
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
    fn only_an_event_that_is_reported_as_compacted_may_be_missing() {
        let missed = |compacted| {
            let change = |record: &mut Record| {
                record.watches[0].events.clear();
                record.watches[0].compacted = vec![compacted];
            };
            figures(change).wrong.events
        };
        assert_eq!([(1, 2), (2, 3), (2, 4)].map(missed), [2, 1, 0]);
    }

    #[test]
    fn a_lock_has_one_holder_at_a_time() {
        let hold =
            |(lock, start, end): (&str, f64, f64)| Hold { lock: lock.to_owned(), start, end };
        let shared = |last| {
            let holds = [("a", 1.0, 40.0), ("b", 1.0, 50.0), last].map(hold).into();
            figures(|record| record.holds = holds).wrong.shared_locks
        };
        assert_eq!([("a", 40.1, 40.6), ("a", 39.9, 40.4), ("a", 5.0, 5.5)].map(shared), [0, 1, 1]);
    }

    #[test]
    fn the_client_with_one_endpoint_has_figures_of_its_own() {
        let figures = figures(|record| {
            let read = |start| Call { way: Way::One, start, end: start + 2.0, ..Call::default() };
            let failed = |start| Call { error: Some("timeout".into()), ..read(start) };
            record.calls.extend([failed(9.0), failed(14.0), read(20.0), failed(39.0)]);
            let events = vec![Event { revision: 2, at: 28.0 }];
            record.watches.push(Watch { way: Way::One, events, ..Watch::default() });
        });
        let one = &figures.one_endpoint;
        assert_eq!((one.failed_calls, one.failed_calls_after_grace), (2, 1));
        assert_eq!((one.median_s, one.watch_delay_s), (2.0, 7.0));
        assert_eq!((figures.calls, figures.watch_delay_s), (2, 0.5));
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
