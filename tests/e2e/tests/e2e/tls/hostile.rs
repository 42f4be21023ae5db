//! Bad input to ports with TLS: half handshakes, the wrong protocol, and certificates that expire
//! while connections are open.

use std::collections::VecDeque;
use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};

use socket2::{Domain, Socket, Type};
use testkit::{metric, metrics};

use super::*;

/// The beginning of a ClientHello: its record has 256 bytes.
const HALF_HELLO: &[u8] = &[0x16, 3, 1, 1, 0, 1, 0, 0, 0xfc, 3, 3];

/// Half handshakes on each port.
const HALF_HANDSHAKES: usize = 10_000;

/// A port keeps 1024 half handshakes open (`HANDSHAKES_MAX` in the crate `tls`), and as many
/// connections can wait to be accepted.
const HELD_MAX: usize = 2500;

/// The files that the member has open at most: the half handshakes on both ports, those that are
/// being closed, and its own.
const OPEN_FILES_MAX: usize = 4000;

/// The address of all half handshakes. Other clients have 127.0.0.1.
const ATTACKER: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 2);

/// The handshake timeout of 10 s, on busy cores.
const CLOSED_WITHIN: Duration = Duration::from_secs(20);

/// `host:port` of a URL.
fn address(url: &str) -> &str {
    url.split_once("://").map_or(url, |(_, address)| address)
}

/// Returns when the member has closed the connection.
fn wait_closed(mut socket: &TcpStream) {
    let timeout = socket.set_read_timeout(Some(CLOSED_WITHIN));
    timeout.expect("the timeout is valid");
    match socket.read(&mut [0]) {
        Ok(0) => {}
        Ok(_) => panic!("the member has answered half a handshake"),
        Err(error) => assert_eq!(error.kind(), ErrorKind::ConnectionReset, "{error}"),
    }
}

fn connect_from(source: Ipv4Addr, address: &str) -> std::io::Result<TcpStream> {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
    socket.bind(&SocketAddr::from((source, 0)).into())?;
    let address: SocketAddr = address.parse().expect("an address and a port");
    socket.connect(&address.into())?;
    Ok(socket.into())
}

/// Begins handshakes without finishing any. Returns the last connections; the member has closed all
/// others.
fn begin_handshakes(address: &str) -> VecDeque<TcpStream> {
    let mut held = VecDeque::new();
    for number in 0..HALF_HANDSHAKES {
        let mut socket = connect_from(ATTACKER, address).expect("the member accepts connections");
        let sent = [&[], &HALF_HELLO[..1], HALF_HELLO][number % 3];
        socket.write_all(sent).expect("the bytes are sent");
        held.push_back(socket);
        if held.len() > HELD_MAX
            && let Some(oldest) = held.pop_front()
        {
            wait_closed(&oldest);
        }
    }
    held
}

/// The largest resident memory that a process has had, in MiB.
pub(crate) fn peak_memory(pid: u32) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).expect("it runs");
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
    let kib = line.and_then(|line| line.split_whitespace().next()?.parse::<u64>().ok());
    kib.expect("a number of kB") / 1024
}

fn open_files(pid: u32) -> usize {
    let files = std::fs::read_dir(format!("/proc/{pid}/fd"));
    files.expect("it runs").count()
}

/// A client with an open connection, new clients, and a member that restarts are served as usual.
#[test]
fn ten_thousand_half_handshakes_on_each_port_disturb_nobody() {
    /// In MiB. One half handshake needs up to about 40 KiB.
    const MEMORY_GROWTH_MAX: u64 = 100;
    /// In milliseconds, of reads that need a majority. It is 40 ms on busy cores without
    /// optimisation, and was 540 ms when the member accepted a hundred connections at a time.
    const P99_MAX: f64 = 300.0;
    const NEW_CLIENTS: usize = 10;
    let pki = Pki::new();
    let Some(mut cluster) = Cluster::prepare(&Spec::of(Kind::Quorate, 3)) else {
        return report_skipped_test("half_handshakes", MISSING);
    };
    platform::raise_open_files();
    let flags = [pki.client_port(), pki.peer_port()].concat();
    secure(&mut cluster, false, &flags);
    let monitors = [(); 3].map(|()| format!("127.0.0.1:{}", ports::free()));
    for (member, monitor) in cluster.members.iter_mut().zip(&monitors) {
        let flag = format!("--listen-metrics-urls=http://{monitor}");
        member.flags.push(flag);
    }
    cluster.start_all();
    let leader = eventually("an election", Duration::from_secs(20), || {
        let leads = |monitor: &String| metric(monitor, "etcd_server_is_leader") == 1.0;
        let leader = monitors.iter().position(leads);
        leader.ok_or_else(|| "there is no leader".to_owned())
    });
    let monitor = &monitors[leader];
    let target = cluster.members.remove(leader);
    let follower = &mut cluster.members[0];
    let pid = target.pid().expect("it runs");
    let etcdctl = pki.etcdctl(&target);
    etcdctl.ok(&["put", "k", "v"]);
    let memory = peak_memory(pid);

    let load = Command::new(testkit::quorate())
        .args("bench range k --clients=10 --rate=100 --total=1200 --json".split(' '))
        .args(["--endpoints", &target.endpoint(), "--cacert", pki.ca.cert()])
        .args(["--cert", pki.client.cert(), "--key", pki.client.key()])
        .stdout(Stdio::piped())
        .spawn()
        .expect("quorate starts");
    let held = std::thread::scope(|scope| {
        let ports = [&target.client_url, &target.peer_url];
        let floods = ports.map(|url| scope.spawn(|| begin_handshakes(address(url))));
        follower.kill();
        follower.start();
        for _ in 0..NEW_CLIENTS {
            etcdctl.ok(&["--command-timeout=10s", "get", "k"]);
        }
        let mut files = 0;
        eventually("all half handshakes", Duration::from_secs(60), || {
            files = files.max(open_files(pid));
            if floods.iter().all(|flood| flood.is_finished()) {
                Ok(())
            } else {
                Err(format!("{files} files are open"))
            }
        });
        assert!(files <= OPEN_FILES_MAX, "{files} files are open");
        floods.map(|flood| flood.join().expect("every connection is accepted and closed"))
    });
    assert_eq!(pki.etcdctl(follower).ok(&["get", "k"]), "k\nv\n");
    for connections in &held {
        // The last ones end with their timeout.
        connections.iter().for_each(wait_closed);
    }
    let load = load.wait_with_output().expect("quorate ends");
    let growth = peak_memory(pid) - memory;
    assert!(growth <= MEMORY_GROWTH_MAX, "{growth} MiB");
    let text = String::from_utf8_lossy(&load.stdout);
    let report: serde_json::Value = serde_json::from_str(&text).expect("a report in JSON");
    assert_eq!(report["answers"], 1200, "{text}");
    let p99 = report["latency_ms"]["range"]["p99"].as_f64();
    assert!(p99.expect("a latency") <= P99_MAX, "{text}");

    let text = metrics::of(monitor);
    for port in ["client", "peer"] {
        let aborted = ["limit", "timeout"].map(|reason| {
            let name = "quorate_tls_handshakes_aborted_total";
            let series = format!("{name}{{port=\"{port}\",reason=\"{reason}\"}}");
            let line = text.lines().find_map(|line| line.strip_prefix(&series));
            let count = line.and_then(|count| count.trim().parse::<usize>().ok());
            count.expect("a number")
        });
        let all = aborted.iter().sum::<usize>();
        assert_eq!(all, HALF_HANDSHAKES, "{port}: {aborted:?}");
        assert!(aborted.iter().all(|count| *count > 0), "{port}: {aborted:?}");
    }
}

/// Sends bytes, and returns the answer until the end of the connection.
fn answer(url: &str, bytes: &[u8]) -> String {
    let mut socket = TcpStream::connect(address(url)).expect("the member listens");
    socket.write_all(bytes).expect("the bytes are sent");
    let mut answer = Vec::new();
    let _ = socket.read_to_end(&mut answer);
    String::from_utf8_lossy(&answer).into_owned()
}

#[test]
fn each_port_answers_a_client_with_the_wrong_protocol() {
    let pki = Pki::new();
    let start = |flags: Option<Vec<String>>| {
        let mut cluster = Cluster::prepare(&Spec::of(Kind::Quorate, 1))?;
        if let Some(flags) = flags {
            secure(&mut cluster, false, &flags);
        }
        cluster.start_all();
        Some(cluster)
    };
    let flags = [pki.client_port(), pki.peer_port()].concat();
    let (Some(plain), Some(tls)) = (start(None), start(Some(flags))) else {
        return report_skipped_test("wrong_protocol", MISSING);
    };
    let plain = &plain.members[0];
    let tls = &tls.members[0];
    let request = b"GET /version HTTP/1.1\r\nHost: a\r\n\r\n";
    for (url, bytes, reason) in [
        (&plain.client_url, HALF_HELLO, "an HTTPS request to an HTTP server"),
        (&plain.peer_url, HALF_HELLO, "an HTTPS request to an HTTP server"),
        (&tls.client_url, request, "an HTTP request to an HTTPS server"),
        (&tls.peer_url, request, "an HTTP request to an HTTPS server"),
    ] {
        let answer = answer(url, bytes);
        assert!(answer.starts_with("HTTP/1.1 400 "), "{url}: {answer}");
        assert!(answer.contains(reason), "{url}: {answer}");
    }
    plain.etcdctl().ok(&["put", "k", "v"]);
    pki.etcdctl(tls).ok(&["put", "k", "v"]);
}

/// Only new connections need a valid certificate, between members and with clients.
#[test]
fn connections_outlive_their_certificates() {
    std::thread::scope(|scope| {
        for kind in [Kind::Etcd, Kind::Quorate] {
            scope.spawn(move || outlive(kind));
        }
    });
}

fn outlive(kind: Kind) {
    let pki = Pki::new();
    let issue = |valid_for| {
        for file in ["member", "client"] {
            pki.ca.issue(&Request { file, common_name: file, valid_for, ..Request::default() });
        }
    };
    let Some(mut cluster) = Cluster::prepare(&Spec::of(kind, 2)) else {
        return report_skipped_test("tls_expiry", MISSING);
    };
    let flags = [pki.client_port(), pki.peer_port()].concat();
    secure(&mut cluster, false, &flags);
    let plain = format!("127.0.0.1:{}", ports::free());
    let member = &mut cluster.members[0];
    let urls = format!("--listen-client-urls={},http://{plain}", member.client_url);
    member.flags.push(urls);
    cluster.start_all();
    // etcd reads its files once more after it is ready, and exits if they are being replaced.
    for member in &cluster.members {
        pki.etcdctl(member).ok(&["get", "k"]);
    }

    // From now on, connections begin with certificates that expire soon. The second member opens all
    // of its connections again.
    issue(Duration::from_secs(8));
    cluster.members[1].kill();
    cluster.members[1].start();
    let member = &cluster.members[0];
    let mut watch = Command::new(tool("etcdctl").expect("it was found before"))
        .args(["--endpoints", &member.endpoint(), "--cacert", pki.ca.cert()])
        .args(["--cert", pki.client.cert(), "--key", pki.client.key()])
        .args(["watch", "k"])
        .stdout(Stdio::piped())
        .spawn()
        .expect("etcdctl starts");
    eventually("the watch", Duration::from_secs(5), || {
        let name = "etcd_debugging_mvcc_watcher_total";
        match metric(&plain, name) {
            1.0 => Ok(()),
            watchers => Err(format!("{watchers} watchers")),
        }
    });
    let etcdctl = pki.etcdctl(member);
    eventually("the end of the certificates", Duration::from_secs(20), || {
        let output = etcdctl.run(&["--command-timeout=1s", "get", "k"]);
        if output.status.success() {
            Err("a new connection is accepted".to_owned())
        } else {
            Ok(())
        }
    });
    // Both members are needed for a write.
    let writer = Etcdctl::new(std::slice::from_ref(&plain)).expect("it was found before");
    writer.ok(&["put", "k", "v"]);
    let output = watch.stdout.take().expect("it is piped");
    let first = BufReader::new(output).lines().next();
    watch.kill().expect("it runs");
    watch.wait().expect("it was killed");
    assert_eq!(first.expect("an event").expect("a line"), "PUT", "{kind:?}");

    issue(Duration::from_secs(3600));
    assert_eq!(etcdctl.ok(&["get", "k"]), "k\nv\n", "{kind:?}");
}
