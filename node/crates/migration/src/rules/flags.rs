//! Rules for the command lines of the old members.

use std::collections::{BTreeMap, BTreeSet};

use super::data::QUOTA_BYTES_DEFAULT;
use crate::cluster::Cluster;
use crate::etcd_flags::quoted;
use crate::finding::{Code, Findings};
use crate::observed::{Flags, Status};

const QUOTA: &str = "quota-backend-bytes";

pub(super) fn check(cluster: &Cluster, findings: &mut Findings) {
    for status in cluster.old_statuses() {
        match visible(status) {
            Ok(flags) => of_member(status, flags, findings),
            Err(reason) => findings.add(
                Code::FlagsUnseen,
                Some(status.member),
                format!("the settings cannot be checked: {reason}"),
                "Quorate reads the same variables and file; remove those of the v2 API, copy the others to new members, and read the warnings at its first start",
            ),
        }
        to_copy(status, findings);
    }
    let seen = cluster.old_statuses().filter_map(|status| visible(status).ok());
    for name in must_be_equal() {
        let values = seen.clone().map(|flags| flags.settings.get(name));
        let values = values.map(|value| value.map_or("not set".to_owned(), |text| quoted(text)));
        differing(name, &values.collect(), findings);
    }
    let quotas = cluster.statuses().map(|status| status.quota_bytes);
    let quotas = quotas.filter(|quota| *quota != 0).map(|quota| quota.to_string());
    differing(QUOTA, &quotas.collect(), findings);
}

/// The settings in which members must agree, or they decide differently.
pub(super) fn must_be_equal() -> Vec<&'static str> {
    member_flags::names(|flag| flag.scope == member_flags::Scope::Equal)
}

/// The command line, if it has the settings of the member.
pub(super) fn visible(status: &Status) -> Result<&Flags, &'static str> {
    match &status.flags {
        None => Err("/debug/vars does not show the command line"),
        Some(flags) if flags.is_from_file => Err("they are in a configuration file"),
        Some(flags) if flags.is_empty => Err("they are in environment variables"),
        Some(flags) => Ok(flags),
    }
}

fn of_member(status: &Status, flags: &Flags, findings: &mut Findings) {
    let member = Some(status.member);
    if flags.forces_new_cluster {
        findings.add(
            Code::ForceNewCluster,
            member,
            "the command line has --force-new-cluster, so a restart with it removes all other members",
            "restart the member without this flag",
        );
    }
    for error in &flags.errors {
        findings.add(
            Code::FlagRejected,
            member,
            format!("Quorate does not start with this command line: {error}"),
            "remove or change the flag for Quorate",
        );
    }
    for warning in &flags.warnings {
        let next_step = "Quorate starts with this flag, and logs this warning; etcd may need the flag on the way back";
        findings.add(Code::FlagWarning, member, warning, next_step);
    }
    findings.add(
        Code::VariablesUnseen,
        None,
        "only command lines were checked: ETCD_* variables and the files that flags name cannot be seen",
        "keep them for Quorate, and read the warnings at its first start",
    );
}

fn to_copy(status: &Status, findings: &mut Findings) {
    let settings = visible(status).map(|flags| flags.settings.clone());
    let mut settings: BTreeMap<&str, String> = settings.unwrap_or_default();
    // The type alone is not a valid value; the rules for tokens cover this flag.
    let has_jwt = settings.remove("auth-token").is_some_and(|token| token == "jwt");
    // The member reports its quota, wherever it is set.
    if ![0, QUOTA_BYTES_DEFAULT].contains(&status.quota_bytes) {
        settings.insert(QUOTA, status.quota_bytes.to_string());
    }
    let flags = settings.iter();
    let flags = flags.map(|(name, value)| format!("--{name}={}", quoted(value)));
    let flags: Vec<String> =
        flags.chain(has_jwt.then(|| "and the same --auth-token".to_owned())).collect();
    if !settings.is_empty() {
        findings.add(
            Code::SettingsToCopy,
            Some(status.member),
            "these settings do not move with the data",
            format!("give each new member {}", flags.join(" ")),
        );
    }
}

pub(super) fn differing(name: &str, values: &BTreeSet<String>, findings: &mut Findings) {
    if values.len() > 1 {
        let values: Vec<&str> = values.iter().map(String::as_str).collect();
        findings.add(
            Code::SettingsDiffer,
            None,
            format!("the members differ in --{name}: {}", values.join(", ")),
            "give all old and new members the same value",
        );
    }
}
