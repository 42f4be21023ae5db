//! Plans and writes on a model of the store.

mod kubernetes;
mod model;

use clap::Parser;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use self::model::Store;
use crate::{Bursts, Listing, Outcome, Plan, Planner, Request, Scope};

#[derive(Parser)]
struct Flags {
    #[arg(long)]
    namespace: Option<String>,
    #[command(flatten)]
    request: Request,
}

fn parse(line: &str) -> (Request, Scope) {
    let flags = Flags::parse_from(format!("undo {line}").split_whitespace());
    let scope = flags.request.scope(flags.namespace.as_deref(), "--namespace").unwrap();
    (flags.request, scope)
}

fn plan_from(past: &Store, store: &Store, line: &str) -> anyhow::Result<Plan> {
    let (request, scope) = parse(line);
    let planner = Planner {
        request: &request,
        scope: &scope,
        past,
        cluster: store,
        has_lease: &|id| Ok(store.leases.borrow().contains(&id)),
        advance: &|_| (),
        accepts_other_cluster: false,
        scratch_dir: &std::env::temp_dir(),
    };
    match &request.revert {
        Some(revisions) => planner.revert(revisions),
        None => planner.restore(request.revision.unwrap()),
    }
}

fn plan(store: &Store, line: &str) -> Plan {
    plan_from(store, store, line).unwrap()
}

fn refusal(store: &Store, line: &str) -> String {
    plan_from(store, store, line).err().expect("a refusal").to_string()
}

fn undo(store: &Store, line: &str) -> Outcome {
    plan(store, line).write(&parse(line).1, store, store, 20)
}

fn list(store: &Store, line: &str) -> String {
    let scope = parse(line).1;
    let mut bursts = Bursts::new(&scope);
    store.events.borrow().iter().for_each(|event| bursts.add(event, None));
    Listing { scope: scope.to_string(), bursts: bursts.finish(), notes: Vec::new() }.text("undo")
}

#[track_caller]
fn assert_has(text: &str, parts: &[&str]) {
    let words = text.split_whitespace().collect::<Vec<_>>().join(" ");
    for part in parts {
        assert!(words.contains(part), "no {part:?} in:\n{text}");
    }
}

/// Puts and deletions of keys in and around the prefix `b`.
fn changes() -> impl Strategy<Value = Vec<(String, Option<String>)>> {
    prop::collection::vec(("[abbbc][0-9a-z]", prop::option::weighted(0.6, "[0-3]")), 0..120)
}

fn apply(store: &Store, changes: &[(String, Option<String>)]) -> i64 {
    for (key, value) in changes {
        match value {
            Some(value) => store.put(key, value),
            None => store.delete(key),
        };
    }
    store.revision()
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(89), ..ProptestConfig::default() })]

    #[test]
    fn an_undo_changes_exactly_what_it_should_and_can_be_undone(
        history in [changes(), changes(), changes()],
        (overwritten, has_until) in any::<(bool, bool)>(),
        operations_max in 1..20_usize,
        (fails_after, loses_answers) in (0..6_usize, any::<bool>()),
    ) {
        let store = Store::default();
        store.put("b", "always");
        let revision = apply(&store, &history[0]);
        store.put("z", "so that --until is later");
        let until = apply(&store, &history[1]);
        let last = apply(&store, &history[2]);
        let mut line = format!("--prefix=b --revision={revision}");
        line += if overwritten { " --overwritten" } else { "" };
        line += &if has_until { format!(" --until={until}") } else { String::new() };

        let mut expected = store.values(last);
        let [middle, now] = [until, last].map(|at| store.pairs(at));
        for (key, then) in store.pairs(revision).into_iter().filter(|(key, _)| key.starts_with('b')) {
            let at_until = middle.get(&key);
            let returns = match now.get(&key) {
                None => !has_until || at_until.is_none(),
                Some(now) => overwritten && (!has_until || at_until == Some(now)),
            };
            if returns {
                expected.insert(key, then.value);
            }
        }

        store.operations_max.set(Some(operations_max));
        store.loses_answers.set(loses_answers);
        store.writes_next_to_each.set(true);
        store.transactions_left.set(Some(fails_after));
        let first = undo(&store, &line);
        store.transactions_left.set(None);
        let second = undo(&store, &line);
        prop_assert!(second.failure.is_none());
        let own = |mut values: std::collections::BTreeMap<String, bytes::Bytes>| {
            values.retain(|key, _| !key.contains("other"));
            values
        };
        prop_assert_eq!(own(store.values(0)), expected);
        prop_assert_eq!(plan(&store, &line).writes(), 0);

        // A transaction whose answer was lost just before the failure is in no printed command.
        prop_assume!(!(loses_answers && first.failure.is_some()));
        store.writes_next_to_each.set(false);
        let others = store.values(0).len() - own(store.values(0)).len();
        for mut outcome in [second, first] {
            outcome.shorten_command(&parse(&line).1, &store).unwrap();
            if let Some((_, command)) = outcome.text("--prefix=b").split_once("To undo this:") {
                prop_assert!(undo(&store, command).failure.is_none());
            }
        }
        prop_assert_eq!(store.values(0).len(), store.values(last).len() + others);
        prop_assert_eq!(own(store.values(0)), store.values(last));
    }
}

#[test]
fn a_key_that_changes_after_the_plan_stays_and_is_named() {
    let store = Store::default();
    let revision = ["a1", "a2", "a3"].map(|key| store.put(key, "old"))[2];
    store.delete_prefix("a");
    let line = format!("--prefix=a --revision={revision}");
    let plan = plan(&store, &line);
    store.put("a2", "new");
    let text = plan.write(&parse(&line).1, &store, &store, 20).text("undo");
    assert_has(&text, &["2 of 3 keys written", "not written: 1 key ! a2", "undo --revert=7"]);
    assert_eq!(Vec::from_iter(store.values(0).into_values()), ["old", "new", "old"]);
}

#[test]
fn a_key_returns_only_with_its_lease_and_a_lock_does_not() {
    let store = Store::default();
    store.leases.borrow_mut().extend([0x1a, 0x1c]);
    for (key, lease) in
        [("a/alive", 0x1a), ("a/ended", 0x1b), ("a/ending", 0x1c), ("a/lock/1a", 0x1a)]
    {
        store.commit(&[(key.into(), Some(("".into(), lease)))]);
    }
    let line = format!("--prefix=a --revision={}", store.delete_prefix("a") - 1);
    let plan = plan(&store, &line);
    assert_has(
        &plan.to_string(),
        &["ended: 1 key ! a/ended (lease 1b)", "moved on: 1 key ! a/lock/1a"],
    );
    store.leases.borrow_mut().remove(&0x1c);
    let outcome = plan.write(&parse(&line).1, &store, &store, 20);
    assert_has(&outcome.text("undo"), &["Rejected by the cluster: 1 key ! a/ending"]);
    assert_eq!(Vec::from_iter(store.pairs(0).values().map(|pair| pair.lease)), [0x1a]);
}

#[test]
fn the_past_of_another_history_is_refused() {
    let [store, other] = ["ours", "theirs"].map(|value| {
        let store = Store::default();
        store.put("a1", "same");
        store.put("a2", value);
        store.delete("a1");
        store
    });
    let error = plan_from(&other, &store, "--prefix=a --revision=3").err().unwrap().to_string();
    assert_has(&error, &["another cluster or history", "key a2"]);
    assert_has(&refusal(&store, "--prefix=/a --revision=3"), &["has no key"]);
}

#[test]
fn the_list_separates_actions_and_keeps_the_largest() {
    let store = Store::default();
    (0..300).for_each(|number| _ = store.put(&format!("/{}/{number}", number % 3), "1"));
    store.delete("/0/0");
    let whole = store.delete_prefix("/1/");
    let first = ["/2/2", "/2/5", "/2/8"].map(|key| store.delete(key))[0];
    let overwrite = store.put("/0/3", "2");
    let text = list(&store, "--prefix=/");
    assert_has(
        &text,
        &[
            "1 deleted /0/0 --revision=301 --until=302",
            &format!("{whole} 100 deleted /1/… --revision={} --until={whole}", whole - 1),
            &format!("3 deleted /2/… --revision={} {overwrite}", first - 1),
            &format!(
                "1 overwritten /0/3 --revision={} --until={overwrite} --overwritten",
                overwrite - 1
            ),
            &format!("reject it: undo --revision={}", whole - 1),
        ],
    );
    for number in 0..40 {
        let keys = ["a", "b", "c"].map(|name| format!("/3/{name}"));
        keys[..2 + number % 2].iter().for_each(|key| _ = store.put(key, "1"));
        store.delete_prefix("/3/");
    }
    let text = list(&store, "--prefix=/");
    assert!(text.contains("100 deleted") && text.matches(" deleted").count() == 16, "{text}");
}

#[test]
fn a_burst_begins_after_the_last_writes_of_its_keys() {
    let store = Store::default();
    ["/job", "/a", "/cfg"].into_iter().for_each(|key| _ = store.put(key, "1"));
    store.delete("/job");
    let good = ["2", "3"].map(|value| store.put("/cfg", value))[1];
    ["/a", "/cfg"].into_iter().for_each(|key| _ = store.delete(key));
    let leased = |key: &str| (key.to_owned().into(), Some(("".into(), 7)));
    store.commit(&["/node/1", "/node/2", "/node/3"].map(leased));
    store.delete_prefix("/node/");
    assert_has(
        &list(&store, "--prefix=/"),
        &[
            "1 deleted /job",
            &format!("1 overwritten /cfg --revision={}", good - 1),
            "3 deleted /node/… (with a lease)",
            &format!("reject it: undo --revision={good} --until={}", good + 2),
        ],
    );
}
