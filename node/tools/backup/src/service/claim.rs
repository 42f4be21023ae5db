//! The claim: an object in the store that names the machine whose service is active.
//!
//! The active machine rewrites it periodically. Another one takes over if the object has not changed
//! for some periods of its own monotonic clock, so the times of the machines need not agree. Of two
//! that write at once, the one that reads its own name afterwards is active.
//!
//! This is no lock, and only saves work: two backups have different names, and two archivers write
//! the same revisions. A lock in the cluster could not be taken during the alarm NOSPACE.

use std::time::{Duration, Instant};

use anyhow::Result;
use serde::{Deserialize, Serialize};

use crate::layout::Directory;
use crate::store::Store;

/// Another machine takes over after this many periods without a change.
const MISSED_PERIODS: u32 = 3;

/// A claim with a longer period is not believed.
const PERIOD_MAX: Duration = Duration::from_secs(300);

/// The time after a takeover in which the write of another machine may still arrive.
const SETTLE: Duration = Duration::from_secs(2);

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Content {
    machine: String,
    /// Makes each write a change.
    count: u64,
    period_ms: u32,
    /// The last backup of this machine has failed, so another one should try.
    yields: bool,
}

#[derive(Debug, Clone, PartialEq)]
pub(super) enum Role {
    Active,
    /// This machine has just written its name.
    Candidate,
    /// With the name of the active machine.
    Standby(String),
}

pub(super) struct Claim {
    key: String,
    machine: String,
    /// The content, and since when it is unchanged.
    seen: Option<(Content, Instant)>,
    /// The store has rejected the last write.
    is_rejected: bool,
    pub(super) due: Instant,
}

impl Claim {
    pub(super) fn new(directory: &Directory, machine: &str) -> Self {
        Self {
            key: format!("{}/active.json", directory.as_str()),
            machine: machine.to_owned(),
            seen: None,
            is_rejected: false,
            due: Instant::now(),
        }
    }

    /// Reads the claim, and renews it or takes it over if this machine may.
    pub(super) fn update(
        &mut self,
        store: &Store,
        period: Duration,
        has_failed: bool,
    ) -> Result<Role> {
        let found = match store.get_json::<Content>(&self.key) {
            Err(error) if error.downcast_ref().is_some_and(is_damaged) => None,
            found => found?,
        };
        let now = Instant::now();
        let unchanged = self.seen.take().filter(|(seen, _)| Some(seen) == found.as_ref());
        let since = unchanged.map_or(now, |(_, since)| since);
        self.seen = found.clone().map(|found| (found, since));
        self.due = now + period;
        let role = role(found.as_ref(), now - since, &self.machine, has_failed);
        if matches!(role, Role::Standby(_)) {
            return Ok(role);
        }
        let content = Content {
            machine: self.machine.clone(),
            count: found.map_or(0, |found| found.count.wrapping_add(1)),
            period_ms: period.as_millis() as u32,
            yields: has_failed,
        };
        let written = store.put(&self.key, &serde_json::to_vec(&content)?[..]);
        let was_rejected = std::mem::replace(&mut self.is_rejected, written.is_err());
        match written {
            // A store that forbids replacing objects still accepts backups.
            Err(error) => {
                if !was_rejected {
                    eprintln!("other machines may save the same backups: {error:#}");
                }
                return Ok(Role::Active);
            }
            Ok(_) if role == Role::Candidate => self.due = Instant::now() + SETTLE.min(period),
            Ok(_) => {}
        }
        Ok(role)
    }
}

fn is_damaged(error: &serde_json::Error) -> bool {
    !error.is_io()
}

fn role(found: Option<&Content>, unchanged: Duration, machine: &str, has_failed: bool) -> Role {
    let Some(found) = found else {
        return Role::Candidate;
    };
    let period = Duration::from_millis(found.period_ms.into()).min(PERIOD_MAX);
    if found.machine == machine {
        Role::Active
    } else if unchanged >= period * MISSED_PERIODS || found.yields && !has_failed {
        Role::Candidate
    } else {
        Role::Standby(found.machine.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_machine_takes_over_from_one_that_is_silent_or_has_failed_unless_it_has_failed_too() {
        let of_a = |period_ms, yields| Content { machine: "a".into(), count: 1, period_ms, yields };
        let standby = || Role::Standby("a".into());
        for (content, unchanged_s, machine, has_failed, expected) in [
            (of_a(10_000, false), 99, "a", false, Role::Active),
            (of_a(10_000, false), 29, "b", false, standby()),
            (of_a(10_000, false), 30, "b", true, Role::Candidate),
            (of_a(10_000, true), 0, "b", false, Role::Candidate),
            (of_a(10_000, true), 0, "b", true, standby()),
            (of_a(u32::MAX, false), 900, "b", false, Role::Candidate),
        ] {
            let unchanged = Duration::from_secs(unchanged_s);
            assert_eq!(role(Some(&content), unchanged, machine, has_failed), expected);
        }
    }
}
