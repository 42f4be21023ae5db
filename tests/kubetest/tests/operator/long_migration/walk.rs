//! A walk with a seed: a source with generated settings moves in, back to etcd, and in again, with
//! rollbacks and the finish in between. After each step the clients are checked.
//!
//! `QUORATE_SEED_FIRST` and `QUORATE_SEEDS` select the seeds.

use std::io::Write as _;
use std::sync::Arc;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use testkit::proxy::Proxy;
use testkit::{Rng, eventually, tool};

use super::{joining, set, until_phase, until_service};
use crate::cluster::Cluster;
use crate::crds::with;
use crate::migration::clients::{Clients, Load};
use crate::migration::source::{Access, Source};
use crate::migration::{PATIENCE, start_requested_members};
use crate::operator::{Operator, Options};
use crate::world::{World, world};

const LOAD: Load = Load { write_pause: Duration::from_millis(300), leases: 5, ttl_s: 120 };

#[derive(Debug)]
struct Settings {
    program: &'static str,
    access: Access,
    etcd_members: usize,
    replicas: u32,
    names_stateful_set: bool,
    /// Of the source.
    flags: Vec<String>,
    /// The same as `spec.options`.
    options: Value,
}

struct Walk {
    seed: u64,
    settings: Settings,
    cluster: Cluster,
    source: Source,
    clients: Arc<Clients>,
    service: Proxy,
    began: Instant,
}

#[test]
fn clients_lose_nothing_in_any_order_of_the_procedures() {
    let Some(world) = world("clients_lose_nothing_in_any_order_of_the_procedures") else {
        return;
    };
    let seeds = std::env::var("QUORATE_SEEDS").map_or(2, |text| text.parse().unwrap());
    (Rng::seed()..).take(seeds).for_each(|seed| walk(world, seed));
}

/// Each walk has a rollback in both directions and a finish; the seed decides in which move.
fn walk(world: &'static World, seed: u64) {
    let mut rng = Rng::new(seed);
    let mut walk = Walk::start(world, seed, Settings::generate(&mut rng));
    let operator = Operator::start(world, &Options::of(&walk.cluster.ns.name));
    let rolled_back_move = rng.below(2);
    // Two seeds in a row have a hand-over with and without the hold.
    let finished_move = 1 - seed % 2;
    for number in 0..2 {
        walk.cluster.name = format!("q{number}");
        walk.join();
        if number == rolled_back_move {
            if rng.one_in(2) {
                walk.roll_back();
            } else {
                walk.delete();
                walk.cluster.name = format!("r{number}");
            }
            walk.join();
        }
        walk.replace();
        if number == finished_move {
            walk.finish();
        }
        if number == 0 {
            walk.begin_hand_over();
            walk.roll_back_hand_over();
            walk.begin_hand_over();
            walk.complete_hand_over();
        }
    }
    assert_eq!(walk.source.pods().returns, 0);
    operator.assert_permissions_suffice();
}

impl Settings {
    fn generate(rng: &mut Rng) -> Settings {
        let access = *rng.pick(&[Access::Open, Access::Bitnami, Access::Tls]);
        let programs = ["etcd-3.5.37", "etcd-last-release", "etcd", "etcd-3.5.16"];
        // With auth, the check blocks the last one.
        let programs = &programs[..if access == Access::Open { 4 } else { 3 }];
        let compaction = json!({"mode": "Periodic", "retention": "1h"});
        let choices = [
            ("--quota-backend-bytes=3221225472", json!({"quotaBackendBytes": "3Gi"})),
            ("--auto-compaction-retention=1h", json!({"autoCompaction": compaction})),
            ("--max-txn-ops=500", json!({"maxTxnOps": 500})),
            ("--max-request-bytes=4194304", json!({"maxRequestBytes": "4Mi"})),
            ("--election-timeout=2000", json!({"electionTimeout": "2s"})),
        ];
        let mut flags = Vec::new();
        let mut options = json!({"extraArgs": ["--bcrypt-cost=4"]});
        for (flag, option) in choices.into_iter().filter(|_| rng.one_in(2)) {
            flags.push(flag.to_owned());
            options = with(options, &option);
        }
        Settings {
            program: rng.pick::<&str>(programs),
            access,
            etcd_members: *rng.pick(&[1, 3]),
            replicas: *rng.pick(&[1, 3]),
            names_stateful_set: !rng.one_in(3),
            flags,
            options,
        }
    }
}

impl Walk {
    fn start(world: &'static World, seed: u64, settings: Settings) -> Walk {
        report(&format!("QUORATE_SEED_FIRST={seed} QUORATE_SEEDS=1: {settings:?}"));
        let cluster = Cluster::planned(world, "walk");
        let source =
            Source::start(&cluster, settings.program, settings.etcd_members, settings.access);
        let mut pods = source.pods();
        // Without the StatefulSet in the spec, its owner keeps removed members from starting again.
        pods.is_manual = !settings.names_stateful_set;
        for index in 0..settings.etcd_members {
            pods.members[index].terminate();
            pods.spawn(index, &settings.flags);
            pods.members[index].wait_ready();
        }
        drop(pods);
        source.dialer.fill(&source.endpoint(), 100, 1000);
        let clients = source.start_clients(LOAD);
        let service = source.start_service();
        Walk { seed, settings, cluster, source, clients, service, began: Instant::now() }
    }

    fn join(&self) {
        if self.cluster.object().is_null() {
            let Settings { replicas, options, names_stateful_set, .. } = &self.settings;
            let mut spec = joining(&self.cluster, &self.source, "Joined");
            spec = with(spec, &json!({"replicas": replicas, "options": options}));
            if !names_stateful_set {
                spec["migration"]["from"].as_object_mut().unwrap().remove("statefulSetName");
            }
            self.cluster.apply(&spec);
        } else {
            set(&self.cluster, &json!({"rollback": false}));
        }
        until_phase(&self.cluster, "Joined");
        // Next to one member of etcd there is only a learner.
        self.check("join", self.settings.etcd_members > 1);
    }

    fn roll_back(&self) {
        set(&self.cluster, &json!({"rollback": true}));
        until_phase(&self.cluster, "RolledBack");
        self.check_etcd_alone("rollback");
    }

    fn delete(&self) {
        self.cluster.kubectl(&["delete", "qc", &self.cluster.name, "--timeout=180s"]);
        self.check_etcd_alone("deletion");
    }

    fn replace(&self) {
        set(&self.cluster, &json!({"until": "Replaced"}));
        until_phase(&self.cluster, "Replaced");
        self.check_operator_alone("replace");
    }

    fn finish(&self) {
        set(&self.cluster, &Value::Null);
        for member in &mut self.source.pods().members {
            member.program = tool("etcd");
        }
        eventually("the cluster version 3.7", PATIENCE, || {
            let status = self.source.pods().etcdctl_for(&[self.service_url()]);
            let status = status.run(&["endpoint", "status", "--write-out=json"]);
            let status = String::from_utf8_lossy(&status.stdout).into_owned();
            status.contains(r#""storageVersion":"3.7.0""#).then_some(()).ok_or(status)
        });
        self.check_operator_alone("finish");
    }

    fn begin_hand_over(&self) {
        let mut pods = self.source.pods();
        pods.is_manual = true;
        let members = pods.members.iter();
        let members =
            members.map(|member| json!({"name": member.name, "peerURL": member.peer_url}));
        let to = json!({"members": members.collect::<Value>()});
        drop(pods);
        let migration = json!({"from": null, "to": to, "until": "Joined", "rollback": false, "services": ["etcd"]});
        set(&self.cluster, &migration);
        start_requested_members(&self.cluster, &self.source);
        // The operator's voters remain a majority, so a member of etcd may stay a learner. Its Pod is
        // ready, and the Service then does not move.
        let has_learner = self.settings.etcd_members >= self.settings.replicas as usize;
        self.check("hand-over", has_learner);
    }

    fn roll_back_hand_over(&self) {
        set(&self.cluster, &json!({"rollback": true}));
        until_phase(&self.cluster, "RolledBack");
        self.check_operator_alone("rollback of the hand-over");
    }

    fn complete_hand_over(&self) {
        set(&self.cluster, &json!({"until": "Replaced"}));
        until_phase(&self.cluster, "Replaced");
        self.check_etcd_alone("end of the hand-over");
        self.delete();
        let replicas = format!("--replicas={}", self.settings.etcd_members);
        self.cluster.kubectl(&["scale", "statefulset", "etcd", &replicas]);
        // The controller may still have the StatefulSet from before.
        self.clients.check();
        self.source.pods().is_manual = !self.settings.names_stateful_set;
    }

    fn check_etcd_alone(&self, step: &str) {
        let names: Vec<_> =
            (0..self.settings.etcd_members).map(|at| format!("etcd-{at}")).collect();
        assert_eq!(self.source.member_names(), names, "after the {step}");
        self.check(step, false);
    }

    fn check_operator_alone(&self, step: &str) {
        self.cluster.until_ready(self.settings.replicas, 2 * PATIENCE);
        for member in self.source.pods().members.iter_mut().filter(|member| member.is_running()) {
            member.kill();
        }
        self.check(step, true);
    }

    /// The running clients have lost nothing, and a new one gets in through the Service.
    fn check(&self, step: &str, is_service_taken: bool) {
        until_service(&self.cluster, is_service_taken);
        let etcdctl = self.source.pods().etcdctl_for(&[self.service_url()]);
        eventually("a put of a new client", PATIENCE, || {
            let output = etcdctl.run(&["put", "step", step]);
            output.status.success().then_some(()).ok_or(format!("{output:?}"))
        });
        self.clients.take_gaps();
        self.clients.check();
        report(&format!("seed {}: {step} after {:.0?}", self.seed, self.began.elapsed()));
    }

    fn service_url(&self) -> String {
        let scheme = if self.settings.access == Access::Tls { "https" } else { "http" };
        format!("{scheme}://{}", self.service.address())
    }
}

/// The harness captures only the macros for printing.
fn report(line: &str) {
    std::io::stderr().write_all(format!("{line}\n").as_bytes()).unwrap();
}
