//! Learners that catch up, and those that cannot: the leader's log and the error of the promotion then
//! name the reason.

use std::process::Command;
use std::time::Duration;

use testkit::proxy::{Proxy, Route};
use testkit::{Cluster, Kind, Spec, eventually, report_skipped_test};

use super::{MISSING, assert_documented, assert_reason, id_of, refused_promotion};

fn put(cluster: &Cluster, key: &str, bytes: usize) {
    use std::io::Write as _;
    // A value of this size is too long for the command line.
    let mut child = Command::new(
        testkit::tool("etcdctl").expect("etcdctl was found before the cluster was created"),
    )
    .env("ETCDCTL_ENDPOINTS", cluster.members[0].endpoint())
    .args(["put", key])
    .stdin(std::process::Stdio::piped())
    .stdout(std::process::Stdio::null())
    .spawn()
    .expect("etcdctl starts");
    let mut stdin = child.stdin.take().expect("the pipe exists");
    stdin.write_all(&vec![b'v'; bytes]).expect("etcdctl reads its input");
    drop(stdin);
    assert!(child.wait().expect("the child process exists").success());
}

/// Only the snapshot needs a connection from the leader, so it comes late, and contains the learner's
/// first proposal.
#[test]
fn a_learner_that_joins_through_a_snapshot_waits_for_no_timeout() {
    let spec = Spec::of(Kind::Quorate, 1).flag("--snapshot-count=5");
    let Some(mut cluster) = Cluster::start(&spec.flag("--snapshot-catchup-entries=1")) else {
        return report_skipped_test("learner_snapshot", MISSING);
    };
    for n in 0..12 {
        put(&cluster, &format!("k{n}"), 8);
    }
    let etcdctl = cluster.members[0].etcdctl();
    let hidden = format!("127.0.0.1:{}", testkit::ports::free());
    // A proposal then has 25 s, which a busy machine does not need.
    let flags = [format!("--listen-peer-urls=http://{hidden}"), "--election-timeout=10000".into()];
    let learner = cluster.add_member(Kind::Quorate, &flags);
    let urls = format!("--peer-urls={}", learner.peer_url);
    etcdctl.ok(&["member", "add", &learner.name, "--learner", &urls]);
    learner.spawn();
    eventually("the learner's proposal", Duration::from_secs(60), || {
        let members = etcdctl.ok(&["member", "list"]);
        members.contains(&learner.client_url).then_some(()).ok_or(members)
    });
    let advertised = learner.peer_url.trim_start_matches("http://");
    let _proxy = Proxy::start(advertised, move |_| Some(Route::to(&hidden)));
    learner.wait_ready();
    let log = learner.log_text();
    assert!(log.contains("applied snapshot") && !log.contains("failed to publish"), "{log}");
}

#[test]
fn the_promotion_error_names_a_learner_that_is_down() {
    let Some(mut cluster) = Cluster::start(&Spec::of(Kind::Quorate, 1)) else {
        return report_skipped_test("learner_down", MISSING);
    };
    let learner = super::add_learner(&mut cluster, Kind::Quorate, &[], 0);
    let etcdctl = cluster.members[0].etcdctl();
    let id = id_of(&etcdctl, &cluster.members[learner].peer_url);
    cluster.members[learner].kill();
    // Now the learner has less than nine tenths of the log.
    for n in 0..40 {
        put(&cluster, &format!("k{n}"), 8);
    }
    let refusal = refused_promotion(&cluster, &id, "Connection refused");
    const SITUATION: &str = "promote a learner that was cut off";
    assert_eq!(refusal.code(), tonic::Code::FailedPrecondition);
    assert_documented(refusal.message(), SITUATION);
    assert_reason(&refusal, SITUATION);
    let log = cluster.members[0].log_text();
    assert!(log.contains("a learner cannot catch up"), "{log}");
}

#[test]
fn the_promotion_error_names_a_full_disk_of_the_learner() {
    const NAME: &str = "learner_disk_full";
    let mount = tempfile::tempdir().expect("the directory can be created");
    // There is enough space for the WAL, but not for a snapshot.
    let mounted = Command::new("mount")
        .args(["-t", "tmpfs", "-o", "size=84m", "tmpfs"])
        .arg(mount.path())
        .status()
        .is_ok_and(|status| status.success());
    if !mounted {
        return report_skipped_test(NAME, "a tmpfs cannot be mounted here; run as root");
    }
    let unmount = crate::faults::Unmount(mount.path().to_owned());
    let spec =
        Spec::of(Kind::Quorate, 1).flag("--snapshot-count=10").flag("--snapshot-catchup-entries=5");
    let Some(mut cluster) = Cluster::start(&spec) else {
        return report_skipped_test(NAME, MISSING);
    };
    for n in 0..40 {
        put(&cluster, &format!("k{n}"), 1_000_000);
    }
    let place = cluster.add_member(Kind::Quorate, &spec.flags);
    let data = mount.path().join("data");
    for flag in &mut place.flags {
        if flag.starts_with("--data-dir=") {
            *flag = format!("--data-dir={}", data.display());
        }
    }
    let url = place.peer_url.clone();
    let name = place.name.clone();
    let etcdctl = cluster.members[0].etcdctl();
    let add = ["member", "add", &name, "--learner"];
    etcdctl.ok(&[&add[..], &[&format!("--peer-urls={url}")]].concat());
    cluster.members[1].spawn();
    let id = id_of(&etcdctl, &url);
    let refusal = refused_promotion(&cluster, &id, "No space left on device");
    const SITUATION: &str = "promote a learner whose disk is full";
    assert_documented(refusal.message(), SITUATION);
    assert_reason(&refusal, SITUATION);
    let log = cluster.members[0].log_text();
    let words = "the last database snapshot did not arrive";
    assert!(
        log.lines().any(|line| line.contains(words) && line.contains("No space left on device")),
        "{log}"
    );
    drop(cluster);
    drop(unmount);
}
