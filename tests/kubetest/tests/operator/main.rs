//! The operator against a real API server, with members as local processes.
//!
//! ```text
//! kubectl ───────────────▶ kube-apiserver ◀── fake kubelet: scheduler, volumes, kubelet
//! operator ─▶ API proxy ─▶       ▲                │ starts, probes, kills
//!    │                   controller-manager      ▼
//!    └──────── member RPCs (member proxy) ──▶ target/debug/quorate on 127.x.y.z
//! ```
//!
//! There are no containers, and root is not needed: the fake kubelet (fake_kubelet.rs) starts a
//! Pod's arguments as a process of this machine, on the address in these arguments, with a
//! directory as its volume. The operator is the real program with the rights of its shipped
//! ServiceAccount. It reaches the API server through a proxy (api_proxy.rs), which records its
//! requests and can disconnect it at any of them.
//!
//! One control plane serves all tests of a run; each test has its own namespace. With
//! `QUORATE_KUBE_STORE=quorate` the API server uses three Quorate members in place of etcd.

mod backup;
mod bench;
mod charts;
mod client_service;
mod clouds;
#[path = "../kube/control.rs"]
#[expect(dead_code, reason = "the other tests of this package use the rest of it")]
mod control;
mod member_proxy;

mod api_proxy;
mod audit;
mod auth;
mod cluster;
mod crash;
mod crds;
mod docs;
mod existing_data;
mod extremes;
mod failures;
mod fake_kubelet;
mod fields;
mod gitops;
#[path = "../kube/writer.rs"]
mod kubeload;
mod life;
mod long_migration;
mod messages;
mod migration;
mod monitoring;
mod namespaces;
mod network_policy;
mod nodes;
mod openshift;
mod operator;
mod pages;
mod plugin;
mod prometheus;
mod released;
mod report;
mod shards;
mod slow_disks;
mod specs;
mod stale_reads;
mod state;
mod steering;
mod storage;
mod thousand;
mod tls;
mod usage;
mod world;
mod writer;
