//! What the members of etcd need in a hand-over, by the rules of `quorate migrate check --to-etcd`.

use api::etcdserverpb::{self as pb, AlarmType};
use crd::QuorateCluster;
use migration::way_out::{file_over_quota, quota_too_low};
use migration::{EtcdFlags, Settings, Target, Version};
use planner::HandOver;

use crate::cluster::responses::{MemberResponses, etcd_key, member_id};

/// The cluster version without a hold.
const VERSION_UNHELD: &str = "3.7";

/// Empty unless the spec has a hand-over.
pub(super) fn observe(cluster: &QuorateCluster, responses: &MemberResponses) -> HandOver {
    if cluster.spec.migration.as_ref().is_none_or(|migration| migration.to.is_none()) {
        return HandOver::default();
    }
    let own = responses.by_member.iter();
    let own = own.filter(|(_, response)| !responses.etcd_ids.contains(&member_id(response)));
    let own: Vec<_> = own.map(|(name, response)| (name.as_str(), &response.status)).collect();
    let held = cluster.migration_status().and_then(|status| status.held_version.as_deref());
    // A hold that came too late has not lowered the version.
    let stored = own.iter().filter_map(|(_, status)| series(&status.storage_version));
    let Some(version) = stored.chain(series(held.unwrap_or(VERSION_UNHELD))).max() else {
        return HandOver::default();
    };
    let unfit = of_etcd(&own, responses);
    let unfit =
        unfit.or_else(|| own.iter().find_map(|(name, status)| of_own(name, status, version)));
    HandOver { settings: instruction(cluster, version), unfit }
}

fn series(text: &str) -> Option<Version> {
    Target::parse(text).map(|target| target.series)
}

/// Each word that begins with two dashes is a flag that can be pasted.
fn instruction(cluster: &QuorateCluster, version: Version) -> String {
    let flags = EtcdFlags::of(&settings(cluster), version);
    let needed = Some(flags.command_line()).filter(|line| !line.is_empty());
    let needed = needed.map(|line| format!(" {line}")).unwrap_or_default();
    let has_token = cluster.spec.auth.jwt.is_some() || !flags.to_copy.is_empty();
    let token =
        if has_token { ", with the key and the settings of the members' tokens" } else { "" };
    format!("{needed} (etcd {}{token})", version.major_minor())
}

fn settings(cluster: &QuorateCluster) -> Settings {
    let arguments = manifests::shared_arguments(&cluster.spec.options);
    let pairs =
        arguments.iter().filter_map(|argument| argument.strip_prefix("--")?.split_once('='));
    // That of the tokens names a file in the members' Pods.
    let pairs = pairs.map(|(name, value)| (name, (name != "auth-token").then_some(value)));
    pairs.map(|(name, value)| (name.to_owned(), value.map(str::to_owned))).collect()
}

fn of_own(name: &str, status: &pb::StatusResponse, version: Version) -> Option<String> {
    if series(&status.storage_version).is_some_and(|stored| stored < version) {
        return Some(format!(
            "{name} has the storage version {}, so its log can have entries at which etcd {} ends; \
             wait until all members have restarted without the hold",
            status.storage_version,
            version.major_minor()
        ));
    }
    let file_bytes = u64::try_from(status.db_size).unwrap_or(0);
    let why = file_over_quota(file_bytes, status.db_size_quota)?;
    Some(format!(
        "{name}: {why}; run `etcdctl defrag` on it, or raise spec.options.quotaBackendBytes"
    ))
}

fn of_etcd(own: &[(&str, &pb::StatusResponse)], responses: &MemberResponses) -> Option<String> {
    let quota = own.iter().map(|(_, status)| status.db_size_quota).max()?;
    let list = responses.member_list.as_ref()?;
    let mut members = list.members.iter().filter(|member| responses.etcd_ids.contains(&member.id));
    members.find_map(|member| {
        let name = &member.name;
        let restart = format!("restart it with --quota-backend-bytes={quota}");
        let mut alarms = list.alarms.iter().filter(|alarm| alarm.member_id == member.id);
        // etcd 3.5 does not report its quota, so this is the only sign there.
        if alarms.any(|alarm| alarm.alarm() == AlarmType::Nospace) {
            return Some(format!(
                "{name} has reached its quota, which stops the writes of all members; {restart} \
                 or, if it has that, defragment it; then run `etcdctl alarm disarm`"
            ));
        }
        let status = &responses.by_member.get(&etcd_key(member.id))?.status;
        quota_too_low(status.db_size_quota, quota).map(|why| format!("{name}: {why}; {restart}"))
    })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::member_client::{MemberList, MemberStatus};

    const ETCD: u64 = 9;

    fn cluster(options: &Value, held: Option<&str>) -> QuorateCluster {
        let to = json!({"members": [{"name": "etcd-0", "peerURL": "http://etcd-0:2380"}]});
        let spec = json!({"version": "0.1.0", "storage": {"size": "1Gi"}, "options": options,
            "migration": {"to": to}});
        let mut cluster = QuorateCluster::new("q", serde_json::from_value(spec).unwrap());
        let migration = cluster.status.get_or_insert_default().migration.get_or_insert_default();
        migration.held_version = held.map(str::to_owned);
        cluster
    }

    /// A member of the operator and one of etcd, with equal quotas.
    fn responses(storage_version: &str) -> MemberResponses {
        let response = |member_id| {
            let status = pb::StatusResponse {
                header: Some(pb::ResponseHeader { member_id, ..Default::default() }),
                storage_version: storage_version.to_owned(),
                db_size: 500,
                db_size_quota: 1000,
                ..Default::default()
            };
            MemberStatus { status, served: true, warnings: Vec::new() }
        };
        let etcd = pb::Member { id: ETCD, name: "etcd-0".to_owned(), ..Default::default() };
        MemberResponses {
            by_member: [("q-0".to_owned(), response(1)), (etcd_key(ETCD), response(ETCD))].into(),
            etcd_ids: vec![ETCD],
            member_list: Some(MemberList {
                header: pb::ResponseHeader::default(),
                members: vec![etcd],
                digest: String::new(),
                alarms: Vec::new(),
            }),
            ..Default::default()
        }
    }

    #[test]
    fn the_instruction_has_the_settings_in_the_words_of_the_version() {
        let options = json!({
            "quotaBackendBytes": "8Gi", "autoDefrag": false, "watchProgressNotifyInterval": "5s",
            "extraArgs": ["--feature-gates=LeaseCheckpoint=true", "--auth-token=jwt,priv-key=/k"],
        });
        let token = ", with the key and the settings of the members' tokens";
        assert_eq!(
            observe(&cluster(&options, None), &responses("3.7.0")).settings,
            format!(
                " --max-learners=2 --quota-backend-bytes=8589934592 --watch-progress-notify-interval=5000ms \
                 --feature-gates=LeaseCheckpoint=true (etcd 3.7{token})"
            )
        );
        assert_eq!(
            observe(&cluster(&options, Some("3.5")), &responses("3.5.0")).settings,
            format!(
                " --quota-backend-bytes=8589934592 --experimental-watch-progress-notify-interval=5000ms \
                 --experimental-enable-lease-checkpoint=true (etcd 3.5{token})"
            )
        );
    }

    #[test]
    fn a_member_that_would_stop_all_writes_is_named_with_the_quota() {
        fn status<'a>(seen: &'a mut MemberResponses, key: &str) -> &'a mut pb::StatusResponse {
            &mut seen.by_member.get_mut(key).unwrap().status
        }
        let unfit = |change: fn(&mut MemberResponses)| {
            let mut seen = responses("3.7.0");
            change(&mut seen);
            observe(&cluster(&json!({}), None), &seen).unfit.unwrap_or_default()
        };
        assert_eq!(unfit(|_| {}), "");
        let low = unfit(|seen| status(seen, &etcd_key(ETCD)).db_size_quota = 999);
        assert!(low.starts_with("etcd-0") && low.ends_with("--quota-backend-bytes=1000"), "{low}");
        let alarm = unfit(|seen| {
            let alarm = pb::AlarmMember { member_id: ETCD, alarm: AlarmType::Nospace.into() };
            seen.member_list.as_mut().unwrap().alarms.push(alarm);
        });
        assert!(
            alarm.contains("--quota-backend-bytes=1000") && alarm.contains("disarm"),
            "{alarm}"
        );
        let large = unfit(|seen| status(seen, "q-0").db_size = 1000);
        assert!(large.starts_with("q-0: the database file"), "{large}");
        let early = unfit(|seen| status(seen, "q-0").storage_version = "3.5.0".to_owned());
        assert!(early.contains("storage version 3.5.0"), "{early}");
    }
}
