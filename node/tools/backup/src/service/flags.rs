//! The flags of `schedule`.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::Result;
use clap::Args;
use jiff::{Span, SpanRelativeTo, Timestamp};
use replica::member;
use schedule::{Cron, Retention, SettingNames};

use super::plan::Rules;
use crate::layout::Directory;
use crate::store;

const NAMES: SettingNames = SettingNames { schedule: "--schedule", time_zone: "--time-zone" };

#[derive(Debug, Args)]
pub(crate) struct Flags {
    /// The directory in the store; each cluster needs its own
    #[arg(long, value_name = "PREFIX")]
    pub(super) directory: Directory,
    /// The times of the backups: the five fields of cron, or a name such as @hourly
    #[arg(long, value_name = "CRON", default_value = "0 3 * * *")]
    schedule: String,
    /// The time zone of the schedule, such as Europe/Berlin [default: UTC]
    #[arg(long, value_name = "NAME")]
    time_zone: Option<String>,
    /// Delete the backups beyond this number
    #[arg(long, value_name = "COUNT", value_parser = cli::number(1..=10_000_usize))]
    retention_count: Option<usize>,
    /// Delete the backups beyond this age, such as 30d or 12h
    #[arg(long, value_name = "TIME", value_parser = duration)]
    retention_max_age: Option<Duration>,
    /// Save every revision, for a restore to a point in time
    #[arg(long)]
    pub(super) archive: bool,
    /// The time between two uploads of the archive; the store is polled at multiples of it
    #[arg(long, value_name = "MS", default_value_t = 5000, value_parser = cli::number(10..=8000_u64))]
    pub(super) interval_ms: u64,
    /// The time after which a backup fails
    #[arg(long, value_name = "TIME", default_value = "1h", value_parser = duration)]
    pub(super) timeout: Duration,
    /// A directory with space for one copy of the database [default: $TMPDIR or /tmp]
    #[arg(long, value_name = "DIRECTORY")]
    pub(super) scratch_dir: Option<PathBuf>,
    /// A name that no other machine with this schedule has [default: the host name]
    #[arg(long, value_name = "NAME")]
    pub(super) machine: Option<String>,
    /// Save one backup, apply the retention, and exit
    #[arg(long)]
    pub(super) now: bool,
    /// The task of a child process, with the ID of the cluster.
    #[arg(long, hide = true)]
    pub(super) backup_of: Option<String>,
    #[arg(long, hide = true)]
    pub(super) archive_of: Option<String>,
    #[arg(long = "for-users", hide = true)]
    pub(super) is_for_users: bool,
    #[command(flatten)]
    pub(crate) member: member::Flags,
    #[command(flatten)]
    pub(super) store: store::Flags,
}

impl Flags {
    /// Fails with a [`clap::Error`], after which systemd does not start the service again.
    pub(super) fn rules(&self) -> Result<Rules> {
        let cron = Cron::parse(&self.schedule, self.time_zone.as_deref(), NAMES);
        let cron = cron.map_err(cli::usage)?;
        if cron.next(Timestamp::now()).is_none() {
            return Err(cli::usage("correct --schedule: it matches no date in eight years").into());
        }
        let retention = Retention {
            count_max: self.retention_count,
            age_max_ms: self.retention_max_age.map(|age| age.as_millis() as u64),
            has_archive: self.archive,
        };
        Ok(Rules { cron, retention })
    }

    pub(super) fn interval(&self) -> Duration {
        Duration::from_millis(self.interval_ms)
    }
}

fn duration(text: &str) -> Result<Duration, &'static str> {
    let span = text.parse::<Span>().ok();
    let signed = span.and_then(|span| span.to_duration(SpanRelativeTo::days_are_24_hours()).ok());
    let duration = signed.and_then(|signed| Duration::try_from(signed).ok());
    let positive = duration.filter(|duration| duration.as_secs() > 0);
    positive.ok_or("expected whole numbers with s, m, h, d or w, such as 30d or 1h30m")
}
