//! Injects the fault of a scenario, and ends it.

use std::fs::{self, File};
use std::io::Write as _;
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, Result};
use rustix::fs::OFlags;
use testkit::Process;

use crate::application::Application;
use crate::cgroup::Cgroup;
use crate::network::PEER_PORT;
use crate::scenarios::{Fault, MEMBERS, Scenario, Sick};
use crate::site::Site;
use crate::system::{run, text};

const HOUR_S: i64 = 3600;

/// The size of the 5000 values that are read cold: much more than the kernel reads ahead.
const COLD_VALUE_BYTES: usize = 12_000;

const FLOOD_VALUE_BYTES: usize = 100;

/// The second of the fault in which its second step happens.
const SECOND_STEP_S: u64 = 10;

/// A fault that comes and goes begins again after this time.
const PERIOD_S: u64 = 10;

/// The delay of each sync at the disk that is slow at the moment, and how long that disk stays slow.
const MOVING_DELAY: Duration = Duration::from_millis(800);
const MOVING_STAY_S: u64 = 8;

/// Long enough for the slow disk to move twice.
pub(crate) const ABANDONED_TTL_S: u64 = 20;

#[derive(Debug)]
pub(crate) struct Injector<'a> {
    scenario: &'a Scenario,
    /// Whether a fault that comes and goes is away at the moment.
    is_pausing: bool,
    /// Keeps the log pipe open while it has no reader.
    log_pipe: Option<File>,
    log_reader: Option<Process>,
}

impl<'a> Injector<'a> {
    /// Prepares what must be in place before member 0 starts.
    pub(crate) fn new(scenario: &'a Scenario, site: &mut Site) -> Result<Self> {
        let mut injector =
            Injector { scenario, is_pausing: false, log_pipe: None, log_reader: None };
        let mut launcher = Vec::new();
        match scenario.fault {
            Fault::CpuQuota | Fault::Flood => {
                launcher = site.cgroup.insert(Cgroup::create(&["cpu"])?).launcher();
            }
            Fault::ColdReads => {
                launcher = site.cgroup.insert(Cgroup::create(&["blkio", "memory"])?).launcher();
            }
            Fault::FilesUsedUp => launcher = vec!["prlimit".to_owned(), "--nofile=256".to_owned()],
            Fault::LogBlocked => {
                let pipe = text(&log_pipe(site));
                run("mkfifo", [&pipe])?;
                let mut options = File::options();
                options.read(true).write(true).custom_flags(OFlags::NONBLOCK.bits().cast_signed());
                injector.log_pipe = Some(options.open(&pipe)?);
                injector.read_log(site)?;
                launcher =
                    ["sh", "-c", r#"exec "$@" > "$0" 2>&1"#, &pipe].map(str::to_owned).into();
            }
            Fault::Clock => {
                let source = site.scratch.join("clock.c");
                fs::write(&source, include_str!("../../e2e/testdata/clock.c"))?;
                let library = site.scratch.join("clock.so");
                run("cc", ["-shared", "-fPIC", "-O1", "-o", &text(&library), &text(&source)])?;
                let offset = clock_offset(site);
                fs::write(&offset, 0_i64.to_ne_bytes())?;
                site.members[0].env.push(("LD_PRELOAD".into(), library.into()));
                site.members[0].env.push(("CLOCK_OFFSET_FILE".into(), offset.into()));
            }
            _ => {}
        }
        site.members[0].launcher.extend(launcher);
        Ok(injector)
    }

    /// Writes the keys that the fault reads.
    pub(crate) fn fill(&self, application: &mut Application) -> Result<()> {
        match self.scenario.fault {
            Fault::Flood => application.execute(&format!("fill {FLOOD_VALUE_BYTES}")),
            Fault::ColdReads => application.execute(&format!("fill {COLD_VALUE_BYTES}")),
            _ => Ok(()),
        }
    }

    pub(crate) fn begin(&mut self, site: &Site, application: &mut Application) -> Result<()> {
        if self.scenario.fault == Fault::SlowDiskMoves {
            application.execute(&format!("abandon {ABANDONED_TTL_S}"))?;
        }
        for sick in self.scenario.sick.members() {
            self.begin_at(sick, site, application)?;
        }
        Ok(())
    }

    fn begin_at(&mut self, sick: usize, site: &Site, application: &mut Application) -> Result<()> {
        let mut peers = (0..MEMBERS).filter(|peer| *peer != sick);
        let host = &site.hosts[sick];
        let both_ways = |peer: usize, rule: &str| {
            host.filter(peer, rule)?;
            site.hosts[peer].filter(sick, rule)
        };
        match self.scenario.fault {
            Fault::None => {}
            Fault::DiskHangs | Fault::DiskHangsAndRemoval | Fault::DiskStalls(_) => {
                site.disks[sick].freeze()?
            }
            Fault::SyncsTake(delay) => site.sync_delays[&sick].set(delay),
            Fault::SlowDiskMoves => move_slow_disk(site, 0),
            Fault::DiskFails => site.disks[sick].abort()?,
            Fault::DiskFull => {
                site.disks[sick].fill()?;
                application.execute("grow")?;
            }
            Fault::CutFromLeader => both_ways(self.scenario.sick.leader(), "drop")?,
            Fault::Isolated | Fault::LinksStall(_) => {
                peers.try_for_each(|peer| both_ways(peer, "drop"))?
            }
            Fault::Deaf => peers.try_for_each(|peer| host.filter(peer, "drop"))?,
            Fault::ClosedPort => {
                let rule = format!("tcp dport {PEER_PORT} drop");
                peers.try_for_each(|peer| host.filter(peer, &rule))?;
            }
            Fault::Loses(packets) => {
                peers.try_for_each(|peer| both_ways(peer, &format!("{packets} drop")))?;
            }
            Fault::ConnectionsDie => {
                for peer in peers {
                    // Only a connection whose handshake is seen from now on has the mark.
                    host.filter(peer, "tcp flags & syn == syn ct mark set 1")?;
                    host.filter(peer, "ct mark != 1 drop")?;
                }
            }
            Fault::Paused => site.members[sick].pause(),
            Fault::CpuQuota => cgroup(site)?.limit_cpu(Some(1))?,
            Fault::Flood => {
                cgroup(site)?.limit_cpu(Some(10))?;
                application.execute(&format!("flood {sick}"))?;
            }
            Fault::ColdReads => {
                cgroup(site)?.evict()?;
                cgroup(site)?.limit_reads(&site.disks[sick].device()?, true)?;
                application.execute(&format!("scan {sick}"))?;
            }
            Fault::FilesUsedUp => application.execute(&format!("leak {sick}"))?,
            Fault::LogBlocked => {
                self.log_reader = None;
                let mut pipe = self.log_pipe.as_ref().context("the log has no pipe")?;
                // Whole pages first, and then the rest of the last one.
                while pipe.write(&[b'\n'; 4096]).is_ok() {}
                while pipe.write(b"\n").is_ok() {}
                application.execute("compact-old")?;
            }
            Fault::Clock => set_clock(site, HOUR_S)?,
        }
        Ok(())
    }

    /// Takes the step of this second of the fault, if it has one.
    pub(crate) fn proceed(
        &mut self,
        second: u64,
        site: &mut Site,
        application: &mut Application,
    ) -> Result<()> {
        match self.scenario.fault {
            Fault::DiskStalls(_) | Fault::LinksStall(_) if second.is_multiple_of(PERIOD_S) => {
                self.is_pausing = false;
                self.begin(site, application)
            }
            Fault::DiskStalls(seconds) | Fault::LinksStall(seconds)
                if second % PERIOD_S == seconds =>
            {
                self.end(site)?;
                self.is_pausing = true;
                Ok(())
            }
            Fault::SlowDiskMoves => {
                move_slow_disk(site, second);
                Ok(())
            }
            _ if second != SECOND_STEP_S => Ok(()),
            // Member 1 leads.
            Fault::DiskHangsAndRemoval => application.execute("remove 2"),
            Fault::LogBlocked if self.scenario.sick == Sick::Follower => {
                application.execute("move 2")
            }
            Fault::Clock => set_clock(site, -HOUR_S),
            _ => Ok(()),
        }
    }

    pub(crate) fn end(&mut self, site: &mut Site) -> Result<()> {
        if self.is_pausing {
            return Ok(());
        }
        for sick in self.scenario.sick.members() {
            match self.scenario.fault {
                Fault::None | Fault::FilesUsedUp => {}
                Fault::DiskHangs | Fault::DiskHangsAndRemoval | Fault::DiskStalls(_) => {
                    site.disks[sick].thaw()?
                }
                Fault::SyncsTake(_) | Fault::SlowDiskMoves => {
                    site.sync_delays[&sick].set(Duration::ZERO)
                }
                Fault::DiskFails => {
                    site.members[sick].kill();
                    site.disks[sick].mount_again()?;
                }
                Fault::DiskFull => site.disks[sick].free()?,
                Fault::CutFromLeader
                | Fault::Isolated
                | Fault::LinksStall(_)
                | Fault::Deaf
                | Fault::ClosedPort
                | Fault::Loses(_)
                | Fault::ConnectionsDie => {
                    site.hosts.iter().try_for_each(|host| host.remove_filters())?;
                }
                Fault::Paused => site.members[sick].resume(),
                Fault::CpuQuota | Fault::Flood => cgroup(site)?.limit_cpu(None)?,
                Fault::ColdReads => {
                    cgroup(site)?.limit_reads(&site.disks[sick].device()?, false)?
                }
                Fault::LogBlocked => self.read_log(site)?,
                Fault::Clock => set_clock(site, 0)?,
            }
        }
        Ok(())
    }

    /// Copies the pipe to the log file, as a container runtime does.
    fn read_log(&mut self, site: &Site) -> Result<()> {
        let log = File::options().create(true).append(true).open(site.members[0].log_path())?;
        let mut cat = Command::new("cat");
        cat.arg(log_pipe(site)).stdin(Stdio::null()).stdout(log);
        self.log_reader = Some(Process::spawn(&mut cat));
        Ok(())
    }
}

fn move_slow_disk(site: &Site, second: u64) {
    let slow = (second / MOVING_STAY_S) as usize % MEMBERS;
    for (member, delay) in &site.sync_delays {
        delay.set(if *member == slow { MOVING_DELAY } else { Duration::ZERO });
    }
}

fn cgroup(site: &Site) -> Result<&Cgroup> {
    site.cgroup.as_ref().context("the member has no control group")
}

fn log_pipe(site: &Site) -> PathBuf {
    site.scratch.join("log-pipe")
}

fn clock_offset(site: &Site) -> PathBuf {
    site.scratch.join("clock-offset")
}

/// The member has mapped the file, which must therefore not be truncated.
fn set_clock(site: &Site, offset_s: i64) -> Result<()> {
    let file = File::options().write(true).open(clock_offset(site))?;
    Ok(file.write_all_at(&offset_s.to_ne_bytes(), 0)?)
}
