//! `make bench` measures both programs. Its figures are not judged here: the cost of an unoptimised
//! member relative to etcd depends on the processor.

#[test]
fn the_comparison_measures_the_cpu_time_of_both_programs() {
    let Some(etcd) = testkit::tool("etcd") else {
        return testkit::report_skipped_test("cost", "etcd was not built; `make tools` builds it");
    };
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
    assert!(ratio.is_some_and(f64::is_normal), "the result has no CPU ratio\n{text}\n{stderr}");
}
