//! The loop of a repair: observe, plan, execute one action, print it.
//!
//! Standard output has one line for each completed step, and standard error the reasons for waiting.

use std::io::{self, Write as _};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use connect::{Cause, Failure, summarize};
use membership::MemberId;
use readable::printable;
use server::config::{Config, Storage};
use tokio::runtime::{Builder, Runtime};

use crate::cluster::{self, Cluster};
use crate::directory::{self, Claim};
use crate::learner::{self, Learner};
use crate::owner::Owner;
use crate::plan::{self, Action, Change, Files, Log, Observed, Obstacle, Own};
use crate::record::Record;
use crate::settings::Settings;
use crate::unit::{Starting, Unit};

/// The pause before the next observation, after an obstacle.
const PAUSE: Duration = Duration::from_millis(500);

/// The pause between two lines about obstacles.
const REPORT_PAUSE: Duration = Duration::from_secs(5);

/// How long a repair waits before its first change: for an election, but not for a person.
const BEGIN_WAIT_MAX: Duration = Duration::from_secs(15);

/// A supervisor starts the damaged member again and again, and each start has the ports for a moment.
const FAILING_START_MAX: Duration = Duration::from_secs(3);

#[derive(Default)]
pub(crate) struct Options {
    pub(crate) force: bool,
    pub(crate) is_join: bool,
    pub(crate) wait: Duration,
    pub(crate) connect: connect::Flags,
    pub(crate) member_flags: Vec<String>,
    /// Runs the member, in the place of a child process with `member_flags`.
    pub(crate) unit: Option<Unit>,
}

struct Repair<'a> {
    settings: &'a Settings,
    options: Options,
    owner: Owner,
    record: Option<Record>,
    /// Valid as long as `claim` is held.
    files: Files,
    claim: Option<Claim>,
    learner: Option<Learner>,
    starting: Option<Starting>,
}

/// The result of one turn of the loop.
enum Turn {
    Progress,
    Wait(String),
    Done,
}

pub(crate) fn repair(settings: &Settings, options: Options) -> Result<()> {
    let config = &settings.member;
    check_settings(config)?;
    let mut repair = Repair {
        settings,
        options,
        owner: Owner::of(&config.storage.member_dir())?,
        record: Record::read(&config.storage.data_dir)?,
        files: Files::in_use(),
        claim: None,
        learner: None,
        starting: None,
    };
    let runtime = Builder::new_current_thread().enable_all().build().context("the runtime")?;
    let result = repair.run(&runtime);
    // Does not wait for a pending name resolution, which cannot be cancelled.
    runtime.shutdown_background();
    result.map_err(|error| {
        let state = match repair.record {
            None => "Nothing was changed",
            Some(_) if repair.options.is_join => "The join is not finished: repeat this command",
            Some(_) => "The repair is not finished: repeat this command",
        };
        anyhow!("{}. {state}", printable(&format!("{error:#}")))
    })
}

/// Rejects settings with which the member could not stay in a cluster.
pub(crate) fn check_settings(config: &Config) -> Result<()> {
    ensure!(
        !config.cluster.force_new_cluster,
        "with --force-new-cluster the member would leave its cluster at each start; remove that setting"
    );
    config.transport.peer_tls.check().context("TLS for connections to peers")?;
    Ok(())
}

/// The peer URLs of the other members of `--initial-cluster`.
pub(crate) fn other_peers(config: &Config) -> Vec<String> {
    let cluster = &config.cluster;
    let others = cluster
        .initial_cluster
        .iter()
        .filter(|(name, url)| *name != cluster.name && !cluster.advertise_peer_urls.contains(url));
    others.map(|(_, url)| url.clone()).collect()
}

impl<'a> Repair<'a> {
    fn run(&mut self, runtime: &Runtime) -> Result<()> {
        let began = Instant::now();
        self.look()?;
        while self.files.log == Log::InUse && began.elapsed() < FAILING_START_MAX {
            std::thread::sleep(PAUSE);
            self.look()?;
        }
        if self.record.is_none()
            && let Err(Obstacle::Refuse(reason)) = plan::check_files(&self.own(), &self.files)
        {
            bail!(reason);
        }
        if let (Some(unit), Some(_)) = (&self.options.unit, &self.claim) {
            unit.check_stopped()?;
        }
        // With a mistyped path or a volume that is not mounted, an intact member looks lost.
        let dir = &self.storage().data_dir;
        ensure!(
            self.options.force || self.options.is_join || dir.exists(),
            "{} does not exist; correct --data-dir or mount its volume, or add --force if the directory is lost",
            std::path::absolute(dir)?.display()
        );
        let storage = self.storage();
        let may_be_elsewhere = storage.database_path().exists() && !storage.wal_dir().exists();
        ensure!(
            self.options.force || self.record.is_some() || !may_be_elsewhere,
            "there is a database, but {} does not exist; give the member's --wal-dir, or add --force if the log is lost",
            storage.wal_dir().display()
        );
        directory::check_log_dir(storage)?;
        let flags = self.options.connect.clone();
        let peers = self.known_peers();
        let has_unit = self.options.unit.is_some();
        let cluster = runtime.block_on(Cluster::find(flags, self.settings, &peers, has_unit))?;
        let mut progressed = Instant::now();
        let mut reported = progressed;
        let mut has_acted = false;
        loop {
            let reason = match runtime.block_on(self.turn(&cluster))? {
                // A record that was forgotten long ago looks like an interruption after the last step.
                Turn::Done if self.options.force && !has_acted => {
                    show(
                        "next",
                        "this has only ended an earlier repair; to replace the member once more, repeat the command",
                    );
                    return Ok(());
                }
                Turn::Done => return Ok(()),
                Turn::Progress => {
                    has_acted = true;
                    progressed = Instant::now();
                    continue;
                }
                Turn::Wait(reason) => reason,
            };
            let wait = self.options.wait;
            let wait = if self.record.is_some() { wait } else { wait.min(BEGIN_WAIT_MAX) };
            ensure!(progressed.elapsed() < wait, "{reason}");
            if reported.max(progressed).elapsed() >= REPORT_PAUSE {
                let _ = writeln!(io::stderr(), "waiting    {}", printable(&reason));
                reported = Instant::now();
            }
            std::thread::sleep(PAUSE);
        }
    }

    async fn turn(&mut self, cluster: &Cluster) -> Result<Turn> {
        self.look()?;
        let own_urls = &self.config().cluster.advertise_peer_urls;
        let observed = match cluster.observe(own_urls).await {
            Ok(observed) => observed,
            // After its promotion, the quorum may depend on this member.
            Err(_) if self.options.unit.is_some() && self.is_new_member_stopped() => {
                return self.start().map(|()| Turn::Progress);
            }
            Err(failures) => return without_quorum(&failures),
        };
        let action = match plan::plan(&self.own(), self.record.as_ref(), &self.files, &observed) {
            Ok(action) => action,
            Err(Obstacle::Wait(reason)) => return Ok(Turn::Wait(reason)),
            Err(Obstacle::Refuse(reason)) => bail!(reason),
        };
        match action {
            Action::Begin { old, is_voter } => {
                cluster.check_permission(&observed).await?;
                self.begin(old, is_voter, &observed)?;
            }
            Action::Change(change) => match cluster.change(change, own_urls, &observed).await {
                Ok(()) => show_change(change, own_urls),
                Err(failure) if failure.cause.is_final() => bail!(failure),
                Err(failure) => return Ok(Turn::Wait(failure.to_string())),
            },
            Action::Keep => self.keep()?,
            Action::Create(id) => return self.create(id, &observed).await,
            Action::Start => self.start()?,
            Action::Finish { member, is_voter } => {
                if self.options.unit.is_some() && self.is_new_member_stopped() {
                    self.start()?;
                }
                if let Some(starting) = &mut self.starting
                    && !starting.is_ready()?
                {
                    return Ok(Turn::Wait("etcd.service is not ready yet".to_owned()));
                }
                self.finish(member, is_voter)?;
                let mut errors = observed.answers.iter().flat_map(|answer| &answer.errors);
                if errors.any(|error| error.contains("alarm:CORRUPT")) {
                    show(
                        "next",
                        "the alarm CORRUPT still stops all writes: compare `etcdctl endpoint hashkv --cluster`, then run `etcdctl alarm disarm`",
                    );
                }
                return Ok(Turn::Done);
            }
        }
        Ok(Turn::Progress)
    }

    /// Updates the state of the files, which only a process with the peer ports can change.
    fn look(&mut self) -> Result<()> {
        if let Some(starting) = &mut self.starting {
            // The ports stay free for systemd, which also starts the member again if it fails.
            return starting.is_ready().map(drop);
        }
        let mut ended = None;
        if let Some(learner) = &mut self.learner {
            ended = learner.ended()?;
            if ended.is_none() {
                return Ok(());
            }
            self.learner = None;
        }
        if self.claim.is_some() {
            return Ok(());
        }
        let Some(claim) = Claim::take(&self.settings.peer_addresses)? else {
            // If the child has ended, a supervisor was faster, and its process serves as well.
            self.files = Files::in_use();
            return Ok(());
        };
        if let Some(reason) = ended {
            bail!("{reason}; correct that, or start the member as usual");
        }
        // A second command may have continued while it had the ports.
        self.record = Record::read(&self.storage().data_dir)?;
        self.files = directory::inspect(self.storage())?;
        self.claim = (self.files.log != Log::InUse).then_some(claim);
        Ok(())
    }

    fn begin(&mut self, old: Option<MemberId>, is_voter: bool, observed: &Observed) -> Result<()> {
        if let Some(unit) = &self.options.unit {
            unit.create_dirs(self.storage())?;
            self.owner = Owner::of(&self.storage().member_dir())?;
        }
        let others = observed.members.iter().filter(|member| Some(member.id) != old);
        let now = std::time::UNIX_EPOCH.elapsed().map_or(0, |since| since.as_secs());
        // Each attempt needs its own directory for the old files.
        let earliest =
            self.record.as_ref().map_or(0, |last| last.began_unix_seconds.saturating_add(1));
        self.write(Record {
            cluster: observed.id,
            old: old.map(|old| old.0),
            new: None,
            is_voter,
            peers: others.flat_map(|member| member.peer_urls.clone()).collect(),
            began_unix_seconds: now.max(earliest),
        })?;
        let reason = match &self.files.log {
            Log::Unusable(reason) => reason,
            _ => "--force is set",
        };
        let name = &self.config().cluster.name;
        if self.options.is_join {
            show("joining", &format!("cluster {:x} as {name}", observed.id));
        } else {
            show("replacing", &format!("{name} of cluster {:x}: {reason}", observed.id));
        }
        Ok(())
    }

    fn keep(&mut self) -> Result<()> {
        let storage = self.storage();
        let kept = directory::kept_dir(storage, self.record());
        self.owner.run(|| directory::keep(storage, &kept))?;
        self.files = directory::inspect(storage)?;
        ensure!(self.files.is_empty, "another process writes to {}", storage.data_dir.display());
        show("kept", &format!("the old files in {}", kept.display()));
        Ok(())
    }

    async fn create(&mut self, id: MemberId, observed: &Observed) -> Result<Turn> {
        let config = self.config();
        let start = match cluster::plan_join(config, id, observed).await {
            Ok(start) => start,
            Err(error) => return Ok(Turn::Wait(format!("{error:#}"))),
        };
        if let Some(unit) = &self.options.unit {
            // Only root may be able to write to a new volume for the log.
            unit.take_files(&config.storage)?;
        }
        self.write(Record { new: Some(id.0), ..self.record().clone() })?;
        self.owner.run(|| directory::create(config, start))?;
        self.files = directory::inspect(&config.storage)?;
        if let Log::Unusable(reason) = &self.files.log {
            bail!("the new log cannot be read: {reason}; check the disk (`dmesg`)");
        }
        show("created", &format!("the log of learner {id}"));
        Ok(Turn::Progress)
    }

    fn start(&mut self) -> Result<()> {
        let data_dir = &self.storage().data_dir;
        if let Some(unit) = &self.options.unit {
            unit.take_files(self.storage())?;
        }
        self.claim = None;
        self.files = Files::in_use();
        if let Some(unit) = &self.options.unit {
            self.starting = Some(unit.start()?);
            show("starting", "etcd.service");
            return Ok(());
        }
        self.learner = Some(Learner::start(&self.options.member_flags, data_dir, self.owner)?);
        let log = learner::log_path(data_dir);
        let _ =
            writeln!(io::stderr(), "running    the learner; its output is in {}", log.display());
        Ok(())
    }

    fn finish(&mut self, member: MemberId, is_voter: bool) -> Result<()> {
        let is_stopped = self.learner.take().is_some() || self.files.log != Log::InUse;
        let data_dir = &self.storage().data_dir;
        self.owner.run(|| {
            let _ = std::fs::remove_file(learner::log_path(data_dir));
            Record::remove(data_dir)
        })?;
        let name = &self.config().cluster.name;
        let role = if is_voter { "a voter" } else { "a learner, as before," };
        let result = if self.options.is_join { "joined" } else { "repaired" };
        show(result, &format!("{name} is {role} with the ID {member}"));
        if self.owner.is_guessed_root && self.options.unit.is_none() {
            let dir = data_dir.display();
            show("next", &format!("if the member does not run as root: chown -R USER: {dir}"));
        }
        if is_stopped {
            show("next", "start the member with its unchanged settings");
        }
        let kept = directory::kept_dir(self.storage(), self.record());
        if kept.exists() {
            show("next", &format!("when the cluster works, delete {}", kept.display()));
        }
        Ok(())
    }

    /// Whether the log is the one that this repair has created, and no process has it.
    fn is_new_member_stopped(&self) -> bool {
        let new = self.record.as_ref().and_then(|record| record.new);
        matches!(self.files.log, Log::Intact { member, .. } if Some(member.0) == new)
    }

    fn write(&mut self, record: Record) -> Result<()> {
        let data_dir = &self.storage().data_dir;
        self.owner.run(|| record.write(data_dir))?;
        self.record = Some(record);
        Ok(())
    }

    /// The peer URLs of other members. The first member of kubeadm has only itself in its flags.
    fn known_peers(&self) -> Vec<String> {
        let cluster = &self.config().cluster;
        let given = cluster.initial_cluster.iter().map(|(_, url)| url);
        let stored = self.files.members.iter().flat_map(|member| &member.peer_urls);
        let recorded = self.record.iter().flat_map(|record| &record.peers);
        let mut peers: Vec<String> = given.chain(stored).chain(recorded).cloned().collect();
        peers.retain(|url| !cluster.advertise_peer_urls.contains(url));
        peers.sort();
        peers.dedup();
        peers
    }

    fn own(&self) -> Own<'a> {
        let cluster = &self.config().cluster;
        Own {
            name: &cluster.name,
            peer_urls: &cluster.advertise_peer_urls,
            max_learners: cluster.max_learners,
            other_peers: other_peers(self.config()),
            force: self.options.force,
            is_join: self.options.is_join,
            is_child: self.learner.is_some(),
        }
    }

    fn record(&self) -> &Record {
        self.record.as_ref().expect("only the beginning is planned without a record")
    }

    fn config(&self) -> &'a Config {
        &self.settings.member
    }

    fn storage(&self) -> &'a Storage {
        &self.config().storage
    }
}

/// No endpoint has returned the members. Waiting does not help against wrong credentials.
fn without_quorum(failures: &[Failure]) -> Result<Turn> {
    let text = summarize(failures).join("; ");
    let is_denied = |cause: Cause| cause.is_final() || cause == Cause::UserRequired;
    if failures.iter().any(|failure| is_denied(failure.cause))
        || failures.iter().all(|failure| failure.cause.is_tls())
    {
        bail!(text);
    }
    Ok(Turn::Wait(format!(
        "there is no healthy majority, or it cannot be reached ({text}); bring the other voters back, or see `quorate util recover` if their data is lost"
    )))
}

fn show_change(change: Change, own_urls: &[String]) {
    match change {
        Change::Remove(id) => show("removed", &format!("member {id}")),
        Change::AddLearner => show("added", &format!("a learner at {}", own_urls.join(","))),
        Change::Promote(id) => show("promoted", &format!("learner {id}")),
    }
}

/// A closed output must not interrupt the repair.
pub(crate) fn show(word: &str, text: &str) {
    let _ = writeln!(io::stdout(), "{word:<11}{}", printable(text));
}
