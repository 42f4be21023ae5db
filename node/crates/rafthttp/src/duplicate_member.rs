//! Detects two processes that run as one member, because a data directory was copied.
//!
//! Each Quorate process sends a random number with its requests. If two processes run at the same
//! time, the newer one replaces the stream of the older one, and the older one dials again. After a
//! normal restart the old process has ended and never dials again.
//!
//! Anyone who reaches the peer port can send such numbers, and a process that is rejected stops. So
//! the numbers are only a reason to check: this member requests from both processes, at the URLs
//! that they advertise, whether they run with their number. The newer one is rejected if the older
//! one confirms it. If only the newer one does, the requests of the older number came from a copy
//! that cannot be reached or were forged, and that number is rejected.
//!
//! etcd members do not send such a number and are not checked.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use raftpb::MemberId;

use crate::config::Config;
use crate::peer_client::PeerClient;

/// A request of the older process that arrives within this time after the first request of the
/// newer one may have waited in a socket's buffer since before the older process ended. Both dial
/// every 100 ms, so a duplicate is still detected quickly. A restarted member that is rejected by
/// mistake would have to be restarted again.
const LATE_REQUEST: Duration = Duration::from_millis(500);

/// Processes that are recorded for one member. Beyond it, the one with the oldest last dial is
/// dropped; a running process dials again whenever another one has replaced its stream.
const DIALERS_MAX: usize = 8;

/// Rejected processes that are recorded for one member.
const REJECTED_MAX: usize = 16;

/// The time between two checks of the processes of one member. Forged numbers must not make this
/// member send many requests.
const CHECK_PAUSE: Duration = Duration::from_secs(1);

/// The timeout of one request to a process.
const CHECK_TIMEOUT: Duration = Duration::from_secs(2);

/// The URLs of a process that are tried.
const URLS_MAX: usize = 4;

/// A process that dials as a member.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Process {
    /// [`crate::Config::process`]
    pub(crate) number: u64,
    /// The peer URLs that it advertises, separated by commas.
    pub(crate) urls: String,
}

/// Two processes that dial as the same member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Both {
    pub(crate) older: Process,
    pub(crate) newer: Process,
}

#[derive(Default)]
struct Processes {
    /// In the order of their first dials. Two are not enough: a copy that is restarted again and
    /// again would displace the running member, which would then count as the newer process.
    dialers: Vec<Dialer>,
    rejected: Vec<u64>,
    checked: Option<Instant>,
}

struct Dialer {
    process: Process,
    first_dial: Instant,
    last_dial: Instant,
}

impl Processes {
    fn record(&mut self, process: &Process, now: Instant) {
        let dialers = &mut self.dialers;
        if let Some(known) = dialers.iter_mut().find(|known| known.process.number == process.number)
        {
            known.last_dial = now;
            return;
        }
        if dialers.len() == DIALERS_MAX {
            let idlest = (0..DIALERS_MAX).min_by_key(|index| dialers[*index].last_dial);
            dialers.remove(idlest.unwrap_or_default());
        }
        dialers.push(Dialer { process: process.clone(), first_dial: now, last_dial: now });
    }
}

/// The processes that have dialled, by member.
#[derive(Default)]
pub(crate) struct DuplicateMembers {
    members: Mutex<BTreeMap<MemberId, Processes>>,
}

/// The result of a dial.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Found {
    /// No other process is known to run as this member.
    Single,
    /// The older of two processes still dials: [`check`] them.
    Suspicious(Both),
    /// This process was rejected.
    Rejected,
}

impl DuplicateMembers {
    /// Records that a process dials a stream as this member.
    pub(crate) fn on_dial(&self, member: MemberId, process: Process, now: Instant) -> Found {
        let mut members = self.members.lock();
        let processes = members.entry(member).or_default();
        if processes.rejected.contains(&process.number) {
            return Found::Rejected;
        }
        processes.record(&process, now);
        let was_checked = |at: Instant| now.duration_since(at) < CHECK_PAUSE;
        match processes.dialers.last() {
            Some(newest)
                if newest.process.number != process.number
                    && now.duration_since(newest.first_dial) >= LATE_REQUEST
                    && !processes.checked.is_some_and(was_checked) =>
            {
                processes.checked = Some(now);
                Found::Suspicious(Both { older: process, newer: newest.process.clone() })
            }
            _ => Found::Single,
        }
    }

    /// Rejects all further requests of a process.
    fn reject(&self, member: MemberId, number: u64) {
        let mut members = self.members.lock();
        let Some(processes) = members.get_mut(&member) else {
            return;
        };
        processes.dialers.retain(|dialer| dialer.process.number != number);
        processes.rejected.push(number);
        if processes.rejected.len() > REJECTED_MAX {
            processes.rejected.remove(0);
        }
    }

    /// Whether this process was rejected.
    pub(crate) fn is_rejected(&self, member: MemberId, process: u64) -> bool {
        let members = self.members.lock();
        let processes = members.get(&member);
        processes.is_some_and(|processes| processes.rejected.contains(&process))
    }
}

/// Sends requests to two processes to check whether they run as this member, and rejects one of them
/// if the other one confirms it.
pub(crate) async fn check(
    duplicates: Arc<DuplicateMembers>,
    config: Arc<Config>,
    member: MemberId,
    both: Both,
) {
    let Both { older, newer } = &both;
    let (runs, stops) = if is_running(&config, member, older).await {
        (older, newer)
    } else if is_running(&config, member, newer).await {
        (newer, older)
    } else {
        tracing::warn!(
            from = %member, older = older.urls, newer = newer.urls,
            "two processes dial as this member, but neither responds at its peer URLs; check that only one is running"
        );
        return;
    };
    tracing::error!(
        from = %member, runs = runs.urls, rejected = stops.urls,
        "two processes run as this member: its data directory was copied, or requests are forged; one of them is rejected"
    );
    duplicates.reject(member, stops.number);
}

async fn is_running(config: &Config, member: MemberId, process: &Process) -> bool {
    let number = process.number;
    let client =
        PeerClient::new(&config.timeouts, &config.limits, &config.tls).within(CHECK_TIMEOUT);
    for url in process.urls.split(',').take(URLS_MAX) {
        let response = client.is_member(url, config.cluster_id, member, Some(number));
        if response.await.unwrap_or(false) {
            return true;
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    const MEMBER: MemberId = MemberId(7);

    fn process(number: u64) -> Process {
        Process { number, urls: format!("http://{number}") }
    }

    fn suspicious(older: u64, newer: u64) -> Found {
        let older = process(older);
        let newer = process(newer);
        Found::Suspicious(Both { older, newer })
    }

    /// Each dial is a process and its time in milliseconds.
    fn found(dials: &[(u64, u64)]) -> Vec<Found> {
        let members = DuplicateMembers::default();
        let start = Instant::now();
        let dial = |&(number, at)| {
            members.on_dial(MEMBER, process(number), start + Duration::from_millis(at))
        };
        dials.iter().map(dial).collect()
    }

    #[test]
    fn a_restarted_member_is_not_suspicious() {
        // A start, a restart, a late request of the first process, and another restart.
        let dials = [(1, 0), (1, 0), (2, 900), (1, 1310), (2, 1400), (3, 2000), (2, 2020)];
        for outcome in found(&dials) {
            assert_eq!(outcome, Found::Single);
        }
    }

    #[test]
    fn two_processes_that_both_dial_are_checked_once_per_second() {
        use Found::Single;
        let dials =
            [(1, 0), (2, 900), (1, 1000), (2, 1100), (1, 1400), (1, 1500), (1, 2399), (1, 2400)];
        let expected =
            [Single, Single, Single, Single, suspicious(1, 2), Single, Single, suspicious(1, 2)];
        assert_eq!(found(&dials), expected);
    }

    #[test]
    fn a_running_member_stays_the_older_one_while_a_copy_is_restarted() {
        for starts in 2..30 {
            // The first process dials again after each start of the copy; the last start lasts.
            let mut dials = vec![(1, 0)];
            dials.extend((1..=starts).flat_map(|at| [(1 + at, at * 200), (1, at * 200 + 100)]));
            let copy = 1 + starts;
            dials.extend([(copy, 9000), (1, 9100)]);
            let found = found(&dials);
            assert_eq!(found[dials.len() - 2..], [Found::Single, suspicious(1, copy)], "{starts}");
        }
    }

    #[test]
    fn a_rejected_process_stays_rejected_and_the_other_one_can_restart() {
        for (stops, runs) in [(2, 1), (1, 2)] {
            let members = DuplicateMembers::default();
            let start = Instant::now();
            let dial = |number, ms| {
                members.on_dial(MEMBER, process(number), start + Duration::from_millis(ms))
            };
            dial(1, 0);
            dial(2, 100);
            members.reject(MEMBER, stops);
            assert!(members.is_rejected(MEMBER, stops));
            assert_eq!(dial(stops, 5000), Found::Rejected);
            assert_eq!(dial(runs, 5100), Found::Single);
            assert_eq!(dial(3, 9000), Found::Single);
            assert_eq!(dial(3, 9900), Found::Single);
            assert_eq!(dial(runs, 9950), suspicious(runs, 3));
        }
    }

    #[test]
    fn the_number_of_recorded_processes_is_bounded() {
        let members = DuplicateMembers::default();
        for copy in 2..1000 {
            members.on_dial(MEMBER, process(1), Instant::now());
            members.on_dial(MEMBER, process(copy), Instant::now());
            members.reject(MEMBER, copy);
        }
        assert_eq!(members.members.lock()[&MEMBER].rejected.len(), REJECTED_MAX);
        for copy in 1000..2000 {
            members.on_dial(MEMBER, process(copy), Instant::now());
        }
        assert_eq!(members.members.lock()[&MEMBER].dialers.len(), DIALERS_MAX);
    }
}
