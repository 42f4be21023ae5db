//! Decides when which object is reconciled: after a trigger, and after the time that its last reconcile
//! has asked for. One object is never reconciled twice at the same time.
//!
//! kube's `applier` polls all pending reconciles whenever one of them wakes, so the cost of each grows with
//! the number of objects. This queue polls only the one that has woken.

use std::collections::HashMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::stream::FuturesUnordered;
use futures::{Stream, StreamExt as _};
use kube::Resource;
use kube::runtime::reflector::{ObjectRef, Store};
use tokio::sync::Notify;
use tokio::time::Instant;
use tracing::Instrument as _;

use super::caches::filled;

/// An object that has only polled for this long is stuck.
const STUCK_AFTER: Duration = Duration::from_secs(60);

/// The time between two polls of a stuck object is this for each such object of its kind.
const POLL_SPACING: Duration = Duration::from_millis(50);

/// When an object is reconciled again. A trigger ends the wait.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Action {
    after: Duration,
    /// The limit if many objects are stuck.
    at_most: Duration,
}

impl Action {
    pub(crate) const fn requeue(after: Duration) -> Self {
        Self::poll(after, after)
    }

    /// For an object that waits. If many have done so for long, as in a wide outage, they share
    /// one poll per [`POLL_SPACING`], to spare the API server and the objects that make progress.
    pub(crate) const fn poll(after: Duration, at_most: Duration) -> Self {
        Self { after, at_most }
    }

    /// It waits for an hour at most, because a deletion during a gap in the watch has no event.
    pub(crate) const fn await_change() -> Self {
        Self::requeue(Duration::from_secs(3600))
    }
}

/// Whether one object is stuck.
#[derive(Default)]
struct Polls {
    since: Option<Instant>,
    /// A reference to `all_stuck`, whose count is the number of stuck objects plus one.
    stuck: Option<Arc<()>>,
}

impl Polls {
    /// The time until the next reconcile.
    fn wait(&mut self, action: Action, all_stuck: &Arc<()>, now: Instant) -> Duration {
        if action.at_most <= action.after {
            *self = Self::default();
            return action.after;
        }
        if now - *self.since.get_or_insert(now) < STUCK_AFTER {
            return action.after;
        }
        self.stuck = Some(Arc::clone(all_stuck));
        let count = u32::try_from(Arc::strong_count(all_stuck) - 1).unwrap_or(u32::MAX);
        (POLL_SPACING * count).clamp(action.after, action.at_most)
    }
}

/// Reconciles until the triggers end, but not before the store is filled. Triggers within `debounce` cause
/// one reconcile. `gone` is called for an object that the store does not have.
pub(crate) async fn run<K, F>(
    store: &Store<K>,
    triggers: impl Stream<Item = ObjectRef<K>>,
    debounce: Duration,
    reconcile: impl Fn(Arc<K>) -> F,
    gone: impl Fn(&str, &str),
) where
    K: Resource<DynamicType = ()> + Clone + 'static,
    F: Future<Output = Action>,
{
    let reconcile = &reconcile;
    let all_stuck = &Arc::new(());
    let follow = |key: ObjectRef<K>, triggered: Arc<Notify>| async move {
        let mut polls = Polls::default();
        loop {
            tokio::time::sleep(debounce).await;
            // This reconcile sees the changes of all triggers so far.
            pin!(triggered.notified()).enable();
            let Some(object) = store.get(&key) else {
                return key;
            };
            let span = tracing::info_span!("reconciling object", "object.ref" = %key);
            // Boxed, so that an object at rest does not keep the memory of a reconcile.
            let action = Box::pin(span.in_scope(|| reconcile(object)).instrument(span)).await;
            let wait = polls.wait(action, all_stuck, Instant::now());
            let _ = tokio::time::timeout(wait, triggered.notified()).await;
        }
    };
    let mut followed = HashMap::<ObjectRef<K>, Arc<Notify>>::new();
    let mut loops = FuturesUnordered::new();
    let mut triggers = pin!(triggers);
    let mut filling = pin!(filled(store));
    let mut is_filled = false;
    loop {
        tokio::select! {
            () = &mut filling, if !is_filled => is_filled = true,
            Some(key) = loops.next(), if is_filled => {
                followed.remove(&key);
                let ObjectRef { namespace, name, .. }: ObjectRef<K> = key;
                gone(&namespace.unwrap_or_default(), &name);
            }
            trigger = triggers.next() => {
                let Some(key) = trigger else { return };
                let triggered = followed.entry(key).or_insert_with_key(|key| {
                    let triggered = Arc::<Notify>::default();
                    loops.push(follow(key.clone(), Arc::clone(&triggered)));
                    triggered
                });
                triggered.notify_one();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use futures::channel::{mpsc, oneshot};
    use k8s_openapi::api::core::v1::Pod;
    use kube::runtime::reflector;
    use kube::runtime::watcher::Event;

    use super::*;

    /// Runs the queue during a script. The script applies or deletes objects by their names, and receives
    /// a sender for the result of each reconcile, or `None` for an object that is gone. Returns the
    /// number of polls of the reconciles.
    async fn polls_during(script: impl AsyncFnOnce(&mut dyn FnMut(&str, bool), Calls)) -> usize {
        let (store, mut writer) = reflector::store();
        writer.apply_watcher_event(&Event::InitDone);
        let (trigger, triggers) = mpsc::unbounded();
        let (call, calls) = mpsc::unbounded();
        let mut change = |name: &str, exists: bool| {
            let mut pod = Pod::default();
            pod.metadata.name = Some(name.to_owned());
            writer.apply_watcher_event(&if exists { Event::Apply } else { Event::Delete }(pod));
            trigger.unbounded_send(ObjectRef::new(name)).unwrap();
        };
        let polls = &Cell::new(0);
        let reconcile = |_| {
            let (end, mut result) = oneshot::channel();
            call.unbounded_send(Some(end)).unwrap();
            std::future::poll_fn(move |context| {
                polls.set(polls.get() + 1);
                std::pin::Pin::new(&mut result).poll(context).map(Result::unwrap)
            })
        };
        let gone = |_: &str, _: &str| call.unbounded_send(None).unwrap();
        let script = tokio::time::timeout(Duration::from_secs(30), script(&mut change, calls));
        tokio::select! {
            () = run(&store, triggers, Duration::from_millis(1), reconcile, gone) => panic!("it has ended"),
            done = script => done.expect("each call arrives"),
        }
        polls.get()
    }

    type Calls = mpsc::UnboundedReceiver<Option<oneshot::Sender<Action>>>;

    #[tokio::test]
    async fn reconciles_follow_triggers_and_times_one_after_the_other() {
        polls_during(async |change, mut calls| {
            let mut next = async || calls.next().await.unwrap();
            change("a", true);
            let running = next().await.unwrap();
            change("a", true);
            change("a", true);
            change("other", false);
            assert!(next().await.is_none(), "a is not reconciled meanwhile");
            running.send(Action::await_change()).unwrap();
            let soon = Action::requeue(Duration::from_millis(1));
            next().await.unwrap().send(soon).unwrap();
            next().await.unwrap().send(Action::await_change()).unwrap();
            change("a", false);
            assert!(next().await.is_none());
            change("a", true);
            assert!(next().await.is_some());
        })
        .await;
    }

    #[test]
    fn objects_are_polled_less_often_only_if_many_are_stuck() {
        let seconds = Duration::from_secs;
        let poll = Action::poll(seconds(1), seconds(15));
        for (count, expected_s) in [(1, 1), (20, 1), (100, 5), (1000, 15)] {
            let all_stuck = Arc::new(());
            let start = Instant::now();
            let mut all: Vec<Polls> = (0..count).map(|_| Polls::default()).collect();
            let last_wait = |all: &mut [Polls], action, at_s| {
                let wait =
                    |polls: &mut Polls| polls.wait(action, &all_stuck, start + seconds(at_s));
                all.iter_mut().map(wait).fold(Duration::ZERO, |_, last| last)
            };
            assert_eq!(last_wait(&mut all, poll, 0), seconds(1));
            assert_eq!(last_wait(&mut all, poll, 59), seconds(1));
            assert_eq!(last_wait(&mut all, poll, 60), seconds(expected_s));
            // An action ends the wait of its object.
            let (one, others) = all.split_at_mut(1);
            assert_eq!(last_wait(one, Action::requeue(seconds(0)), 61), seconds(0));
            assert_eq!(last_wait(one, poll, 62), seconds(1));
            // Objects at rest do not count.
            last_wait(others, Action::poll(seconds(15), seconds(15)), 63);
            assert_eq!(last_wait(one, poll, 200), seconds(1));
        }
    }

    #[tokio::test]
    async fn a_waiting_reconcile_is_not_polled_when_another_wakes() {
        let polls = polls_during(async |change, mut calls| {
            let mut running = Vec::new();
            for number in 0..100 {
                change(&number.to_string(), true);
                running.push(calls.next().await);
            }
        });
        assert_eq!(polls.await, 100);
    }
}
