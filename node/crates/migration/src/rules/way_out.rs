//! Rules for a move to etcd: its version, its quota and its flags.

use super::flags::{differing, must_be_equal, visible};
use super::versions::{SERIES_MAX, of_target};
use crate::cluster::Cluster;
use crate::etcd_flags::{EtcdFlags, quoted};
use crate::finding::{Code, Findings};
use crate::observed::Status;
use crate::version::{Target, Version};

pub(super) fn check(cluster: &Cluster, target: Target, findings: &mut Findings) {
    version(cluster, target.series, findings);
    if let Some(release) = target.release {
        of_target(release, findings);
    }
    let own = || cluster.statuses().filter(|status| status.is_quorate);
    for status in own() {
        if let Some(message) = file_over_quota(status.database_bytes, status.quota_bytes) {
            let next_step = "compact, and run `etcdctl defrag` on the member; or raise --quota-backend-bytes on all members";
            findings.add(Code::FileOverQuota, Some(status.member), message, next_step);
        }
        flags(status, target.series, findings);
        for etcd in cluster.old_statuses() {
            compare(etcd, status, findings);
        }
    }
}

/// Why etcd would reject all writes with a copy of this file; `None` if it would not. The quota is
/// negative without a limit, and zero if it is unknown.
pub fn file_over_quota(file_bytes: u64, quota_bytes: i64) -> Option<String> {
    let quota = u64::try_from(quota_bytes).ok().filter(|quota| *quota > 0)?;
    (file_bytes >= quota).then(|| {
        format!(
            "the database file has {file_bytes} bytes, and the quota is {quota}; etcd counts its free pages too, and would stop the writes of all members"
        )
    })
}

/// Why the quota of an etcd member is too low next to Quorate; `None` if it is not. Both quotas are
/// as in [`file_over_quota`].
pub fn quota_too_low(etcd_bytes: i64, own_bytes: i64) -> Option<String> {
    (etcd_bytes > 0 && (own_bytes < 0 || etcd_bytes < own_bytes)).then(|| {
        format!(
            "etcd has a quota of {etcd_bytes} bytes, less than Quorate; when it reaches that, it stops the writes of all members"
        )
    })
}

/// The flags of the etcd that replaces a Quorate member.
pub(crate) fn flags_for(status: &Status, series: Version) -> EtcdFlags {
    let mut given = status.own_settings.clone().unwrap_or_default().given;
    // The member reports its quota even if it shows no settings.
    if ![0, super::data::QUOTA_BYTES_DEFAULT].contains(&status.quota_bytes) {
        given.insert("quota-backend-bytes".to_owned(), Some(status.quota_bytes.to_string()));
    }
    EtcdFlags::of(&given, series)
}

/// An older etcd does not start, and a newer one cannot apply what members of 3.5 have left in the log.
fn version(cluster: &Cluster, series: Version, findings: &mut Findings) {
    let Some(present) = cluster.version else {
        return;
    };
    let wanted = series.major_minor();
    let has = present.major_minor();
    let hold = format!("--hold-cluster-version={wanted}");
    if present != series {
        let steps = if present > series {
            format!(
                "restart each member with {hold}, and lower the version with `etcdctl downgrade enable`, one minor version at a time"
            )
        } else {
            format!("restart each member with {hold}, so that the version rises")
        };
        return findings.add(
            Code::EtcdVersionDiffers,
            None,
            format!("the cluster version is {has}, but etcd {wanted} needs {wanted}"),
            format!("use etcd {has}; or {steps}"),
        );
    }
    for status in cluster.statuses().filter(|status| status.is_quorate) {
        // A member changes it only after the snapshot that takes unreadable entries out of its log.
        if Version::parse(&status.storage_version) != Some(series) {
            findings.add(
                Code::StorageVersionDiffers,
                Some(status.member),
                format!("the storage version is {:?}, expected {series}", status.storage_version),
                "check again, since it follows the cluster version within seconds; if it does not, read the member's log",
            );
        }
        // Next to etcd members, the rules of the versions report this.
        if series < SERIES_MAX && !status.holds_version && cluster.old_statuses().next().is_none() {
            findings.add(
                Code::HoldMissing,
                Some(status.member),
                format!("the member does not hold the cluster version; if none does, the way back to etcd {wanted} closes within seconds"),
                format!("restart it with {hold}"),
            );
        }
    }
}

fn flags(status: &Status, series: Version, findings: &mut Findings) {
    let member = Some(status.member);
    let etcd = format!("etcd {}", series.major_minor());
    match &status.own_settings {
        None => findings.add(
            Code::FlagsUnseen,
            member,
            "the settings cannot be checked: /debug/vars does not show them",
            "give etcd its settings without those that only Quorate has",
        ),
        Some(settings) if !settings.keys_ignored_by_etcd.is_empty() => findings.add(
            Code::EtcdIgnoresKeys,
            member,
            format!(
                "etcd ignores these keys of the configuration file, which can open a port: {}",
                settings.keys_ignored_by_etcd.join(", ")
            ),
            "move them to the places that the member's log names, and have each section only once",
        ),
        Some(_) => {}
    }
    let flags = flags_for(status, series);
    if !flags.lost.is_empty() {
        findings.add(
            Code::EtcdLacksFlags,
            member,
            format!(
                "{etcd} does not have some settings of the member, or has other names for them"
            ),
            format!("start etcd without {}", flags.lost.join(" ")),
        );
    }
    let to_copy =
        (!flags.to_copy.is_empty()).then(|| format!("the same {}", flags.to_copy.join(" ")));
    let needed = Some(flags.command_line()).filter(|line| !line.is_empty());
    let parts: Vec<String> = needed.into_iter().chain(to_copy).collect();
    if !parts.is_empty() {
        findings.add(
            Code::EtcdNeedsFlags,
            member,
            format!("these settings do not move with the data, and {etcd} needs them"),
            format!(
                "start etcd with {}, or give them as keys of its configuration file",
                parts.join(" and ")
            ),
        );
    }
}

/// Compares an etcd that is a member already with a Quorate member.
fn compare(etcd: &Status, own: &Status, findings: &mut Findings) {
    if let Some(message) = quota_too_low(etcd.quota_bytes, own.quota_bytes) {
        let next_step = format!("restart it with --quota-backend-bytes={}", own.quota_bytes);
        findings.add(Code::EtcdQuotaLow, Some(etcd.member), message, next_step);
    }
    let (Ok(flags), Some(settings)) = (visible(etcd), &own.own_settings) else {
        return;
    };
    let is_old =
        Version::parse(&etcd.version).is_some_and(|version| version < Version::new(3, 6, 0));
    for name in must_be_equal() {
        let ours = settings.given.get(name);
        // A value that is not shown cannot be compared, and etcd 3.5 has no limit of learners to set.
        if ours == Some(&None) || (is_old && name == "max-learners") {
            continue;
        }
        let values = [flags.settings.get(name), ours.and_then(Option::as_ref)];
        let values = values.map(|value| value.map_or("not set".to_owned(), |text| quoted(text)));
        differing(name, &values.into(), findings);
    }
}
