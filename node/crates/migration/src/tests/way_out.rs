//! Each case changes the observations of a healthy Quorate cluster in one respect.

use super::*;
use crate::way_out::WayOut;

/// Three members that hold the version 3.6.
fn held() -> Observed {
    let mut observed = healthy(3);
    observed.all(|status| {
        status.is_quorate = true;
        status.version = "3.7.3".to_owned();
        status.storage_version = "3.6.0".to_owned();
        status.holds_version = true;
        status.own_settings = Some(OwnSettings::default());
    });
    observed
}

impl Observed {
    fn own(&mut self, index: usize) -> &mut OwnSettings {
        self.status(index).own_settings.as_mut().unwrap()
    }

    fn give(&mut self, name: &str, value: Option<&str>) {
        for index in 0..self.endpoints.len() {
            self.own(index).given.insert(name.to_owned(), value.map(str::to_owned));
        }
    }

    fn etcd(&mut self, index: usize) -> &mut Status {
        let status = self.status(index);
        status.is_quorate = false;
        status.version = "3.6.16".to_owned();
        status
    }
}

fn to_etcd(observed: &Observed, version: &str) -> WayOut {
    crate::way_out::assess(observed, None, Target::parse(version).unwrap())
}

#[rustfmt::skip]
const CASES: &[Case] = &[
    (|_| {}, "both:"),
    (|seen| _ = seen.etcd(1), "both:"),
    (|seen| seen.all(|status| status.is_quorate = false), "moved:"),
    (|seen| seen.access = Access::Required, "unknown: credentials_required"),
    (|seen| seen.alarm("NOSPACE"), "not_yet: alarm_nospace@2"),
    // Versions.
    (|seen| seen.all(|status| status.cluster_version = Some("3.7.0".into())), "not_yet: etcd_version_differs"),
    (|seen| seen.all(|status| status.cluster_version = Some("3.5.0".into())), "not_yet: etcd_version_differs"),
    (|seen| seen.status(1).storage_version = "3.7.0".into(), "not_yet: storage_version_differs@2"),
    (|seen| seen.status(1).is_downgrading = true, "not_yet: downgrade_enabled"),
    (|seen| seen.status(1).holds_version = false, "both: hold_missing@2"),
    (|seen| { seen.etcd(2); seen.status(1).holds_version = false }, "both: hold_missing@2"),
    // The quota.
    (|seen| seen.status(1).database_bytes = 2 << 30, "not_yet: file_over_quota@2 space_low@2 database_fragmented@2"),
    (|seen| seen.all(|status| status.quota_bytes = -1), "both: etcd_needs_flags@1@2@3"),
    (|seen| seen.etcd(1).quota_bytes = (2 << 30) - 1, "not_yet: etcd_quota_low@2"),
    (|seen| seen.etcd(1).quota_bytes = -1, "both:"),
    (|seen| { seen.etcd(1); seen.status(0).quota_bytes = -1 }, "not_yet: etcd_quota_low@2 etcd_needs_flags@1"),
    // Flags.
    (|seen| seen.give("auto-defrag", Some("false")), "both: etcd_lacks_flags@1@2@3"),
    (|seen| seen.give("auth-token", None), "both: etcd_needs_flags@1@2@3"),
    (|seen| { seen.give("max-txn-ops", Some("9")); seen.etcd(1); }, "both: settings_differ etcd_needs_flags@1@3"),
    (|seen| { seen.give("max-txn-ops", Some("9")); seen.set("max-txn-ops", "9"); seen.etcd(1); }, "both: etcd_needs_flags@1@3"),
    (|seen| seen.own(1).keys_ignored_by_etcd.push("client-crl-file".into()), "both: etcd_ignores_keys@2"),
    (|seen| seen.status(1).own_settings = None, "both: flags_unseen@2"),
];

fn report(change: fn(&mut Observed)) -> Report {
    let mut observed = held();
    change(&mut observed);
    to_etcd(&observed, "3.6").report
}

/// The codes that have a case here.
pub(super) fn codes() -> impl Iterator<Item = Code> {
    let findings = CASES.iter().flat_map(|(change, _)| report(*change).findings);
    findings.map(|finding| finding.code)
}

#[test]
fn each_observation_has_its_findings() {
    for (number, (change, expected)) in CASES.iter().enumerate() {
        assert_eq!(summary(&report(*change)), *expected, "case {number}");
    }
}

#[test]
fn the_next_steps_have_the_flags_in_the_words_of_the_version() {
    let mut observed = held();
    observed.all(|status| status.quota_bytes = 8 << 30);
    observed.give("hold-cluster-version", None);
    observed.give("auth-token", None);
    observed.give("corrupt-check-time", Some("1h"));
    observed.disk = None;
    let findings = to_etcd(&observed, "3.5.35").report.findings;
    let next_step = |code| &findings.iter().find(|finding| finding.code == code).unwrap().next_step;
    assert!(next_step(Code::EtcdVersionDiffers).contains("downgrade enable"));
    assert_eq!(
        next_step(Code::EtcdLacksFlags),
        "start etcd without --corrupt-check-time --hold-cluster-version"
    );
    assert_eq!(
        next_step(Code::EtcdNeedsFlags),
        "start etcd with --experimental-corrupt-check-time=1h --quota-backend-bytes=8589934592 and the same --auth-token, or give them as keys of its configuration file"
    );
}

#[test]
fn a_release_that_would_disagree_is_a_blocker() {
    let mut observed = held();
    observed.login(Some(Token::Simple));
    assert!(to_etcd(&observed, "3.5.35").report.findings.iter().any(|finding| {
        finding.code == Code::VersionAppliesDifferently && finding.next_step.contains("3.5.36")
    }));
    assert_eq!(to_etcd(&observed, "3.6.10").report.verdict, Verdict::NotYet);
    assert_eq!(to_etcd(&observed, "3.6.11").report.verdict, Verdict::Ready(Method::InPlace));
    assert!(to_etcd(&observed, "3.6").report.procedure.concat().contains("etcd 3.6.14 "));
}

#[test]
fn a_release_older_than_the_tested_ones_is_a_blocker() {
    let mut observed = held();
    observed.all(|status| {
        status.cluster_version = Some("3.5.0".into());
        status.storage_version = "3.5.0".into();
    });
    let report = to_etcd(&observed, "3.5.15").report;
    assert_eq!(report.verdict, Verdict::NotYet);
    assert_eq!(report.findings[0].code, Code::VersionUnsupported);
    assert_eq!(report.findings[0].next_step, "use etcd 3.5.36 or newer");
    assert!(matches!(to_etcd(&observed, "3.5.16").report.verdict, Verdict::Ready(_)));
}

#[test]
fn only_quorate_members_move_and_the_leader_last() {
    let mut observed = held();
    observed.etcd(1);
    let way_out = to_etcd(&observed, "3.6");
    assert!(way_out.report.procedure.join("\n").contains(": m3, then m1\n"), "{way_out:?}");
    assert_eq!(way_out.flags.len(), 2);
}

#[test]
fn a_target_is_a_series_or_a_release_that_can_be_a_peer() {
    assert_eq!(Target::parse("3.6").unwrap().release, None);
    assert_eq!(Target::parse("3.5.35").unwrap().series.major_minor(), "3.5");
    for text in ["3.4", "3.8.0", "3", "", "v3.5"] {
        assert_eq!(Target::parse(text), None, "{text}");
    }
}
