//! The repair of a large database, and many flipped bits, which take long.

use std::os::unix::fs::FileExt as _;
use std::process::Command;
use std::time::{Duration, Instant};

use api::etcdserverpb as pb;
use testkit::{Cluster, Kind, Rng, Spec, eventually, metric, quorate, report_skipped_test};

use super::{
    MISSING, assert_refuses_value, commit, damage_page, fill, put_megabytes, until_repaired,
};
use crate::load::{Load, assert_holds, client, read_all, runtime};
use crate::membership::http_get;
use crate::migration::scenario::figure;

/// The goal for 1 GB; a smaller database gets no less.
const GOAL_PER_GIGABYTE: Duration = Duration::from_secs(60);

#[test]
fn a_large_database_is_repaired_within_a_minute_per_gigabyte() {
    let megabytes =
        std::env::var("QUORATE_REPAIR_MB").map_or(50, |text| text.parse().expect("a number"));
    let spec = Spec::of(Kind::Quorate, 3).flag("--quota-backend-bytes=-1");
    let Some(mut cluster) = Cluster::start(&spec) else {
        return report_skipped_test("repair_time", MISSING);
    };
    fill(&cluster.etcdctl());
    let damaged = (cluster.leader() + 1) % 3;
    // The page of the marked key is then at the beginning of the file.
    commit(&cluster.members[damaged]);
    put_megabytes(&cluster.members[damaged], megabytes);
    let mut others = cluster.endpoints();
    let endpoint = others.remove(damaged);
    let bytes = metric(&endpoint, "etcd_mvcc_db_total_size_in_bytes");
    let load = Load::start(&others, "load", 1);
    load.writers.wait_for(10, GOAL_PER_GIGABYTE);
    load.writers.take_gaps();

    let member = &mut cluster.members[damaged];
    let began = Instant::now();
    damage_page(member);
    assert_refuses_value(member);
    until_repaired(member, &member.etcdctl());
    for member in &cluster.members {
        eventually("a healthy voter", GOAL_PER_GIGABYTE, || {
            let health = http_get(&member.endpoint(), "/health");
            health.contains(r#""health":"true""#).then_some(()).ok_or(health)
        });
    }
    let took = began.elapsed();
    let gap = load.writers.take_gaps().all_writers;
    figure(&format!(
        "database of {:.0} MB: three healthy voters after {took:.1?}; longest time without a write {gap:.1?}",
        bytes / 1e6
    ));
    let acknowledged = load.finish();
    assert_holds(&read_all(&[endpoint], "load"), &acknowledged);
    assert!(took <= GOAL_PER_GIGABYTE.mul_f64((megabytes as f64 / 1000.0).max(1.0)));
}

/// Each bit is flipped in the file of a running member for one read of all keys.
#[test]
fn no_flipped_bit_changes_an_answer() {
    let flips = std::env::var("QUORATE_FLIPS").map_or(100, |text| text.parse().expect("a number"));
    let Some(cluster) = Cluster::start(&Spec::of(Kind::Quorate, 1)) else {
        return report_skipped_test("flipped_bits", MISSING);
    };
    let member = &cluster.members[0];
    let traffic = Command::new(quorate())
        .args(["bench", "kubernetes", "--nodes=300", "--total=50"])
        .arg(format!("--endpoints={}", member.endpoint()))
        .output();
    assert!(traffic.as_ref().is_ok_and(|output| output.status.success()), "{traffic:?}");
    // Afterwards all pages are in use, and all records are read.
    let revision = member.etcdctl().json(&["get", "none"])["header"]["revision"].to_string();
    member.etcdctl().ok(&["compact", "--physical", &revision]);
    commit(member);
    let bytes = metric(&member.endpoint(), "etcd_mvcc_db_total_size_in_bytes") as u64;

    let mut client = client(&cluster.endpoints());
    let all = pb::RangeRequest { key: "\0".into(), range_end: "\0".into(), ..Default::default() };
    let mut read = || runtime().block_on(client.range(all.clone())).map(|r| r.into_inner().kvs);
    let right = read().expect("the keys");
    let file = std::fs::File::options().read(true).write(true).open(member.database());
    let file = file.expect("the database");
    let mut rng = Rng::new(1);
    let mut wrong = 0;
    let mut refused = 0;
    for _ in 0..flips {
        let offset = rng.below(bytes);
        let mut byte = [0];
        file.read_exact_at(&mut byte, offset).expect("a read");
        file.write_all_at(&[byte[0] ^ (1 << rng.below(8))], offset).expect("a write");
        match read() {
            Ok(found) => wrong += u64::from(found != right),
            Err(status) => refused += u64::from(status.message().contains("is damaged")),
        }
        file.write_all_at(&byte, offset).expect("a write");
    }
    figure(&format!(
        "{flips} flipped bits in {bytes} bytes with {} keys: {wrong} wrong answers, {refused} refused",
        right.len()
    ));
    assert!(wrong == 0 && refused > flips / 2, "{wrong} wrong, {refused} refused");
    assert!(read().expect("the keys") == right);
}
