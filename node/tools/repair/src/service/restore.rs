//! `quorate service restore`: runs `quorate-backup restore` for the member of the unit, and starts it.
//!
//! Two restores would make two clusters, and clients would write to both. Each command therefore
//! listens on its own peer ports before it tries those of the others: of two commands, at least one
//! finds the other, or the member that it has started.

use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use clap::Args;
use futures::future::join_all;
use server::config::{Config, Storage};
use tokio::net::TcpStream;
use tokio::runtime::Builder;

use crate::directory::{self, Claim};
use crate::run::{check_settings, other_peers, show};
use crate::settings::Settings;
use crate::unit::Unit;

/// A machine that accepts no connection within this time counts as lost.
const DIAL_TIMEOUT: Duration = Duration::from_secs(3);

/// Unless the unit has `Type=notify`, systemd does not wait while the member reads its database.
const START_TIME_MAX: Duration = Duration::from_secs(300);
const START_POLL: Duration = Duration::from_millis(100);

/// The flags of `quorate-backup restore` that select the data. That program checks their values.
#[derive(Args)]
#[group(skip)]
pub(super) struct Flags {
    /// Apply archived revisions up to this time, such as 2026-12-24T18:00:00Z
    #[arg(long, group = "target")]
    time: Option<String>,
    /// Apply archived revisions up to this one
    #[arg(long, group = "target")]
    revision: Option<String>,
    /// Apply all archived revisions
    #[arg(long, group = "target")]
    latest: bool,
    /// Use the backup with this name, as printed by `quorate-backup list`
    #[arg(long, value_name = "NAME")]
    backup: Option<String>,
    /// Apply archived revisions although users, roles or auth have changed since the snapshot; access
    /// that was revoked since then returns
    #[arg(long)]
    accept_old_users: bool,
    /// Continue above this revision, if clients have seen one of a cluster that has no backup here
    #[arg(long, value_name = "REVISION")]
    seen_revision: Option<String>,
}

pub(super) fn run(flags: &Flags, settings: &Settings, unit: &Unit) -> Result<()> {
    let config = &settings.member;
    check_settings(config)?;
    let claim = Claim::take(&settings.peer_addresses)?.context(
        "a process has the member's peer port; if this command has started that member, the restore is complete, and the other machines can join. Otherwise run `systemctl stop etcd`, and let no second restore run. Nothing was changed",
    )?;
    if let Some(url) = listening_peer(config)? {
        bail!(
            "{url} accepts connections, so a restore would make a second cluster; stop the old member there, or if that machine has restored the backup, run `quorate service join` here. If it is a proxy, name the members themselves in ETCDCTL_ENDPOINTS. Nothing was changed"
        );
    }
    unit.check_stopped()?;
    restore(flags, config)?;
    // The restore may have taken minutes.
    if let Some(url) = listening_peer(config)? {
        bail!(
            "the data is restored, but {url} accepts connections now, so the member was not started; stop what runs there, and repeat this command"
        );
    }
    unit.take_files(&config.storage)?;
    let restored_term = directory::term(&config.storage).context("cannot read the restored log")?;
    drop(claim);
    unit.start()?.wait()?;
    await_election(&config.storage, restored_term)?;
    show("restored", &format!("{} runs as a cluster of one", config.cluster.name));
    show("next", "check the keys, then run `quorate service join` on the other machines");
    Ok(())
}

/// A new term in the restored log proves that the member runs on these files. A unit with its own view
/// of the file system, as with `BindPaths=`, would start an empty member instead.
fn await_election(storage: &Storage, restored_term: u64) -> Result<()> {
    let dir = storage.data_dir.display();
    let is_elected = || directory::term(storage).is_ok_and(|term| term > restored_term);
    if !is_elected() {
        show("waiting", &format!("until etcd.service runs on {dir}"));
    }
    let start = Instant::now();
    while !is_elected() {
        ensure!(
            start.elapsed() < START_TIME_MAX,
            "etcd.service has not used the restored data in {dir} for {START_TIME_MAX:?}, and may serve other data; add no member, and look for its directory in `journalctl --unit etcd`"
        );
        std::thread::sleep(START_POLL);
    }
    Ok(())
}

fn restore(flags: &Flags, config: &Config) -> Result<()> {
    let own = std::env::current_exe().context("cannot find this program")?;
    let program = own.with_file_name("quorate-backup");
    let mut command = Command::new(&program);
    command.arg("restore").args(flags.arguments());
    command.arg(format!("--name={}", config.cluster.name));
    command.arg("--initial-advertise-peer-urls").arg(config.cluster.advertise_peer_urls.join(","));
    command.arg("--data-dir").arg(&config.storage.data_dir);
    // An empty flag hides ETCD_WAL_DIR, which has no effect next to a configuration file.
    command.arg("--wal-dir").arg(config.storage.wal_dir.clone().unwrap_or_default());
    local::die_with_parent(&mut command);
    let status = command.status().with_context(|| format!("cannot run {}", program.display()))?;
    ensure!(
        status.success(),
        "quorate-backup has ended with {status}, so the member was not started"
    );
    Ok(())
}

/// A peer URL of another member of `--initial-cluster`, or an endpoint of the backups, at which a
/// process listens. A member that was added later is missing in `--initial-cluster`.
fn listening_peer(config: &Config) -> Result<Option<String>> {
    let mut others = other_peers(config);
    let endpoints = std::env::var("ETCDCTL_ENDPOINTS").unwrap_or_default();
    others.extend(endpoints.split(',').map(|endpoint| endpoint.trim().to_owned()));
    let runtime = Builder::new_current_thread().enable_all().build().context("the runtime")?;
    let listening = runtime.block_on(join_all(others.iter().map(|url| async move {
        let address = url.split_once("://").map_or(url.as_str(), |(_, rest)| rest);
        let address = address.split('/').next()?;
        tokio::time::timeout(DIAL_TIMEOUT, TcpStream::connect(address)).await.ok()?.ok()?;
        Some(url.clone())
    })));
    // Does not wait for a pending name resolution, which cannot be cancelled.
    runtime.shutdown_background();
    Ok(listening.into_iter().flatten().next())
}

impl Flags {
    fn arguments(&self) -> impl Iterator<Item = String> {
        let values = [
            ("time", &self.time),
            ("revision", &self.revision),
            ("backup", &self.backup),
            ("seen-revision", &self.seen_revision),
        ];
        let switches = [("latest", self.latest), ("accept-old-users", self.accept_old_users)];
        let values = values.map(|(name, value)| Some(format!("--{name}={}", value.as_ref()?)));
        let switches = switches.map(|(name, is_set)| is_set.then(|| format!("--{name}")));
        values.into_iter().chain(switches).flatten()
    }
}
