//! Finds the prefix that fills the database, and limits it before the quota stops all writes.
//!
//! A limit needs proof that the store would soon be full: within [`HORIZON`] it has grown by as much
//! as is left. The measurement then begins again, so a second cause is found at half of the rest.
//!
//! ```text
//!   70 %        80 %        85 %        90 %        95 %          100 %
//!   counting    the cause   a limit     the first   its updates   NOSPACE
//!   begins      is named    ends        limit       end
//! ```

use std::time::Duration;

use usage::prefix;

use crate::growth::{Cause, Growth};
use crate::{Refusal, WAIT_MAX};

const COUNTED_PERCENT: u64 = 70;
const NAMED_PERCENT: u64 = 80;
const LIMITED_PERCENT: u64 = 90;

/// A store that needs longer than this to fill leaves its owner time to act.
const HORIZON: Duration = Duration::from_secs(3600);

/// A limited prefix may write at the pace that would use the rest of its room in this time. That is
/// enough for a healthy store whose history peaks a little above the limit.
const PACE_PERIOD: Duration = Duration::from_secs(60);

/// One write delays the next by at most this, because it may have failed and stored nothing.
const PAUSE_MAX: Duration = Duration::from_secs(2);

/// The time between two searches for the cause, while it is only named.
const NAMING_PAUSE: Duration = Duration::from_millis(100);

/// The state of the database at one moment.
#[derive(Debug, Clone, Copy)]
pub struct Fill {
    pub now: Duration,
    /// Without free pages, and with the changes that are not committed yet.
    pub used_bytes: u64,
    pub compact_revision: i64,
}

/// What happens to a prefix.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Stage {
    /// It fills the database, and nothing is refused yet.
    Filling,
    /// It accepts few writes, and no new keys unless its history is the cause.
    Limited,
    /// It has reached its budget, and accepts no new keys.
    OverBudget,
}

/// See the documentation of this module.
#[derive(Debug)]
pub struct Limits {
    quota_bytes: u64,
    may_refuse: bool,
    /// `None` below [`COUNTED_PERCENT`].
    measurement: Option<Measurement>,
    filling: Option<Cause>,
    limited: Vec<Limit>,
}

#[derive(Debug)]
struct Measurement {
    start: Fill,
    compact_revision: i64,
    named_at: Option<Duration>,
    growth: Growth,
    /// What limited prefixes have written since the last compaction, which proves nothing of others.
    limited_bytes: u64,
}

#[derive(Debug)]
struct Limit {
    cause: Cause,
    ends_below_bytes: u64,
    /// Its updates may fill the database up to this.
    used_bytes_max: u64,
    next_update: Duration,
}

impl Stage {
    /// The name in metrics and reports.
    pub fn name(self) -> &'static str {
        match self {
            Stage::Filling => "filling",
            Stage::Limited => "limited",
            Stage::OverBudget => "over_budget",
        }
    }
}

impl Limits {
    /// Without `may_refuse`, the cause is only named.
    pub fn new(quota_bytes: u64, may_refuse: bool) -> Limits {
        Limits { quota_bytes, may_refuse, measurement: None, filling: None, limited: Vec::new() }
    }

    /// Below this size, no function of this type has an effect.
    pub fn counted_bytes_min(quota_bytes: u64) -> u64 {
        quota_bytes / 100 * COUNTED_PERCENT
    }

    /// Counts an applied put, whichever member has proposed it.
    pub fn put(&mut self, key: &[u8], bytes: u64, is_new: bool) {
        let is_limited = self.covers(key);
        let Some(measurement) = &mut self.measurement else { return };
        if is_limited {
            measurement.limited_bytes += bytes;
        } else if is_new || !is_lease(key) {
            measurement.growth.put(key, bytes, is_new);
        }
    }

    /// Counts an applied deletion.
    pub fn delete(&mut self, key: &[u8]) {
        if let Some(measurement) = &mut self.measurement {
            measurement.growth.delete(key);
        }
    }

    /// Names or limits a prefix, after writes were applied. `has_other_keys` returns whether any key
    /// lacks a prefix: if none does, a limit would protect nobody.
    pub fn judge(&mut self, fill: Fill, has_other_keys: impl Fn(&[u8]) -> bool) {
        self.relax(fill);
        let percent = self.percent(fill);
        let Some(measurement) = &mut self.measurement else { return };
        let room = self.quota_bytes.saturating_sub(fill.used_bytes);
        let expected = measurement.start.used_bytes + measurement.limited_bytes;
        let grown = fill.used_bytes.saturating_sub(expected);
        let is_limited = self.may_refuse && percent >= LIMITED_PERCENT && grown >= room.max(1);
        let is_named = percent >= NAMED_PERCENT
            && grown >= room / 2
            && measurement.named_at.is_none_or(|at| fill.now >= at + NAMING_PAUSE);
        if !is_limited && !is_named {
            return;
        }
        self.filling =
            measurement.growth.cause(grown).filter(|cause| has_other_keys(&cause.prefix));
        measurement.named_at = Some(fill.now);
        if !is_limited {
            return;
        }
        *measurement = Measurement::new(fill);
        if let Some(cause) = self.filling.take() {
            // One batch may have taken most of the room, and a limit must not end at a small change.
            let margin = (room / 2).max(self.quota_bytes / 100);
            self.limited.push(Limit {
                cause,
                ends_below_bytes: fill.used_bytes.min(self.quota_bytes) - margin,
                used_bytes_max: fill.used_bytes + room / 2,
                next_update: fill.now,
            });
        }
    }

    /// Ends what a smaller database or the time has outdated.
    pub fn relax(&mut self, fill: Fill) {
        self.limited.retain(|limit| fill.used_bytes >= limit.ends_below_bytes);
        if self.percent(fill) < NAMED_PERCENT {
            self.filling = None;
        }
        if fill.used_bytes < Limits::counted_bytes_min(self.quota_bytes) {
            self.measurement = None;
            return;
        }
        let measurement = self.measurement.get_or_insert_with(|| Measurement::new(fill));
        let start = measurement.start;
        if fill.used_bytes < start.used_bytes || fill.now > start.now + HORIZON {
            *measurement = Measurement::new(fill);
            self.filling = None;
        } else if fill.compact_revision != measurement.compact_revision {
            measurement.compact_revision = fill.compact_revision;
            measurement.growth.compact();
            measurement.limited_bytes = 0;
        }
    }

    /// Whether a put of this key needs [`Limits::admit`].
    pub fn covers(&self, key: &[u8]) -> bool {
        self.limit_of(key).is_some()
    }

    /// Returns how long a put must wait.
    ///
    /// # Errors
    /// The prefix is limited, and new keys are the cause or the put would wait for longer than [`WAIT_MAX`].
    pub fn admit(
        &mut self,
        fill: Fill,
        key: &[u8],
        bytes: u64,
        is_new: bool,
    ) -> Result<Duration, Refusal> {
        let percent = self.percent(fill);
        let Some(index) = self.limit_of(key).filter(|_| is_new || !is_lease(key)) else {
            return Ok(Duration::ZERO);
        };
        let limit = &mut self.limited[index];
        if is_new && !limit.cause.is_history {
            return Err(Refusal::NewKey { prefix: limit.cause.prefix.clone(), percent });
        }
        let room = limit.used_bytes_max.saturating_sub(fill.used_bytes);
        let wait = limit.next_update.saturating_sub(fill.now);
        if bytes >= room || wait > WAIT_MAX {
            return Err(Refusal::Update { prefix: limit.cause.prefix.clone(), percent });
        }
        // The pace falls with the room, so the members together stay below the limit too.
        let pause = PACE_PERIOD.mul_f64(bytes as f64 / room as f64).min(PAUSE_MAX);
        limit.next_update = fill.now + wait + pause;
        Ok(wait)
    }

    /// The prefixes that are named or limited.
    pub fn stages(&self) -> impl Iterator<Item = (&[u8], Stage)> {
        let limited = self.limited.iter().map(|limit| (&limit.cause, Stage::Limited));
        let filling = self.filling.iter().map(|cause| (cause, Stage::Filling));
        limited.chain(filling).map(|(cause, stage)| (&cause.prefix[..], stage))
    }

    fn limit_of(&self, key: &[u8]) -> Option<usize> {
        self.limited.iter().position(|limit| limit.cause.covers(key))
    }

    fn percent(&self, fill: Fill) -> u64 {
        fill.used_bytes.saturating_mul(100) / self.quota_bytes.max(1)
    }
}

impl Measurement {
    fn new(start: Fill) -> Measurement {
        let compact_revision = start.compact_revision;
        Measurement {
            start,
            compact_revision,
            named_at: None,
            growth: Growth::default(),
            limited_bytes: 0,
        }
    }
}

/// Whether a key is a Lease of Kubernetes, without whose updates nodes and controllers stop.
fn is_lease(key: &[u8]) -> bool {
    // Another `--etcd-prefix` can have any number of folders.
    let is_usual = key.starts_with(prefix::KUBERNETES.as_bytes());
    let folders = prefix::folders(key, if is_usual { 2 } else { usize::MAX });
    folders.split(|byte| *byte == b'/').any(|name| matches!(name, b"leases" | b"masterleases"))
}

#[cfg(test)]
mod tests;
