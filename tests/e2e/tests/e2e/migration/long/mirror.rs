//! The switch of a mirror: what it leaves in the source, and what it tests before writes stop.

use std::io::{Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::path::PathBuf;
use std::time::Duration;

use api::etcdserverpb as pb;
use testkit::{Kind, Member, Signal, eventually, tool};

use crate::migration::mirror::{EQUAL, follow, switch};
use crate::migration::page::Step;
use crate::migration::world::{
    Access, ETCD_3_5, ETCD_3_5_35, ETCD_3_6, ETCD_3_7, PATIENCE, Source, World,
};

const OLD: usize = 0;
const NEW: usize = 1;

/// A running source, and the machine of the new member.
fn world(source: Source, access: Access) -> Option<World> {
    let mut world = World::new(source, access)?;
    world.machine();
    world.start(OLD, Step::named("start-etcd"));
    if access == Access::Password {
        world.enable_auth();
    }
    world.machine();
    Some(world)
}

fn path(world: &World, name: &str) -> PathBuf {
    world.members[OLD].data_dir.with_file_name(name)
}

/// Starts another program, whose output is in the log of the result.
fn spawn(world: &World, name: &str, program: Option<PathBuf>, words: &str) -> Member {
    let mut process = Member::local(Kind::Quorate, name, "http", &path(world, "."));
    process.program = program;
    process.flags = words.split(' ').map(str::to_owned).collect();
    process.spawn();
    process
}

fn spawn_mirror(world: &World, words: &str) -> Member {
    let source = &world.members[OLD].client_url;
    let endpoints = if words.contains("--endpoints") {
        String::new()
    } else {
        format!(" --endpoints={source}")
    };
    spawn(world, "mirror", None, &format!("migrate mirror --command-timeout=3m{endpoints} {words}"))
}

/// Returns the exit code and the output.
fn end(mut process: Member) -> (Option<i32>, String) {
    (process.wait_exit(PATIENCE).code(), process.log_text())
}

fn await_output(process: &Member, text: &str) {
    eventually(text, PATIENCE, || {
        let output = process.log_text();
        output.contains(text).then_some(()).ok_or(output)
    });
}

fn etcdctl(world: &mut World, index: usize, words: &str) -> String {
    let script = format!("etcdctl --endpoints={} {words}", world.members[index].client_url);
    world.repeat(&script, None).unwrap_or_default()
}

#[test]
fn a_watcher_misses_nothing_and_a_lock_has_one_holder_from_3_5() {
    move_watcher_and_locks(ETCD_3_5);
}

#[test]
fn a_watcher_misses_nothing_and_a_lock_has_one_holder_from_3_7() {
    move_watcher_and_locks(ETCD_3_7);
}

/// The user is slow: a lease runs out between the switch and the stop of the source.
fn move_watcher_and_locks(source: Source) {
    let Some(mut world) = world(source, Access::Open) else {
        return;
    };
    follow(&mut world, OLD, NEW, "");
    let old = world.members[OLD].client_url.clone();
    let new = world.members[NEW].client_url.clone();
    let both = format!("{old},{new}");
    let client = |world: &World, name: &str, endpoints: &str, words: &str| {
        spawn(world, name, tool("etcdctl"), &format!("--endpoints={endpoints} {words}"))
    };
    let watcher = client(&world, "watcher", &both, "watch --prefix --rev=1 /");
    let mut staying = client(&world, "staying", &old, "lock --ttl=6 second");
    await_output(&staying, "second/");
    // The test holds the first lock.
    let granted = etcdctl(&mut world, OLD, "lease grant 6");
    let lease = granted.split(' ').nth(1).expect("the ID").to_owned();
    let renew = format!("lease keep-alive {lease}");
    let renewals = client(&world, "renewals", &old, &renew);
    etcdctl(&mut world, OLD, &format!("put --lease={lease} /first/{lease} held"));
    let waiter = client(&world, "waiter", &both, "lock --ttl=300 /first");
    eventually("the key of the waiter", PATIENCE, || {
        let events = watcher.log_text();
        (events.matches("/first/").count() == 2).then_some(()).ok_or(events)
    });

    switch(&mut world, NEW);
    drop(renewals);
    let id = i64::from_str_radix(&lease, 16).expect("an ID");
    eventually("the end of the TTL in the source", PATIENCE, || {
        let request = pb::LeaseTimeToLiveRequest { id, keys: false };
        let left: pb::LeaseTimeToLiveResponse =
            world.ask(OLD, "/etcdserverpb.Lease/LeaseTimeToLive", &request);
        (left.granted_ttl == 0 || left.ttl < -1).then_some(()).ok_or(format!("{left:?}"))
    });
    let deletion = world.shell(&format!("etcdctl --endpoints={old} del --prefix /first/"));
    assert!(deletion.is_err(), "the source continues its history: {deletion:?}");
    world.members[OLD].kill();
    world.start(NEW, Step::named("mirror-start"));

    // The holder has moved, and its lease is valid.
    let renewals = client(&world, "renewals", &new, &renew);
    await_output(&renewals, "keepalived with TTL(6)");
    for key in ["/after/1", "/after/2"] {
        etcdctl(&mut world, NEW, &format!("put {key} value"));
    }
    await_output(&watcher, "/after/2");
    let events = watcher.log_text();
    assert!(events.contains("/after/1") && !events.contains("DELETE"), "{events}");

    let moved = client(&world, "moved", &new, "lock second");
    await_output(&moved, "second/");
    // etcd's client compares its deadline only once a second.
    assert!(staying.exit_within(Duration::from_secs(2)).is_some(), "the lock has two holders");
    assert!(!waiter.log_text().contains("/first/"), "the lock has two holders");
    etcdctl(&mut world, NEW, &format!("lease revoke {lease}"));
    await_output(&waiter, "/first/");
}

#[test]
fn the_source_of_a_mirror_keeps_checking_permissions() {
    for (source, is_affected) in [(ETCD_3_5_35, true), (ETCD_3_5, false), (ETCD_3_6, false)] {
        let Some(mut world) = world(source, Access::Password) else {
            return;
        };
        let old = world.members[OLD].client_url.clone();
        for (number, flag) in ["--switch", "--switch --stop-writes"].into_iter().enumerate() {
            let dir = path(&world, &format!("copy-{number}"));
            let words = format!("--user=root:secret {flag} --data-dir={}", dir.display());
            let (code, output) = end(spawn_mirror(&world, &words));
            assert_eq!(code, Some(i32::from(is_affected)), "{output}");
            assert_eq!(output.contains("--allow-auth-bypass"), is_affected, "{output}");
            let anonymous = format!("env -u ETCDCTL_USER etcdctl --endpoints={old} role add any");
            let error = world.shell(&anonymous).expect_err("auth is enabled");
            assert!(error.contains("user name is empty"), "{error}");
            assert_eq!(etcdctl(&mut world, OLD, "alarm disarm").trim().is_empty(), is_affected);
        }
    }
}

/// A proxy that drops what a connection sends after it has raised or cleared the alarm of a mirror. So
/// the mirror stays in its switch. Returns its address.
fn stalling_proxy(source: &str) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("bound").to_string();
    let source = source.trim_start_matches("http://").to_owned();
    let mut id = Vec::new();
    prost::encoding::encode_varint(u64::from_be_bytes(*b"\0\0mirror"), &mut id);
    std::thread::spawn(move || {
        for mut mirror in listener.incoming().flatten() {
            let mut member = TcpStream::connect(&source).expect("the source runs");
            let mut responses = member.try_clone().expect("a descriptor");
            let mut back = mirror.try_clone().expect("a descriptor");
            std::thread::spawn(move || std::io::copy(&mut responses, &mut back));
            let id = id.clone();
            std::thread::spawn(move || {
                let mut buffer = [0; 1 << 16];
                let mut is_stalled = false;
                while let Ok(length @ 1..) = mirror.read(&mut buffer) {
                    if !is_stalled {
                        let _ = member.write_all(&buffer[..length]);
                        is_stalled = buffer[..length].windows(id.len()).any(|bytes| bytes == id);
                    }
                }
                member.shutdown(Shutdown::Both)
            });
        }
    });
    address
}

#[test]
fn a_mirror_that_is_ended_during_its_switch_clears_only_its_own_alarm() {
    let Some(mut world) = world(ETCD_3_7, Access::Open) else {
        return;
    };
    let proxy = stalling_proxy(&world.members[OLD].client_url);
    let dir = format!("--data-dir={}", path(&world, "copy").display());
    let interrupt = |world: &mut World, flag: &str, signal: Signal| {
        let mirror = spawn_mirror(world, &format!("--endpoints={proxy} --switch {flag} {dir}"));
        eventually("the alarm", PATIENCE, || {
            let alarms = etcdctl(world, OLD, "alarm list");
            alarms.contains("alarm:").then_some(()).ok_or_else(|| mirror.log_text())
        });
        for ignored in [Signal::HUP, Signal::USR2] {
            mirror.signal(ignored);
        }
        mirror.signal(signal);
        end(mirror)
    };
    for (flag, signal) in
        [("--freeze", Signal::INT), ("--stop-writes", Signal::TERM), ("--freeze", Signal::QUIT)]
    {
        let (code, output) = interrupt(&mut world, flag, signal);
        assert_eq!(code, Some(128 + signal.as_raw()), "{output}");
        assert_eq!(etcdctl(&mut world, OLD, "alarm list").trim(), "", "{output}");
        assert!(!output.contains("already"), "{output}");
    }

    interrupt(&mut world, "--freeze", Signal::KILL);
    let next = spawn_mirror(&world, &format!("--freeze {dir}"));
    await_output(&next, EQUAL);
    next.signal(Signal::TERM);
    let (_, output) = end(next);
    assert!(output.contains("the alarm CORRUPT of an earlier mirror"), "{output}");
    assert!(etcdctl(&mut world, OLD, "alarm list").contains("CORRUPT"));
}

#[test]
fn the_settings_of_the_member_are_tested_before_writes_stop() {
    let Some(mut world) = world(ETCD_3_7, Access::Open) else {
        return;
    };
    etcdctl(&mut world, OLD, "put key value");
    let dir = path(&world, ".").display().to_string();
    let member = &mut world.members[NEW];
    member.configure([""; 0]);
    let flags = member.flags.join(" ");
    let Member { name, client_url, peer_url, .. } = &world.members[NEW];
    let file = format!("{dir}/member.yaml");
    let settings = format!(
        "name: {name}\ndata-dir: {dir}/data\nwal-dir: {dir}/log\nlisten-client-urls: {client_url}\n\
         advertise-client-urls: {client_url}\nlisten-peer-urls: {peer_url}\n\
         initial-advertise-peer-urls: {peer_url}\n"
    );
    let assert_rejected = |mirror: Member, expected: &str| {
        let (code, output) = end(mirror);
        assert_eq!(code, Some(1), "{output}");
        assert!(output.contains(expected) && !output.contains("rejects puts"), "{output}");
    };
    std::fs::write(&file, format!("{settings}quota-backend-bytes: 1000\n")).unwrap();
    let tls = format!("https://127.0.0.1:{}", testkit::ports::free());
    let mut cases = vec![
        ("--quota-backend-bytes=1000".to_owned(), "raise its --quota-backend-bytes"),
        (format!("--config-file={file}"), "raise its --quota-backend-bytes"),
        (format!("--config-file={dir}/none"), "would not start"),
        ("--enable-v2".to_owned(), "v2"),
        (format!("--wal-dir={dir}"), "use an empty directory"),
        (format!("--wal-dir={file}/log"), "cannot create a log"),
        (format!("--log-outputs={dir}/none/log"), "--log-outputs"),
        (
            format!("--listen-metrics-urls={tls} --cert-file={file} --key-file={file}"),
            "TLS of the client",
        ),
        (format!("--listen-metrics-urls=unix://{dir}/none/socket"), "cannot listen"),
    ];
    // Only root can give a directory away.
    std::fs::create_dir(format!("{dir}/foreign")).unwrap();
    if std::os::unix::fs::chown(format!("{dir}/foreign"), Some(64_999), None).is_ok() {
        cases.push((format!("--data-dir={dir}/foreign"), "belongs to user 64999"));
    }
    for (flag, expected) in cases {
        let mirror = spawn_mirror(&world, &format!("--freeze --switch -- {flags} {flag}"));
        assert_rejected(mirror, expected);
    }

    // The file changes while the mirror follows.
    std::fs::write(&file, &settings).unwrap();
    let mirror = spawn_mirror(&world, &format!("--freeze -- --config-file={file}"));
    await_output(&mirror, EQUAL);
    std::fs::write(&file, settings.replace("/log\n", "/other\n")).unwrap();
    mirror.signal(Signal::USR1);
    assert_rejected(mirror, "have changed");

    std::fs::write(&file, &settings).unwrap();
    let mirror = spawn_mirror(&world, &format!("--freeze --switch -- --config-file={file}"));
    let (code, output) = end(mirror);
    assert_eq!(code, Some(0), "{output}");
    let peer_url = peer_url.clone();
    world.members[OLD].kill();
    world.start(NEW, Step::named("mirror-start").with("$FLAGS", &format!("--config-file={file}")));
    assert!(etcdctl(&mut world, NEW, "get key").contains("value"));
    assert!(etcdctl(&mut world, NEW, "member list").contains(&peer_url));
}
