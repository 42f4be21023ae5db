//! The errors of `Status`: etcd's for every caller, and the member's findings only for those that
//! know them.

use std::time::Duration;

use api::etcdserverpb as pb;
use http::HeaderValue;
use testkit::{Cluster, Kind, Member, Spec, SyncDelay, eventually, report_skipped_test};

use crate::load::runtime;

const TIMEOUT: Duration = Duration::from_secs(30);

/// The errors that Quorate's own client gets, if it sends this metadata.
pub(crate) fn errors(member: &Member, metadata: &[(&'static str, &'static str)]) -> Vec<String> {
    let status: pb::StatusResponse = runtime().block_on(async {
        let mut connection =
            client::Connection::open(&member.endpoint()).await.expect("it listens");
        for (name, value) in metadata {
            connection.set_header(name, HeaderValue::from_static(value));
        }
        let path = "/etcdserverpb.Maintenance/Status";
        connection.unary(path, &pb::StatusRequest {}).await.expect("it answers")
    });
    status.errors
}

/// kubeadm and RKE2 count a member with any error as failed, and etcd has none for its disk.
#[test]
fn etcds_clients_get_the_alarms_but_not_the_findings() {
    let Some(mut cluster) = Cluster::prepare(&Spec::of(Kind::Quorate, 1)) else {
        return report_skipped_test("status_errors", "etcdctl is missing; run `make tools`");
    };
    let dir = cluster.dir().to_owned();
    let delay = SyncDelay::of(&mut cluster.members[0], ".wal", &dir);
    cluster.start_all();
    let member = &cluster.members[0];
    let alarm = raise_alarm(member);

    delay.set(Duration::from_secs(3600));
    // The operator of 0.2.0 has this agent, and tests the disks before each disruptive step.
    let tester = [("user-agent", "tonic/0.14.2"), ("quorate-test-disks", "true")];
    for metadata in [&tester[..], &[]] {
        eventually("the finding", TIMEOUT, || match &errors(member, metadata)[..] {
            [first, second, ..] if *first == alarm && second.starts_with("DiskHangs: ") => Ok(()),
            other => Err(format!("{metadata:?}: {other:?}")),
        });
    }
    let status = member.etcdctl().json(&["endpoint", "status"]);
    assert_eq!(status[0]["Status"]["errors"], serde_json::json!([alarm]));
    delay.set(Duration::ZERO);
}

/// Returns the error that etcd has for this alarm.
fn raise_alarm(member: &Member) -> String {
    let request = pb::AlarmRequest {
        action: pb::alarm_request::AlarmAction::Activate as i32,
        member_id: 7,
        alarm: pb::AlarmType::Nospace as i32,
    };
    let _: pb::AlarmResponse = runtime().block_on(async {
        let mut connection =
            client::Connection::open(&member.endpoint()).await.expect("it listens");
        connection.unary("/etcdserverpb.Maintenance/Alarm", &request).await.expect("it serves")
    });
    "memberID:7 alarm:NOSPACE".to_owned()
}
