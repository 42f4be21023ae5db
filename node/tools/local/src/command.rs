//! The command `quorate local`: starts a cluster, prints its endpoints and status, handles keys and
//! signals, stops it.

use std::fs::{self, DirBuilder};
use std::io::{self, IsTerminal as _, Read as _, Write as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use clap::{CommandFactory as _, Parser};
use serde_json::{Value, json};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::mpsc;
use tokio::time::{Interval, MissedTickBehavior, interval};

use crate::cluster::{self, Cluster, Options};
use crate::os::SingleKeys;
use crate::status::{Probe, Summary};

/// Runs a cluster on 127.0.0.1.
///
/// When all members serve, the first line of standard output lists their client endpoints; a status
/// line follows every second. The members log to m1.log, m2.log, ... in the data directory.
#[derive(Debug, Parser)]
#[command(name = "quorate local", args_override_self = true, after_help = KEYS, verbatim_doc_comment)]
struct Flags {
    /// Number of members [default: 3]
    #[arg(long, value_name = "N", value_parser = cli::number(1..=MEMBERS_MAX))]
    members: Option<usize>,
    /// First port; a member uses two, for clients and peers; if one is in use, the next free block
    /// [default: 2379]
    #[arg(long, value_name = "PORT", value_parser = cli::number(1..=u16::MAX))]
    base_port: Option<u16>,
    /// Directory that is kept between runs; without it a temporary one, removed at the end
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// Another executable that takes etcd's flags; without it this one
    #[arg(long, value_name = "FILE")]
    program: Option<PathBuf>,
    /// Also run `quorate console`, and print its address to standard error
    #[arg(long)]
    console: bool,
    /// Flags of every member
    #[arg(last = true, value_name = "FLAGS OF EVERY MEMBER")]
    member_flags: Vec<String>,
}

const KEYS: &str = "\
Keys (on a terminal):
  1 to 9                   kills member n with SIGKILL, or restarts it
  q                        stops all members

Signals:
  SIGUSR1                  kills the leader with SIGKILL
  SIGUSR2                  restarts all members that are down
  Ctrl-C, SIGTERM, SIGHUP  stop all members; a temporary data directory is removed";

const MEMBERS_DEFAULT: usize = 3;
/// etcd's client port.
const BASE_PORT_DEFAULT: u16 = 2379;

/// More members need more ports and cores than one machine has; etcd recommends at most seven.
const MEMBERS_MAX: usize = 31;

/// Time until all members must serve. Generous, for a busy machine.
const START_TIMEOUT: Duration = Duration::from_secs(60);

/// How often the processes are polled for readiness and exit.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The file in the data directory that stores the number of members and their ports: the members'
/// data contains these ports, so a restart must use the same ones.
const LAYOUT_FILE: &str = "local.json";

/// The command line, from which shell completions and manual pages are generated.
pub fn definition() -> clap::Command {
    Flags::command()
}

/// Runs the command with the arguments after `local`. Call it on the main thread.
pub fn main(arguments: &[String]) -> Result<()> {
    let flags: Flags = cli::parse(arguments)?;
    let data_dir = DataDir::of(&flags)?;
    let options = options(&flags, &data_dir)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        let mut local = Local::new(&options)?;
        let result = local.run(flags.console).await;
        if local.terminal {
            // The status line does not end with a newline.
            let _ = writeln!(io::stdout());
        }
        local.cluster.stop();
        result
    })
}

/// The directory that holds the members' data and logs.
enum DataDir {
    Kept(PathBuf),
    Temporary(PathBuf),
}

impl DataDir {
    fn of(flags: &Flags) -> Result<Self> {
        if let Some(path) = &flags.data_dir {
            return Ok(Self::Kept(path.clone()));
        }
        let path = std::env::temp_dir().join(format!("quorate-local-{}", std::process::id()));
        DirBuilder::new()
            .mode(0o700)
            .create(&path)
            .with_context(|| format!("cannot create the temporary directory {}", path.display()))?;
        Ok(Self::Temporary(path))
    }

    fn path(&self) -> &Path {
        match self {
            Self::Kept(path) | Self::Temporary(path) => path,
        }
    }
}

impl Drop for DataDir {
    fn drop(&mut self) {
        if let Self::Temporary(path) = self
            && let Err(error) = fs::remove_dir_all(&*path)
        {
            notice(&format!("cannot remove {}: {error}", path.display()));
        }
    }
}

/// The cluster's configuration, from the flags and from the layout stored in a kept directory.
fn options(flags: &Flags, data_dir: &DataDir) -> Result<Options> {
    let requested = flags.base_port.unwrap_or(BASE_PORT_DEFAULT);
    let mut members = flags.members.unwrap_or(MEMBERS_DEFAULT);
    let base_port = match read_layout(data_dir.path())? {
        Some(kept) => {
            check_layout(flags, data_dir.path(), kept)?;
            members = kept.members;
            kept.base_port
        }
        None => {
            let found = cluster::free_block(requested, members)?;
            if found != requested {
                let last = usize::from(requested) + 2 * members - 1;
                notice(&format!(
                    "some of the ports {requested} to {last} are in use; using {found} and up"
                ));
            }
            found
        }
    };
    if let DataDir::Kept(path) = data_dir {
        write_layout(path, Layout { members, base_port })?;
    }
    Ok(Options {
        program: match &flags.program {
            None => std::env::current_exe().context("cannot find this program's own file")?,
            Some(program) => program.clone(),
        },
        members,
        base_port,
        dir: data_dir.path().to_owned(),
        flags: flags.member_flags.clone(),
        tls: false,
    })
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Layout {
    members: usize,
    base_port: u16,
}

fn check_layout(flags: &Flags, dir: &Path, kept: Layout) -> Result<()> {
    let dir = dir.display();
    let Layout { members, base_port } = kept;
    if let Some(given) = flags.members {
        ensure!(
            given == members,
            "--members {given}: {dir} contains a cluster of {members}; omit the flag or choose another --data-dir"
        );
    }
    if let Some(given) = flags.base_port {
        ensure!(
            given == base_port,
            "--base-port {given}: the cluster in {dir} uses the ports from {base_port} up; omit the flag"
        );
    }
    for port in (base_port..).take(2 * members) {
        ensure!(
            cluster::is_free(port),
            "port {port} is in use and the cluster in {dir} cannot change its ports; stop the process that listens there"
        );
    }
    Ok(())
}

fn read_layout(dir: &Path) -> Result<Option<Layout>> {
    let file = dir.join(LAYOUT_FILE);
    let text = match fs::read(&file) {
        Ok(text) => text,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error).with_context(|| format!("cannot read {}", file.display())),
    };
    let number = |value: &Value| value.as_u64().and_then(|number| u16::try_from(number).ok());
    let layout = serde_json::from_slice::<Value>(&text).ok().and_then(|json| {
        let members = usize::from(number(&json["members"])?);
        let base_port = number(&json["base_port"])?;
        (1..=MEMBERS_MAX).contains(&members).then_some(Layout { members, base_port })
    });
    let Some(layout) = layout else {
        bail!(
            "{} is corrupt, expected content like {{\"members\": 3, \"base_port\": 2379}}",
            file.display()
        );
    };
    Ok(Some(layout))
}

fn write_layout(dir: &Path, layout: Layout) -> Result<()> {
    let file = dir.join(LAYOUT_FILE);
    let text = json!({"members": layout.members, "base_port": layout.base_port}).to_string();
    DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(dir)
        .and_then(|()| fs::write(&file, text))
        .with_context(|| format!("cannot write {}", file.display()))
}

/// The running cluster and the sources of its events.
struct Local {
    cluster: Cluster,
    probes: Vec<Probe>,
    last: Option<(Summary, Instant)>,
    /// Standard output is a terminal: each status line overwrites the previous one.
    terminal: bool,
    keys: mpsc::UnboundedReceiver<u8>,
    signals: Signals,
    tick: Interval,
}

enum Event {
    Key(u8),
    End,
    KillLeader,
    RestartAll,
    Tick,
}

impl Local {
    /// Creates the cluster without starting a member.
    fn new(options: &Options) -> Result<Self> {
        let mut tick = interval(POLL_INTERVAL);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        // Signal handlers first: from here on Ctrl-C stops the members too.
        let signals = Signals::new()?;
        let cluster = Cluster::prepare(options)?;
        let probes = cluster.members.iter().map(|member| Probe::new(&member.endpoint)).collect();
        Ok(Self {
            cluster,
            probes,
            last: None,
            terminal: io::stdout().is_terminal(),
            keys: mpsc::unbounded_channel().1,
            signals,
            tick,
        })
    }

    /// Starts the members and handles events until a signal or a key ends the command.
    async fn run(&mut self, has_console: bool) -> Result<()> {
        self.cluster.start()?;
        let deadline = Instant::now() + START_TIMEOUT;
        while !self.cluster.all_ready()? {
            ensure!(
                Instant::now() < deadline,
                "not all members serve after {START_TIMEOUT:?}; see {}",
                self.cluster.members[0].log.display()
            );
            if matches!(self.next_event().await, Event::End) {
                return Ok(());
            }
        }
        let endpoints = self.cluster.endpoints().join(",");
        line(&endpoints)?;
        let console = has_console.then(|| crate::console::start(&endpoints));
        let console = console.transpose()?;
        if let Some((address, _)) = &console {
            notice(&format!("console: {address}"));
        }
        let _single_keys = self.read_keys();
        let mut status = Instant::now();
        loop {
            match self.next_event().await {
                Event::End | Event::Key(b'q') => return Ok(()),
                Event::Key(key) => self.key(key)?,
                Event::KillLeader => self.kill_leader(),
                Event::RestartAll => self.cluster.start()?,
                Event::Tick => {
                    for member in &mut self.cluster.members {
                        if let Some(end) = member.ended()? {
                            notice(&end);
                        }
                    }
                    if Instant::now() >= status {
                        status += Duration::from_secs(1);
                        self.show_status().await?;
                    }
                }
            }
        }
    }

    /// Waits for the next event without changing the cluster.
    async fn next_event(&mut self) -> Event {
        tokio::select! {
            biased;
            event = self.signals.next() => event,
            Some(key) = self.keys.recv() => Event::Key(key),
            _ = self.tick.tick() => Event::Tick,
        }
    }

    /// Reads single keys from the terminal until the result is dropped.
    fn read_keys(&mut self) -> Option<SingleKeys> {
        let guard = SingleKeys::of_stdin()?;
        let (sender, receiver) = mpsc::unbounded_channel();
        self.keys = receiver;
        // The thread stays blocked in read until the process exits.
        std::thread::spawn(move || {
            for key in io::stdin().lock().bytes().map_while(Result::ok) {
                if sender.send(key).is_err() {
                    return;
                }
            }
        });
        Some(guard)
    }

    fn key(&mut self, key: u8) -> Result<()> {
        let index = usize::from(key.wrapping_sub(b'1'));
        let Some(member) = self.cluster.members.get_mut(index).filter(|_| key.is_ascii_digit())
        else {
            return Ok(());
        };
        if member.runs() {
            member.kill();
            notice(&format!("{} killed", member.name));
        } else {
            member.start()?;
            notice(&format!("{} started", member.name));
        }
        Ok(())
    }

    fn kill_leader(&mut self) {
        let leader = self.last.as_ref().and_then(|(summary, _)| summary.leader());
        match self.cluster.members.iter_mut().find(|member| Some(member.name.as_str()) == leader) {
            Some(member) if member.runs() => {
                member.kill();
                notice(&format!("{} killed", member.name));
            }
            _ => notice("no leader is known; no member was killed"),
        }
    }

    async fn show_status(&mut self) -> Result<()> {
        let mut responses = Vec::new();
        // Concurrently, so that a member that hangs does not delay the others.
        let members =
            self.cluster.members.iter().map(|member| (member.name.clone(), member.runs()));
        let mut polls = tokio::task::JoinSet::new();
        for (index, (probe, (name, runs))) in
            std::mem::take(&mut self.probes).into_iter().zip(members).enumerate()
        {
            let mut probe = probe;
            polls.spawn(async move {
                let answer = if runs { probe.poll().await } else { None };
                (index, probe, name, answer)
            });
        }
        let mut polled = polls.join_all().await;
        polled.sort_by_key(|(index, ..)| *index);
        for (_, probe, name, answer) in polled {
            self.probes.push(probe);
            responses.push((name, answer));
        }
        let before = self.last.as_ref().map(|(summary, at)| (summary, at.elapsed()));
        let summary = Summary::of(&responses, before);
        if self.terminal {
            let mut out = io::stdout().lock();
            write!(out, "\r\x1b[K{summary}")?;
            out.flush()?;
        } else {
            line(&summary.to_string())?;
        }
        self.last = Some((summary, Instant::now()));
        Ok(())
    }
}

struct Signals {
    interrupt: Signal,
    terminate: Signal,
    hang_up: Signal,
    kill: Signal,
    restart: Signal,
}

impl Signals {
    fn new() -> io::Result<Self> {
        Ok(Self {
            interrupt: signal(SignalKind::interrupt())?,
            terminate: signal(SignalKind::terminate())?,
            hang_up: signal(SignalKind::hangup())?,
            kill: signal(SignalKind::user_defined1())?,
            restart: signal(SignalKind::user_defined2())?,
        })
    }

    async fn next(&mut self) -> Event {
        tokio::select! {
            _ = self.interrupt.recv() => Event::End,
            _ = self.terminate.recv() => Event::End,
            _ = self.hang_up.recv() => Event::End,
            _ = self.kill.recv() => Event::KillLeader,
            _ = self.restart.recv() => Event::RestartAll,
        }
    }
}

/// Prints a line on standard output and flushes it.
fn line(text: &str) -> Result<()> {
    let mut out = io::stdout().lock();
    writeln!(out, "{text}")?;
    Ok(out.flush()?)
}

/// Prints a notice on standard error; on a terminal it overwrites the status line.
fn notice(text: &str) {
    let prefix = if io::stdout().is_terminal() { "\r\x1b[K" } else { "" };
    // Standard error may be closed.
    let _ = writeln!(io::stderr(), "{prefix}{text}");
}
