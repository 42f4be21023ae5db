//! Comparisons with gofail and with etcd's lists of failpoints.

use std::collections::BTreeSet;
use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use crate::http::{respond, serve};
use crate::points::{self, NAMES, index_of};
use crate::terms::Value;

/// The failpoints in `testdata/gofail.txt`. Other tests use others, because tests run concurrently.
const RECORDED: [&str; 3] = ["afterCommit", "beforeCommit", "raftBeforeSave"];

#[test]
fn responses_and_actions_are_those_of_gofail() {
    let recorded = include_str!("../testdata/gofail.txt");
    let mut lines = recorded.lines().filter(|line| !line.starts_with('#'));
    while let Some(request) = lines.next() {
        let expected = lines.next().expect("each request has a response");
        let mut words = request.splitn(3, ' ');
        let mut word = || words.next().unwrap_or_default();
        let method = word();
        let target = word();
        let body = word();
        let got = match method {
            "HIT" => returned(target),
            _ => {
                let response = respond(method, target, body);
                let text = match target {
                    "/" if method == "GET" => only_recorded(&response.text),
                    _ => response.text,
                };
                let allow = response.allow.unwrap_or_default();
                format!("-> {} {allow} {text:?}", response.status)
            }
        };
        assert_eq!(got, expected, "{request}");
    }
}

/// The return value of a failpoint, in Go's notation.
fn returned(name: &str) -> String {
    match points::evaluate(index_of(name)) {
        None => "-> nothing".to_owned(),
        Some(value) => {
            let kind = match value {
                Value::Nothing => "struct {}",
                Value::Text(_) => "string",
                Value::Number(_) => "int",
                Value::Boolean(_) => "bool",
            };
            format!("-> {kind} {value}")
        }
    }
}

fn only_recorded(text: &str) -> String {
    let is_recorded =
        |line: &&str| RECORDED.iter().any(|name| line.starts_with(&format!("{name}=")));
    let lines = text.lines().filter(is_recorded);
    lines.map(|line| format!("{line}\n")).collect()
}

#[test]
fn every_failpoint_of_etcds_tests_exists() {
    assert!(NAMES.is_sorted(), "`find` uses a binary search");
    let wanted: BTreeSet<&str> =
        [include_str!("../testdata/robustness.txt"), include_str!("../testdata/e2e.txt")]
            .into_iter()
            .flat_map(str::lines)
            .filter(|line| !line.starts_with('#'))
            .collect();
    assert_eq!(wanted, NAMES.into_iter().collect());
}

/// A name that is only in the list would be available in etcd's tests and never fire.
#[test]
fn every_failpoint_is_at_one_place_in_the_code_and_in_the_documentation() {
    let crates = Path::new(env!("CARGO_MANIFEST_DIR")).parent();
    let crates = crates.expect("the folder of all crates");
    let mut found = Vec::new();
    for file in walkdir::WalkDir::new(crates).into_iter().flatten() {
        let path = file.path();
        if path.extension().is_none_or(|extension| extension != "rs")
            || path.components().any(|part| part.as_os_str() == "failpoint")
        {
            continue;
        }
        let text = std::fs::read_to_string(path).expect("a source file");
        for invocation in text.split("failpoint!(").skip(1) {
            let name = invocation.split('"').nth(1).expect("a failpoint has a name");
            // This form runs no action.
            if !invocation.starts_with(&format!("\"{name}\", is set")) {
                found.push(name.to_owned());
            }
        }
    }
    found.sort_unstable();
    assert_eq!(found, NAMES);
    let documented = include_str!("../README.md");
    for name in NAMES {
        assert!(documented.contains(&format!("| `{name}` |")), "{name}");
    }
}

#[test]
fn failpoints_are_set_over_http() {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = listener.local_addr().expect("a bound listener");
    std::thread::spawn(move || serve(&listener));
    // It must neither delay the others nor hold the lock of responses.
    let mut unfinished = TcpStream::connect(address).expect("the port listens");
    write!(unfinished, "PUT /defragdbFail HTTP/1.1\r\nContent-Length: 5\r\n\r\n").expect("a head");
    let request = |head: &str, body: &str| {
        let mut stream = TcpStream::connect(address).expect("the port listens");
        let length = body.len();
        write!(stream, "{head} HTTP/1.1\r\nHost: a\r\ncontent-length: {length}\r\n\r\n{body}")
            .expect("a request");
        let mut response = String::new();
        stream.read_to_string(&mut response).expect("a response");
        response
    };
    let set = request("PUT /defragdbFail", "return(\"no space\")");
    assert!(set.starts_with("HTTP/1.1 204 No Content\r\n"), "{set}");
    let get = request("GET /defragdbFail", "");
    assert!(get.ends_with("\r\n\r\nreturn(\"no space\")\n"), "{get}");
    let fail = || -> Result<(), String> {
        crate::failpoint!("defragdbFail", text => return Err(text));
        Ok(())
    };
    assert_eq!(fail(), Err("no space".to_owned()));
    let is_set = || {
        crate::failpoint!("defragdbFail", is set => return true);
        false
    };
    assert!(is_set());
    let cleared = request("DELETE /defragdbFail", "");
    assert!(cleared.starts_with("HTTP/1.1 204"), "{cleared}");
    assert_eq!(fail(), Ok(()));
    assert!(!is_set());
    write!(unfinished, "print").expect("a body");
    let mut late = String::new();
    unfinished.read_to_string(&mut late).expect("a response");
    assert!(late.starts_with("HTTP/1.1 204"), "{late}");
}

#[test]
fn a_sleep_blocks_the_thread_or_only_the_task() {
    const SLEEP: Duration = Duration::from_millis(50);
    points::set("defragBeforeCopy", "sleep(\"50ms\")").expect("a valid term");
    let start = Instant::now();
    crate::failpoint!("defragBeforeCopy", if false);
    assert!(start.elapsed() < SLEEP);
    crate::failpoint!("defragBeforeCopy", if true);
    assert!(start.elapsed() >= SLEEP);

    struct Unpark(std::thread::Thread);
    impl std::task::Wake for Unpark {
        fn wake(self: std::sync::Arc<Self>) {
            self.0.unpark();
        }
    }
    let waker = std::sync::Arc::new(Unpark(std::thread::current())).into();
    let mut context = std::task::Context::from_waker(&waker);
    let start = Instant::now();
    let mut task = std::pin::pin!(async { crate::failpoint!("defragBeforeCopy", await) });
    assert!(task.as_mut().poll(&mut context).is_pending());
    while task.as_mut().poll(&mut context).is_pending() {
        std::thread::park();
    }
    assert!(start.elapsed() >= SLEEP);
    assert_eq!(points::status("defragBeforeCopy").map(|(_, count)| count), Ok(2));
}

/// The test runs its own program again, with a variable that makes this function crash.
#[test]
fn a_panic_ends_the_process_at_once() {
    const CRASH: &str = "FAILPOINT_TEST_CRASH";
    if std::env::var_os(CRASH).is_some() {
        points::set("raftAfterSave", "panic").expect("a valid term");
        let _on_another_thread = std::thread::spawn(|| crate::failpoint!("raftAfterSave")).join();
        return;
    }
    let program = std::env::current_exe().expect("the path of the test program");
    let output = Command::new(program)
        .args(["--exact", "tests::a_panic_ends_the_process_at_once", "--nocapture"])
        .env(CRASH, "1")
        .output()
        .expect("the test program starts");
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(2), "{stderr}");
    assert!(stderr.contains("panic: failpoint panic: raftAfterSave"), "{stderr}");
}
