//! The rule for a cell, which is one way to connect in one scenario: Quorate loses no more than etcd.
//!
//! Two runs of one program differ by chance, because an election timeout is random within a second,
//! and so are the moments of retries. The tolerance is therefore what one second can cost. It is
//! never more than etcd's own loss, so there is none where etcd loses nothing.

use crate::losses::{Count, Losses};
use crate::ways::Way;

/// The sessions of a client renew a second apart, so one more second ends one more of them.
const SESSIONS_PER_SECOND: usize = 1;

/// Where many calls fail, the member that each one reaches is a matter of chance too.
const CALLS_TOLERANCE_PERCENT: usize = 10;

/// Describes each kind of loss of which Quorate has more than etcd. The cell fails if there is one.
pub(crate) fn excesses(way: Way, quorate: &Losses, etcd: &Losses) -> Vec<String> {
    let calls_tolerance =
        way.calls_per_second() + etcd.calls.lost() * CALLS_TOLERANCE_PERCENT / 100;
    let excesses = [
        excess("calls", &quorate.calls, &etcd.calls, calls_tolerance),
        excess("watches", &quorate.watches, &etcd.watches, 0),
        excess("sessions", &quorate.sessions, &etcd.sessions, SESSIONS_PER_SECOND),
    ];
    excesses.into_iter().flatten().collect()
}

fn excess(kind: &str, quorate: &Count, etcd: &Count, tolerance: usize) -> Option<String> {
    let lost_max = etcd.lost() + tolerance.min(etcd.lost());
    (quorate.lost() > lost_max).then(|| {
        format!(
            "lost {} of {} {kind}, and etcd {} of {}; the errors were {:?}",
            quorate.lost(),
            quorate.all,
            etcd.lost(),
            etcd.all,
            quorate.errors
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn calls(lost: usize) -> Losses {
        Losses { calls: Count::of(lost, 300), ..Losses::default() }
    }

    fn watches(lost: usize) -> Losses {
        Losses { watches: Count::of(lost, 6), ..Losses::default() }
    }

    fn sessions(lost: usize) -> Losses {
        Losses { sessions: Count::of(lost, 9), ..Losses::default() }
    }

    /// The most that Quorate may lose if etcd loses this many.
    fn lost_max(way: Way, losses: fn(usize) -> Losses, of_etcd: usize) -> usize {
        let passes = |lost: &usize| excesses(way, &losses(*lost), &losses(of_etcd)).is_empty();
        (0..300).take_while(passes).last().unwrap()
    }

    #[test]
    fn nothing_is_tolerated_where_etcd_loses_nothing() {
        for way in Way::ALL {
            for losses in [calls, watches, sessions] {
                assert_eq!(lost_max(way, losses, 0), 0);
            }
        }
    }

    #[test]
    fn the_tolerance_is_one_second_and_at_most_the_loss_of_etcd() {
        assert_eq!(lost_max(Way::One, calls, 3), 6);
        assert_eq!(lost_max(Way::One, calls, 200), 230);
        assert_eq!(lost_max(Way::All, calls, 100), 130);
        assert_eq!(lost_max(Way::Patroni30, calls, 1), 2);
        assert_eq!(lost_max(Way::Lock, calls, 2), 2);
        assert_eq!(lost_max(Way::All, watches, 1), 1);
        assert_eq!(lost_max(Way::All, sessions, 2), 3);
    }

    #[test]
    fn fewer_lost_calls_do_not_make_up_for_a_lost_watch() {
        assert_eq!(
            excesses(Way::One, &watches(1), &Losses { calls: Count::of(200, 200), ..watches(0) }),
            [r#"lost 1 of 6 watches, and etcd 0 of 6; the errors were {"timeout": 1}"#]
        );
    }
}
