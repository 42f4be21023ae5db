//! `docs/migrate/mirror.md`: a mirror follows etcd while clients write, and takes its clients over.

use std::io::Write as _;

use api::etcdserverpb as pb;

use super::clients::{Clients, Load};
use super::page::Step;
use super::world::{Access, ETCD_3_5_35, PATIENCE, Source, World};

const LOAD: Load =
    Load { write_pause: std::time::Duration::from_millis(50), leases: 20, ttl_s: 120 };

pub(super) const EQUAL: &str = "to switch, run `kill -USR1 ";

#[test]
fn a_mirror_has_the_revisions_leases_and_users_of_etcd_3_5() {
    run(ETCD_3_5_35, Access::Password, 200, 100);
}

/// Starts the mirror of the page on a new machine, and waits until it has caught up.
pub(super) fn follow(world: &mut World, old: usize, new: usize, flags: &str) {
    let step = Step::named("mirror").with(" -- ", &format!(" {flags} -- "));
    world.spawn(new, step.on("node1", &world.members[old]));
    world.await_log(new, EQUAL);
}

/// Sends the signal that the mirror has printed, and returns its output when it has switched.
pub(super) fn switch(world: &mut World, new: usize) -> String {
    let log = world.members[new].log_text();
    let (_, rest) = log.split_once(EQUAL).expect("the line was awaited");
    let process = rest.split('`').next().expect("a process ID");
    world.run(&Step::named("switch").with("MIRROR_PID", process));
    let mirror = &mut world.members[new];
    assert!(mirror.wait_exit(PATIENCE).success(), "{}", mirror.log_text());
    mirror.log_text()
}

fn assert_no_member_starts_on(data_dir: &std::path::Path) {
    let url = || format!("http://127.0.0.1:{}", testkit::ports::free());
    let clients = url();
    let output = std::process::Command::new(testkit::quorate())
        .arg(format!("--data-dir={}", data_dir.display()))
        .arg(format!("--listen-client-urls={clients}"))
        .arg(format!("--advertise-client-urls={clients}"))
        .arg(format!("--listen-peer-urls={}", url()))
        .output();
    let error = output.expect("the program can be started").stderr;
    let error = String::from_utf8_lossy(&error);
    assert!(error.contains("a mirror or a restore"), "{error}");
}

pub(super) fn run(source: Source, access: Access, keys: usize, value_bytes: usize) {
    let Some(mut world) = World::new(source, access) else {
        return;
    };
    world.flags.push("--quota-backend-bytes=8000000000".to_owned());
    let old = world.machine();
    world.start(old, Step::named("start-etcd"));
    if access == Access::Password {
        world.enable_auth();
    }
    let old_url = world.members[old].client_url.clone();
    world.dialer.fill(&old_url, keys, value_bytes);
    let etcdctl = |world: &mut World, url: &str, words: &str| {
        world.repeat(&format!("etcdctl --endpoints={url} {words}"), None).expect("its output")
    };

    let new = world.machine();
    let new_url = world.members[new].client_url.clone();
    let flags = match access {
        Access::Open => "",
        Access::Password => "--user=$ETCDCTL_USER --allow-auth-bypass",
        Access::Tls => "--cacert=$ETCDCTL_CACERT --cert=$ETCDCTL_CERT --key=$ETCDCTL_KEY",
    };
    follow(&mut world, old, new, flags);

    assert_no_member_starts_on(&world.members[new].data_dir);

    // Neither a new user nor a compaction ahead of the mirror is in its watch.
    if access == Access::Password {
        let add = format!("etcdctl --endpoints={old_url} user add late:word");
        world.repeat(&add, Some("user name already exists"));
        world.await_log(new, "a user or a role of the source has changed");
        world.log_in();
    }
    world.members[new].pause();
    world.members[old].kill();
    world.start(old, Step::named("start-etcd"));
    etcdctl(&mut world, &old_url, "put a b");
    etcdctl(&mut world, &old_url, "del --prefix a");
    let compact = |world: &mut World| {
        let put = pb::PutRequest { key: "compacted".into(), ..Default::default() };
        let put: pb::PutResponse = world.ask(old, "/etcdserverpb.KV/Put", &put);
        let revision = put.header.expect("a header").revision;
        // With many keys, the command can time out although the compaction goes on.
        let script = format!("etcdctl --endpoints={old_url} compact --physical {revision}");
        world.repeat(&script, Some("has been compacted"));
    };
    compact(&mut world);
    let before = world.members[new].log_text().matches(EQUAL).count();
    world.members[new].resume();
    world.until("equal hashes after the compaction", |world| {
        let log = world.members[new].log_text();
        (log.matches(EQUAL).count() > before).then_some(()).ok_or(log)
    });

    // A compaction that the mirror follows, and leases with and without keys.
    compact(&mut world);
    let clients = Clients::start(&world.dialer, vec![old_url.clone(), new_url.clone()], LOAD);
    let granted = etcdctl(&mut world, &old_url, "lease grant 777");
    let lease = granted.split(' ').nth(1).expect("the ID").to_owned();
    world.await_log(new, "lag: ");
    clients.take_gaps();
    let log = switch(&mut world, new);
    world.members[old].kill();
    world.start(new, Step::named("mirror-start"));
    clients.set_urls(vec![new_url.clone()]);
    let gaps = clients.take_gaps();
    clients.check();

    // The source returns without clients, for the comparison and the way back.
    drop(clients);
    world.start(old, Step::named("start-etcd"));
    let hash = |world: &mut World, index, revision| {
        let path = "/etcdserverpb.Maintenance/HashKV";
        let hash: pb::HashKvResponse = world.ask(index, path, &pb::HashKvRequest { revision });
        (hash.hash, hash.compact_revision, hash.header.expect("a header").revision)
    };
    let (expected, compacted, revision) = hash(&mut world, old, 0);
    assert!(log.contains(&format!("switched at revision {revision}, ")), "{log}");
    let found = hash(&mut world, new, revision);
    assert_eq!((found.0, found.1), (expected, compacted));
    let ttl = etcdctl(&mut world, &new_url, &format!("lease timetolive {lease}"));
    assert!(ttl.contains("granted with TTL(777s)"), "{ttl}");
    if access == Access::Password {
        let late = format!("ETCDCTL_USER=late:word etcdctl --endpoints={new_url} user get late");
        world.repeat(&late, None);
    }
    world.run(&Step::named("disarm").on("node1", &world.members[old]));
    etcdctl(&mut world, &old_url, "put after disarm");
    let figure = format!(
        "etcd {}, {access:?}, {keys} keys of {value_bytes} bytes, mirror: writes stopped for {:.0?} (target 2s)\n",
        source.version, gaps.all_writers
    );
    // The harness captures only the macros for printing.
    if keys * value_bytes > 1_000_000 {
        std::io::stderr().write_all(figure.as_bytes()).expect("standard error is open");
    }
}
