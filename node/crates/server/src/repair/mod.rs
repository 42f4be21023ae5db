//! The repair of a damaged database from a peer, for a member whose log is intact (decision 71).
//!
//! The log has everything that the member has promised: its ID, its vote and its entries. The database
//! only follows from committed entries, so that of a peer can replace it, as a snapshot does.
//!
//! ```text
//! the start finds damage, or the previous process has requested a repair
//!   ▶ `log`       lock and read the log
//!   ▶ `majority`  find voters that serve reads, and are a quorum without this member
//!   ▶ `fetch`     receive the database of one into a temporary file
//!   ▶ verify it: all pages and records, its position in the log, its members, its hash
//!   ▶ `install`   keep the damaged file, record a snapshot, rename
//!   ▶ start
//! ```
//!
//! A repair always runs before the member starts. A running member that finds damage stops, calls
//! [`request`], and executes itself again. Nothing else uses the runtime yet, so the steps may block it.

mod fetch;
pub(crate) mod files;
mod install;
mod log;
mod majority;

use std::sync::Arc;
use std::time::{Instant, SystemTime};

use membership::Member as MemberInfo;
use platform::Disk;
use rafthttp::RepairPort;
use snap::Snapshotter;
use tokio::runtime::Runtime;

use self::fetch::{Failure, Fetcher, Route};
use self::files::Files;
use self::install::Verified;
use self::log::Log;
use self::majority::Majority;
use crate::bootstrap::{self, Bootstrapped, Error, Start};
use crate::config::Config;
use crate::damage::{self, Damage};
use crate::loops::received_databases::{Incoming, ReceivedDatabases};
use crate::loops::snapshots::of_committed;

/// Makes the next start repair the database, although it may find no damage itself.
///
/// # Errors
/// The file of the request cannot be written.
pub fn request(disk: &dyn Disk, config: &Config, damage: &Damage) -> Result<(), String> {
    Files::new(disk, &config.storage).write_request(damage)
}

/// What a repair needs.
pub struct Repair<'a> {
    pub disk: &'a Arc<dyn Disk>,
    pub config: &'a Config,
    pub peer_listeners: &'a [tls::Listener],
    /// The TLS settings of this member's ports. One of them may be accepted by the client port of a
    /// peer that runs etcd.
    pub identities: [&'a tls::Settings; 2],
}

impl Repair<'_> {
    /// Restarts a member from its files, and repairs its database first if that is damaged.
    ///
    /// # Errors
    /// Those of a restart; for damage, with the reason why it was not repaired.
    pub fn restart(&self, runtime: &Runtime) -> Result<Bootstrapped, Error> {
        let restart = || bootstrap::bootstrap(self.disk, self.config, Start::Restart);
        let files = self.files();
        if let Some(damage) = files.read_request() {
            if damage.may_be_repaired(self.config) {
                let repaired = runtime.block_on(self.repair(&damage));
                repaired.map_err(|reason| self.fail_request(&damage, reason))?;
                return restart();
            }
            tracing::warn!(
                damage = damage.text(),
                "the requested repair is not done: the flags forbid it, or only the hash differs"
            );
            files.remove_request();
        }
        let error = match restart() {
            Err(error) if is_damage(&error) => error,
            result => return result,
        };
        let damage = Damage::Structure(error.to_string());
        if !damage.may_be_repaired(self.config) {
            return Err(error);
        }
        let repaired = runtime.block_on(self.repair(&damage));
        repaired.map_err(|reason| Error::NotRepaired { damage: error.to_string(), reason })?;
        restart()
    }

    fn fail_request(&self, damage: &Damage, reason: String) -> Error {
        // The next start checks the file itself, and the others may need this member.
        self.files().remove_request();
        let damage = format!("{}. {}", damage.text(), bootstrap::replacement(self.config));
        Error::NotRepaired { damage, reason }
    }

    async fn repair(&self, damage: &Damage) -> Result<(), String> {
        let began = Instant::now();
        tracing::warn!(
            damage = damage.text(),
            "the database is damaged; trying to repair it from a peer"
        );
        let files = self.files();
        files.check_frequency()?;
        let snap_dir = self.config.storage.snap_dir();
        let snapshotter = Snapshotter::new(self.disk.clone(), &snap_dir);
        let mut log = Log::open(self.disk, self.config, &snapshotter)?;
        let port = self.open_port(&log)?;
        report("looking for a healthy majority");
        let majority = Majority::wait_for(self.config, &log).await?;

        platform::create_durable_dir(self.disk.as_ref(), &snap_dir)
            .map_err(|error| format!("cannot create {}: {error}", snap_dir.display()))?;
        // What an interrupted repair has left.
        let cleaned = snapshotter.clean_up().and_then(|_| snapshotter.release_databases(u64::MAX));
        cleaned.map_err(|error| error.to_string())?;
        if let Some(bytes) = files.database_bytes() {
            files.make_room(bytes);
        }
        let databases = ReceivedDatabases::new(
            self.config.clone(),
            self.disk.clone(),
            snapshotter.clone(),
            platform::free_bytes,
        );
        let fetcher = Fetcher {
            config: self.config,
            ids: log.ids,
            port,
            databases,
            identities: self.identities,
        };
        let (verified, source) = self.fetch_verified(&fetcher, &log, &majority).await?;
        let index = verified.snapshot.index();
        let bytes = verified.file.written();
        install::install(self.disk, &self.config.storage, &snapshotter, &mut log, verified)?;
        files.count_repair(SystemTime::now());
        tracing::warn!(
            %source, index, bytes, took = ?began.elapsed(), kept = %files.kept_path().display(),
            "repaired the database"
        );
        report("starting");
        Ok(())
    }

    /// Tries the voters in turn, first on their peer ports. Returns the database and its sender.
    async fn fetch_verified(
        &self,
        fetcher: &Fetcher<'_>,
        log: &Log,
        majority: &Majority,
    ) -> Result<(Verified, raftpb::MemberId), String> {
        let mut attempts: std::collections::VecDeque<_> =
            majority.serving.iter().map(|voter| (voter, Route::PeerPort)).collect();
        let mut reasons = Vec::new();
        while let Some((source, route)) = attempts.pop_front() {
            let verified = match fetcher.fetch(source, route).await {
                Ok(incoming) => self.verify(incoming, source, log, majority).await,
                Err(Failure::NoSuchRoute) => {
                    attempts.push_back((source, Route::ClientPort));
                    continue;
                }
                Err(Failure::Here(reason)) => return Err(reason),
                Err(Failure::There(reason)) => Err(reason),
            };
            match verified {
                Ok(verified) => return Ok((verified, source.id)),
                Err(reason) => {
                    tracing::warn!(peer = %source.id, reason, "the database of a peer cannot be used for the repair");
                    reasons.push(format!("member {}: {reason}", source.id));
                }
            }
        }
        Err(format!("no peer has provided a usable database ({})", reasons.join("; ")))
    }

    async fn verify(
        &self,
        incoming: Incoming,
        source: &MemberInfo,
        log: &Log,
        majority: &Majority,
    ) -> Result<Verified, String> {
        report("checking the received database");
        let (file, arrived) = incoming.complete();
        let stores = bootstrap::open_fetched(self.disk, self.config, file.path(), arrived)
            .map_err(|error| format!("the received file is invalid: {error}"))?;
        let database = stores.backend().snapshot();
        log.position.check(database.applied())?;
        majority.check_members(stores.cluster().get().members())?;
        let snapshot = of_committed(&database, log.ids.cluster.0, log.ids.member)
            .map_err(|error| error.to_string())?;

        report("comparing the received database with the peers");
        let began = Instant::now();
        let (hash, _) = stores.mvcc().hash_by_revision(0).map_err(|error| error.to_string())?;
        majority.check_hash(source.id, hash, began.elapsed()).await?;
        Ok(Verified { file, snapshot })
    }

    fn open_port(&self, log: &Log) -> Result<RepairPort, String> {
        let listeners = self.peer_listeners.iter().map(|listener| listener.try_clone()?.serve());
        let listeners = listeners
            .collect::<std::io::Result<_>>()
            .map_err(|error| format!("a peer port cannot be served: {error}"))?;
        let timeouts = self.config.transport.timeouts(&self.config.raft);
        Ok(RepairPort::open(log.ids.cluster, timeouts, listeners))
    }

    fn files(&self) -> Files<'_> {
        Files::new(self.disk.as_ref(), &self.config.storage)
    }
}

/// Whether the error of a restart proves that the database is damaged, missing or too old.
fn is_damage(error: &Error) -> bool {
    match error {
        Error::DatabaseBehind { .. } => true,
        Error::Backend(error) => damage::is_in_file(error),
        Error::Apply(error) => damage::is_in_state(error),
        Error::Membership(error) => damage::is_in_members(error),
        Error::Members { error, .. } => damage::is_in_members(error),
        _ => false,
    }
}

/// Shows a step on the metrics port, as the progress of the start.
fn report(step: &str) {
    bootstrap::set_progress(format!("repairing the database: {step}"));
}
