//! `quorate bench`: a load generator for the etcd v3 API.
//!
//! The cases that etcd's `benchmark` tool also has use its flags and its keys, so that the figures
//! of the two tools are comparable.
//!
//! ```text
//!   main ── selects the case
//!     ├── cases     put, range, txn-mixed, lease-keepalive: build the next request
//!     │     ├── gateway the same put and range as JSON over HTTP/1.1
//!     │     ├── lock    hand-overs of a lock
//!     │     └── load    concurrent clients on one thread and few connections ──▶ Outcome
//!     ├── watch     watch-latency: time from a put to its events
//!     ├── kubernetes the traffic of API servers, at a fixed rate with random arrivals
//!     │     └── go_client   the same from etcd's Go client, also as Kubernetes 1.38 sends it
//!     └── report    Outcome as text or JSON
//! ```
//!
//! The load generator often runs on the same machine as the servers and competes with them for CPU
//! time, so it must be cheap: one thread, HTTP/2 without a layer above it, and responses that are
//! counted but not decoded.
//!
//! Latency is measured from the moment a client is ready to send a request to the last byte of its
//! response. With `--rate` it is measured from the moment the request was due, even if all clients
//! were busy then. Otherwise a server that stalls would delay requests without the delay being
//! measured (coordinated omission).
//!
//! The crate knows a server only by its endpoint. Its public modules are for `tests/bench`, which
//! runs the cases against etcd and Quorate.
#![forbid(unsafe_code)]

mod cases;
mod common;
pub mod cpu;
pub mod gateway;
pub mod kubernetes;
pub mod load;
mod lock;
pub mod methods;
mod progress;
pub mod random;
mod report;
pub mod watch;

use std::io::{self, Write as _};

use anyhow::{Result, anyhow};
use clap::{CommandFactory as _, Parser};

use cases::Case;
use load::Outcome;

/// Sends requests to an etcd endpoint and prints throughput, latency and errors.
#[derive(Debug, Parser)]
#[command(
    name = "quorate bench",
    args_override_self = true,
    arg_required_else_help = false,
    disable_help_subcommand = true,
    subcommand_value_name = "CASE",
    subcommand_help_heading = "Cases",
    after_help = "quorate bench CASE --help lists the flags of a case."
)]
struct Bench {
    #[command(subcommand)]
    case: Case,
}

/// The command line, from which shell completions and manual pages are generated.
pub fn definition() -> clap::Command {
    Bench::command()
}

/// Runs the command with the arguments after `bench`. Call it on the main thread.
///
/// # Errors
///
/// Invalid flags, unreachable endpoints.
pub fn main(arguments: &[String]) -> Result<()> {
    let case = cli::parse::<Bench>(arguments)?.case;
    let variables = connect::Variables::of_process();
    let outcome = case.run(&variables, true, &mut || Ok(()));
    let outcome = outcome.map_err(with_remedy)?;
    let text = if case.common().json {
        format!("{:#}\n", report::json(&outcome))
    } else {
        report::text(&outcome)
    };
    io::stdout().write_all(text.as_bytes())?;
    for text in outcome.errors.keys() {
        let text = text.clone();
        if let Some(remedy) = remedy(&client::Error::Status { code: 0, text }) {
            let _ = writeln!(io::stderr(), "requests were denied: {remedy}");
        }
    }
    Ok(())
}

/// Runs the case of these arguments, which begin with its name, without output. `ready` is called when
/// the case has created its keys and watchers. etcdctl's variables describe another cluster, and do not
/// apply.
pub fn run(arguments: &[String], ready: &mut dyn FnMut() -> Result<()>) -> Result<Outcome> {
    cli::parse::<Bench>(arguments)?.case.run(&connect::Variables::default(), false, ready)
}

/// The number of operations that [`run`] would send with these arguments.
pub fn total(arguments: &[String]) -> Result<u64> {
    Ok(cli::parse::<Bench>(arguments)?.case.plan(&connect::Variables::default())?.total)
}

fn with_remedy(error: anyhow::Error) -> anyhow::Error {
    match error.downcast_ref().and_then(remedy) {
        Some(remedy) => anyhow!("{error:#}; {remedy}"),
        None => error,
    }
}

/// What to do if a member denies a request.
fn remedy(error: &client::Error) -> Option<&'static str> {
    let cause = connect::Cause::of(error);
    cause.remedy().filter(|_| cause.is_denial())
}

#[cfg(test)]
mod tests {
    use super::*;
    use local::cluster::{Cluster, Options};
    use std::time::{Duration, Instant};

    fn run(endpoint: &str, command: &str) -> Outcome {
        let mut arguments: Vec<String> = command.split_whitespace().map(str::to_owned).collect();
        arguments.push(format!("--endpoints=http://{endpoint}"));
        super::run(&arguments, &mut || Ok(())).unwrap()
    }

    /// Runs every case against etcd and checks the number of responses and the error texts.
    #[test]
    fn every_case_runs_against_etcd() {
        let Some(program) = testkit::tool("etcd") else {
            return testkit::report_skipped_test(
                "bench::every_case_runs_against_etcd",
                "etcd is not built; make tools",
            );
        };
        let dir = tempfile::tempdir().unwrap();
        let base_port = testkit::ports::consecutive(2);
        let mut cluster = Cluster::prepare(&Options {
            program,
            members: 1,
            base_port,
            dir: dir.path().to_owned(),
            flags: Vec::new(),
            tls: false,
        })
        .unwrap();
        cluster.start().unwrap();
        let deadline = Instant::now() + Duration::from_secs(60);
        while !cluster.all_ready().unwrap() {
            assert!(Instant::now() < deadline, "etcd does not serve within 60 s");
            std::thread::sleep(Duration::from_millis(20));
        }
        let endpoint = cluster.endpoints().remove(0);
        let run = |command: &str| run(&endpoint, command);

        let put = "put --sequential-keys --key-space-size=50 --val-size=300 --conns=2 --clients=10 --total=200";
        let outcome = run(put);
        assert_eq!((outcome.answered(), outcome.failed()), (200, 0), "{:?}", outcome.errors);

        // As one message, and as a stream of messages.
        for stream in ["", "--stream"] {
            let all = run(&format!("range \0 \u{7f} --total=20 --clients=3 {stream}"));
            assert_eq!((all.answered(), all.failed()), (20, 0), "{:?}", all.errors);
            assert!(all.bytes > 20 * 50 * 300, "{} bytes {stream}", all.bytes);
        }

        let mixed = run(
            "txn-mixed --key-size=16 --key-space-size=9 --rw-ratio=1 --limit=3 --clients=4 --total=200",
        );
        assert_eq!((mixed.answered(), mixed.failed()), (200, 0), "{:?}", mixed.errors);
        assert!(
            mixed.kinds.iter().all(|(_, latency)| latency.len() > 50),
            "expected about as many ranges as puts"
        );

        let kept = run("lease-keepalive --clients=3 --conns=2 --total=60");
        assert_eq!((kept.answered(), kept.failed()), (60, 0), "{:?}", kept.errors);

        let json_put =
            run("put --gateway --key-space-size=50 --val-size=300 --clients=3 --total=30");
        assert_eq!(json_put.answered(), 30, "{:?}", json_put.errors);
        let json_range = run("range \0 \u{7f} --gateway --limit=10 --clients=3 --total=20");
        assert_eq!(json_range.answered(), 20, "{:?}", json_range.errors);
        let refused = run("put --gateway --val-size=2000000 --total=1");
        assert_eq!(
            refused.errors.keys().collect::<Vec<_>>(),
            ["etcdserver: request is too large (code 3)"]
        );

        let locked = run("lock --clients=5 --conns=2 --total=30");
        assert_eq!(locked.answered(), 30, "{:?}", locked.errors);

        let watched = run(
            "watch-latency --streams=3 --watchers-per-stream=2 --put-total=20 --put-rate=1000 --prevkv",
        );
        let counts: Vec<u64> = watched.kinds.iter().map(|(_, latency)| latency.len()).collect();
        assert_eq!(counts, [20, 120, 120]);

        let kubernetes = run("kubernetes --nodes=3000 --total=150 --rw-ratio=1 --compactions=2");
        let count = |kind: usize| kubernetes.kinds[kind].1.len();
        assert_eq!((count(kubernetes::WRITE), count(kubernetes::EVENT)), (150, 450));
        assert!(count(kubernetes::READ) > 100);

        match testkit::tool("kubetraffic") {
            Some(program) => {
                let load = "kubernetes --nodes=3000 --total=150 --rw-ratio=1 --compactions=2";
                let load = format!("{load} --go-client={}", program.display());
                let [old, new] =
                    ["", "--reads-from-cache"].map(|flag| run(&format!("{load} {flag}")));
                for outcome in [&old, &new] {
                    let counts = outcome.kinds.iter().map(|(_, latency)| latency.len());
                    assert!(counts.eq([150, count(kubernetes::READ), 450]));
                }
                assert!(new.bytes * 2 < old.bytes, "{} and {} bytes", new.bytes, old.bytes);
            }
            None => testkit::report_skipped_test(
                "bench::go_client",
                "kubetraffic is not built; make tools",
            ),
        }

        // A second load changes the objects that the first has just created.
        let small = "kubernetes --nodes=1000 --total=3";
        let first = format!("{small} --endpoints={endpoint}");
        let first: Vec<String> = first.split(' ').map(str::to_owned).collect();
        let mut second = || {
            std::thread::scope(|scope| scope.spawn(|| run(small)).join().unwrap());
            Ok(())
        };
        let error = super::run(&first, &mut second).unwrap_err();
        assert!(error.to_string().contains("only one load at a time"), "{error}");

        let refused = run("put --val-size=2000000 --total=3");
        assert_eq!(
            refused.errors.keys().collect::<Vec<_>>(),
            ["etcdserver: request is too large (code 3)"]
        );
        assert_eq!((refused.answered(), refused.failed()), (0, 3));

        let start = Instant::now();
        let paced = run("put --rate=200 --clients=20 --total=100");
        assert_eq!(paced.answered(), 100);
        assert!(
            start.elapsed() >= Duration::from_millis(490),
            "100 requests at 200/s took less than half a second"
        );
    }

    #[test]
    fn an_error_names_the_wrong_argument() {
        let error_text = |arguments: &[&str]| {
            let arguments: Vec<String> =
                arguments.iter().map(|&argument| argument.to_owned()).collect();
            main(&arguments).unwrap_err().to_string()
        };
        for (arguments, text) in [
            (&[][..], "requires a subcommand"),
            (&["putt"], "subcommand 'putt'"),
            (&["put", "--consistency", "s"], "'--consistency'"),
            (&["range", "k", "--consistency", "x"], "'x' for '--consistency <l|s>'"),
            (&["range"], "<KEY>"),
            (&["put", "--key-size", "2", "--key-space-size", "1000000"], "--key-size 2"),
            (&["put", "--endpoints", "127.0.0.1:1"], "cannot connect to 127.0.0.1:1"),
        ] {
            let error = error_text(arguments);
            assert!(error.contains(text), "{arguments:?}: {error}");
        }
    }
}
