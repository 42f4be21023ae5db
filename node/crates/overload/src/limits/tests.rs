use proptest::prelude::*;

use super::*;

const QUOTA: u64 = 100_000_000;
const REPORT: &str = "/registry/a.io/reports/ns/r";
const POD: &str = "/registry/pods/ns/p";
const LEASE: &str = "/registry/leases/ns/l";

/// A database in which each put takes its size until a compaction.
struct Store {
    limits: Limits,
    fill: Fill,
    history_bytes: u64,
    has_other_keys: bool,
}

impl Store {
    fn new(percent: u64) -> Store {
        let used_bytes = QUOTA / 100 * percent;
        let fill = Fill { now: Duration::ZERO, used_bytes, compact_revision: 0 };
        let mut limits = Limits::new(QUOTA, true);
        limits.relax(fill);
        Store { limits, fill, history_bytes: 0, has_other_keys: true }
    }

    fn put(&mut self, key: &str, bytes: u64, is_new: bool) -> Result<Duration, Refusal> {
        let wait = self.limits.admit(self.fill, key.as_bytes(), bytes, is_new)?;
        self.limits.put(key.as_bytes(), bytes, is_new);
        self.fill.used_bytes += bytes;
        self.history_bytes += if is_new { 0 } else { bytes };
        self.limits.judge(self.fill, |_| self.has_other_keys);
        Ok(wait)
    }

    fn compact(&mut self) {
        self.fill.used_bytes -= std::mem::take(&mut self.history_bytes);
        self.fill.compact_revision += 1;
        self.limits.relax(self.fill);
    }

    /// Creates keys of 50 kB, and returns the percentage at which one is refused.
    fn run_away(&mut self, key: &str, pause: Duration) -> Option<u64> {
        while self.fill.used_bytes < QUOTA {
            self.fill.now += pause;
            if self.put(key, 50_000, true).is_err() {
                return Some(self.limits.percent(self.fill));
            }
        }
        None
    }

    fn stages(&self) -> Vec<(&str, Stage)> {
        let text = |(prefix, stage)| (str::from_utf8(prefix).unwrap(), stage);
        self.limits.stages().map(text).collect()
    }
}

const FAST: Duration = Duration::from_millis(1);

#[test]
fn a_runaway_is_limited_when_it_has_taken_as_much_as_is_left() {
    for (start, expected) in [(0, 90), (75, 90), (88, 94), (96, 98)] {
        assert_eq!(Store::new(start).run_away(REPORT, FAST), Some(expected), "from {start} %");
    }
}

#[test]
fn a_second_runaway_is_limited_at_half_of_the_rest() {
    let mut store = Store::new(0);
    assert_eq!(store.run_away(REPORT, FAST), Some(90));
    assert_eq!(store.run_away("/registry/events/ns/e", FAST), Some(95));
    assert_eq!(store.put(POD, 10_000, true), Ok(Duration::ZERO));
}

#[test]
fn the_only_prefix_and_one_that_grows_for_weeks_can_use_the_quota() {
    let mut alone = Store { has_other_keys: false, ..Store::new(0) };
    assert_eq!(alone.run_away(REPORT, FAST), None);
    assert_eq!(alone.stages(), []);
    assert!(matches!(Store::new(0).run_away(POD, HORIZON / 4), None | Some(99)));
}

#[test]
fn without_the_permission_to_refuse_the_prefix_is_only_named() {
    let mut store = Store { limits: Limits::new(QUOTA, false), ..Store::new(0) };
    assert_eq!(store.run_away(REPORT, FAST), None);
    assert_eq!(store.stages(), [("/registry/a.io/reports/", Stage::Filling)]);
}

#[test]
fn a_limit_ends_when_there_is_room_again() {
    let mut store = Store::new(0);
    store.run_away(REPORT, FAST);
    for (percent, is_limited) in [(86, true), (84, false)] {
        store.fill.used_bytes = QUOTA / 100 * percent;
        store.limits.relax(store.fill);
        assert_eq!(store.put(REPORT, 1, true).is_err(), is_limited, "{percent} %");
    }
}

#[test]
fn leases_that_run_away_are_still_updated() {
    let mut store = Store::new(0);
    assert_eq!(store.run_away(LEASE, FAST), Some(90));
    for _ in 0..1000 {
        assert_eq!(store.put(LEASE, 500, false), Ok(Duration::ZERO));
    }
}

#[test]
fn a_limited_prefix_can_remove_its_finalizers_slowly() {
    let mut store = Store::new(0);
    store.run_away(REPORT, FAST);
    assert_eq!(store.put(REPORT, 50_000, false), Ok(Duration::ZERO));
    assert!(store.put(REPORT, 50_000, false).unwrap() > Duration::ZERO);
    assert!(matches!(store.put(REPORT, 50_000, false), Err(Refusal::Update { .. })));
    store.fill.now += WAIT_MAX;
    assert!(store.put(REPORT, 1_000_000, false).is_ok());
    store.fill.now += PAUSE_MAX;
    assert!(store.put(REPORT, 10, false).is_ok(), "a large write blocks it only for a moment");
}

#[test]
fn a_healthy_store_whose_history_peaks_above_the_limit_is_refused_nothing() {
    let mut store = Store::new(79);
    for second in 1..900 {
        store.fill.now += Duration::from_secs(1);
        assert_eq!(store.put(POD, 43_000, false), Ok(Duration::ZERO));
        assert!(store.put(POD, 10, true).is_ok());
        if second % 300 == 0 {
            assert_eq!(store.stages(), [("/registry/pods/", Stage::Limited)]);
            store.compact();
        }
    }
}

#[test]
fn leases_are_known_below_any_prefix_of_an_api_server() {
    for key in [LEASE, "/registry/masterleases/10.0.0.1", "/prod/registry/leases/ns/l"] {
        assert!(is_lease(key.as_bytes()), "{key}");
    }
    assert!(!is_lease(b"/registry/pods/leases/p"));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]
    /// Five minutes until a compaction, and writes of others that fit the last twentieth.
    #[test]
    fn a_runaway_is_named_first_and_stops_nobody_else(
        start in 0..80_u64,
        bytes in 1000..500_000_u64,
        puts_a_step in 1..5_u64,
        is_new: bool,
    ) {
        let mut store = Store::new(start);
        let mut was_named = false;
        for step in 1..3100 {
            store.fill.now += Duration::from_millis(100);
            for _ in 0..puts_a_step {
                let is_refused = store.put(REPORT, bytes, is_new).is_err();
                prop_assert!(was_named || !is_refused);
                was_named |= store.stages() == [("/registry/a.io/reports/", Stage::Filling)];
            }
            prop_assert_eq!(store.put(LEASE, 300, false), Ok(Duration::ZERO));
            prop_assert_eq!(store.put(POD, 200, step % 10 == 0), Ok(Duration::ZERO));
            prop_assert!(store.fill.used_bytes < QUOTA);
            if step % 3000 == 0 {
                store.compact();
            }
        }
    }
}
