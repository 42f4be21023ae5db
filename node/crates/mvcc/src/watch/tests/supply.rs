//! A watcher of a store that is behind, with events from one that is ahead.

use super::*;

/// Both stores get the same writes at their own pace, and the supply begins and ends at any time.
#[test]
fn a_watcher_gets_each_event_once_from_whichever_store_has_it_first() {
    for seed in 0..40 {
        let mut rng = Rng::new(seed);
        let mut stores = [Fixture::new(), Fixture::new()];
        let mut written = [0, 0];
        let mut write = |stores: &mut [Fixture; 2], place: usize| {
            written[place] += 1;
            stores[place].put(["a", "b", "c"][written[place] % 3], &written[place].to_string());
            written[place]
        };
        let create = pb::WatchCreateRequest { prev_kv: true, ..request("a", "c", 2) };
        let (own, _) = stream(&stores[0]);
        own.create(&create);
        let (reference, _) = stream(&stores[1]);
        reference.create(&create);
        let mut copy = None;
        let mut received = Vec::new();
        let mut expected = Vec::new();
        for _ in 0..200 {
            match rng.below(8) {
                0 if stores[0].mvcc.revision() < stores[1].mvcc.revision() => {
                    write(&mut stores, 0);
                }
                1 | 2 => drop(write(&mut stores, 1)),
                3 => {
                    let [needed] = &own.needs(0)[..] else { panic!("one watcher") };
                    let (at_peer, _) = stream(&stores[1]);
                    at_peer.create(needed);
                    copy = Some((at_peer, needed.watch_id, needed.start_revision));
                }
                4 => own.request_progress(),
                _ => {
                    let Some((at_peer, number, from)) = &copy else { continue };
                    sync(&stores[1]);
                    at_peer.request_progress();
                    for message in messages(at_peer).iter().filter(|message| !message.created) {
                        let supplied =
                            own.supply(*number, *from, revision(message), &message.events);
                        assert_eq!(supplied, Supplied::Done);
                    }
                }
            }
            received.extend(messages(&own));
            expected.extend(messages(&reference).into_iter().flat_map(|message| message.events));
        }
        let has_led =
            received.last().is_some_and(|last| revision(last) > stores[0].mvcc.revision());
        assert!(has_led, "seed {seed} has supplied nothing");
        while stores[0].mvcc.revision() < stores[1].mvcc.revision() {
            write(&mut stores, 0);
        }
        received.extend(messages(&own));
        assert!(received.iter().map(revision).is_sorted(), "seed {seed}");
        let events: Vec<_> = received.into_iter().flat_map(|message| message.events).collect();
        assert_eq!(events, expected, "seed {seed}");
    }
}

#[test]
fn a_watcher_that_resumes_at_this_store_waits_for_it_although_the_peer_has_compacted() {
    let mut store = Fixture::new();
    let (own, _) = stream(&store);
    own.create_permitted(&request("a", "", 2), Permitted { revision: 9, version: 0 });
    assert!(!own.supply_compacted(own.needs(0)[0].watch_id, 9, true));
    store.put("a", "1");
    assert_eq!(messages(&own).iter().map(|message| message.events.len()).sum::<usize>(), 1);
}

#[test]
fn a_compaction_at_the_peer_first_cancels_only_a_watcher_that_is_ahead() {
    let mut store = Fixture::new();
    let (own, _) = stream(&store);
    own.create(&request("a", "", 0));
    own.create_permitted(&request("a", "", 0), Permitted { revision: 7, version: 0 });
    let needs = own.needs(0);
    assert_eq!(Vec::from_iter(needs.iter().map(|needed| needed.start_revision)), [2, 8]);
    assert_eq!(own.needs(needs[0].watch_id), needs[1..]);
    assert_eq!(own.supply(needs[0].watch_id, 3, 5, &[]), Supplied::Gap);
    own.request_progress();
    assert_eq!(messages(&own).len(), 2, "no revision is that of both watchers");

    assert!(!own.supply_compacted(needs[0].watch_id, 9, true));
    assert!(own.supply_compacted(needs[1].watch_id, 9, true));
    store.put("a", "1");
    let seen = messages(&own).into_iter();
    let seen =
        seen.map(|message| (message.watch_id, message.compact_revision, message.events.len()));
    assert_eq!(Vec::from_iter(seen), [(1, 9, 0), (0, 0, 1)]);
    assert!(!own.supply_compacted(needs[0].watch_id, 3, false), "it no longer needs that");
    assert!(own.supply_compacted(needs[0].watch_id, 9, false));
}
