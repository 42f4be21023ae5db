//! CPU time of a put, compared with etcd on the same machine at the same time.

/// CPU time per put of three Quorate members divided by that of three etcd 3.7.3 members, with 1000
/// clients, in the test profile: the median of `bench-etcd compare --quick --only put` on two
/// cores. Lower it when a change makes puts cheaper.
const COMMITTED_RATIO: f64 = 0.70;

/// Other load on the machine changes the ratio by a fifth. A real regression changes it by more
/// than this factor.
const MARGIN: f64 = 1.5;

/// Other load can spoil one measurement, but not three.
const TRIES: usize = 3;

#[test]
fn the_cpu_time_per_put_relative_to_etcd_has_not_grown() {
    let Some(etcd) = testkit::tool("etcd") else {
        return testkit::report_skipped_test("cost", "etcd was not built; `make tools` builds it");
    };
    let mut seen = Vec::new();
    for _ in 0..TRIES {
        let ratio = measure(&etcd);
        if ratio <= COMMITTED_RATIO * MARGIN {
            return;
        }
        seen.push(ratio);
    }
    panic!(
        "CPU time per put relative to etcd was {seen:.2?}, expected at most {MARGIN} times {COMMITTED_RATIO}; \
         profile it with `make bench ARGS=\"--only put\"`"
    );
}

fn measure(etcd: &std::path::Path) -> f64 {
    let dir = tempfile::tempdir().expect("a temporary directory can be created");
    let output = testkit::bench_etcd("compare")
        .args(["--quick", "--only=put", "--json"])
        .arg(format!("--etcd={}", etcd.display()))
        .arg(format!("--dir={}", dir.path().display()))
        // Three members, two ports each.
        .arg(format!("--base-port={}", testkit::ports::consecutive(6)))
        .output()
        .expect("the benchmark starts");
    let text = String::from_utf8_lossy(&output.stdout);
    let stderr = String::from_utf8_lossy(&output.stderr);
    let result: serde_json::Value = serde_json::from_str(&text)
        .unwrap_or_else(|error| panic!("no JSON: {error}\n{text}\n{stderr}"));
    let lines = result["lines"].as_array().expect("lines");
    let cpu = lines.iter().find(|line| line["figure"] == "CPU µs/op");
    let ratio = cpu.and_then(|line| line["ratio"].as_f64());
    ratio.unwrap_or_else(|| panic!("the result has no CPU ratio\n{text}\n{stderr}"))
}
