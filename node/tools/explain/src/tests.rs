//! Scenarios with the expected text in `testdata/<scenario>.txt`, and the expected JSON for some.
//!
//! `QUORATE_BLESS=1 cargo test -p explain` writes the files; review the diff.

use std::collections::BTreeMap;
use std::path::Path;

use health::{Cause, Service, Verdict};

use crate::access::{self, Access};
use crate::glimpse::Glimpse;
use crate::observed::{
    Alarm, Answer, Disk, Found, Listed, Observed, PolledEndpoint, Program, Stopped,
};
use crate::report::{Report, report};
use crate::silence::Silence;
use crate::{Unanswered, json, text};

const A: u64 = 0x8211_f1d0_f64f_3269;
const B: u64 = 0x91bc_3c39_8fb3_c146;
const C: u64 = 0xfd42_2379_fda5_0e48;
const L: u64 = 0x1ea;
const CLUSTER: u64 = 0x79cb_5b56_a7ab_81a1;

fn listed(id: u64) -> Listed {
    let number = match id {
        A => 1,
        B => 2,
        C => 3,
        _ => 4,
    };
    Listed {
        id,
        name: format!("m{number}"),
        peer_urls: vec![format!("http://10.0.0.{number}:2380")],
        client_urls: vec![format!("http://10.0.0.{number}:2379")],
        is_learner: id == L,
    }
}

/// The answer of a healthy member; the first of `members` is the leader.
fn answer(id: u64, members: &[u64]) -> Answer {
    Answer {
        cluster: CLUSTER,
        member: id,
        leader: members[0],
        term: 3,
        committed: 12_000,
        applied: 12_000,
        revision: 11_990,
        is_learner: id == L,
        version: "3.7.3".to_owned(),
        program: Program::Quorate,
        program_version: "0.1.0".to_owned(),
        health: Some(crate::HealthReport::default()),
        received_bytes: BTreeMap::new(),
        database_bytes: 20_480_000,
        database_used_bytes: 18_000_000,
        quota_bytes: 2 << 30,
        alarms: Vec::new(),
        errors: Vec::new(),
        log_is_stalled: false,
        is_downgrading: false,
        holds_version: false,
        largest_prefixes: None,
        history_full_seconds: 0,
        stages: Vec::new(),
        storage_version: String::new(),
        members: members.iter().map(|id| listed(*id)).collect(),
        connected: Some(
            members.iter().filter(|other| **other != id).map(|other| (*other, true)).collect(),
        ),
    }
}

fn polled(answer: Answer) -> PolledEndpoint {
    let endpoint = listed(answer.member).client_urls[0].replace("http://", "");
    PolledEndpoint { endpoint, answer: Ok(answer) }
}

fn dead(id: u64) -> PolledEndpoint {
    let endpoint = listed(id).client_urls[0].replace("http://", "");
    let answer = Err("Connection refused (os error 111)".to_owned());
    PolledEndpoint { endpoint, answer }
}

fn healthy(members: &[u64]) -> Vec<PolledEndpoint> {
    members.iter().map(|id| polled(answer(*id, members))).collect()
}

/// Changes the answer of one member.
fn change(endpoints: &mut [PolledEndpoint], id: u64, change: impl Fn(&mut Answer)) {
    for polled in endpoints {
        if let Ok(answer) = &mut polled.answer
            && answer.member == id
        {
            change(answer);
        }
    }
}

/// These members do not answer, and the others report them as not connected.
fn kill(endpoints: &mut [PolledEndpoint], ids: &[u64]) {
    for polled in endpoints {
        let Ok(answer) = &mut polled.answer else {
            continue;
        };
        if ids.contains(&answer.member) {
            *polled = dead(answer.member);
        } else if let Some(connected) = &mut answer.connected {
            connected.extend(ids.iter().map(|id| (*id, false)));
        }
    }
}

fn stopped(member: u64) -> Stopped {
    Stopped {
        cluster: CLUSTER,
        member,
        term: 3,
        last_index: 11_500,
        last_term: 3,
        committed: 11_498,
        applied: 11_400,
        revision: 11_390,
        database_bytes: 20_000_000,
        cluster_version: "3.7.0".to_owned(),
        alarms: Vec::new(),
        members: [A, B, C].map(listed).into(),
        removed: Vec::new(),
    }
}

fn disk(found: Found) -> Disk {
    Disk { path: "/var/lib/m3".to_owned(), found }
}

fn observed(endpoints: Vec<PolledEndpoint>) -> Observed {
    Observed { endpoints, disks: Vec::new() }
}

/// Compares the text with the expected file, or writes the file.
fn expect(scenario: &str, observed: &Observed) {
    compare(&format!("{scenario}.txt"), &text::render(&report(observed)));
}

fn compare(file: &str, found: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata").join(file);
    if std::env::var_os("QUORATE_BLESS").is_some() {
        std::fs::create_dir_all(path.parent().expect("the path has a parent"))
            .expect("testdata is writable");
        std::fs::write(&path, found).expect("testdata is writable");
    }
    let expected = std::fs::read_to_string(&path).unwrap_or_default();
    assert!(expected == found, "{} differs; found:\n{found}", path.display());
}

fn codes(observed: &Observed) -> Vec<&'static str> {
    let report = report(observed);
    report.findings.iter().map(|found| found.code).collect()
}

#[test]
fn three_healthy_members() {
    let observed = observed(healthy(&[A, B, C]));
    expect("healthy", &observed);
    assert!(codes(&observed).is_empty());
    compare("healthy.json", &json::render(&report(&observed)));
}

#[test]
fn a_name_stays_text_in_a_terminal() {
    let mut endpoints = healthy(&[A]);
    change(&mut endpoints, A, |answer| answer.members[0].name = "m\x1b[2J".to_owned());
    let mut observed = observed(endpoints);
    observed.make_printable();
    let text = text::render(&report(&observed));
    assert!(text.contains("m\\x1b[2J") && !text.contains('\x1b'), "{text}");
}

#[test]
fn one_of_three_is_down() {
    let mut endpoints = healthy(&[A, B, C]);
    kill(&mut endpoints, &[C]);
    let observed = observed(endpoints);
    expect("one_down", &observed);
    compare("one_down.json", &json::render(&report(&observed)));
}

fn hung() -> health::Finding {
    health::Finding::new(Cause::DiskHangs, "a write of the log has not returned for 37 s")
}

#[test]
fn the_disk_of_one_of_three_hangs() {
    let mut endpoints = healthy(&[A, B, C]);
    change(&mut endpoints, C, |answer| answer.errors.push(hung()));
    let observed = observed(endpoints);
    expect("disk_hangs", &observed);
    assert_eq!(codes(&observed), ["no_margin", "member_error"]);
}

/// etcd reports no error, so only its log shows the fault.
#[test]
fn the_leader_and_a_follower_cannot_store_entries() {
    let mut endpoints = healthy(&[A, B, C]);
    change(&mut endpoints, A, |answer| answer.errors.push(hung()));
    change(&mut endpoints, C, |answer| {
        answer.program = Program::Etcd;
        answer.applied -= 1;
        answer.log_is_stalled = true;
    });
    let observed = observed(endpoints);
    expect("disks_hang", &observed);
    assert_eq!(codes(&observed), ["no_quorum", "member_error", "member_stalled"]);
    assert!(!report(&observed).clusters[0].can_commit);
}

/// Gives a member a verdict, in its report and in its status.
fn diagnose(endpoints: &mut [PolledEndpoint], id: u64, causes: &[Cause], service: Service) {
    let findings = causes.iter().map(|cause| health::Finding::new(*cause, "what it has seen"));
    let verdict = Verdict::new(findings.collect(), service);
    change(endpoints, id, |answer| {
        answer.errors = verdict.errors();
        answer.errors.retain(health::Finding::is_fault);
        answer.health = Some(crate::verdict::sanitize(health::Report::new(&verdict, Vec::new())));
    });
}

fn causes(report: &Report) -> Vec<(&str, &str)> {
    let findings = report.findings.iter();
    findings
        .map(|found| (found.code, found.cause.as_ref().map_or("", |cause| cause.name())))
        .collect()
}

#[test]
fn a_member_has_withdrawn_and_another_has_a_warning() {
    let mut endpoints = healthy(&[A, B, C]);
    diagnose(&mut endpoints, B, &[Cause::ClockDiffers], Service::Serving);
    diagnose(&mut endpoints, C, &[Cause::FallsBehind, Cause::DiskHangs], Service::Withdrawn);
    expect("withdrawn", &observed(endpoints));
}

#[test]
fn each_cause_is_named_once_and_only_a_fault_forbids_the_restart_of_another_member() {
    for &cause in Cause::ALL.iter().filter(|cause| **cause != Cause::NoQuorum) {
        let is_fault = cause.level() > health::Level::Warning && cause != Cause::NothingCommits;
        // The report and the status, and each of them alone.
        for (has_report, has_errors) in [(true, true), (true, false), (!is_fault, true)] {
            let mut endpoints = healthy(&[A, B, C]);
            diagnose(&mut endpoints, C, &[cause], Service::Serving);
            change(&mut endpoints, C, |answer| {
                answer.health.take_if(|_| !has_report);
                answer.errors.retain(|_| has_errors);
            });
            let report = report(&observed(endpoints));
            let named = report.findings.iter().filter(|found| found.cause.is_some());
            let named: Vec<_> = named
                .map(|found| (found.cause.as_ref().map(|cause| cause.name()), &*found.remedy))
                .collect();
            assert_eq!(named, [(Some(cause.name()), cause.next_step())]);
            let cluster = &report.clusters[0];
            let restart = quorum::Step::Restart(quorum::MemberId(B));
            let restart = cluster.verdicts.iter().find(|verdict| verdict.step == restart).unwrap();
            assert_eq!(restart.allowed(), !is_fault, "{cause:?}");
            assert_eq!(cluster.can_commit, cause != Cause::NothingCommits);
        }
    }
}

#[test]
fn a_cause_of_a_later_version_is_shown_as_text_and_counts_against_its_member() {
    let found = health::FindingMessage {
        cause: "New\x1b[2J".to_owned(),
        level: "fatal".to_owned(),
        ..Default::default()
    };
    let sent = health::Report { findings: vec![found], ..Default::default() };
    let mut endpoints = healthy(&[A, B, C]);
    change(&mut endpoints, C, |answer| {
        answer.health = Some(crate::verdict::sanitize(sent.clone()))
    });
    let report = report(&observed(endpoints));
    assert_eq!(causes(&report), [("no_margin", ""), ("member_error", r"New\x1b[2J")]);
}

#[test]
fn a_member_that_has_withdrawn_without_a_cause_of_its_own_is_not_said_to_have_a_bad_disk() {
    let mut endpoints = healthy(&[A, B, C]);
    diagnose(&mut endpoints, C, &[Cause::NoQuorum], Service::Isolated);
    let report = report(&observed(endpoints));
    let faults = report.clusters[0].members.iter().filter_map(|member| member.health.fault());
    assert_eq!(Vec::from_iter(faults), [quorum::Fault::Withdrawn]);
}

#[test]
fn a_damaged_voter_commits_unless_its_log_has_stalled() {
    for log_is_stalled in [false, true] {
        let mut endpoints = healthy(&[A, B, C]);
        diagnose(&mut endpoints, B, &[Cause::Damaged], Service::Isolated);
        change(&mut endpoints, B, |answer| answer.log_is_stalled = log_is_stalled);
        kill(&mut endpoints, &[C]);
        let report = report(&observed(endpoints));
        assert_eq!(report.clusters[0].can_commit, !log_is_stalled);
        let is_lost = report.findings.iter().any(|finding| finding.code == "no_quorum");
        assert_eq!(is_lost, log_is_stalled);
    }
}

#[test]
fn members_that_are_all_cut_off_need_the_network_and_no_disk() {
    let mut endpoints = healthy(&[A, B, C]);
    for id in [A, B, C] {
        diagnose(&mut endpoints, id, &[Cause::CutOff], Service::Isolated);
        change(&mut endpoints, id, |answer| answer.leader = 0);
    }
    let report = report(&observed(endpoints));
    assert_eq!(causes(&report)[0], ("no_quorum", "NoQuorum"));
    assert!(report.findings[0].remedy.starts_with("check the network"), "{report:?}");
}

#[test]
fn without_a_login_the_metrics_name_the_cause() {
    let metrics = "\netcd_server_id{server_id=\"c\"} 1\netcd_server_has_leader 1\n\
        quorate_health_finding{cause=\"DiskHangs\"} 1\nquorate_health_finding{cause=\"CutOff\"} 0\n";
    let denied = client::Error::Status { code: 3, text: api::Error::UserEmpty.to_string() };
    let failure = connect::Failure::new("10.0.0.3:2379", &denied);
    let unanswered = vec![Unanswered {
        failure,
        glimpse: Glimpse::of(metrics),
        silence: None,
        late_metrics: None,
    }];
    let mut report = report(&observed(vec![dead(C)]));
    access::amend(&mut report, Access { unanswered, ..Access::default() });
    assert_eq!(causes(&report), [("member_error", "DiskHangs"), ("user_required", "")]);
}

#[tokio::test]
async fn a_process_that_is_frozen_is_distinguished_from_one_that_is_down() {
    let frozen = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    // A port that is bound and does not listen refuses connections.
    let down = tokio::net::TcpSocket::new_v4().unwrap();
    down.bind(([127, 0, 0, 1], 0).into()).unwrap();
    for (address, silence) in
        [(frozen.local_addr(), Silence::Frozen), (down.local_addr(), Silence::Down)]
    {
        let endpoints = vec![address.unwrap().to_string()];
        let flags = connect::Flags { endpoints, ..Default::default() };
        let target = flags.resolve(&connect::Variables::default(), crate::DEFAULTS).unwrap();
        let timeout = std::time::Duration::from_secs(1);
        let report = crate::observe(&connect::Session::new(target), timeout).await.report;
        assert_eq!(report["findings"][0]["code"], "no_answer");
        assert_eq!(report["findings"][0]["cause"], silence.name(), "{report}");
    }
}

/// The remaining member has no leader.
#[test]
fn two_of_three_are_down() {
    let mut endpoints = healthy(&[A, B, C]);
    kill(&mut endpoints, &[A, B]);
    change(&mut endpoints, C, |answer| answer.leader = 0);
    let observed = observed(endpoints);
    expect("two_down", &observed);
    assert_eq!(codes(&observed)[0], "no_quorum");
}

#[test]
fn a_learner_is_far_behind() {
    let mut endpoints = healthy(&[A, B, C, L]);
    change(&mut endpoints, L, |answer| {
        answer.applied = 4_000;
        answer.committed = 4_000;
    });
    let observed = observed(endpoints);
    expect("learner_behind", &observed);
    assert_eq!(codes(&observed), ["learner_behind"]);
}

#[test]
fn a_learner_is_ready_and_another_member_has_not_started() {
    let mut endpoints = healthy(&[A, B, L]);
    for id in [A, B, L] {
        change(&mut endpoints, id, |answer| {
            answer.members.push(Listed {
                name: String::new(),
                client_urls: Vec::new(),
                ..listed(C)
            });
        });
    }
    let observed = observed(endpoints);
    expect("not_started", &observed);
    let codes = codes(&observed);
    assert!(codes.contains(&"member_not_started") && codes.contains(&"learner_ready"));
}

#[test]
fn a_database_is_full() {
    let mut endpoints = healthy(&[A, B, C]);
    for id in [A, B, C] {
        change(&mut endpoints, id, |answer| {
            answer.alarms.push(Alarm { member: B, kind: "NOSPACE".to_owned() });
        });
    }
    change(&mut endpoints, B, |answer| answer.database_bytes = 2 << 30);
    let observed = observed(endpoints);
    expect("no_space", &observed);
    assert_eq!(codes(&observed), ["alarm_nospace", "space_low"]);
}

#[test]
fn the_leader_is_an_etcd() {
    let mut endpoints = healthy(&[A, B, C]);
    change(&mut endpoints, A, |answer| answer.program = Program::Etcd);
    expect("mixed", &observed(endpoints));
}

#[test]
fn a_member_answers_but_is_disconnected_from_the_leader() {
    let mut endpoints = healthy(&[A, B, C]);
    change(&mut endpoints, A, |answer| {
        answer.connected = Some(BTreeMap::from([(B, true), (C, false)]));
    });
    change(&mut endpoints, C, |answer| {
        answer.leader = 0;
        answer.term = 3;
        answer.applied = 2_000;
    });
    let observed = observed(endpoints);
    expect("disconnected", &observed);
    assert!(codes(&observed).contains(&"member_disconnected"));
}

#[test]
fn two_members_see_different_memberships() {
    let mut endpoints = healthy(&[A, B, C]);
    change(&mut endpoints, B, |answer| {
        answer.members.retain(|member| member.id != C);
    });
    let observed = observed(endpoints);
    expect("memberships_differ", &observed);
    assert_eq!(codes(&observed), ["memberships_differ"]);
}

#[test]
fn the_endpoints_belong_to_two_clusters() {
    let mut endpoints = healthy(&[A]);
    let mut other = answer(B, &[B]);
    other.cluster = 0xbeef;
    endpoints.push(polled(other));
    let observed = observed(endpoints);
    expect("two_clusters", &observed);
    assert_eq!(codes(&observed)[0], "clusters_differ");
}

#[test]
fn one_id_with_several_names_is_several_clusters() {
    let restored = |number| {
        let mut answer = answer(A, &[A]);
        answer.members[0].name = format!("m{number}");
        PolledEndpoint { endpoint: format!("10.0.0.{number}:2379"), answer: Ok(answer) }
    };
    let found = codes(&observed(vec![restored(1), restored(2), restored(3)]));
    assert_eq!(found[0], "member_duplicated");
    assert!(!found.contains(&"memberships_differ"), "{found:?}");

    let alias = PolledEndpoint { endpoint: "localhost:2379".to_owned(), ..restored(1) };
    assert!(!codes(&observed(vec![restored(1), alias])).contains(&"member_duplicated"));
}

#[test]
fn an_unlisted_endpoint_does_not_answer() {
    let mut endpoints = healthy(&[A, B, C]);
    endpoints.push(PolledEndpoint {
        endpoint: "10.0.0.9:2379".to_owned(),
        answer: Err("no answer within 2s".to_owned()),
    });
    expect("endpoint_unreachable", &observed(endpoints));
}

#[test]
fn no_endpoint_answers() {
    let observed = observed(vec![dead(A)]);
    expect("no_answer", &observed);
    assert_eq!(codes(&observed)[0], "no_answer");
}

#[test]
fn a_stopped_members_disk() {
    let found = Found::Stopped(Box::new(stopped(C)));
    let observed = Observed { endpoints: Vec::new(), disks: vec![disk(found)] };
    expect("stopped_disk", &observed);
    compare("stopped_disk.json", &json::render(&report(&observed)));
}

#[test]
fn the_disk_of_a_removed_member_is_detected_by_its_own_data_or_by_the_others() {
    let mut removed = stopped(C);
    removed.members.retain(|member| member.id != C);
    removed.removed.push(C);
    let by_disk =
        Observed { endpoints: Vec::new(), disks: vec![disk(Found::Stopped(Box::new(removed)))] };
    expect("removed_disk", &by_disk);
    let by_others = Observed {
        endpoints: healthy(&[A, B]),
        disks: vec![disk(Found::Stopped(Box::new(stopped(C))))],
    };
    for observed in [by_disk, by_others] {
        assert!(codes(&observed).contains(&"disk_of_removed_member"));
    }
}

#[test]
fn a_disk_of_another_cluster_one_in_use_and_one_without_a_member() {
    let mut other = stopped(C);
    other.cluster = 0xbeef;
    let observed = Observed {
        endpoints: healthy(&[A, B, C]),
        disks: vec![
            disk(Found::Stopped(Box::new(other))),
            disk(Found::InUse { member: A, cluster: CLUSTER }),
            disk(Found::Unreadable("/var/lib/m3 contains no member".to_owned())),
        ],
    };
    expect("disks", &observed);
    assert_eq!(codes(&observed), ["disk_of_another_cluster", "disk_unreadable", "disk_in_use"]);
}

#[test]
fn repeated_list_flags_are_joined() {
    let line = "--data-dir a --json --data-dir=b,c --endpoints 1 -endpoints=2 --timeout 5";
    let arguments: Vec<String> = line.split(' ').map(str::to_owned).collect();
    let flags: crate::Flags = cli::parse(&arguments).expect("valid flags");
    assert_eq!(flags.data_dir, ["a", "b", "c"]);
    assert_eq!(flags.connect.endpoints, ["1", "2"]);
    assert!(flags.json && flags.timeout == Some(std::time::Duration::from_millis(5)));
}
