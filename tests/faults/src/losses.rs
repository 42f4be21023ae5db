//! Counts what each way to connect has lost in a run.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::patroni::Outcome;
use crate::record::Record;
use crate::ways::Way;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Losses {
    /// Also the cycles of Patroni, and the requests for a lock.
    pub(crate) calls: Count,
    /// The watches that have ended with an error, or have not received their event.
    pub(crate) watches: Count,
    /// Also the leader key of Patroni.
    pub(crate) sessions: Count,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Count {
    pub(crate) all: usize,
    /// How often each error has caused a loss.
    pub(crate) errors: BTreeMap<String, usize>,
}

/// The losses of each way. `is_steady` is whether the fault lasts without a pause.
pub(crate) fn count(
    record: &Record,
    primaries: &[(Way, Outcome)],
    is_steady: bool,
) -> BTreeMap<Way, Losses> {
    let mut losses = BTreeMap::<Way, Losses>::new();
    for call in &record.calls {
        // Whether the end of a steady fault saves a call depends on when TCP happens to retransmit.
        let margin_s = if is_steady { call.way.call_timeout_s() } else { 0.0 };
        if (record.began..record.ended - margin_s).contains(&call.start) {
            losses.entry(call.way).or_default().calls.add(call.error.as_deref());
        }
    }
    for watch in &record.watches {
        losses.entry(watch.way).or_default().watches.add(watch.error.as_deref());
    }
    for session in &record.sessions {
        let error = session.is_lost().then_some("it has ended, or its lease was revoked");
        losses.entry(session.way).or_default().sessions.add(error);
    }
    for wait in &record.waits {
        let of_way = losses.entry(wait.way).or_default();
        let count = if wait.way == Way::Lock { &mut of_way.calls } else { &mut of_way.watches };
        count.add(wait.error.as_ref().map(|error| format!("{}: {error}", wait.name)).as_deref());
    }
    for (way, outcome) in primaries {
        let of_way = losses.entry(*way).or_default();
        for error in &outcome.cycles {
            of_way.calls.add(error.as_deref());
        }
        of_way.sessions.add(outcome.has_lost_key.then_some("the leader key has expired"));
    }
    losses
}

impl Count {
    pub(crate) fn lost(&self) -> usize {
        self.errors.values().sum()
    }

    pub(crate) fn add(&mut self, error: Option<&str>) {
        self.all += 1;
        if let Some(error) = error {
            *self.errors.entry(error.to_owned()).or_default() += 1;
        }
    }

    /// `lost` of `all`, with one error.
    #[cfg(test)]
    pub(crate) fn of(lost: usize, all: usize) -> Count {
        Count {
            all,
            errors: (lost > 0).then(|| ("timeout".to_owned(), lost)).into_iter().collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::{Call, Session, Wait, Watch};

    fn timeout() -> Option<String> {
        Some("timeout".to_owned())
    }

    #[test]
    fn calls_that_the_end_of_a_steady_fault_could_save_do_not_count() {
        let failed = |start| Call { way: Way::One, start, error: timeout(), ..Call::default() };
        let calls = [9.9, 10.0, 29.9, 30.0, 39.9, 40.0].map(failed).into();
        let record = Record { began: 10.0, ended: 40.0, calls, ..Record::default() };
        assert_eq!(count(&record, &[], true)[&Way::One].calls, Count::of(2, 2));
        assert_eq!(count(&record, &[], false)[&Way::One].calls, Count::of(4, 4));
    }

    #[test]
    fn each_loss_belongs_to_its_way() {
        let wait = |way, error| Wait { way, name: "Mutex".to_owned(), error };
        let record = Record {
            watches: vec![
                Watch { way: Way::PickFirst, error: timeout(), ..Watch::default() },
                Watch::default(),
            ],
            sessions: vec![Session { way: Way::Balancer, is_revoked: true, ..Session::default() }],
            waits: vec![
                wait(Way::Lock, timeout()),
                wait(Way::Lock, None),
                wait(Way::QuietWatch, timeout()),
            ],
            ..Record::default()
        };
        let primary = Outcome { cycles: vec![None, timeout(), timeout()], has_lost_key: true };
        let losses = count(&record, &[(Way::Patroni30, primary)], true);
        let lost = |way| {
            let Losses { calls, watches, sessions } = &losses[&way];
            [calls.lost(), watches.lost(), sessions.lost()]
        };
        assert_eq!(lost(Way::All), [0, 0, 0]);
        assert_eq!(lost(Way::PickFirst), [0, 1, 0]);
        assert_eq!(lost(Way::Balancer), [0, 0, 1]);
        assert_eq!(lost(Way::Lock), [1, 0, 0]);
        assert_eq!(lost(Way::QuietWatch), [0, 1, 0]);
        assert_eq!(lost(Way::Patroni30), [2, 0, 1]);
    }
}
