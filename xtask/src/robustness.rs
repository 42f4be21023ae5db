//! Adapts etcd's suite `robustness` in two places.
//!
//! The suite expects the gRPC health status SERVING at the moment when it ends a fault. etcd reports
//! that even while it is cut off, Quorate only after it has caught up. `--auto-withdraw=false` would
//! also pass, but then the suite would not check the histories of members that withdraw.
//!
//! The suite also panics at every request in a log that its own traffic does not contain. A member
//! reads the alarms through the log to test that it can commit. A raised alarm still fails the suite.

use std::path::{Path, PathBuf};

use crate::{Result, module_copy};

const MODULE: &str = "go.etcd.io/etcd/tests/v3";

/// The arguments of [`module_copy::ModuleCopy::replace`].
pub(crate) const CHANGES: [[&str; 4]; 2] = [
    [
        "robustness/failpoint/failpoint.go",
        "cli.Check(ctx, &healthpb.HealthCheckRequest{})",
        "untilServing(ctx, cli)",
        WAIT,
    ],
    [
        "robustness/report/wal.go",
        "case raftReq.ClusterVersionSet != nil:",
        "case raftReq.ClusterVersionSet != nil, readsAlarms(raftReq.Alarm):",
        READS_ALARMS,
    ],
];

const READS_ALARMS: &str = "
func readsAlarms(request *pb.AlarmRequest) bool {
\treturn request != nil && request.Action == pb.AlarmRequest_GET
}
";

/// The context has the time limit of the failpoint.
const WAIT: &str = "
func untilServing(ctx context.Context, cli healthpb.HealthClient) (*healthpb.HealthCheckResponse, error) {
\tfor {
\t\tresp, err := cli.Check(ctx, &healthpb.HealthCheckRequest{})
\t\tif err != nil || resp.Status == healthpb.HealthCheckResponse_SERVING {
\t\t\treturn resp, err
\t\t}
\t\ttime.Sleep(50 * time.Millisecond)
\t}
}
";

/// Returns the go.mod for `go build -modfile`. `module` is a directory with a go.mod that requires the
/// suite; `folder` receives the copies.
pub(crate) fn adapt(module: &Path, folder: &Path) -> Result<PathBuf> {
    let copy = module_copy::create(module, MODULE, folder)?;
    for [file, original, replacement, appended] in CHANGES {
        copy.replace(file, original, replacement, appended)?;
    }
    Ok(copy.modfile)
}
