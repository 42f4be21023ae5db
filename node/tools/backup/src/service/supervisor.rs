//! The loop of the service: observes the cluster and the store, and starts and ends the tasks.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, anyhow};
use jiff::Timestamp;
use parking_lot::Mutex;
use replica::member::{Endpoints, Member};
use schedule::{ARCHIVER_START, RETRY_AFTER};

use super::backup::check_key;
use super::claim::{Claim, Role};
use super::flags::Flags;
use super::gauges::{self, Gauges};
use super::plan::{self, Rules};
use super::task::{Launcher, Task};
use crate::catalog::Catalog;
use crate::progress::Progress;
use crate::store::Store;
use crate::{http, one_line, variables};

/// The longest pause between two turns. Most turns send no request.
const TURN: Duration = Duration::from_secs(1);

/// In intervals of the archive: the period of the claim while an archive waits for a takeover, and
/// the pause after an error. Ten seconds by default.
const SHORT_PERIOD: u32 = 2;

/// In the same unit: the period of the claim otherwise, and that of reading the catalog.
const LONG_PERIOD: u32 = 12;

/// Returns only if the service cannot start.
pub(super) fn run(flags: &Flags, rules: &Rules, listen: Option<SocketAddr>) -> Result<String> {
    let host_name = || rustix::system::uname().nodename().to_string_lossy().into_owned();
    let machine = flags.machine.clone().unwrap_or_else(host_name);
    let gauges =
        Arc::new(Mutex::new(Gauges { observed: Some(Instant::now()), ..Gauges::default() }));
    if let Some(address) = listen {
        let gauges = gauges.clone();
        let registry = gauges::registry(move || gauges.lock().clone());
        http::serve(address, gauges::CONTENT_TYPE, move || registry.text())?;
    }
    let mut service = Service {
        flags,
        rules,
        machine: machine.trim(),
        store: Store::open(&flags.store)?,
        launcher: Launcher::new()?,
        log: Progress::default(),
    };
    let mut endpoints = Endpoints::new(&flags.member);
    let mut cluster = None;
    loop {
        let result = service.turn(&mut endpoints, &mut cluster);
        let mut current = cluster.as_ref().map(Cluster::gauges).unwrap_or_default();
        current.is_failing |= result.is_err();
        current.observed = Some(Instant::now());
        *gauges.lock() = current;
        if let Err(error) = result {
            service.log.step(format!("error: {}", variables::with_their_names(one_line(&error))));
            std::thread::sleep(flags.interval() * SHORT_PERIOD);
            // The file of the credentials may have been replaced. An empty mount point is no new store.
            if !service.store.is_away()
                && let Ok(store) = Store::open(&flags.store)
            {
                service.store = store;
            }
        }
        std::thread::sleep(TURN.min(flags.interval()));
    }
}

struct Service<'a> {
    flags: &'a Flags,
    rules: &'a Rules,
    machine: &'a str,
    store: Store,
    launcher: Launcher,
    /// Leaves out a message that repeats the previous one.
    log: Progress,
}

/// The state for one cluster ID. A cluster that is restored behind the same endpoints gets a new one.
struct Cluster {
    id: String,
    /// Absent after an error.
    member: Option<Member>,
    connected: Instant,
    claim: Claim,
    active_since: Option<Instant>,
    catalog: Catalog,
    catalog_due: Instant,
    archiver: Option<Task>,
    is_archive_behind: bool,
    backup: Option<Task>,
    /// When the last backup of this machine ended, if it has failed.
    failed: Option<Instant>,
}

impl Service<'_> {
    fn turn(&self, endpoints: &mut Endpoints<'_>, cluster: &mut Option<Cluster>) -> Result<()> {
        if let Some(cluster) = cluster {
            self.end_backup(cluster);
        }
        let cluster = self.connect(endpoints, cluster)?;
        if Instant::now() >= cluster.catalog_due {
            self.read_catalog(cluster)?;
        }
        // A machine that cannot save backups must not renew its claim.
        if let Err(error) = check_key(&cluster.catalog, &self.store) {
            cluster.stand_by();
            return Err(error);
        }
        if Instant::now() >= cluster.claim.due {
            self.update_role(cluster)?;
        }
        let Some(active_since) = cluster.active_since else {
            return Ok(());
        };
        let is_starting = active_since.elapsed() < ARCHIVER_START.unsigned_abs();
        self.run_archiver(cluster)?;
        self.start_backup(cluster, self.flags.archive && is_starting)
    }

    /// The tasks of a cluster continue while no member is reachable.
    fn connect<'c>(
        &self,
        endpoints: &mut Endpoints<'_>,
        known: &'c mut Option<Cluster>,
    ) -> Result<&'c mut Cluster> {
        // Only a new connection shows the cluster ID.
        let is_current = |cluster: &mut Cluster| {
            cluster.member.is_some() && cluster.connected.elapsed() < self.long_period()
        };
        if let Some(cluster) = known.take_if(is_current) {
            return Ok(known.insert(cluster));
        }
        // A member that was started without its data may serve a cluster of its own.
        let same = known.as_ref().and_then(|cluster| endpoints.connect_to(&cluster.id).ok());
        let member = same.map_or_else(|| endpoints.connect(), Ok)?;
        let same = known.take().filter(|cluster| cluster.id == member.cluster_id);
        let cluster = known.insert(same.unwrap_or_else(|| self.new_cluster(&member.cluster_id)));
        cluster.member = Some(member);
        cluster.connected = Instant::now();
        Ok(cluster)
    }

    fn new_cluster(&self, id: &str) -> Cluster {
        let directory = self.flags.directory.child(id);
        self.log.step(format!("the backups of cluster {id} are in {}", directory.as_str()));
        Cluster {
            id: id.to_owned(),
            member: None,
            connected: Instant::now(),
            claim: Claim::new(&directory, self.machine),
            active_since: None,
            catalog: Catalog::default(),
            catalog_due: Instant::now(),
            archiver: None,
            is_archive_behind: false,
            backup: None,
            failed: None,
        }
    }

    fn read_catalog(&self, cluster: &mut Cluster) -> Result<()> {
        let base = &self.flags.directory;
        // An expired backup stays if its manifest has moved to an archive tier since it was read.
        let is_in_doubt = cluster.failed.is_some()
            && !self.rules.expired(&cluster.catalog, Timestamp::now()).is_empty();
        let earlier = (!is_in_doubt).then_some(&cluster.catalog);
        cluster.catalog = Catalog::read(&self.store, base, &cluster.id, earlier)?;
        // A backup of any machine has succeeded only if its retention has run too.
        let now = Timestamp::now();
        let is_settled = self.rules.due(&cluster.catalog, now).is_none()
            && self.rules.expired(&cluster.catalog, now).is_empty();
        cluster.failed = cluster.failed.filter(|_| !is_settled);
        cluster.catalog_due = Instant::now() + self.long_period();
        let has_started = |since: Instant| since.elapsed() >= ARCHIVER_START.unsigned_abs();
        cluster.is_archive_behind = self.flags.archive
            && cluster.active_since.is_some_and(has_started)
            && !plan::is_archived(&cluster.catalog);
        Ok(())
    }

    fn update_role(&self, cluster: &mut Cluster) -> Result<()> {
        if let Some(member) = cluster.member.take() {
            member.revision().context("the member does not serve")?;
            cluster.member = Some(member);
        }
        // Each write would remain as a version.
        let is_short = self.flags.archive && !self.store.keeps_versions();
        let period = self.flags.interval() * if is_short { SHORT_PERIOD } else { LONG_PERIOD };
        let has_failed = cluster.waits_for_retry();
        match cluster.claim.update(&self.store, period, has_failed)? {
            Role::Active if cluster.active_since.is_none() => {
                self.log.step("this machine saves the backups");
                cluster.active_since = Some(Instant::now());
            }
            Role::Active | Role::Candidate => {}
            Role::Standby(machine) => {
                self.log.step(format!("standing by: {machine:?} saves the backups"));
                cluster.stand_by();
            }
        }
        Ok(())
    }

    fn run_archiver(&self, cluster: &mut Cluster) -> Result<()> {
        if let Some(status) = cluster.archiver.as_mut().and_then(Task::exited) {
            cluster.archiver = None;
            self.log.step(format!("error: the archiver has ended with {status}"));
            std::thread::sleep(self.flags.interval() * SHORT_PERIOD);
        }
        if self.flags.archive && cluster.archiver.is_none() {
            cluster.archiver = Some(self.launcher.archive(&cluster.id)?);
        }
        Ok(())
    }

    fn start_backup(&self, cluster: &mut Cluster, waits_for_archiver: bool) -> Result<()> {
        let due = |cluster: &Cluster| self.rules.due(&cluster.catalog, Timestamp::now());
        if cluster.backup.is_some() || cluster.waits_for_retry() || due(cluster).is_none() {
            return Ok(());
        }
        // Another machine may have saved one.
        self.read_catalog(cluster)?;
        let may_start = !waits_for_archiver || plan::is_archived(&cluster.catalog);
        if let Some(reason) = due(cluster).filter(|_| may_start) {
            self.log.step(format!("starting a backup, because {reason}"));
            let is_for_users = reason == plan::USERS_CHANGED;
            match self.launcher.backup(&cluster.id, self.flags.scratch_dir.as_deref(), is_for_users)
            {
                Ok(task) => cluster.backup = Some(task),
                Err(error) => self.record(cluster, Err(error)),
            }
        }
        Ok(())
    }

    fn end_backup(&self, cluster: &mut Cluster) {
        let Some(task) = &mut cluster.backup else { return };
        let result = match task.exited() {
            Some(status) if status.success() => Ok(()),
            Some(status) => Err(anyhow!("it has ended with {status}")),
            None if task.started.elapsed() < self.flags.timeout => return,
            None => Err(anyhow!("it has taken longer than --timeout")),
        };
        cluster.backup = None;
        self.record(cluster, result);
    }

    fn record(&self, cluster: &mut Cluster, result: Result<()>) {
        cluster.catalog_due = Instant::now();
        cluster.failed = result.is_err().then(Instant::now);
        match result {
            Ok(()) => self.log.step("the backup is complete"),
            Err(error) => self.log.step(format!(
                "error: the backup has failed: {}; unless another machine saves one, it is repeated in {RETRY_AFTER:#}",
                one_line(&error)
            )),
        }
    }

    fn long_period(&self) -> Duration {
        self.flags.interval() * LONG_PERIOD
    }
}

impl Cluster {
    /// A running backup may finish.
    fn stand_by(&mut self) {
        self.active_since = None;
        self.archiver = None;
    }

    fn waits_for_retry(&self) -> bool {
        self.failed.is_some_and(|failed| failed.elapsed() < RETRY_AFTER.unsigned_abs())
    }

    fn gauges(&self) -> Gauges {
        let is_active = self.active_since.is_some();
        Gauges {
            last_success: plan::last_success(&self.catalog, Timestamp::now()),
            archive_end: self.catalog.last_head().map(|head| head.time),
            is_active,
            is_failing: self.failed.is_some() || is_active && self.is_archive_behind,
            observed: None,
        }
    }
}
