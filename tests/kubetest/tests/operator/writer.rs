//! A client that writes continuously and records what was acknowledged, and one that watches the
//! number of voters.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use api::etcdserverpb as pb;
use api::etcdserverpb::cluster_client::ClusterClient;
use api::etcdserverpb::kv_client::KvClient;
use testkit::writers::{Client, Pauses, Writers};
use tonic::transport::{Channel, Endpoint};

use crate::cluster::Cluster;
use crate::fake_kubelet::Kubelet;
use crate::world::World;

/// Timeout of a write, after which the client uses another member. The write may still take effect.
const WRITE_TIMEOUT: Duration = Duration::from_secs(3);

const PAUSES: Pauses =
    Pauses { after_success: Duration::from_millis(3), after_failure: Duration::ZERO };

/// The client sends this many writes to one member, then goes to the next.
const WRITES_PER_MEMBER: u64 = 50;

/// Time in which a cluster with a quorum accepts writes again, also on busy cores.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(30);

/// The longest time without an acknowledged write while the operator changes a cluster that keeps
/// its quorum. After the loss of a leader, the election takes up to two seconds, and one write
/// waits for [`WRITE_TIMEOUT`]. The remaining time is for busy cores.
const GAP_MAX: Duration = Duration::from_secs(10);

/// Time between two reads of the member list.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

pub(crate) struct Writer {
    writers: Writers<RoundRobin>,
    stop_voters: Arc<AtomicBool>,
    voters: tokio::task::JoinHandle<Vec<usize>>,
}

#[derive(Debug)]
pub(crate) struct Written {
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
        let namespace = cluster.ns.name.clone();
        let client = RoundRobin {
            kubelet: world.kubelet.clone(),
            namespace: namespace.clone(),
            write_timeout,
            next_member: 0,
            connection: None,
            failures: 0,
        };
        let writers = Writers::start(&world.handle(), PAUSES, [client]);
        let stop_voters = Arc::default();
        let voters = count_voters(world.kubelet.clone(), namespace, Arc::clone(&stop_voters));
        Self { writers, stop_voters, voters: world.handle().spawn(voters) }
    }

    /// Waits for more acknowledged writes, so that an earlier outage is over and was measured.
    pub(crate) fn until_more_writes(&self, writes: u64) {
        self.writers.wait_for_more(writes, RECOVERY_TIMEOUT);
    }

    /// Stops the client, and checks every acknowledged write and the longest outage. Returns the
    /// numbers of voters, without repetitions.
    pub(crate) fn check(self, world: &'static World, cluster: &Cluster) -> (Written, Vec<usize>) {
        self.stop_voters.store(true, Ordering::Relaxed);
        let finished = self.writers.finish();
        let voters = world.wait(self.voters).expect("the task does not panic");
        let count = finished.acknowledged.len();
        let longest_gap = finished.gaps.one_writer;
        eprintln!(
            "{}: {count} writes acknowledged, the longest gap {longest_gap:?}",
            cluster.ns.name
        );
        assert!(count > 0, "no write was acknowledged");
        assert!(
            longest_gap <= GAP_MAX,
            "no write was acknowledged for {longest_gap:?}, at most {GAP_MAX:?} are allowed"
        );
        let last_values: BTreeMap<String, u64> = finished.acknowledged.into_iter().collect();
        let etcdctl = cluster.etcdctl();
        for (key, value) in &last_values {
            let found = etcdctl.ok(&["get", key, "--print-value-only"]);
            let found: u64 = found
                .trim()
                .parse()
                .unwrap_or_else(|_| panic!("{key} is {found:?}, {value} was acknowledged"));
            assert!(found >= *value, "{key} is {found}, {value} was acknowledged");
        }
        (Written { longest_gap }, voters)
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

/// Writes rising numbers to a few keys, through each ready member in turn.
struct RoundRobin {
    kubelet: Kubelet,
    namespace: String,
    write_timeout: Duration,
    next_member: usize,
    /// With the number of writes that it has carried.
    connection: Option<(KvClient<Channel>, u64)>,
    /// Part of each key. A write without a response may take effect after later ones, so its key is
    /// not used again.
    failures: u64,
}

impl Client for RoundRobin {
    /// The key and the value.
    type Write = (String, u64);

    async fn write(&mut self, number: u64) -> Option<Self::Write> {
        let (mut client, writes) = match self.connection.take() {
            Some((client, writes)) if writes < WRITES_PER_MEMBER => (client, writes),
            _ => (self.connect_to_next_member().await?, 0),
        };
        let value = number + 1;
        let key = format!("writer/{}/{}", self.failures, value % 20);
        let put = client.put(pb::PutRequest {
            key: key.clone().into(),
            value: value.to_string().into(),
            ..pb::PutRequest::default()
        });
        let Ok(Ok(_)) = tokio::time::timeout(self.write_timeout, put).await else {
            self.failures += 1;
            return None;
        };
        self.connection = Some((client, writes + 1));
        Some((key, value))
    }
}

impl RoundRobin {
    async fn connect_to_next_member(&mut self) -> Option<KvClient<Channel>> {
        let addresses = self.kubelet.ready_addresses(&self.namespace);
        let Some(address) = addresses.get(self.next_member % addresses.len().max(1)) else {
            tokio::time::sleep(Duration::from_millis(50)).await;
            return None;
        };
        self.next_member += 1;
        connect(address).await.map(KvClient::new)
    }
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
