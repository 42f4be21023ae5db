//! Members that reach each other through unix sockets.

use std::path::Path;

use testkit::pki::{Authority, Request};
use testkit::{Cluster, Kind, Member, Spec, report_skipped_test};

const MISSING: &str = "etcd or etcdctl is missing; run `make tools`";

/// Replaces the start of the member's peer URLs, and makes `dir` its working directory.
fn use_sockets(member: &mut Member, start: &str, dir: &Path) {
    for flag in &mut member.flags {
        if flag.contains("-peer-urls=") || flag.starts_with("--initial-cluster=") {
            *flag = flag.replace("http://", start);
        }
    }
    member.peer_url = member.peer_url.replace("http://", start);
    member.launcher = vec!["env".to_owned(), format!("--chdir={}", dir.display())];
}

/// Each member serves a write, and all others read it.
fn assert_replicates(cluster: &Cluster) {
    for writer in &cluster.members {
        writer.etcdctl().ok(&["put", "writer", &writer.name]);
        for reader in &cluster.members {
            let read = reader.etcdctl().ok(&["get", "writer"]);
            assert_eq!(read, format!("writer\n{}\n", writer.name));
        }
    }
}

#[test]
fn a_member_joins_etcd_through_sockets_in_the_working_directory() {
    // Two members keep their quorum after the addition; without one, etcd lets the joiner wait.
    let spec = Spec::of(Kind::Etcd, 2).flag("--strict-reconfig-check=false");
    let Some(mut cluster) = Cluster::prepare(&spec) else {
        return report_skipped_test("unix_peers_of_etcd", MISSING);
    };
    let dir = cluster.dir().to_owned();
    for member in &mut cluster.members {
        use_sockets(member, "unix://", &dir);
    }
    cluster.start_all();

    let etcdctl = cluster.etcdctl();
    let joiner = cluster.add_member(Kind::Quorate, &[]);
    use_sockets(joiner, "unix://", &dir);
    let urls = format!("--peer-urls={}", joiner.peer_url);
    etcdctl.ok(&["member", "add", &joiner.name, &urls]);
    joiner.start();
    assert_replicates(&cluster);

    // A killed member leaves its socket behind.
    cluster.members[2].kill();
    cluster.members[2].start();
    cluster.leader();
    assert_replicates(&cluster);
}

#[test]
fn peers_use_tls_on_sockets_with_absolute_paths() {
    let Some(mut cluster) = Cluster::prepare(&Spec::of(Kind::Quorate, 2)) else {
        return report_skipped_test("unix_peers_with_tls", MISSING);
    };
    let dir = cluster.dir().to_owned();
    let authority = Authority::new(&dir, "peers");
    let files = authority.issue(&Request::default());
    let start = format!("unixs://{}/", dir.display());
    for member in &mut cluster.members {
        use_sockets(member, &start, Path::new("/"));
        member.flags.extend([
            format!("--peer-cert-file={}", files.cert()),
            format!("--peer-key-file={}", files.key()),
            format!("--peer-trusted-ca-file={}", authority.cert()),
        ]);
    }
    cluster.start_all();
    assert_replicates(&cluster);
}
