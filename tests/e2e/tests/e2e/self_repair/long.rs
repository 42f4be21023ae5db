//! The repair of a large database, which takes long.

use std::time::{Duration, Instant};

use testkit::{Cluster, Kind, Spec, eventually, metric, report_skipped_test};

use super::{
    MISSING, assert_refuses_value, commit, damage_page, fill, put_megabytes, until_repaired,
};
use crate::load::{Load, assert_holds, read_all};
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
