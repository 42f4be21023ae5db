//! A client that writes continuously and records what was acknowledged, and one that watches the
//! number of voters.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use api::etcdserverpb as pb;
use api::etcdserverpb::cluster_client::ClusterClient;
use api::etcdserverpb::kv_client::KvClient;
use tonic::transport::{Channel, Endpoint};

use crate::cluster::Cluster;
use crate::fake_kubelet::Kubelet;
use crate::world::World;

/// Timeout of a write, after which the client uses another member. The write may still take effect.
const WRITE_TIMEOUT: Duration = Duration::from_secs(3);

/// Time between two writes.
const PAUSE: Duration = Duration::from_millis(3);

/// Time in which a cluster with a quorum accepts writes again, also on busy cores.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(30);

/// The longest time without an acknowledged write while the operator changes a cluster that keeps
/// its quorum. After the loss of a leader, the election takes up to two seconds, and one write
/// waits for [`WRITE_TIMEOUT`]. The remaining time is for busy cores.
const GAP_MAX: Duration = Duration::from_secs(10);

/// Time between two reads of the member list.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

pub(crate) struct Writer {
    stop: Arc<AtomicBool>,
    count: Arc<AtomicU64>,
    task: tokio::task::JoinHandle<Written>,
    voters: tokio::task::JoinHandle<Vec<usize>>,
}

#[derive(Debug, Default)]
pub(crate) struct Written {
    /// By key, the last acknowledged value.
    pub acknowledged: BTreeMap<String, u64>,
    /// The number of acknowledged writes.
    pub count: u64,
    pub longest_gap: Duration,
}

impl Writer {
    pub(crate) fn start(world: &'static World, cluster: &Cluster) -> Self {
        Self::start_with(world, cluster, WRITE_TIMEOUT)
    }

    /// The same with another write timeout.
    pub(crate) fn start_with(
        world: &'static World,
        cluster: &Cluster,
        write_timeout: Duration,
    ) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let count = Arc::new(AtomicU64::new(0));
        let namespace = cluster.ns.name.clone();
        let task = world.handle().spawn(write(
            world.kubelet.clone(),
            namespace.clone(),
            write_timeout,
            Arc::clone(&stop),
            Arc::clone(&count),
        ));
        let voters =
            world.handle().spawn(count_voters(world.kubelet.clone(), namespace, Arc::clone(&stop)));
        Self { stop, count, task, voters }
    }

    /// Waits for more acknowledged writes, so that an earlier outage is over and was measured.
    pub(crate) fn until_more_writes(&self, writes: u64) {
        let goal = self.count.load(Ordering::Relaxed) + writes;
        testkit::eventually("more acknowledged writes", RECOVERY_TIMEOUT, || {
            let count = self.count.load(Ordering::Relaxed);
            if count >= goal { Ok(()) } else { Err(format!("{count} of {goal} writes")) }
        });
    }

    /// Stops the client, and checks every acknowledged write and the longest outage. Returns the
    /// numbers of voters, without repetitions.
    pub(crate) fn check(self, world: &'static World, cluster: &Cluster) -> (Written, Vec<usize>) {
        self.stop.store(true, Ordering::Relaxed);
        let (written, voters) = world.wait(async {
            (
                self.task.await.expect("the task does not panic"),
                self.voters.await.expect("the task does not panic"),
            )
        });
        eprintln!(
            "{}: {} writes acknowledged, the longest gap {:?}",
            cluster.ns.name, written.count, written.longest_gap
        );
        assert!(written.count > 0, "no write was acknowledged");
        assert!(
            written.longest_gap <= GAP_MAX,
            "no write was acknowledged for {:?}, at most {GAP_MAX:?} are allowed",
            written.longest_gap
        );
        let etcdctl = cluster.etcdctl();
        for (key, value) in &written.acknowledged {
            let found = etcdctl.ok(&["get", key, "--print-value-only"]);
            let found: u64 = found
                .trim()
                .parse()
                .unwrap_or_else(|_| panic!("{key} is {found:?}, {value} was acknowledged"));
            assert!(found >= *value, "{key} is {found}, {value} was acknowledged");
        }
        (written, voters)
    }

    /// Asserts that the number of voters changed by one each time.
    pub(crate) fn assert_one_at_a_time(voters: &[usize]) {
        for pair in voters.windows(2) {
            assert_eq!(pair[0].abs_diff(pair[1]), 1, "voters over time: {voters:?}");
        }
    }
}

async fn connect(address: &str) -> Option<Channel> {
    Endpoint::from_shared(format!("http://{address}:2379"))
        .ok()?
        .connect_timeout(Duration::from_millis(500))
        .connect()
        .await
        .ok()
}

async fn write(
    kubelet: Kubelet,
    namespace: String,
    within: Duration,
    stop: Arc<AtomicBool>,
    count: Arc<AtomicU64>,
) -> Written {
    let written = Mutex::new(Written::default());
    let mut number = 0u64;
    let mut next_member = 0usize;
    let mut last = Instant::now();
    // A write without a response may take effect after later ones, so its key is not used again.
    let mut keys = 0u64;
    while !stop.load(Ordering::Relaxed) {
        let addresses = kubelet.ready_addresses(&namespace);
        let Some(address) = addresses.get(next_member % addresses.len().max(1)) else {
            tokio::time::sleep(Duration::from_millis(50)).await;
            continue;
        };
        next_member += 1;
        let Some(channel) = connect(address).await else {
            continue;
        };
        let mut client = KvClient::new(channel);
        // Some writes to one member, then to the next.
        for _ in 0..50 {
            if stop.load(Ordering::Relaxed) {
                break;
            }
            number += 1;
            let key = format!("writer/{keys}/{}", number % 20);
            let put = client.put(pb::PutRequest {
                key: key.clone().into(),
                value: number.to_string().into(),
                ..pb::PutRequest::default()
            });
            match tokio::time::timeout(within, put).await {
                Ok(Ok(_)) => {
                    let mut written = written.lock().expect("the mutex is not poisoned");
                    written.acknowledged.insert(key, number);
                    written.count += 1;
                    count.store(written.count, Ordering::Relaxed);
                    written.longest_gap = written.longest_gap.max(last.elapsed());
                    last = Instant::now();
                }
                _ => {
                    keys += 1;
                    break;
                }
            }
            tokio::time::sleep(PAUSE).await;
        }
    }
    let mut written = written.into_inner().expect("the mutex is not poisoned");
    // Includes an outage that has not ended.
    written.longest_gap = written.longest_gap.max(last.elapsed());
    written
}

/// Every number of voters in a linearizable member list, in order, without repetitions.
async fn count_voters(kubelet: Kubelet, namespace: String, stop: Arc<AtomicBool>) -> Vec<usize> {
    let mut seen: Vec<usize> = Vec::new();
    while !stop.load(Ordering::Relaxed) {
        for address in kubelet.ready_addresses(&namespace) {
            let Some(channel) = connect(&address).await else {
                continue;
            };
            let mut client = ClusterClient::new(channel);
            // Stays with the member for as long as it responds.
            while !stop.load(Ordering::Relaxed) {
                let list = client.member_list(pb::MemberListRequest { linearizable: true });
                let Ok(Ok(list)) = tokio::time::timeout(WRITE_TIMEOUT, list).await else {
                    break;
                };
                let members = list.into_inner().members;
                let voters = members.iter().filter(|member| !member.is_learner).count();
                if seen.last() != Some(&voters) {
                    seen.push(voters);
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    seen
}
