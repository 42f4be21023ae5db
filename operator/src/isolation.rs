//! Isolation of objects: a fault in the reconcile of one object affects no other (decision 30).
//!
//! ```text
//! controller ─▶ Isolation::run ─▶ executor.rs ─▶ the reconcile
//!                    │ Fault
//!                    ▼
//!                status/faults.rs: conditions and an Event; releases an object that is being deleted
//! ```
//!
//! A reconcile must hold no lock that other objects need while it computes, because one that loops
//! never releases it.

mod executor;

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::time::{Duration, Instant};

use crd::Reason;
use kube::{Resource, ResourceExt as _};
use parking_lot::Mutex;

use self::executor::{Executor, Loop};
use crate::intervals::{BACKOFF_MAX, backoff};
use crate::kubernetes::requests::answer;
use crate::kubernetes::unreadable::{self, Unreadable};

/// Endless loops in one namespace, each of which keeps a thread. At this number no object of the
/// namespace is reconciled, so that threads remain for the other namespaces.
const LOOPS_MAX: usize = 16;

/// Why an object could not be reconciled, other than an ordinary error.
#[derive(Debug, Clone, thiserror::Error)]
pub(crate) enum Fault {
    #[error(
        "the operator panicked on this object: {0}; check it for extreme values, and report this as a bug"
    )]
    Panic(String),
    #[error(
        "the operator computes without end on this object; check it for extreme values, and report this as a bug; a \
         change of its spec or annotations starts another attempt"
    )]
    Loop(Loop),
    #[error(
        "{LOOPS_MAX} reconciles in this namespace compute without end, so the operator starts no other; correct or \
         delete their objects, and restart the operator"
    )]
    TooManyLoops,
    #[error(
        "the reconcile of this object did not end within {0:?}; check that the API server and its webhooks respond"
    )]
    Timeout(Duration),
    #[error(transparent)]
    Unreadable(#[from] Unreadable),
    #[error("the API server rejects a write of the operator as invalid: {0}")]
    Rejected(String),
}

impl Fault {
    /// The fault, if repeating the request would give the same error.
    pub(crate) fn of_request(error: &kube::Error) -> Option<Self> {
        match error {
            kube::Error::Api(status) if matches!(status.code, 400 | 413 | 422) => {
                Some(Self::Rejected(answer(error)))
            }
            _ => None,
        }
    }

    pub(crate) fn reason(&self) -> Reason {
        match self {
            Self::Unreadable(_) => Reason::Unreadable,
            _ => Reason::InternalError,
        }
    }
}

/// A reconcile that ended with a fault, or was not started because of an earlier one.
#[derive(Debug)]
pub(crate) struct Failure {
    /// `None` for a first fault that may be an accident, such as a slow API server.
    pub fault: Option<Fault>,
    pub retry_after: Duration,
}

/// Runs reconciles, and keeps the faults of their objects.
#[derive(Default)]
pub(crate) struct Isolation {
    executor: Executor,
    faults: Mutex<HashMap<Key, Known>>,
    /// with their namespaces; they outlive their objects
    loops: Mutex<Vec<(String, Loop)>>,
}

/// Kind, namespace and name.
type Key = (String, String, String);

struct Known {
    fault: Fault,
    input: u64,
    in_a_row: u32,
    at: Instant,
}

impl Isolation {
    /// Runs the reconcile of an object for at most `limit`.
    ///
    /// After a fault the object is not reconciled again until it changes or a growing delay has passed.
    /// Otherwise the report and a reconcile that removes it would trigger each other.
    pub(crate) async fn run<K, T>(
        &self,
        object: &K,
        limit: Duration,
        reconcile: impl Future<Output = Result<T, Fault>> + Send + 'static,
    ) -> Result<T, Failure>
    where
        K: Resource<DynamicType = ()>,
        T: Send + 'static,
    {
        let namespace = object.namespace().unwrap_or_default();
        let key = key::<K>(&namespace, &object.name_any());
        let input = input(object);
        let known = self.faults.lock().get(&key).and_then(|known| {
            let is_held = known.input == input && known.is_held();
            is_held.then(|| known.failure())
        });
        if let Some(failure) = known {
            return Err(failure);
        }
        let result = if self.loops_in(&namespace) >= LOOPS_MAX {
            Err(Fault::TooManyLoops)
        } else if let Err(error) = unreadable::check(object) {
            Err(error.into())
        } else {
            self.executor.run(limit, reconcile).await.flatten()
        };
        let mut faults = self.faults.lock();
        let before = faults.remove(&key).map_or(0, |known| known.in_a_row);
        result.map_err(|fault| {
            tracing::error!(kind = key.0, namespace, name = key.2, "{fault}");
            if let Fault::Loop(running) = &fault {
                self.loops.lock().push((namespace, running.clone()));
            }
            let known =
                Known { fault, input, in_a_row: before.saturating_add(1), at: Instant::now() };
            faults.entry(key).insert_entry(known).get().failure()
        })
    }

    /// To be called for an object that was deleted.
    pub(crate) fn forget<K: Resource<DynamicType = ()>>(&self, namespace: &str, name: &str) {
        self.faults.lock().remove(&key::<K>(namespace, name));
    }

    fn loops_in(&self, namespace: &str) -> usize {
        let mut loops = self.loops.lock();
        loops.retain(|(_, running)| running.runs());
        loops.iter().filter(|(owner, _)| owner == namespace).count()
    }
}

impl Known {
    fn is_held(&self) -> bool {
        match &self.fault {
            Fault::Loop(running) => running.runs(),
            Fault::Panic(_) | Fault::Rejected(_) => self.at.elapsed() < backoff(self.in_a_row),
            // Another attempt writes nothing, or takes long anyway.
            Fault::Unreadable(_) | Fault::TooManyLoops | Fault::Timeout(_) => false,
        }
    }

    fn failure(&self) -> Failure {
        let may_be_accident =
            self.in_a_row == 1 && matches!(self.fault, Fault::Timeout(_) | Fault::Rejected(_));
        Failure {
            fault: (!may_be_accident).then(|| self.fault.clone()),
            retry_after: match self.fault {
                Fault::Loop(_) => BACKOFF_MAX,
                _ => backoff(self.in_a_row),
            },
        }
    }
}

fn key<K: Resource<DynamicType = ()>>(namespace: &str, name: &str) -> Key {
    let kind = K::kind(&()).into_owned();
    (kind, namespace.to_owned(), name.to_owned())
}

/// A hash of what a user can change. The request to delete an object raises its generation.
fn input(object: &impl Resource) -> u64 {
    let meta = object.meta();
    let mut hasher = DefaultHasher::new();
    (&meta.uid, meta.generation, &meta.labels, &meta.annotations).hash(&mut hasher);
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

    use crd::QuorateCluster;

    use super::*;
    use crate::fixtures::Fixture;

    const LIMIT: Duration = Duration::from_secs(60);

    fn cluster(namespace: &str, generation: i64) -> QuorateCluster {
        let mut cluster = Arc::unwrap_or_clone(Fixture::settled().objects.cluster);
        cluster.metadata.namespace = Some(namespace.to_owned());
        cluster.metadata.generation = Some(generation);
        cluster
    }

    fn impatient() -> Isolation {
        Isolation { executor: Executor::impatient(), ..Isolation::default() }
    }

    /// A reconcile that never yields, until the test ends.
    #[derive(Default)]
    struct Endless {
        starts: Arc<AtomicU32>,
        ends: Arc<AtomicBool>,
    }

    impl Endless {
        fn reconcile(&self) -> impl Future<Output = Result<(), Fault>> + use<> {
            let starts = Arc::clone(&self.starts);
            let ends = Arc::clone(&self.ends);
            async move {
                starts.fetch_add(1, Ordering::SeqCst);
                while !ends.load(Ordering::SeqCst) {
                    std::thread::park_timeout(Duration::from_millis(20));
                }
                Ok(())
            }
        }
    }

    impl Drop for Endless {
        fn drop(&mut self) {
            self.ends.store(true, Ordering::SeqCst);
        }
    }

    fn fault(result: Result<(), Failure>) -> Option<Fault> {
        result.expect_err("a failure").fault
    }

    #[tokio::test]
    async fn a_panic_is_the_fault_of_its_object_and_is_not_repeated_at_once() {
        let isolation = Isolation::default();
        let object = cluster("n", 1);
        let panics = async {
            tokio::task::yield_now().await;
            panic!("year {} is out of range", 10_000)
        };
        let message = fault(isolation.run(&object, LIMIT, panics).await).expect("reported");
        assert!(message.to_string().contains("year 10000 is out of range"));
        let works = || async { Ok(()) };
        for known in isolation.faults.lock().values_mut() {
            known.in_a_row = 10;
        }
        assert!(isolation.run(&object, LIMIT, works()).await.is_err());
        for other in [cluster("other", 1), cluster("n", 2)] {
            isolation.run(&other, LIMIT, works()).await.expect("runs");
        }
        assert!(isolation.faults.lock().is_empty());
    }

    #[tokio::test]
    async fn other_objects_are_reconciled_during_a_loop() {
        let isolation = Isolation::default();
        let endless = Endless::default();
        let object = cluster("n", 1);
        let other = cluster("other", 1);
        let waits = async {
            tokio::time::sleep(Duration::from_millis(1)).await;
            Ok(7)
        };
        tokio::select! {
            biased;
            _ = isolation.run(&object, LIMIT, endless.reconcile()) => panic!("the other object had to wait"),
            done = isolation.run(&other, LIMIT, waits) => assert_eq!(done.expect("no fault"), 7),
        }
    }

    #[tokio::test]
    async fn a_loop_is_started_again_only_by_a_change_and_a_namespace_has_a_limit() {
        let isolation = impatient();
        let endless = Endless::default();
        let run = async |generation| {
            let object = cluster("n", generation);
            fault(isolation.run(&object, LIMIT, endless.reconcile()).await)
        };
        for _ in 0..3 {
            assert!(matches!(run(1).await, Some(Fault::Loop(_))));
        }
        assert_eq!(isolation.loops_in("n"), 1);
        futures::future::join_all((2..=16).map(&run)).await;
        assert!(matches!(run(17).await, Some(Fault::TooManyLoops)));
        assert!(endless.starts.load(Ordering::SeqCst) <= 16);
        assert_eq!(isolation.loops_in("other"), 0);
    }

    #[tokio::test]
    async fn a_wait_without_end_is_reported_when_it_repeats() {
        let isolation = Isolation::default();
        let object = cluster("n", 1);
        let limit = Duration::from_millis(10);
        let waits = isolation.run(&object, limit, std::future::pending());
        assert!(fault(waits.await).is_none());
        let yields = isolation.run(&object, limit, async {
            loop {
                tokio::task::yield_now().await;
            }
        });
        assert!(matches!(fault(yields.await), Some(Fault::Timeout(_))));
    }
}
