//! Makes etcd's suite `robustness` wait until a member serves again.
//!
//! The suite expects the gRPC health status SERVING at the moment when it ends a fault. etcd reports
//! that even while it is cut off, Quorate only after it has caught up. `--auto-withdraw=false` would
//! also pass, but then the suite would not check the histories of members that withdraw.

use std::path::{Path, PathBuf};

use crate::{Result, module_copy};

const MODULE: &str = "go.etcd.io/etcd/tests/v3";
const FILE: &str = "robustness/failpoint/failpoint.go";
const ORIGINAL: &str = "cli.Check(ctx, &healthpb.HealthCheckRequest{})";
const REPLACEMENT: &str = "untilServing(ctx, cli)";

/// The Go code that is appended to [`FILE`]. The context has the time limit of the failpoint.
pub(crate) const WAIT: &str = "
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
pub(crate) fn wait_for_health(module: &Path, folder: &Path) -> Result<PathBuf> {
    let copy = module_copy::create(module, MODULE, folder)?;
    copy.replace(FILE, ORIGINAL, REPLACEMENT, WAIT)?;
    Ok(copy.modfile)
}
