//! Each case changes the observations of a healthy cluster in one respect.

mod causes;

use std::collections::BTreeSet;

use self::causes::with_client_tls;
use super::*;

mod way_out;

const CLUSTER: u64 = 0xc1;
const NOW_S: i64 = 1_800_000_000;
const DAY_S: i64 = 24 * 3600;

fn listed(id: u64) -> Listed {
    Listed {
        id: MemberId(id),
        name: format!("m{id}"),
        peer_urls: vec![format!("https://10.0.0.{id}:2380")],
        client_urls: vec![format!("https://10.0.0.{id}:2379")],
        is_learner: false,
    }
}

/// Voters of etcd 3.6 with TLS, of which the first leads.
fn healthy(voters: u64) -> Observed {
    let endpoint = |id| Endpoint {
        url: listed(id).client_urls.remove(0),
        is_given: id == 1,
        answer: Ok(Status {
            cluster: CLUSTER,
            member: MemberId(id),
            leader: Some(MemberId(1)),
            term: 2,
            applied: 10_000,
            version: "3.6.16".to_owned(),
            cluster_version: Some("3.6.0".to_owned()),
            database_bytes: 1_000_000_000,
            database_used_bytes: 900_000_000,
            quota_bytes: 2 << 30,
            members: (1..=voters).map(listed).collect(),
            flags: Some(Flags::default()),
            not_after_s: Some(NOW_S + 30 * DAY_S),
            ..Status::default()
        }),
    };
    let peer = |id| Peer {
        url: listed(id).peer_urls.remove(0),
        reply: PeerReply::Cluster(CLUSTER),
        untrusted: None,
        not_after_s: Some(NOW_S + 30 * DAY_S),
        round_trip_us: Some(100_000),
        is_downgrading: false,
        version: None,
    };
    Observed {
        now_s: NOW_S,
        access: Access::Open,
        endpoints: (1..=voters).map(endpoint).collect(),
        peers: (1..=voters).map(peer).collect(),
        new_member: NewMember {
            name: Some("new".to_owned()),
            peer_urls: vec!["https://10.0.0.9:2380".to_owned()],
            certificate: Some(NewCertificate {
                not_after_s: NOW_S + 30 * DAY_S,
                ..NewCertificate::default()
            }),
        },
        disk: Some(Disk { path: "/data".to_owned(), free_bytes: 20_000_000_000 }),
        ..Observed::default()
    }
}

impl Observed {
    fn status(&mut self, index: usize) -> &mut Status {
        self.endpoints[index].answer.as_mut().unwrap()
    }

    fn all(&mut self, change: impl Fn(&mut Status)) {
        (0..self.endpoints.len()).for_each(|index| change(self.status(index)));
    }

    fn flags(&mut self, index: usize) -> &mut Flags {
        self.status(index).flags.as_mut().unwrap()
    }

    fn set(&mut self, name: &'static str, value: &str) {
        for index in 0..self.endpoints.len() {
            self.flags(index).settings.insert(name, value.to_owned());
        }
    }

    fn versions(&mut self, version: &str) {
        self.all(|status| {
            status.version = version.to_owned();
            status.cluster_version = Some(version.to_owned());
        });
    }

    /// The second member serves only gRPC to clients, and announces this version to its peers.
    fn without_http(&mut self, server: &str, is_quorate: bool) {
        let status = self.status(1);
        status.is_program_unknown = true;
        status.lacks_metrics = true;
        status.v2 = V2::Unknown;
        if is_quorate {
            status.version = "3.7.3".to_owned();
        }
        let version = PeerVersion { server: server.into(), cluster: "3.6.0".into(), is_quorate };
        self.peers[1].version = Some(version);
    }

    fn alarm(&mut self, kind: &str) {
        let member = MemberId(2);
        let kind = kind.to_owned();
        let alarm = Alarm { member, kind };
        self.all(|status| status.alarms.push(alarm.clone()));
    }

    fn login(&mut self, token: Option<Token>) -> &mut Login {
        self.access = Access::Granted(Login { is_root: true, lacks_root_role: false, token });
        let Access::Granted(login) = &mut self.access else { unreachable!("set just now") };
        login
    }

    fn certificate(&mut self) -> &mut NewCertificate {
        self.new_member.certificate.as_mut().unwrap()
    }

    fn free(&mut self, bytes: u64) {
        self.disk.as_mut().unwrap().free_bytes = bytes;
    }
}

fn refused() -> Result<Status, Failure> {
    Err(Failure::Unreachable("refused".to_owned()))
}

fn denied() -> Result<Status, Failure> {
    Err(Failure::Denied("permission denied".to_owned()))
}

fn jwt(rsa_bits: usize) -> Option<Token> {
    let rsa_bits = Some(rsa_bits);
    Some(Token::Jwt { rsa_bits })
}

/// The possible methods or else the verdict, and each code with the IDs of its members.
fn outcome(observed: &Observed, wanted: Option<Method>) -> String {
    summary(&assess(observed, wanted))
}

fn summary(report: &Report) -> String {
    let possible = report.methods.iter().filter(|(_, is_possible)| *is_possible);
    let mut text = match (report.verdict, possible.count()) {
        (Verdict::Ready(_), 2) => "both:".to_owned(),
        (Verdict::Ready(method), _) => format!("{}:", method.as_str()),
        (verdict, _) => format!("{}:", verdict.as_str()),
    };
    // Every visible command line has the first note, every release of etcd the second, and every
    // cluster the third.
    let common = [Code::VariablesUnseen, Code::RequestsCanDiverge, Code::MemoryUnchecked];
    for finding in report.findings.iter().filter(|finding| !common.contains(&finding.code)) {
        assert!(!finding.next_step.is_empty());
        text += &format!(" {}", finding.code.as_str());
        text.extend(finding.members.iter().map(|id| format!("@{id}")));
    }
    text
}

type Case = (fn(&mut Observed), &'static str);

#[rustfmt::skip]
const CASES: &[Case] = &[
    (|_| {}, "both:"),
    // Nothing to assess.
    (|seen| seen.endpoints[0].answer = refused(), "unknown: no_answer"),
    (|seen| seen.all(|status| status.members.clear()), "unknown: no_answer"),
    (|seen| { seen.endpoints[1].is_given = true; seen.status(1).cluster = 7 }, "unknown: clusters_differ"),
    (|seen| seen.access = Access::Required, "unknown: credentials_required"),
    (|seen| seen.access = Access::Rejected, "unknown: credentials_rejected"),
    (|seen| { seen.access = Access::Unknown("late".into()); seen.endpoints[0].answer = denied() }, "unknown: auth_unknown"),
    (|seen| seen.endpoints[0].answer = denied(), "unknown: access_denied"),
    // Versions.
    (|seen| seen.versions("3.4.37"), "snapshot_only: version_too_old@1@2@3 v2_unchecked"),
    (|seen| seen.versions("3.5.15"), "not_yet: version_unsupported@1@2@3 v2_unchecked"),
    (|seen| seen.versions("3.5.16"), "both: version_lacks_fixes@1@2@3 version_differs_in_alarm@1@2@3 v2_unchecked"),
    (|seen| seen.versions("3.5.25"), "both: version_lacks_fixes@1@2@3 version_differs_in_alarm@1@2@3 v2_unchecked"),
    (|seen| seen.versions("3.5.26"), "both: version_differs_in_alarm@1@2@3 v2_unchecked"),
    (|seen| seen.versions("3.5.33"), "both: v2_unchecked"),
    (|seen| seen.versions("3.7.0"), "both: version_differs_in_alarm@1@2@3"),
    (|seen| { seen.status(1).version = "3.6.10".into(); seen.login(jwt(2048)); }, "not_yet: version_applies_differently@2 log_replayed tokens_jwt"),
    (|seen| { seen.status(1).version = "3.6.11".into(); seen.login(jwt(2048)); }, "both: version_differs_in_alarm@2 log_replayed tokens_jwt"),
    (|seen| { seen.versions("3.5.35"); seen.login(jwt(2048)); }, "not_yet: version_applies_differently@1@2@3 log_replayed tokens_jwt v2_unchecked"),
    (|seen| { seen.versions("3.5.36"); seen.login(jwt(2048)); }, "both: log_replayed tokens_jwt v2_unchecked"),
    (|seen| { seen.status(1).version = "3.6.13".into(); seen.alarm("NOSPACE") }, "not_yet: alarm_nospace@2 version_applies_differently@2"),
    (|seen| { seen.status(1).version = "3.6.13".into(); seen.status(0).database_bytes = 1_750_000_000 }, "not_yet: version_applies_differently@2 space_low@1"),
    (|seen| seen.versions("3.7.99-rc.1"), "both:"),
    (|seen| seen.versions("3.8.0"), "not_yet: version_unsupported@1@2@3"),
    (|seen| seen.status(1).version = "3".into(), "not_yet: version_unsupported@2"),
    (|seen| seen.status(1).version = "3.7.3".into(), "both: versions_differ"),
    (|seen| seen.status(1).cluster_version = Some("3.0.0".into()), "not_yet: cluster_version_low"),
    (|seen| seen.status(1).is_downgrading = true, "not_yet: downgrade_enabled"),
    (|seen| seen.peers[1].is_downgrading = true, "not_yet: downgrade_enabled"),
    (|seen| seen.status(1).is_quorate = true, "both: hold_missing@2 partly_moved@2"),
    (|seen| { seen.status(1).is_quorate = true; seen.status(1).holds_version = true }, "both: partly_moved@2"),
    (|seen| { seen.versions("3.7.3"); seen.status(1).is_quorate = true }, "both: partly_moved@2"),
    (|seen| seen.all(|status| status.is_quorate = true), "moved:"),
    (|seen| seen.status(1).is_program_unknown = true, "both: program_unknown@2"),
    (|seen| { seen.status(1).is_program_unknown = true; seen.status(1).version = "3.7.3".into() }, "both: program_unknown@2"),
    (|seen| seen.without_http("3.6.16", false), "both: metrics_unread@2"),
    (|seen| seen.without_http("3.7.3", true), "both: metrics_unread@2 hold_missing@2 partly_moved@2"),
    (|seen| seen.without_http("3.6.0", true), "both: metrics_unread@2 partly_moved@2"),
    (|seen| { let mut balancer = seen.endpoints[1].clone(); balancer.url = "https://all:2379".into(); seen.endpoints.insert(0, balancer); seen.status(0).is_quorate = true }, "both:"),
    // Members.
    (|seen| seen.all(|status| status.leader = None), "not_yet: no_leader"),
    (|seen| { seen.endpoints[2].answer = refused(); seen.peers[2].reply = PeerReply::Unreachable("refused".into()) }, "not_yet: member_unreachable@3"),
    (|seen| seen.status(2).cluster = 7, "not_yet: member_unreachable@3"),
    (|seen| seen.endpoints[2].answer = denied(), "not_yet: access_denied@3"),
    (|seen| seen.all(|status| status.members.push(Listed { id: MemberId(4), ..Listed::default() })), "not_yet: member_not_started@4"),
    (|seen| seen.status(2).leader = None, "not_yet: member_disconnected@3"),
    (|seen| seen.status(0).disconnected.push(MemberId(2)), "not_yet: member_disconnected@2"),
    (|seen| seen.status(0).disconnected.push(MemberId(9)), "both:"),
    (|seen| seen.status(2).applied = 5_000, "not_yet: member_behind@3"),
    (|seen| seen.status(2).applied = 5_001, "both:"),
    (|seen| seen.status(1).members[2].is_learner = true, "not_yet: memberships_differ@2"),
    (|seen| seen.status(1).members.push(listed(4)), "not_yet: memberships_differ@2"),
    (|seen| seen.status(1).members[0].peer_urls.clear(), "not_yet: memberships_differ@2"),
    (|seen| seen.status(1).members.reverse(), "both:"),
    (|seen| seen.alarm("NOSPACE"), "not_yet: alarm_nospace@2"),
    (|seen| seen.alarm("CORRUPT"), "not_yet: alarm_corrupt@2"),
    (|seen| seen.alarm("NEW"), "not_yet: alarm@2"),
    (|seen| seen.all(|status| status.members[2].is_learner = true), "in-place: learner_present@3 restart_costs_quorum"),
    (|seen| seen.all(|status| status.members[2].name = "m1".into()), "in-place: name_in_use@1@3"),
    (|seen| seen.new_member.name = Some("m2".into()), "in-place: name_in_use@2"),
    // Data.
    (|seen| seen.status(1).v2 = V2::HasKeys, "not_yet: v2_keys"),
    (|seen| seen.status(1).v2 = V2::Served, "both: v2_served"),
    (|seen| { seen.versions("3.5.36"); seen.status(1).v2 = V2::Unknown }, "both: v2_unknown"),
    (|seen| seen.all(|status| status.quota_bytes = 1_250_000_000), "both: space_low@1@2@3 settings_to_copy@1@2@3"),
    (|seen| seen.all(|status| status.quota_bytes = -1), "both: settings_to_copy@1@2@3"),
    (|seen| seen.all(|status| status.quota_bytes = 0), "both:"),
    (|seen| seen.status(0).database_bytes = u64::MAX, "not_yet: disk_full space_low@1 database_fragmented@1"),
    (|seen| seen.status(1).database_used_bytes = 500_000_000, "both: database_fragmented@2"),
    (|seen| seen.free(1_499_999_999), "not_yet: disk_full"),
    (|seen| seen.free(1_500_000_000), "both: disk_small"),
    // Two and a half times the quota plus 700 MB, less the database that the disk has.
    (|seen| seen.free(5_068_709_119), "both: disk_small"),
    (|seen| seen.free(5_068_709_120), "both:"),
    (|seen| seen.disk = None, "both: disk_unchecked"),
    // Auth.
    (|seen| seen.access = Access::Unknown("late".into()), "not_yet: auth_unknown"),
    (|seen| _ = seen.login(Some(Token::Simple)), "both: log_replayed tokens_simple"),
    (|seen| _ = seen.login(jwt(2048)), "both: log_replayed tokens_jwt"),
    (|seen| _ = seen.login(jwt(1024)), "not_yet: jwt_key_unsupported log_replayed"),
    (|seen| _ = seen.login(None), "both: log_replayed tokens_unknown"),
    (|seen| { seen.login(None); seen.set("auth-token", "jwt") }, "both: log_replayed tokens_jwt"),
    (|seen| seen.login(Some(Token::Simple)).is_root = false, "in-place: root_required log_replayed tokens_simple"),
    (|seen| seen.login(Some(Token::Simple)).lacks_root_role = true, "both: log_replayed tokens_simple root_role_missing"),
    // The network.
    (|seen| seen.peers[1].reply = PeerReply::Unreachable("refused".into()), "in-place: peer_unreachable@2"),
    (|seen| seen.peers[1].reply = PeerReply::Cluster(7), "in-place: peer_unreachable@2"),
    (|seen| seen.peers[1].reply = PeerReply::Rejected("bad".into()), "in-place: peer_rejects_certificate@2"),
    (|seen| seen.peers[1].reply = PeerReply::Unsupported("short".into()), "not_yet: certificate_unsupported@2"),
    (|seen| seen.peers[1].untrusted = Some("unknown".into()), "in-place: peer_untrusted@2"),
    (|seen| { seen.new_member.certificate = None; seen.peers[1].reply = PeerReply::Rejected("none".into()) }, "both: peer_tls_unchecked"),
    (|seen| seen.all(|status| status.members.iter_mut().for_each(|member| member.peer_urls = vec!["http://a:1".into()])), "both: peer_tls_unchecked"),
    (|seen| seen.certificate().problems.push("is wrong".into()), "in-place: new_certificate_unfit"),
    (|seen| seen.certificate().not_after_s -= 1, "both: certificate_expires"),
    (|seen| seen.certificate().authorities_not_after_s = Some(NOW_S), "not_yet: certificate_expired"),
    (|seen| seen.peers[1].not_after_s = Some(NOW_S + 1), "both: certificate_expires@2"),
    (|seen| seen.status(1).not_after_s = Some(i64::MIN), "not_yet: certificate_expired@2"),
    (|seen| seen.new_member.peer_urls = listed(3).peer_urls, "in-place: peer_url_in_use@3"),
    (|seen| { seen.peers[0].url = "https://[::1]:2380".into(); seen.all(|status| status.members[0].peer_urls = vec!["https://[::1]:2380".into()]) }, "both: peer_url_local@1"),
    (|seen| seen.peers[2].round_trip_us = Some(101_000), "both: round_trip_high@3"),
    (|seen| seen.set("election-timeout", "500"), "both: round_trip_high@1@2@3 settings_to_copy@1@2@3"),
    (|seen| seen.endpoints.push(Endpoint { url: "http://a:1".into(), is_given: true, answer: refused() }), "both: endpoint_unreachable"),
    (|seen| { let mut own = seen.endpoints[1].clone(); own.answer = refused(); seen.endpoints[1].url = "http://a:1".into(); seen.endpoints.push(own) }, "both: endpoint_unreachable@2"),
    // Clients.
    (|seen| with_client_tls(seen).client_authorities = None, "in-place: clients_refused"),
    (|seen| { with_client_tls(seen); seen.new_client_port = None }, "both: client_tls_unchecked"),
    (|seen| with_client_tls(seen).trust = Trust::Unknown, "both: client_tls_unchecked"),
    (|seen| { with_client_tls(seen); seen.new_client_port.as_mut().unwrap().names.pop(); }, "both: names_end"),
    (|seen| seen.is_compacted = true, "both: compaction_unseen"),
    (|seen| { seen.is_compacted = true; seen.set("auto-compaction-retention", "1h") }, "both: settings_to_copy@1@2@3"),
    // Flags.
    (|seen| seen.flags(1).forces_new_cluster = true, "join: force_new_cluster@2"),
    (|seen| seen.flags(1).errors.push("wrong".into()), "both: flag_rejected@2"),
    (|seen| seen.flags(1).warnings.push("old".into()), "both: flag_warning@2"),
    (|seen| _ = seen.flags(1).settings.insert("max-learners", "2".into()), "both: settings_differ settings_to_copy@2"),
    (|seen| seen.status(1).quota_bytes = 4 << 30, "both: settings_differ settings_to_copy@2"),
    (|seen| seen.status(1).flags = None, "both: flags_unseen@2"),
    (|seen| seen.flags(1).is_empty = true, "both: flags_unseen@2"),
    (|seen| { seen.flags(1).is_from_file = true; seen.flags(1).forces_new_cluster = true }, "both: flags_unseen@2"),
];

#[test]
fn each_observation_has_its_findings_and_each_code_a_case() {
    let mut found: BTreeSet<Code> = way_out::codes().collect();
    for (number, (change, expected)) in CASES.iter().enumerate() {
        let mut observed = healthy(3);
        change(&mut observed);
        assert_eq!(outcome(&observed, None), *expected, "case {number}");
        found.extend(assess(&observed, None).findings.iter().map(|finding| finding.code));
    }
    assert_eq!(found, Code::ALL.iter().copied().collect());
}

#[test]
fn a_release_that_applies_entries_differently_names_its_successor() {
    for (version, expected) in [
        ("3.5.16", "3.5.36 or newer first"),
        ("3.5.30", "3.5.36 or newer first"),
        ("3.6.8", "3.6.11 or newer first; from 3.6.14 on, it also agrees during an alarm"),
    ] {
        let mut observed = healthy(3);
        observed.versions(version);
        observed.login(None);
        let finding = assess(&observed, None).findings.remove(0);
        assert!(finding.next_step.ends_with(expected), "{finding:?}");
    }
}

#[test]
fn a_method_has_only_its_own_findings() {
    let mut observed = healthy(3);
    observed.peers[0].untrusted = Some("unknown".to_owned());
    // Enough only for a disk that has the database already.
    observed.free(6_000_000_000);
    assert_eq!(outcome(&observed, Some(Method::InPlace)), "in-place:");
    assert_eq!(outcome(&observed, Some(Method::Join)), "not_yet: peer_untrusted@1 disk_small");
}

#[test]
fn the_advised_memory_is_that_of_the_page_on_sizing() {
    let page = include_str!("../../../../docs/start/sizing.md");
    assert!(page.contains("**256 MiB plus the usual size of the database**"));
    let mut observed = healthy(3);
    observed.status(1).database_bytes = (1 << 30) + 1;
    let findings = assess(&observed, None).findings;
    let found = findings.iter().find(|finding| finding.code == Code::MemoryUnchecked);
    let advice = "give each member 1281 MiB: 256 plus 1025 for the database";
    assert_eq!(found.unwrap().next_step, advice);
}

#[test]
fn the_procedure_keeps_the_quorum_and_the_way_back() {
    for (voters, method, order) in [
        (1, Method::Join, ": m1\n"),
        (2, Method::Join, ": m2, then m1\n"),
        (3, Method::InPlace, ": m2, then m3, then m1\n"),
    ] {
        let report = assess(&healthy(voters), None);
        assert_eq!(report.verdict, Verdict::Ready(method));
        let steps = report.procedure.join("\n");
        assert!(steps.contains(order) && steps.contains("--hold-cluster-version=3.6\n"), "{steps}");
    }
}

#[test]
fn the_procedure_of_a_join_compares_before_the_clients_and_before_the_removal() {
    let mut observed = healthy(1);
    observed.flags(0).is_from_file = true;
    let steps = assess(&observed, Some(Method::Join)).procedure;
    for action in ["member promote", "member remove"] {
        let step = steps.iter().find(|step| step.contains(action)).unwrap();
        assert!(step.starts_with("repeat `quorate migrate verify`"), "{step}");
    }
    assert!(steps.concat().contains("in the configuration file"), "{steps:?}");
}

#[test]
fn the_procedure_leaves_out_flags_that_quorate_rejects() {
    let mut observed = healthy(3);
    let steps = |observed: &Observed| assess(observed, None).procedure.concat();
    assert!(!steps(&observed).contains("rejected"));
    observed.flags(1).errors.push("wrong".to_owned());
    assert!(steps(&observed).contains("without the rejected flags"));
}

#[test]
fn the_settings_to_copy_can_be_pasted_into_a_shell() {
    let mut observed = healthy(3);
    observed.set("cors", "*'; halt");
    observed.set("auth-token", "jwt");
    observed.all(|status| status.quota_bytes = 8 << 30);
    let findings = assess(&observed, None).findings;
    let found = findings.iter().find(|finding| finding.code == Code::SettingsToCopy);
    assert_eq!(
        found.unwrap().next_step,
        r"give each new member --cors='*'\''; halt' --quota-backend-bytes=8589934592 and the same --auth-token"
    );
}

#[test]
fn the_page_lists_each_code_with_its_severity_and_method() {
    let page = include_str!("../../../../docs/migrate/check.md");
    for code in Code::ALL {
        let method = code.method().map_or("both", Method::as_str);
        let start = format!("| {} | {method} |", code.severity().as_str());
        let row = page.lines().find(|line| line.starts_with(&start)).unwrap_or_default();
        let name = format!("`{}`", code.as_str());
        assert!(row.contains(&name), "{start} {name}");
    }
}
