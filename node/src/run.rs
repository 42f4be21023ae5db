//! Runs a member: bind the ports, bootstrap, start, serve, drain.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use platform::{Disk, RealClock, RealDisk};
use rpc::Serves;
use server::Member;
use server::background::corrupt;
use server::bootstrap::{self, Bootstrapped, Start, startup_check};
use server::member::removed_member;
use server::repair::Repair;
use server::start::{Running, Surroundings};
use tls::Listener;
use tokio::runtime::{Builder, Runtime};

use crate::config::Config;
use crate::discover::{self, Discovery};
use crate::exit::Signals;
use crate::ports::{self, Ports};
use crate::process_limits;
use crate::starting::Starting;
use crate::urls::Listeners;

/// How long a stopping member waits for open requests and their responses: as long as etcd does with
/// the default election timeout.
pub(crate) const DRAIN: Duration = Duration::from_secs(7);

/// The pause after a failed accept.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// Threads for long work on read views: hashes, snapshot streams, watchers that catch up.
const POOL_THREADS_MAX: usize = 8;

/// How long the notification waits for a systemd that does not read its socket.
const NOTIFY_TIMEOUT: Duration = Duration::from_secs(10);

/// Why a member has stopped without a failure.
pub(crate) enum Stopped {
    BySignal,
    /// It is not in the cluster any more; with the message for the user.
    Removed(String),
}

/// The audit log, which is closed on every way out of [`run`].
struct AuditLog(Option<Arc<audit::Log>>);

impl AuditLog {
    fn open(config: &Config) -> Result<Self> {
        let Some(settings) = &config.audit else { return Ok(Self(None)) };
        let log =
            audit::Log::open(settings.clone(), &config.member.cluster.name).with_context(|| {
                let path = settings.path.display();
                format!("--audit-log-path: cannot write {path}; name a file in a directory that this user may write")
            })?;
        Ok(Self(Some(log)))
    }
}

impl Drop for AuditLog {
    fn drop(&mut self) {
        if let Some(log) = &self.0 {
            log.close();
        }
    }
}

/// Runs a member until a signal, its removal or an error stops it.
pub(crate) fn run(mut config: Config) -> Result<Stopped> {
    let limits = process_limits::apply();
    // Dropped last, which sends the remaining spans.
    let exporter = config.tracing.as_ref().map(telemetry::trace::start);
    let _exporter = exporter.transpose().context("the exporter of spans")?;
    if config.rpc.has_profiles {
        tracing::info!(path = "/debug/pprof", "pprof is enabled");
    }
    let peers_runtime = runtime().context("the peers' runtime")?;
    let Ports { peers, clients, starting } = ports::open(&config)?;
    let starting = Starting::answer(starting).context("the thread that reports the start")?;
    let audit_log = AuditLog::open(&config)?;
    let surroundings = Surroundings {
        disk: Arc::new(RealDisk),
        clock: Arc::new(RealClock::new()),
        serving_runtimes: serving_runtimes(),
        peers_runtime: peers_runtime.handle().clone(),
        audit: audit_log.0.clone(),
    };

    let planned = plan(surroundings.disk.as_ref(), config.discovery.as_ref(), &mut config.member);
    let start = before_serving(&peers_runtime, &peers, planned)?;
    let member = &config.member;
    let restart = matches!(start, Start::Restart);
    let bootstrapped = if restart {
        let repair = Repair { disk: &surroundings.disk, config: member, peer_listeners: &peers };
        repair.restart(&peers_runtime)
    } else {
        bootstrap::bootstrap(&surroundings.disk, member, start)
    };
    let mut bootstrapped = match bootstrapped {
        Err(removed @ bootstrap::Error::Removed { .. }) => {
            drop((starting, clients));
            let advice = vote_after_removal(member, surroundings, peers, peers_runtime);
            return after_removal(removed.into(), advice);
        }
        bootstrapped => bootstrapped?,
    };
    if restart {
        let check = startup_check::check_restart(member, &bootstrapped);
        before_serving(&peers_runtime, &peers, check)?;
    }
    if let Some(least) = config.defragment_free_bytes_min {
        defragment(&mut bootstrapped, least)?;
    }

    let running = server::start::start(member.clone(), bootstrapped, &surroundings, peers)?;
    // As in etcd, a new member has no data to compare.
    if restart
        && member.features.initial_corrupt_check
        && let Err(error) = peers_runtime.block_on(corrupt::initial_check(&running.member))
    {
        stop_threads(running, peers_runtime);
        return Err(error);
    }
    drop(starting);
    let servers =
        serve_clients(&config.rpc, limits, &running, surroundings.serving_runtimes, clients)?;

    let mut signals = peers_runtime.block_on(async { Signals::listen() })?;
    let reason = peers_runtime.block_on(until_stopped(&running, &config.listeners, &mut signals));

    // The peers' runtime keeps running, since open requests may need the other members.
    peers_runtime.block_on(drain(&running, &reason, servers));
    let advice = match reason {
        Ok(()) => None,
        Err(_) => peers_runtime.block_on(vote_if_removed(&running.member, &mut signals)),
    };
    let is_removed = running.member.lifecycle.stops_for_removal();
    stop_threads(running, peers_runtime);
    match reason {
        Ok(()) => Ok(Stopped::BySignal),
        Err(reason) if is_removed => after_removal(reason, advice),
        Err(reason) => Err(with_advice(reason, advice)),
    }
}

/// Transfers the leadership, rejects new connections, and waits for the open requests.
async fn drain(running: &Running, reason: &Result<()>, servers: Vec<JoinHandle<()>>) {
    tracing::info!("stopping: no new connections, open requests are finished");
    running.transfer_leadership().await;
    if let Err(reason) = reason {
        running.member.lifecycle.fatal(format!("{reason:#}"));
    } else {
        running.member.lifecycle.stop();
    }
    for server in servers {
        let ended = tokio::task::spawn_blocking(move || server.join()).await;
        if !matches!(ended, Ok(Ok(()))) {
            tracing::error!("a serving thread panicked");
        }
    }
}

/// Keeps a member that has applied its own removal running while the others may need its vote.
/// Returns a message for the user if they did not confirm the removal in time.
async fn vote_if_removed(member: &Member, signals: &mut Signals) -> Option<String> {
    // A member that only a peer has informed of its removal stops immediately, as in etcd: its own
    // data may be too old to contain the remaining voters.
    if !member.state.get().cluster.get().is_removed(member.id) {
        return None;
    }
    tokio::select! {
        advice = removed_member::wait(member) => advice,
        () = signals.next() => None,
    }
}

/// Runs a removed member without clients while the others may need its vote. Returns a message for
/// the user if they did not confirm the removal in time.
fn vote_after_removal(
    config: &server::config::Config,
    mut surroundings: Surroundings,
    peer_listeners: Vec<Listener>,
    peers_runtime: Runtime,
) -> Option<String> {
    surroundings.serving_runtimes = 0;
    let start = || -> Result<Option<Running>> {
        let bootstrapped = bootstrap::bootstrap(&surroundings.disk, config, Start::Removed)?;
        let members = bootstrapped.applier.cluster().get();
        if removed_member::needed_by(&members, &BTreeSet::new()).is_empty() {
            return Ok(None);
        }
        let check = startup_check::check_other_process(config, &bootstrapped);
        before_serving(&peers_runtime, &peer_listeners, check)?;
        server::start::start(config.clone(), bootstrapped, &surroundings, peer_listeners).map(Some)
    };
    let running = match start() {
        Ok(running) => running?,
        Err(error) => {
            tracing::warn!(
                error = format!("{error:#}"),
                "this removed member cannot start to vote for the remaining voters"
            );
            return None;
        }
    };
    let mut stopping = running.member.lifecycle.stopping();
    let advice = peers_runtime.block_on(async {
        let mut signals = Signals::listen().ok()?;
        tokio::select! {
            advice = removed_member::wait(&running.member) => advice,
            _ = stopping.wait_for(Option::is_some) => None,
            () = signals.next() => None,
        }
    });
    stop_threads(running, peers_runtime);
    advice
}

/// A removal is a failure only while the remaining voters may need another start of this member,
/// which `advice` then explains.
fn after_removal(reason: anyhow::Error, advice: Option<String>) -> Result<Stopped> {
    if advice.is_some() {
        return Err(with_advice(reason, advice));
    }
    // For systemd, a service that exits before it is ready has failed, whatever its exit code.
    notify_systemd();
    Ok(Stopped::Removed(format!("{reason:#}")))
}

fn with_advice(reason: anyhow::Error, advice: Option<String>) -> anyhow::Error {
    match advice {
        Some(advice) => anyhow::anyhow!("{reason:#}. {advice}"),
        None => reason,
    }
}

/// Decides from the data directory and the peers whether this is a restart, a new cluster or a
/// joining member. Only a first start uses discovery, which completes the configuration.
async fn plan(
    disk: &dyn Disk,
    discovery: Option<&Discovery>,
    config: &mut server::config::Config,
) -> Result<Start> {
    let has_log = bootstrap::has_log(disk, config)?;
    let recovering = config.storage.member_dir().join(util::RECOVERING_FILE);
    if disk.exists(&recovering).unwrap_or(false) {
        bail!(
            "{} belongs to a recovery that has not ended, and this member's data would differ from that of its peers; repeat `quorate util recover`, or put back the copy that it has made",
            recovering.display()
        );
    }
    let repairing = config.storage.data_dir.join(::repair::RECORD_FILE);
    if !has_log && disk.exists(&repairing).unwrap_or(false) {
        bail!(
            "{} belongs to a repair that has not ended, and this member must not start empty under its old ID; repeat `quorate repair`",
            repairing.display()
        );
    }
    let proxy = config.storage.data_dir.join("proxy");
    if !has_log && disk.exists(&proxy).unwrap_or(false) {
        bail!(
            "{} belongs to a v2 proxy of etcd, and a member would serve an empty store in its place; connect the clients to the members, or remove this directory to create a member",
            proxy.display()
        );
    }
    let unfinished = config.storage.data_dir.join("member.restoring");
    if !has_log && disk.exists(&unfinished).unwrap_or(false) {
        bail!(
            "{} belongs to a mirror or a restore that has not ended, and a member would serve an empty store in its place; complete it, or remove this directory to create a member",
            unfinished.display()
        );
    }
    if let Some(discovery) = discovery {
        // The first start creates the database after the entries of the log. Without a database it
        // may have to be repeated, with the same members.
        let database = config.storage.database_path();
        let has_database = disk
            .exists(&database)
            .with_context(|| format!("cannot access {}", database.display()))?;
        if has_log && has_database {
            tracing::info!(
                wal_dir = %config.storage.wal_dir().display(),
                "discovery token is ignored since cluster already initialized; valid logs are found"
            );
        } else {
            discover::find_members(discovery, &mut config.cluster, &mut config.transport).await?;
        }
    }
    if has_log {
        return Ok(Start::Restart);
    }
    Ok(startup_check::plan_first_start(config).await?)
}

/// Runs a step that sends requests to peers while this member does not serve its own peer ports.
fn before_serving<T, E: Into<anyhow::Error>>(
    runtime: &Runtime,
    peer_listeners: &[Listener],
    step: impl Future<Output = Result<T, E>>,
) -> Result<T> {
    runtime.block_on(async {
        tokio::select! {
            result = step => result.map_err(Into::into),
            failed = close_connections(peer_listeners) => Err(failed),
        }
    })
}

/// Closes every connection to the peer ports immediately, and returns only with an error. The
/// members of a new cluster start at the same time, and each first sends requests to the others.
/// The kernel accepts these connections before a member serves them; without this function each
/// would wait for its timeout.
async fn close_connections(listeners: &[Listener]) -> anyhow::Error {
    let mut tasks = tokio::task::JoinSet::new();
    for listener in listeners {
        let listener = match listener.try_clone().and_then(Listener::serve) {
            Ok(listener) => listener,
            Err(error) => {
                return anyhow::Error::new(error).context("a peer port cannot be watched");
            }
        };
        tasks.spawn(async move {
            loop {
                if listener.accept().await.is_err() {
                    // For example without file descriptors. The peer then waits for its timeout.
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            }
        });
    }
    match tasks.join_next().await {
        Some(Err(error)) => anyhow::Error::new(error).context("a peer port cannot be watched"),
        Some(Ok(())) | None => std::future::pending().await,
    }
}

/// Defragments the database at the start if that frees enough space (etcd `maybeDefragBackend`).
fn defragment(bootstrapped: &mut Bootstrapped, free_bytes_min: u64) -> Result<()> {
    let backend = bootstrapped.applier.backend();
    let size_bytes = backend.size_bytes();
    let free_bytes = size_bytes.saturating_sub(backend.size_in_use_bytes());
    if free_bytes < free_bytes_min {
        tracing::info!(
            current_db_size_bytes = size_bytes,
            current_db_size_in_use_bytes = size_bytes - free_bytes,
            bootstrap_defrag_threshold_bytes = free_bytes_min,
            "Skipping defragmentation"
        );
        return Ok(());
    }
    let done = bootstrapped
        .committer
        .defragment()
        .context("--bootstrap-defrag-threshold-megabytes: the database cannot be defragmented")?;
    tracing::info!(
        size_bytes_before = done.size_bytes_before,
        size_bytes_after = done.size_bytes_after,
        "finished defragmentation at the start"
    );
    Ok(())
}

/// One serving runtime for every two cores: the workers and the committer need the rest.
fn serving_runtimes() -> u8 {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    (cores / 2).clamp(1, 16) as u8
}

/// A runtime on one thread, with a pool for long work.
fn runtime() -> std::io::Result<Runtime> {
    Builder::new_current_thread().enable_all().max_blocking_threads(POOL_THREADS_MAX).build()
}

/// Starts the serving threads. Each accepts connections on all client ports.
fn serve_clients(
    config: &rpc::Config,
    limits: rpc::ProcessLimits,
    running: &Running,
    threads: u8,
    clients: Vec<(Serves, Listener)>,
) -> Result<Vec<JoinHandle<()>>> {
    let shared = Arc::new(rpc::Shared::new(limits));
    let mut servers = Vec::new();
    for index in 0..threads {
        let listeners = clients
            .iter()
            .map(|(serves, listener)| Ok((*serves, listener.try_clone()?)))
            .collect::<std::io::Result<Vec<_>>>()
            .context("a listener's descriptor cannot be duplicated")?;
        servers.push(serve(config, shared.clone(), running, index, listeners)?);
    }
    Ok(servers)
}

fn serve(
    config: &rpc::Config,
    shared: Arc<rpc::Shared>,
    running: &Running,
    index: u8,
    listeners: Vec<(Serves, Listener)>,
) -> Result<JoinHandle<()>> {
    let member = running.member.clone();
    let raft_client = member.raft_clients.all()[usize::from(index)].clone();
    let config = config.clone();
    let runtime = runtime().context("a serving runtime")?;
    let thread = std::thread::Builder::new().name(format!("serve-{index}"));
    let thread = thread.spawn(move || {
        runtime.block_on(async move {
            tokio::spawn(raft_client.clone().run());
            let context = Arc::new(rpc::Context::new(member.clone(), raft_client, config, shared));
            let tunnels = tokio::spawn(rpc::serve_tunnels(context.clone(), DRAIN));
            let servers: Vec<_> = listeners
                .into_iter()
                .map(|(serves, listener)| {
                    tokio::spawn(rpc::serve(listener, context.clone(), serves, DRAIN))
                })
                .collect();
            for server in servers {
                if let Ok(Err(error)) = server.await {
                    member.lifecycle.fatal(format!("a client listener failed: {error}"));
                }
            }
            let _ = tunnels.await;
        });
        runtime.shutdown_timeout(Duration::from_millis(100));
    });
    thread.context("a serving thread cannot start")
}

/// Waits until the member has to stop, and reports meanwhile when it is ready.
async fn until_stopped(
    running: &Running,
    listeners: &Listeners,
    signals: &mut Signals,
) -> Result<()> {
    let mut stopping = running.member.lifecycle.stopping();
    let mut published = running.member.lifecycle.published();
    let mut ready = false;
    loop {
        tokio::select! {
            () = signals.next() => return Ok(()),
            reason = stopping.wait_for(Option::is_some) => {
                let reason = reason.ok().and_then(|reason| reason.clone());
                bail!("{}", reason.unwrap_or_else(|| "the member stopped".to_owned()));
            }
            _ = published.wait_for(|published| *published), if !ready => {
                ready = true;
                for listen in listeners.client.iter().chain(&listeners.http) {
                    let address = &listen.url;
                    tracing::info!(address, "ready to serve client requests");
                    if listen.is_tls {
                        tracing::info!(address, "serving client traffic securely");
                    } else {
                        tracing::info!(
                            address,
                            "serving client traffic insecurely; this is strongly discouraged!"
                        );
                    }
                }
                // This thread serves the peers, and the socket of systemd can be full.
                if std::thread::Builder::new().spawn(notify_systemd).is_err() {
                    notify_systemd();
                }
            }
        }
    }
}

/// Sends `READY=1` to the socket in `NOTIFY_SOCKET`, which systemd sets.
fn notify_systemd() {
    let Some(name) = std::env::var_os("NOTIFY_SOCKET") else {
        return;
    };
    if let Err(error) = notify(&name) {
        tracing::warn!(%error, "cannot notify systemd that the member is ready");
    }
}

/// Notifies the socket at a path or, if the name begins with `@`, at an abstract name.
fn notify(name: &OsStr) -> std::io::Result<()> {
    let address = match name.as_bytes().strip_prefix(b"@") {
        Some(name) => SocketAddr::from_abstract_name(name)?,
        None => SocketAddr::from_pathname(name)?,
    };
    let socket = UnixDatagram::unbound()?;
    socket.set_write_timeout(Some(NOTIFY_TIMEOUT))?;
    socket.send_to_addr(b"READY=1", &address)?;
    Ok(())
}

fn stop_threads(running: Running, peers_runtime: Runtime) {
    running.stop();
    peers_runtime.shutdown_timeout(Duration::from_millis(100));
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt as _;

    use super::*;

    #[test]
    fn systemd_is_notified_at_a_path_and_at_an_abstract_name() {
        let name = format!("quorate-test-{}", std::process::id());
        let path = std::env::temp_dir().join(&name);
        let by_name = SocketAddr::from_abstract_name(&name).expect("a name");
        for (systemd, given) in [
            (UnixDatagram::bind(&path), path.clone().into_os_string()),
            (UnixDatagram::bind_addr(&by_name), format!("@{name}").into()),
        ] {
            let systemd = systemd.expect("a socket");
            notify(&given).expect("a notification");
            let mut message = [0; 16];
            let length = systemd.recv(&mut message).expect("a message");
            assert_eq!(&message[..length], b"READY=1", "{given:?}");
        }
        std::fs::remove_file(path).expect("a socket of this test");
    }

    #[test]
    fn connections_before_the_member_serves_are_closed() {
        let listener = std::net::TcpListener::bind(("127.0.0.1", 0)).expect("a port is free");
        let address = listener.local_addr().expect("a bound listener");
        let listeners = [Listener::from_std(listener).expect("a non-blocking socket")];
        let runtime = Builder::new_current_thread().enable_all().build().expect("a runtime");
        runtime.block_on(async {
            let caller = async {
                for _ in 0..3 {
                    let mut stream = tokio::net::TcpStream::connect(address)
                        .await
                        .expect("the port listens");
                    // The connection ends or is reset; otherwise this would wait forever.
                    let mut byte = [0; 1];
                    assert_eq!(stream.read(&mut byte).await.unwrap_or(0), 0);
                }
            };
            tokio::select! {
                () = caller => {}
                failed = close_connections(&listeners) => panic!("{failed:#}"),
                () = tokio::time::sleep(Duration::from_secs(10)) => panic!("the connection was not closed"),
            }
        });
    }
}
