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
//!
//! The new cluster continues the history of the source, so the source must not continue it too: an
//! alarm ends its revisions, and the user stops it before the member starts (decision 62).

mod alarm;
mod auth_bypass;
mod copy;
mod flags;
mod new_member;
mod output;
mod signals;
mod source;

use std::fs::File;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, anyhow, ensure};
use replica::directory::NewDirectory;
use replica::member::{Endpoints, Member};
use replica::watch::Watch;

use self::alarm::Alarm;
use self::copy::{Copy, Interruption};
pub(crate) use self::flags::Flags;
pub use self::new_member::{NewMember, Place, ReadMember};
use self::output::note;

/// Between two attempts to reach the source.
const RETRY: Duration = Duration::from_secs(1);

/// Between two queries of the source's revision, compaction and leases.
const POLL: Duration = Duration::from_secs(1);

/// Between two lines about the lag, and two queries of auth, each of which is an entry of its log.
const REPORT: Duration = Duration::from_secs(5);

/// The longest time until a request to switch is noticed.
const TURN: Duration = Duration::from_millis(10);

struct Mirror<'a> {
    flags: &'a Flags,
    read_member: ReadMember,
    /// As it was read at the start.
    place: Place,
    directory: NewDirectory,
    /// Whether the switch is requested.
    is_requested: Arc<AtomicBool>,
    alarm: Arc<Alarm>,
}

pub(crate) fn run(flags: Arc<Flags>, read_member: ReadMember) -> Result<()> {
    flags.source.target()?;
    let new_member = flags.new_member(read_member)?;
    let warnings = new_member.check()?;
    let place = new_member.place;
    let (directory, _lock) = open_directory(&place, &flags.initial_cluster_token)?;
    for warning in warnings {
        note(format_args!("warning: {warning}"));
    }

    let runtime = replica::runtime()?;
    let _entered = runtime.enter();
    let is_requested = Arc::new(AtomicBool::new(flags.switch));
    let alarm = Arc::new(Alarm::new(flags.alarm()));
    signals::handle(Arc::clone(&is_requested), {
        let flags = Arc::clone(&flags);
        let alarm = Arc::clone(&alarm);
        move |number| {
            alarm.abandon(&flags.source, || {
                note(format_args!("signal {number} has ended the mirror before its switch"));
                std::process::exit(128 + number);
            });
        }
    })?;
    let mirror = Mirror { flags: &flags, read_member, place, directory, is_requested, alarm };
    let switched = mirror.run().and_then(|copy| mirror.finish(copy));
    switched.inspect_err(|_| mirror.alarm.abandon(&flags.source, || ()))
}

/// Creates the directories. The file is a lock against a second mirror.
fn open_directory(place: &Place, token: &str) -> Result<(NewDirectory, File)> {
    let directory = NewDirectory::new(&place.data_dir, &place.name, &place.peer_urls, token)?;
    let directory = directory.with_wal_dir(place.wal_dir.as_deref())?;
    let shown = place.data_dir.display();
    let has_member = place.data_dir.join("member").try_exists();
    ensure!(
        !has_member.with_context(|| format!("cannot use {shown}"))?,
        "{shown} has the data of a member; use an empty data directory"
    );
    platform::create_durable_dir(&platform::RealDisk, &place.data_dir)
        .with_context(|| format!("cannot create {shown}"))?;
    let lock = File::open(&place.data_dir)?;
    ensure!(lock.try_lock().is_ok(), "another mirror uses {shown}; stop it first");
    directory.try_wal_dir()?;
    Ok((directory, lock))
}

impl Mirror<'_> {
    /// Returns the copy when it equals the source. Only an error before the first snapshot is final,
    /// and an error of the copy itself.
    fn run(&self) -> Result<Copy> {
        let mut endpoints = Endpoints::new(&self.flags.source);
        let mut member = endpoints.connect()?;
        let cluster_id = member.cluster_id.clone();
        alarm::report_existing(&member)?;
        let mut untried = self.flags.source.target()?.endpoints.len();
        let first = loop {
            untried -= 1;
            match self.receive(&member) {
                // The member may be damaged.
                Err(Interruption::Connection(error)) if untried > 0 => {
                    note(format_args!("no snapshot from {}: {error:#}", member.endpoint));
                    member = endpoints.connect_to(&cluster_id)?;
                }
                result => break result.map_err(Interruption::into_error)?,
            }
        };
        let mut copy = Some(first);
        loop {
            match self.follow(&member, &mut copy) {
                Ok(copy) => return Ok(copy),
                Err(Interruption::Fatal(error)) => return Err(error),
                Err(Interruption::Outdated(why)) => {
                    note(format_args!("{why}; taking a new snapshot"));
                    copy = None;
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

    fn is_requested(&self) -> bool {
        self.is_requested.load(Ordering::Relaxed)
    }

    /// Takes a snapshot. What would prevent the switch is reported now, not days later.
    fn receive(&self, member: &Member) -> Result<Copy, Interruption> {
        let copy = Copy::receive(member, &self.directory, self.is_requested())?;
        self.check_switch(member, &copy)?;
        Ok(copy)
    }

    /// Tests that the member will serve this copy, and that the alarm does no harm. The settings are
    /// read again, because their files may have changed.
    fn check_switch(&self, member: &Member, copy: &Copy) -> Result<(), Interruption> {
        let check_member = || {
            let new_member = self.flags.new_member(self.read_member)?;
            ensure!(
                new_member.place == self.place,
                "the member's name, peer URLs or directories have changed since the start of the mirror; start it again"
            );
            new_member.check()?;
            new_member.check_quota(&copy.database.writer.backend())?;
            self.directory.try_wal_dir()
        };
        check_member().map_err(Interruption::Fatal)?;
        if !self.alarm.is_used() || !copy.has_auth()? {
            return Ok(());
        }
        let affected = auth_bypass::affected_members(member, &self.flags.source)?;
        if affected.is_empty() {
            return Ok(());
        }
        let consequence = auth_bypass::consequence(&affected);
        if !self.flags.allow_auth_bypass {
            return Err(Interruption::Fatal(anyhow!(
                "{consequence}; upgrade the source and list all its members in --endpoints, or set --no-freeze and stop all clients before the switch, or accept this with --allow-auth-bypass"
            )));
        }
        note(format_args!("warning: {consequence}; stop the source directly after the switch"));
        Ok(())
    }

    fn follow(&self, member: &Member, slot: &mut Option<Copy>) -> Result<Copy, Interruption> {
        // The clients need not wait for a new snapshot or a comparison.
        self.alarm.clear(member)?;
        let copy = match &mut *slot {
            Some(copy) => copy,
            none => none.insert(self.receive(member)?),
        };
        let mut watch = Watch::start(member, copy.database.mvcc.revision() + 1)?;
        let revision = copy.verify(member, &mut watch)?;
        let process = std::process::id();
        note(format_args!(
            "the hashes are equal at revision {revision}; to switch, run `kill -USR1 {process}`"
        ));
        let mut polled = Instant::now();
        let mut reported = Instant::now();
        let has_followed = !self.is_requested();
        while !self.is_requested() {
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
        self.check_switch(member, copy)?;
        copy.renew_leases(member)?;
        if self.alarm.is_used() {
            copy.catch_up(member, &mut watch, member.revision()?)?;
            self.alarm.raise(member)?;
            switch_at_once(copy, member, &mut watch)?;
            self.alarm.confirm(member)?;
        } else {
            switch(copy, member, &mut watch)?;
        }
        Ok(slot.take().expect("it was used above"))
    }

    fn finish(&self, mut copy: Copy) -> Result<()> {
        let shown = self.place.data_dir.display();
        let finished = self.alarm.keep_after(|| self.directory.finish(&mut copy.database));
        let raised = finished.with_context(|| {
            format!("the copy is incomplete; check the disk, empty {shown} and any --wal-dir, and start again")
        })?;
        let revision = copy.database.mvcc.revision();
        let stop =
            raised.map(|at| format!(", {} ms after the stop of writes", at.elapsed().as_millis()));
        output::result(format_args!(
            "switched at revision {revision}{}; stop every member of the source, then start the member on {shown}",
            stop.unwrap_or_default()
        ));
        // The member waits for this process, and freeing a large index takes time.
        std::mem::forget(copy);
        Ok(())
    }
}

/// For a source that accepts no puts and no new leases. With NOSPACE, its deletions may never end.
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
