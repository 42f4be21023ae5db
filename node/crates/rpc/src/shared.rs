//! The state that the serving threads and the listeners of one member share.
//!
//! This crate has no static that can change, so several members can run in one process. [`Shared`] only
//! creates and lists the parts. No part refers to it, and a component receives the parts that it uses.

pub(crate) mod cold_reads;
pub(crate) mod due;
pub(crate) mod locks;
pub(crate) mod read_turns;

use std::sync::atomic::AtomicI64;
use std::sync::{Arc, OnceLock};

use metrics::Registry;
use tokio::sync::{Mutex, Semaphore};

use crate::config::ProcessLimits;
use crate::limits::LimitCounts;
use crate::limits::connections::Connections;
use crate::limits::intake::Intake;
use crate::limits::memory::Memory;
use crate::observation::call_metrics::CallMetrics;
use crate::observation::client_usage::ClientUsage;
use crate::observation::http_metrics::HttpMetrics;
use crate::observation::scans::Scans;
use crate::shared::locks::Locks;

/// Changes that run on for the audit log after their clients have cancelled them. A large one counts as
/// several. The lines of further ones have the effect `unknown`.
pub const CANCELLED_CHANGES_MAX: usize = 10_000;

/// Further tunnels wait. Their handshakes share a thread of the peer with the requests of all members.
const OPENING_TUNNELS_MAX: usize = 8;

/// The parts of the client port that a member has once. Each of its contexts must get the same value.
pub struct Shared {
    pub(crate) limits: Arc<LimitCounts>,
    pub(crate) call_metrics: Arc<CallMetrics>,
    pub(crate) http_metrics: HttpMetrics,
    pub(crate) usage: Arc<ClientUsage>,
    pub(crate) scans: Arc<Scans>,
    pub(crate) memory: Arc<Memory>,
    pub(crate) connections: Arc<Connections>,
    pub(crate) intake: Arc<Intake>,
    pub(crate) locks: Locks,
    /// Held from the plan of a grant of a permission until its entries are applied, so that the next
    /// plan includes them.
    pub(crate) granting: Arc<Mutex<()>>,
    /// Held while the watchers of a large stream are removed.
    pub(crate) removing_watchers: Mutex<()>,
    pub(crate) cancelled_changes: Arc<Semaphore>,
    /// One permit for each tunnel to a peer that is being opened.
    pub(crate) opening_tunnels: Semaphore,
    /// The highest revision in the response to a relayed call of any client.
    pub(crate) relayed_revision: AtomicI64,
    /// The metrics that these parts have declared.
    pub(crate) own_metrics: Registry,
    /// All metrics of the member, from the first scrape on.
    pub(crate) all_metrics: OnceLock<Registry>,
}

impl Shared {
    /// The state of a member that has served no client yet.
    pub fn new(process: ProcessLimits) -> Self {
        let limits = Arc::new(LimitCounts::default());
        let call_metrics = Arc::new(CallMetrics::default());
        let memory = Arc::new(Memory::new(process.memory_bytes, limits.clone()));
        let connections = Arc::new(Connections::new(
            process.open_files,
            memory.footprints.clone(),
            limits.clone(),
        ));
        let intake = Intake::new(memory.clone(), limits.clone(), call_metrics.clone());
        let mut registry = Registry::default();
        limits.declare_metrics(&mut registry);
        memory.declare_metrics(&mut registry);
        connections.declare_metrics(&mut registry);
        Self {
            limits,
            call_metrics,
            http_metrics: HttpMetrics::new(&mut registry),
            usage: Arc::default(),
            scans: Arc::default(),
            memory,
            connections,
            intake: Arc::new(intake),
            locks: Locks::default(),
            granting: Arc::default(),
            removing_watchers: Mutex::default(),
            cancelled_changes: Arc::new(Semaphore::new(CANCELLED_CHANGES_MAX)),
            opening_tunnels: Semaphore::new(OPENING_TUNNELS_MAX),
            relayed_revision: AtomicI64::new(0),
            own_metrics: registry,
            all_metrics: OnceLock::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use tls::Remote;

    use super::*;
    use crate::limits::Limit;
    use crate::limits::memory::{Held, Level};
    use crate::method::{Kind, Method};
    use crate::observation::client_usage::{Caller, ThreadUsage};

    const PUT: &Method =
        &Method { service: "etcdserverpb.KV", name: "Put", kind: Kind::Unary, index: 0 };

    fn metrics(shared: &Shared) -> String {
        let mut registry = Registry::default();
        registry.include(&shared.own_metrics);
        shared.call_metrics.declare_metrics(&[PUT], &mut registry);
        registry.text()
    }

    #[test]
    fn the_contexts_of_two_members_share_no_counts() {
        let busy = Shared::new(ProcessLimits::default());
        let idle = Shared::new(ProcessLimits::default());
        let before = metrics(&idle);

        let _connection = busy.connections.open();
        let version = busy.call_metrics.versions.find(Some("3.7"));
        drop(busy.call_metrics.start(PUT, version, false, Instant::now()));
        busy.intake.metrics.receive(PUT, 7);
        busy.intake.limits.count(Limit::Headers);
        busy.http_metrics.profiles_rejected.inc();
        let _held = Held::without_limit(&busy.intake.memory, busy.memory.process_bytes());
        // Two serving threads of the same member.
        for _ in 0..2 {
            let thread = ThreadUsage::new(busy.usage.clone());
            let chosen =
                thread.choose(Instant::now(), || Caller { name: None, remote: Remote::Unix });
            chosen.expect("the first call counts").count("Put", None, 7, Duration::ZERO);
        }

        let counted = metrics(&busy);
        for line in [
            "quorate_client_connections 1",
            "quorate_client_connection_bytes 8192",
            r#"etcd_server_client_requests_total{client_api_version="3.7",type="unary"} 1"#,
            "etcd_network_client_grpc_received_bytes_total 7",
            r#"quorate_client_requests_over_limit_total{limit="headers"} 1"#,
            "quorate_profiles_rejected_total 1",
        ] {
            assert!(counted.lines().any(|other| other == line), "{line} is not in\n{counted}");
        }
        assert!(busy.memory.has_reached(Level::All));
        let load = busy.usage.load(60);
        assert_eq!((load.methods[0].requests_per_second * load.seconds).round(), 2.0);

        assert_eq!(metrics(&idle), before);
        assert!(!idle.memory.has_reached(Level::Scarce));
        assert_eq!(idle.usage.load(60).methods, []);
    }
}
