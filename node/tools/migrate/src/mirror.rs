//! `quorate migrate mirror`: follows a cluster through its client port into a new data directory.
//!
//! ```text
//! snapshot ─▶ follow the watch ─▶ compare the hashes ─▶ follow … ─▶ SIGUSR1 ─▶ switch
//!    ▲             │ a compaction has overtaken the watch, or a user or a role has changed
//!    └─────────────┘
//! ```
//!
//! No member runs on the copy before the switch, so no lease expires in it, and each revision of the
//! source becomes the same revision. A watch shows no leases and no users. Leases are queried. The hash
//! of a password is only in a snapshot, so a change of auth takes a new one.

mod copy;
mod source;

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use api::etcdserverpb::alarm_request::AlarmAction;
use clap::Args;
use replica::directory::NewDirectory;
use replica::member::{self, Endpoints, Member};
use replica::watch::Watch;
use tokio::signal::unix::{SignalKind, signal};

use self::copy::{Copy, Interruption};

/// Between two attempts to reach the source.
const RETRY: Duration = Duration::from_secs(1);

/// Between two queries of the source's revision, compaction and leases.
const POLL: Duration = Duration::from_secs(1);

/// Between two lines about the lag, and two queries of auth, each of which is an entry of its log.
const REPORT: Duration = Duration::from_secs(5);

/// The longest time until a request to switch is noticed.
const TURN: Duration = Duration::from_millis(10);

/// Copies a running cluster that Quorate cannot join, with its revisions, leases, users and roles.
///
/// The command follows the source into the data directory of a new cluster with one member, and prints
/// its lag. On SIGUSR1 it completes the directory as soon as the source has no further writes, and
/// exits. Then start the member. An interrupted mirror starts again from a new snapshot.
#[derive(Args)]
#[command(args_override_self = true, verbatim_doc_comment)]
pub(crate) struct Flags {
    #[command(flatten)]
    source: member::Flags,
    /// The data directory of the new member
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
    /// The name of the new member
    #[arg(long, default_value = "default")]
    name: String,
    /// The peer URLs of the new member, separated by commas
    #[arg(
        long,
        value_name = "LIST",
        value_delimiter = ',',
        default_value = "http://localhost:2380"
    )]
    initial_advertise_peer_urls: Vec<String>,
    /// A text that the source has not used; the new IDs are derived from it
    #[arg(long, value_name = "TEXT", default_value = "quorate-mirror")]
    initial_cluster_token: String,
    /// Switch as soon as the mirror has caught up, without SIGUSR1
    #[arg(long)]
    switch: bool,
    /// At the switch, raise the alarm NOSPACE in the source, so that it rejects puts and new leases;
    /// `etcdctl alarm disarm` ends that
    #[arg(long)]
    stop_writes: bool,
}

struct Mirror<'a> {
    flags: &'a Flags,
    directory: NewDirectory,
    /// Whether the switch is requested.
    is_requested: Arc<AtomicBool>,
    copy: Option<Copy>,
    /// The member ID in the alarm that this command has raised, and when it did.
    alarm: Option<(u64, Instant)>,
}

#[expect(clippy::print_stdout, reason = "the output of the command")]
pub(crate) fn run(flags: &Flags) -> Result<()> {
    flags.source.target()?;
    let urls = &flags.initial_advertise_peer_urls;
    let token = &flags.initial_cluster_token;
    let directory = NewDirectory::new(&flags.data_dir, &flags.name, urls, token)?;
    let shown = flags.data_dir.display();
    ensure!(
        !flags.data_dir.join("member").try_exists()?,
        "{shown} has the data of a member; use an empty data directory"
    );
    platform::create_durable_dir(&platform::RealDisk, &flags.data_dir)
        .with_context(|| format!("cannot create {shown}"))?;
    let lock = std::fs::File::open(&flags.data_dir)?;
    ensure!(lock.try_lock().is_ok(), "another mirror uses {shown}; stop it first");

    let runtime = replica::runtime()?;
    let _entered = runtime.enter();
    let is_requested = Arc::new(AtomicBool::new(flags.switch));
    let mut requests = signal(SignalKind::user_defined1()).context("cannot handle SIGUSR1")?;
    let request = Arc::clone(&is_requested);
    tokio::spawn(async move {
        requests.recv().await;
        request.store(true, Ordering::Relaxed);
    });
    let mut mirror = Mirror { flags, directory, is_requested, copy: None, alarm: None };
    let result = mirror.run().and_then(|mut copy| {
        let finished = mirror.directory.finish(&mut copy.database);
        finished.with_context(|| {
            format!("the copy is incomplete; check the disk, remove {shown} and start again")
        })?;
        Ok(copy)
    });
    let copy = result.inspect_err(|_| {
        let member = mirror.alarm.map(|_| Endpoints::new(&flags.source).connect());
        if let Some(Err(error)) = member.map(|member| mirror.disarm(&member?)) {
            note(format_args!("{error:#}; run `etcdctl alarm disarm`"));
        }
    })?;
    let revision = copy.database.mvcc.revision();
    let stop = mirror
        .alarm
        .map(|(_, at)| format!(", {} ms after the stop of writes", at.elapsed().as_millis()));
    println!(
        "switched at revision {revision}{}; start the member on {shown}",
        stop.unwrap_or_default()
    );
    // The member waits for this process, and freeing a large index takes time.
    std::mem::forget(copy);
    Ok(())
}

impl Mirror<'_> {
    /// Returns the copy when it equals the source. Only an error before the first snapshot is final,
    /// and an error of the copy itself.
    fn run(&mut self) -> Result<Copy> {
        let mut endpoints = Endpoints::new(&self.flags.source);
        let mut member = endpoints.connect()?;
        let cluster_id = member.cluster_id.clone();
        self.copy = Some(
            Copy::receive(&member, &self.directory, self.flags.switch)
                .map_err(Interruption::into_error)?,
        );
        loop {
            match self.follow(&member) {
                Ok(copy) => return Ok(copy),
                Err(Interruption::Fatal(error)) => return Err(error),
                Err(Interruption::Outdated(why)) => {
                    note(format_args!("{why}; taking a new snapshot"));
                    self.copy = None;
                }
                Err(Interruption::Connection(error)) => {
                    note(format_args!("lost {}: {error:#}", member.endpoint));
                    std::thread::sleep(RETRY);
                }
            }
            member = loop {
                match endpoints.connect() {
                    Ok(member) if member.cluster_id == cluster_id => break member,
                    Ok(other) => note(format_args!(
                        "{} is a member of cluster {} now, expected {cluster_id}",
                        other.endpoint, other.cluster_id
                    )),
                    Err(error) => note(format_args!("{error:#}")),
                }
                std::thread::sleep(RETRY);
            };
        }
    }

    fn follow(&mut self, member: &Member) -> Result<Copy, Interruption> {
        // The clients need not wait for a new snapshot or a comparison.
        self.disarm(member)?;
        let is_requested = || self.is_requested.load(Ordering::Relaxed);
        let copy = match &mut self.copy {
            Some(copy) => copy,
            none => none.insert(Copy::receive(member, &self.directory, is_requested())?),
        };
        let mut watch = Watch::start(member, copy.database.mvcc.revision() + 1)?;
        let revision = copy.verify(member, &mut watch)?;
        let process = std::process::id();
        note(format_args!(
            "the hashes are equal at revision {revision}; to switch, run `kill -USR1 {process}`"
        ));
        let mut polled = Instant::now();
        let mut reported = Instant::now();
        let has_followed = !is_requested();
        while !is_requested() {
            copy.apply_next(&mut watch, TURN)?;
            if polled.elapsed() < POLL {
                continue;
            }
            polled = Instant::now();
            let revision = member.revision()?;
            copy.follow_compaction(member)?;
            copy.follow_leases(member)?;
            if reported.elapsed() >= REPORT {
                reported = polled;
                copy.check_auth(member, false)?;
                let lag = (revision - copy.database.mvcc.revision()).max(0);
                note(format_args!("the source is at revision {revision}; lag: {lag} revisions"));
            }
        }
        copy.check_auth(member, true)?;
        if has_followed {
            copy.verify(member, &mut watch)?;
        }
        copy.renew_leases(member)?;
        if self.flags.stop_writes {
            copy.catch_up(member, &mut watch, member.revision()?)?;
            if let Some(id) = source::free_alarm(member)? {
                self.alarm = Some((id, Instant::now()));
                note(format_args!(
                    "the source rejects puts from now on, until `etcdctl alarm disarm`"
                ));
                source::set_alarm(member, id, AlarmAction::Activate)?;
            }
            switch_at_once(copy, member, &mut watch)?;
        } else {
            switch(copy, member, &mut watch)?;
        }
        Ok(self.copy.take().expect("it was used above"))
    }

    fn disarm(&mut self, member: &Member) -> Result<()> {
        if let Some((id, _)) = self.alarm {
            source::set_alarm(member, id, AlarmAction::Deactivate)?;
            note(format_args!("the source accepts puts again"));
        }
        self.alarm = None;
        Ok(())
    }
}

/// For a source that accepts no puts and no new leases. Its deletions may never end.
fn switch_at_once(copy: &mut Copy, member: &Member, watch: &mut Watch) -> Result<(), Interruption> {
    copy.catch_up(member, watch, member.revision()?)?;
    copy.follow_leases(member)?;
    // The keys of a lease that has just ended would otherwise never be deleted.
    copy.catch_up(member, watch, member.revision()?)?;
    copy.check_auth(member, true)?;
    copy.follow_compaction(member)
}

/// Follows the source until it has had no write for a whole round.
fn switch(copy: &mut Copy, member: &Member, watch: &mut Watch) -> Result<(), Interruption> {
    /// Without it, the gap between two writes of a busy client would look like their end.
    const QUIET: Duration = Duration::from_millis(200);
    let mut revision = member.revision()?;
    let mut since = Instant::now();
    let mut reported = Instant::now();
    loop {
        copy.catch_up(member, watch, revision)?;
        copy.follow_leases(member)?;
        std::thread::sleep(QUIET.saturating_sub(since.elapsed()));
        copy.check_auth(member, false)?;
        copy.follow_leases(member)?;
        copy.follow_compaction(member)?;
        let before = std::mem::replace(&mut revision, member.revision()?);
        if revision == before {
            return copy.check_auth(member, true);
        }
        since = Instant::now();
        if reported.elapsed() >= POLL {
            reported = since;
            copy.is_last = false;
            note(format_args!(
                "the source still has writes, at revision {revision}; stop its clients"
            ));
        }
    }
}

/// Text from a member reaches the terminal without its control characters.
fn note(text: std::fmt::Arguments<'_>) {
    use std::io::Write as _;
    let text = text.to_string().replace(char::is_control, " ");
    // A terminal that was closed must not end the mirror.
    let _ = writeln!(std::io::stderr(), "{text}");
}
