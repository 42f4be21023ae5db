//! etcd's suite `integration`: tests of the server through the Go client and through plain gRPC.
//!
//! The suite embeds its servers. In our build of it, they are processes (`etcd-integration/process`);
//! `etcd-integration/adapt` lists the tests that this build leaves out. Packages that embed etcd without
//! the framework, such as `embed` and `snapshot`, would not start Quorate and are not built.

use crate::sandbox::Layout;
use crate::suite::{self, Suite};

/// Three functions run with a setting that restores etcd's behaviour. Two use a member without a quorum,
/// which by default sends its clients to the others. One removes a dead voter from a cluster that is two
/// seconds old, in which the strict rule counts no voter as healthy yet.
const SETUP: &str = r#"
export QUORATE_MEMBER="$ROOT/bin/member"
case "$*" in
*TestWatchWithRequireLeader* | *TestV3LeaseKeepAliveForwardingCatchError*)
    export ETCD_AUTO_WITHDRAW=false ;;
*TestRejectUnhealthyRemove*)
    export ETCD_QUORATE_MEMBERSHIP_RULE=etcd ;;
esac
"#;

/// The package of `make test-all`.
const WATCH: Suite = Suite {
    name: "integration-watch",
    program: "etcd-watch-test",
    layout: || layout("clientv3/watch"),
    at_once_per_core: 2,
    long: &[],
    alone: &[],
};

#[test]
fn functions_of_watch() {
    suite::run(&[WATCH]);
}

mod long {
    use super::*;

    #[test]
    fn functions_of_all_packages() {
        let package =
            |name, program, layout| Suite { name, program, layout, long: &[], alone: &[], ..WATCH };
        suite::run(&[
            WATCH,
            package("integration", "etcd-integration-test", || layout("")),
            package("integration-clientv3", "etcd-clientv3-test", || layout("clientv3")),
            package("integration-concurrency", "etcd-concurrency-test", || {
                layout("clientv3/concurrency")
            }),
            package("integration-connectivity", "etcd-connectivity-test", || {
                layout("clientv3/connectivity")
            }),
            package("integration-lease", "etcd-lease-test", || layout("clientv3/lease")),
            package("integration-naming", "etcd-naming-test", || layout("clientv3/naming")),
            package("integration-recipes", "etcd-recipes-test", || {
                layout("clientv3/experimental/recipes")
            }),
            package("integration-grpcproxy", "etcd-grpcproxy-test", || layout("proxy/grpcproxy")),
        ]);
    }
}

/// A package finds keys and certificates relative to its directory in etcd's repository.
fn layout(package: &str) -> Result<Layout, String> {
    let module = conformance::module_of("etcd-integration", "go.etcd.io/etcd/tests/v3")
        .ok_or("go does not find the module of the suite")?;
    let link = |folder: &str| (format!("tests/{folder}"), module.join(folder));
    Ok(Layout {
        directory: format!("tests/integration/{package}"),
        links: vec![link("fixtures"), link("integration/fixtures-expired")],
        setup: SETUP,
        timeout: "3m",
    })
}
