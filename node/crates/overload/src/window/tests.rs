use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::*;

const MIB: u64 = 1 << 20;
const FLOOD: Flow = Flow { prefix: 1, folder: 1 };
const OTHER: Flow = Flow { prefix: 2, folder: 2 };

fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

/// Clients that each repeat one write, on a log with a fixed rate and delay. Returns for each client
/// the number of its writes and its longest one, in seconds 5 to 10.
fn run(clients: &[(Flow, u64)], bytes_per_ms: u64, delay_ms: u64) -> Vec<(u64, Duration)> {
    let mut window = Window::<usize>::default();
    let mut log = VecDeque::<(Duration, usize, Turn)>::new();
    let mut log_free_at = Duration::ZERO;
    let mut began = vec![Duration::ZERO; clients.len()];
    let mut results = vec![(0, Duration::ZERO); clients.len()];
    let mut idle: Vec<usize> = (0..clients.len()).collect();
    let mut now = Duration::ZERO;
    while now < ms(10_000) {
        for client in idle.drain(..) {
            began[client] = now;
            window.wait(clients[client].0, clients[client].1, client);
        }
        while let Some((client, turn)) = window.next(now) {
            let takes = Duration::from_micros(1000 * clients[client].1 / bytes_per_ms);
            log_free_at = log_free_at.max(turn.begins) + takes;
            log.push_back((log_free_at + ms(delay_ms), client, turn));
        }
        let (at, client, turn) = log.pop_front().expect("a write is under way");
        now = at;
        window.applied(now, &turn);
        idle.push(client);
        if now >= ms(5000) {
            results[client] = (results[client].0 + 1, results[client].1.max(now - began[client]));
        }
    }
    results
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::with_cases(32) })]
    #[test]
    fn a_flood_keeps_its_rate_and_delays_no_other_flow_for_long(
        flood_bytes in 100_000..1_500_000_u64,
        other_bytes in 100..20_000_u64,
        bytes_per_ms in 50_000..150_000_u64,
        delay_ms in 1..30_u64,
    ) {
        let mut clients = vec![(FLOOD, flood_bytes); 200];
        clients.insert(0, (OTHER, other_bytes));
        let results = run(&clients, bytes_per_ms, delay_ms);
        prop_assert!(results[0].0 > 0 && results[0].1 < ms(100 + 3 * delay_ms), "{:?}", results[0]);
        let written: u64 = results[1..].iter().map(|(count, _)| count * flood_bytes).sum();
        prop_assert!(written > 5000 * bytes_per_ms / 10 * 7, "{written}");
    }
}

#[test]
fn flows_get_equal_bytes_whatever_their_clients_and_sizes() {
    let clients = [vec![(FLOOD, 400_000); 200], vec![(OTHER, 100_000); 40]].concat();
    let results = run(&clients, 100_000, 1);
    let count = |results: &[(u64, Duration)]| results.iter().map(|(count, _)| count).sum::<u64>();
    let ratio = count(&results[200..]) as f64 / count(&results[..200]) as f64;
    assert!((3.8..4.2).contains(&ratio), "{ratio}");
}

#[test]
fn a_flood_gains_no_turns_by_many_prefixes_and_takes_none_from_its_folder() {
    for (flood, other, bytes) in [
        ("/sessions/#/state", "/app/users/1", MIB),
        ("/app/logs/#", "/app/users/1", MIB),
        ("/app/#/out", "/app/users/1", 10_000),
    ] {
        let flow = |key: &str| Flow::of("", key.as_bytes());
        let mut clients = vec![(flow(other), bytes)];
        clients.extend((0..200).map(|id| (flow(&flood.replace('#', &id.to_string())), MIB)));
        let (count, longest) = run(&clients, 100_000, 1)[0];
        assert!(count > 0 && longest < ms(150), "{flood}: {count}, {longest:?}");
    }
}

#[test]
fn slow_large_writes_rest_only_for_the_sake_of_another_flow() {
    for (small_flow, expected) in [(OTHER, ms(68)), (FLOOD, ms(55))] {
        let mut window = Window::default();
        for (at, flow) in [(0, FLOOD), (5, small_flow)] {
            let small = window.enter(ms(at), flow, 100).unwrap();
            window.applied(ms(at + 1), &small);
        }
        let _small = window.enter(ms(10), small_flow, 100);
        let large = window.enter(ms(10), FLOOD, MIB).unwrap();
        window.wait(FLOOD, MIB, ());
        window.applied(ms(55), &large);
        assert_eq!(window.next(ms(55)).unwrap().1.begins, expected);
    }
}

#[test]
fn a_lost_proposal_blocks_its_lane_only_for_a_moment() {
    let mut window = Window::default();
    let _lost = window.enter(ms(0), FLOOD, MIB).unwrap();
    assert!(window.enter(ms(1), FLOOD, MIB).is_none());
    assert!(window.enter(ms(1), FLOOD, 100).is_some(), "small writes have their own lane");
    for name in ["first", "second"] {
        window.wait(FLOOD, MIB, name);
    }
    assert!(window.next(ms(249)).is_none());
    let (name, turn) = window.next(ms(250)).unwrap();
    assert!(name == "first" && window.next(ms(250)).is_none());
    window.applied(ms(260), &turn);
    assert_eq!(window.next(ms(260)).unwrap().0, "second");
}

#[test]
fn a_write_that_leaves_or_fails_gives_its_place_to_the_next() {
    let mut window = Window::default();
    let turn = window.enter(ms(0), FLOOD, MIB).unwrap();
    let [left, _] = ["left", "stayed"].map(|name| window.wait(FLOOD, MIB, name));
    window.leave(left);
    window.failed(&turn);
    assert_eq!(window.next(ms(1)).unwrap().0, "stayed");
    assert!(window.lanes[1].prefixes.0.is_empty() && window.lanes[1].folders.is_empty());
}

#[test]
fn writes_are_shed_only_while_the_cluster_moves_and_has_other_flows() {
    let sheds = |flows: [Flow; 2], applied_ms: std::ops::Range<u64>, now_ms| {
        let mut window = Window::<()>::default();
        for (at, flow) in applied_ms.step_by(100).zip(flows.into_iter().cycle()) {
            let turn = window.enter(ms(at), flow, 100).unwrap();
            window.applied(ms(at), &turn);
        }
        window.sheds(ms(now_ms), ms(0))
    };
    assert!(sheds([FLOOD, OTHER], 0..1000, 1000));
    assert!(!sheds([FLOOD, OTHER], 0..900, 900), "too early");
    assert!(!sheds([FLOOD, FLOOD], 0..1000, 1000), "one flow");
    assert!(!sheds([FLOOD, OTHER], 0..300, 3000), "during a stall");
    assert!(!sheds([FLOOD, OTHER], 3000..3500, 3500), "just after a stall");
}
