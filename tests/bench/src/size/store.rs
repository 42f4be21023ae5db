//! The members that one part of `size` runs on.

use std::io::{self, Write as _};
use std::path::Path;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use api::etcdserverpb as pb;
use bench::load::{self, Access, Call, Plan, Workload};
use bench::methods::{RANGE, TXN};
use bench::random;
use bytes::Bytes;
use client::{Connection, framed};
use local::cluster::{Cluster, Member, Options, free_block};
use prost::Message;

use super::Flags;
use crate::compare::{Side, TemporaryDir};
use crate::proc;

pub(super) const PUT: &str = "/etcdserverpb.KV/Put";
pub(super) const PREFIX: &str = "/bench/size/objects/";
pub(super) const PREFIX_END: &str = "/bench/size/objects0";

/// The bytes and operations of one transaction, within etcd's limits.
pub(super) const TXN_BYTES: usize = 1 << 20;
pub(super) const TXN_OPERATIONS: usize = 128;

pub(super) const POLL: Duration = Duration::from_millis(5);
const STEP_TIMEOUT: Duration = Duration::from_secs(3600);

/// A learner that needs longer than a minute and its database at this rate is stuck, as etcd's is at times.
const LEARNER_BYTES_PER_SECOND_MIN: u64 = 10 << 20;

pub(super) struct Store {
    pub side: Side,
    pub runtime: tokio::runtime::Runtime,
    pub cluster: Cluster,
    options: Options,
    /// Removed after the members have ended.
    _dir: TemporaryDir,
    _logs: Option<TemporaryDir>,
}

impl Store {
    pub(super) fn create(
        side: Side,
        program: &Path,
        flags: &Flags,
        dir: &Path,
        members: usize,
        quota_bytes: u64,
    ) -> Result<Store> {
        let name = format!("size-{}-{}", side.name(), std::process::id());
        let dir = TemporaryDir(dir.join(&name));
        let logs =
            flags.wal_dir.as_ref().map(|directory| TemporaryDir(directory.join(name + "-wal")));
        let options = Options {
            program: program.to_owned(),
            members,
            base_port: free_block(23_790, members + 1)?,
            dir: dir.0.clone(),
            flags: vec![format!("--quota-backend-bytes={quota_bytes}")],
            tls: false,
        };
        let mut cluster = Cluster::prepare(&options)?;
        if let Some(TemporaryDir(logs)) = &logs {
            std::fs::create_dir_all(logs).with_context(|| {
                format!("cannot create {logs:?}; give --wal-dir a directory that you may write to")
            })?;
            for member in &mut cluster.members {
                let flag = format!("--wal-dir={}", logs.join(&member.name).display());
                member.flags.push(flag);
            }
        }
        let mut store =
            Store { side, runtime: load::runtime()?, cluster, options, _dir: dir, _logs: logs };
        store.start()?;
        Ok(store)
    }

    /// The time until a linearizable read succeeds.
    pub(super) fn start(&mut self) -> Result<Duration> {
        let began = Instant::now();
        let read = get(0);
        self.cluster.start()?;
        while !(self.cluster.all_ready()? && self.call::<pb::RangeResponse>(RANGE, &read).is_ok()) {
            ensure!(began.elapsed() < STEP_TIMEOUT, "the start does not end");
            std::thread::sleep(POLL);
        }
        Ok(began.elapsed())
    }

    /// Starts the members again with one more flag.
    pub(super) fn restart_with(&mut self, flag: &str) -> Result<()> {
        self.cluster.stop();
        for member in &mut self.cluster.members {
            member.flags.push(flag.to_owned());
        }
        self.start().map(drop)
    }

    /// Writes the keys with the numbers below `keys`.
    pub(super) fn fill(&self, keys: u64, value_bytes: usize, lease: i64) -> Result<()> {
        let value = random::value(value_bytes);
        let at_once = (TXN_BYTES / value_bytes.max(1)).min(TXN_OPERATIONS);
        self.in_transactions(keys, at_once as u64, &|number| {
            pb::request_op::Request::RequestPut(put(number, &value, lease))
        })
    }

    /// Performs the operations with the numbers below `count`.
    pub(super) fn in_transactions(
        &self,
        count: u64,
        at_once: u64,
        operation: &dyn Fn(u64) -> pb::request_op::Request,
    ) -> Result<()> {
        self.load(TXN, count.div_ceil(at_once), 4, &mut |number| {
            let numbers = number * at_once..count.min((number + 1) * at_once);
            let requests = numbers.map(|number| Some(operation(number)));
            framed(&pb::TxnRequest {
                success: requests.map(|request| pb::RequestOp { request }).collect(),
                ..Default::default()
            })
        })
    }

    pub(super) fn load(
        &self,
        method: &'static str,
        total: u64,
        clients: usize,
        request: &mut dyn FnMut(u64) -> Bytes,
    ) -> Result<()> {
        let plan = Plan { clients, total, ..self.plan() };
        let workload = Workload {
            name: "write",
            methods: &[method],
            kinds: &["write"],
            next: &mut |number, _| Call { method: 0, kind: 0, request: request(number) },
        };
        match load::run(&plan, workload, true)?.errors.pop_first() {
            Some((error, count)) => bail!("{count} calls of {method} failed: {error}"),
            None => Ok(()),
        }
    }

    pub(super) fn plan(&self) -> Plan {
        Plan {
            endpoints: self.cluster.endpoints(),
            access: Access::default(),
            conns: 2,
            clients: 1,
            total: 0,
            rate: None,
        }
    }

    /// Starts a learner, and returns when it has applied what the leader had. It is a member until
    /// the result is dropped. With `is_nice` it gets only idle cores.
    pub(super) fn add_learner(&self, parent: Option<&Path>, is_nice: bool) -> Result<Learner<'_>> {
        let base = self.options.base_port;
        let new = self.options.members as u16;
        let endpoint = |member: u16| format!("127.0.0.1:{}", base + 2 * member);
        let peer = |member: u16| format!("http://127.0.0.1:{}", base + 2 * member + 1);
        let request = pb::MemberAddRequest { peer_urls: vec![peer(new)], is_learner: true };
        let added: pb::MemberAddResponse =
            self.call("/etcdserverpb.Cluster/MemberAdd", &request)?;
        let parent = parent.unwrap_or(&self.options.dir);
        let dir = TemporaryDir(parent.join(format!("learner-{}", std::process::id())));
        let name = |member: u16| format!("m{}", member + 1);
        let all: Vec<_> =
            (0..=new).map(|index| format!("{}={}", name(index), peer(index))).collect();
        let mut flags = vec![
            format!("--name={}", name(new)),
            format!("--data-dir={}", dir.0.display()),
            format!("--listen-client-urls=http://{}", endpoint(new)),
            format!("--advertise-client-urls=http://{}", endpoint(new)),
            format!("--listen-peer-urls={}", peer(new)),
            format!("--initial-advertise-peer-urls={}", peer(new)),
            format!("--initial-cluster={}", all.join(",")),
            "--initial-cluster-state=existing".to_owned(),
        ];
        flags.extend_from_slice(&self.options.flags);
        let mut program = self.options.program.clone();
        if is_nice {
            let before = ["-n", "19", &program.to_string_lossy()].map(str::to_owned);
            program = "nice".into();
            flags = [&before[..], &flags].concat();
        }
        let mut learner = Learner {
            store: self,
            id: added.member.context("no member was added")?.id,
            member: Member::new(&name(new), program, flags, &self.options.dir),
            _dir: dir,
        };
        let bytes = self.status()?.db_size.unsigned_abs();
        let limit = Duration::from_secs(60 + bytes / LEARNER_BYTES_PER_SECOND_MIN);
        let began = Instant::now();
        learner.member.start()?;
        let applied =
            |endpoint: &str| self.status_of(endpoint).map(|status| status.raft_applied_index);
        self.wait("the learner has caught up", || {
            ensure!(
                began.elapsed() < limit,
                "the learner has not caught up within {limit:?}; run the command again, or use a faster disk with --dir"
            );
            if !learner.member.is_ready()? {
                return Ok(false);
            }
            let goal = applied(&self.endpoint())?;
            Ok(applied(&endpoint(new)).is_ok_and(|index| index >= goal))
        })?;
        Ok(learner)
    }

    /// Runs `work`, and returns the most anonymous memory that a member had meanwhile, in MB.
    pub(super) fn with_memory<T>(&self, work: impl FnOnce() -> T) -> (T, f64) {
        let pids: Vec<_> = self.cluster.members.iter().filter_map(Member::pid).collect();
        let (running, ended) = mpsc::channel::<()>();
        std::thread::scope(|scope| {
            let sampler = scope.spawn(move || {
                let mut most = 0;
                loop {
                    let samples = pids.iter().filter_map(|pid| proc::memory(*pid).ok());
                    most = samples.fold(most, |most, (anonymous, _)| most.max(anonymous));
                    if ended.recv_timeout(4 * POLL) != Err(RecvTimeoutError::Timeout) {
                        return most as f64 / 1e6;
                    }
                }
            });
            let result = work();
            drop(running);
            (result, sampler.join().unwrap_or(f64::NAN))
        })
    }

    pub(super) fn wait(&self, what: &str, mut is_done: impl FnMut() -> Result<bool>) -> Result<()> {
        let began = Instant::now();
        while !is_done()? {
            ensure!(began.elapsed() < STEP_TIMEOUT, "waited {STEP_TIMEOUT:?} until {what}");
            std::thread::sleep(4 * POLL);
        }
        Ok(())
    }

    pub(super) fn status(&self) -> Result<pb::StatusResponse> {
        self.status_of(&self.endpoint())
    }

    fn status_of(&self, endpoint: &str) -> Result<pb::StatusResponse> {
        self.call_at(endpoint, "/etcdserverpb.Maintenance/Status", &pb::StatusRequest {})
    }

    /// Calls the first member.
    pub(super) fn call<T: Message + Default>(
        &self,
        path: &'static str,
        request: &impl Message,
    ) -> Result<T> {
        self.call_at(&self.endpoint(), path, request)
    }

    fn call_at<T: Message + Default>(
        &self,
        endpoint: &str,
        path: &'static str,
        request: &impl Message,
    ) -> Result<T> {
        let call = async { Connection::open(endpoint).await?.unary(path, request).await };
        Ok(self.runtime.block_on(call)?)
    }

    /// Calls the first member, and returns the size of its responses without keeping them.
    pub(super) fn download(&self, path: &'static str, request: &impl Message) -> Result<u64> {
        self.runtime.block_on(async {
            let mut connection = Connection::open(&self.endpoint()).await?;
            let method = connection.method(path)?;
            Ok(connection.call(method, framed(request), false).await?.bytes)
        })
    }

    pub(super) fn dir(&self) -> &Path {
        &self.options.dir
    }

    pub(super) fn endpoint(&self) -> String {
        self.cluster.members[0].endpoint.clone()
    }

    pub(super) fn announce(&self, step: &str) {
        // Standard error may be closed.
        let _ = writeln!(io::stderr(), "{}: {step}", self.side.name());
    }
}

pub(super) struct Learner<'a> {
    store: &'a Store,
    id: u64,
    member: Member,
    _dir: TemporaryDir,
}

impl Drop for Learner<'_> {
    fn drop(&mut self) {
        self.member.kill();
        let path = "/etcdserverpb.Cluster/MemberRemove";
        let id = self.id;
        // If it stays, the next learner is rejected.
        let _ = self.store.call::<pb::MemberRemoveResponse>(path, &pb::MemberRemoveRequest { id });
    }
}

/// Keys of 40 bytes, which are not written in their order.
pub(super) fn key(number: u64) -> Bytes {
    let scattered = number.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    format!("{PREFIX}key-{scattered:016x}").into()
}

pub(super) fn get(number: u64) -> pb::RangeRequest {
    pb::RangeRequest { key: key(number), ..Default::default() }
}

pub(super) fn put(number: u64, value: &Bytes, lease: i64) -> pb::PutRequest {
    pb::PutRequest { key: key(number), value: value.clone(), lease, ..Default::default() }
}
