//! The repair of a database with which the member cannot start.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use membership::{Member as MemberInfo, json};
use platform::Disk;
use rafthttp::RepairPort;
use raftpb::Snapshot;
use snap::{DatabaseReceiver, Snapshotter};
use tokio::runtime::Runtime;

use crate::bootstrap::{self, Bootstrapped, Error, Start};
use crate::config::Config;
use crate::damage;
use crate::loops::applier::replacement::Replacement;
use crate::loops::received_databases::ReceivedDatabases;
use crate::loops::snapshots::of_committed;
use crate::peers::hashes::REQUEST_TIME_MAX;
use crate::repair::fetch::{Fetcher, blocking};
use crate::repair::files::Files;
use crate::repair::install::install;
use crate::repair::log::Log;
use crate::repair::running::{check_term, with_stack_of_applier};

/// The pause between two attempts, while the peers may be starting.
const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// What a repair needs.
pub struct Repair<'a> {
    pub disk: &'a Arc<dyn Disk>,
    pub config: &'a Config,
    pub peer_listeners: &'a [tls::Listener],
}

impl Repair<'_> {
    /// Restarts a member from its files, and repairs its database first if that is damaged.
    ///
    /// # Errors
    /// Those of a restart; for damage, with its keys and the reason why it was not repaired.
    pub fn restart(&self, runtime: &Runtime) -> Result<Bootstrapped, Error> {
        let restart = || bootstrap::bootstrap(self.disk, self.config, Start::Restart);
        let damage = match restart() {
            Err(error) if is_damage(&error) => error.to_string(),
            result => return result,
        };
        let Err(reason) = runtime.block_on(self.repair(&damage)) else {
            return restart();
        };
        let report = backend::check_file(self.disk.as_ref(), &self.config.storage.database_path());
        let message = damage::exit_message(self.config, &damage, report.ok().as_ref(), &reason);
        Err(Error::NotRepaired(message))
    }

    async fn repair(&self, damage: &str) -> Result<(), String> {
        if !self.config.repair.is_enabled {
            return Err("--auto-repair is false".to_owned());
        }
        if self.config.cluster.force_new_cluster {
            return Err("--force-new-cluster gives up the other members".to_owned());
        }
        let began = Instant::now();
        tracing::warn!(damage, "the database is damaged; trying to repair it from a peer");
        let snap_dir = self.config.storage.snap_dir();
        let snapshotter = Snapshotter::new(self.disk.clone(), &snap_dir);
        let mut log = Log::open(self.disk, self.config, &snapshotter)?;
        let port = self.open_port(&log)?;

        platform::create_durable_dir(self.disk.as_ref(), &snap_dir)
            .map_err(|error| format!("cannot create {}: {error}", snap_dir.display()))?;
        // What an interrupted repair has left.
        let cleaned = snapshotter.clean_up().and_then(|_| snapshotter.release_databases(u64::MAX));
        cleaned.map_err(|error| error.to_string())?;
        let databases = Arc::new(ReceivedDatabases::new(
            self.config.clone(),
            self.disk.clone(),
            snapshotter.clone(),
            platform::free_bytes,
        ));
        let fetcher = Fetcher::new(self.config, self.disk, log.ids, port.inbox(), databases);
        let files = Files::new(self.disk.as_ref(), &self.config.storage);
        files.make_room(files.database_bytes());

        let deadline = Instant::now() + self.config.raft.request_timeout();
        let ((file, snapshot), source) = loop {
            bootstrap::set_progress("repairing the database: looking for a peer".to_owned());
            match self.fetch(&fetcher, &log, &port).await {
                Err(_) if Instant::now() < deadline => tokio::time::sleep(RETRY_PAUSE).await,
                fetched => break fetched?,
            }
        };
        let bytes = file.written();
        install(self.disk, &self.config.storage, &snapshotter, &mut log, file, &snapshot)?;
        files.end_repair();
        tracing::warn!(
            %source, index = snapshot.index(), bytes, took = ?began.elapsed(),
            kept = %files.kept_path().display(),
            "repaired the database"
        );
        bootstrap::set_progress("repairing the database: starting".to_owned());
        Ok(())
    }

    /// Returns a database that fits the log, with its snapshot and its sender.
    async fn fetch(
        &self,
        fetcher: &Fetcher,
        log: &Log,
        port: &RepairPort,
    ) -> Result<((DatabaseReceiver, Snapshot), raftpb::MemberId), String> {
        let given = self.config.cluster.initial_cluster.iter().map(|(_, url)| url.clone());
        let mut urls: BTreeSet<String> = given.chain(log.peer_urls.iter().cloned()).collect();
        // A member that has lost its snapshot files may know no URL, but its peers keep dialling it.
        urls.extend(port.announced_urls());
        urls.retain(|url| !self.config.cluster.advertise_peer_urls.contains(url));
        if urls.is_empty() {
            return Err("this member has no peers".to_owned());
        }
        let requests = urls.iter().map(|url| Box::pin(members_at(fetcher, url)));
        let (members, _) = futures::future::select_ok(requests)
            .await
            .map_err(|reason| format!("no peer answers ({reason})"))?;
        fetcher.fetch_any(&members, |fetched, source| accept(fetcher, log, fetched, source)).await
    }

    fn open_port(&self, log: &Log) -> Result<RepairPort, String> {
        let listeners = self.peer_listeners.iter().map(|listener| listener.try_clone()?.serve());
        let listeners = listeners
            .collect::<std::io::Result<_>>()
            .map_err(|error| format!("a peer port cannot be served: {error}"))?;
        let timeouts = self.config.transport.timeouts(&self.config.raft);
        Ok(RepairPort::open(log.ids.cluster, timeouts, listeners))
    }
}

/// Checks that a database belongs to the history in the log, and closes it.
async fn accept(
    fetcher: &Fetcher,
    log: &Log,
    mut replacement: Replacement,
    source: MemberInfo,
) -> Result<(DatabaseReceiver, Snapshot), String> {
    let fetched = replacement.applier.applied();
    let stored = replacement.applier.cluster().get();
    // A member with a quorum has everything that is committed, unless its cluster was restored with the
    // same IDs. One without may just lag, and the log then has the rest.
    let may_lag = log.position.is_ahead_of(fetched) && !fetcher.ports.serves_read(&source).await;
    let first = log.position.snapshot_index();
    if may_lag && fetched.index < first {
        let reader = log.reader();
        let catch_up = move || {
            check_term(&reader, fetched)?;
            replacement.catch_up(&reader, first).map(|()| replacement)
        };
        replacement = blocking(move || with_stack_of_applier(catch_up)).await?;
    }
    let database = replacement.applier.backend().snapshot();
    log.position.check(database.applied(), may_lag)?;
    log.check_members(&stored, fetched.index)?;
    let requests = source.peer_urls.iter().map(|url| Box::pin(members_at(fetcher, url)));
    let (listed, _) = futures::future::select_ok(requests).await?;
    damage::check_same_members(stored.members(), &listed)?;
    let snapshot = of_committed(&database, log.ids.cluster.0, log.ids.member)
        .map_err(|error| error.to_string())?;
    Ok((replacement.file, snapshot))
}

/// The members that a peer lists.
async fn members_at(fetcher: &Fetcher, url: &str) -> Result<Vec<MemberInfo>, String> {
    let client = fetcher.ports.client.within(REQUEST_TIME_MAX);
    let (body, cluster) = client.members(url).await.map_err(|error| error.to_string())?;
    let ids = fetcher.ids;
    if cluster != ids.cluster {
        return Err(format!("{url} belongs to cluster {cluster}, expected {}", ids.cluster));
    }
    let members = json::decode_member_list(&body).map_err(|error| format!("{url}: {error}"))?;
    if members.iter().all(|member| member.id != ids.member) {
        return Err(format!("according to {url}, {} is not a member of the cluster", ids.member));
    }
    Ok(members)
}

/// Whether the error of a restart proves that the database is damaged, missing or too old.
fn is_damage(error: &Error) -> bool {
    match error {
        Error::DatabaseBehind { .. } => true,
        Error::Backend(error) => error.is_damage(),
        Error::Apply(error) => damage::is_in_state(error),
        Error::Membership(error) => damage::is_in_members(error),
        Error::Members { error, .. } => damage::is_in_members(error),
        _ => false,
    }
}
