//! Runs one function of a suite, in a directory and in namespaces of its own.
//!
//! The directory has the layout of etcd's repository, in which the suites look for their files:
//!
//! ```text
//! bin/etcd                 etcd.sh, which starts `member`, or `upstream` for a proxy
//! bin/etcd-last-release    etcd 3.6, for upgrades and for clusters of mixed versions
//! bin/etcdctl, etcdutl     etcd's own
//! etcd.conf.yml.sample     its settings; the file itself is not in the module of the suites
//! tests/fixtures           keys and certificates
//! tests/suite              the current directory
//! ```

use std::fs::{self, File};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};

use testkit::tool;

/// Time limit of a function, after which Go prints all goroutines and exits. The longest functions
/// take about three minutes, most of which they sleep.
const TIMEOUT: &str = "6m";

/// Loopback is the only network. One function asks the routing table for an address of the host
/// that is not a loopback address, so there is one, from a range for documentation.
const NETWORK: &str = "ip link set lo up && ip address add 192.0.2.1/32 dev lo \
    && ip route add local default dev lo src 192.0.2.1 && exec \"$@\"";

/// A suite with everything that its functions need.
pub(crate) struct Sandbox {
    suite: PathBuf,
    /// The links in the directory of a function, and their targets.
    links: Vec<(&'static str, PathBuf)>,
}

impl Sandbox {
    /// `suite` and `member` are names of tools; without `member`, the members are Quorate. Fails with
    /// the reason why the suite cannot run on this machine.
    pub(crate) fn new(suite: &str, member: Option<&str>) -> Result<Sandbox, String> {
        let absolute = |path: PathBuf| fs::canonicalize(path).expect("the program was found");
        let tool = |name: &str| {
            let path = tool(name).ok_or(format!("{name} is not built; run `make tools`"));
            path.map(absolute)
        };
        let suite = tool(suite)?;
        let member = member.map_or_else(|| Ok(absolute(testkit::quorate())), tool)?;
        let module = conformance::module().ok_or("go does not find the module of the suites")?;
        let package = Path::new(env!("CARGO_MANIFEST_DIR"));
        let sample = package.join("../../node/testdata/etcd-sample.yml");
        let links = vec![
            ("bin/etcd", package.join("etcd.sh")),
            ("bin/member", member),
            ("bin/upstream", tool("etcd")?),
            ("bin/etcd-last-release", tool("etcd-last-release")?),
            ("bin/etcdctl", tool("etcdctl")?),
            ("bin/etcdutl", tool("etcdutl")?),
            ("etcd.conf.yml.sample", sample),
            ("tests/fixtures", module.join("fixtures")),
        ];
        let works = |command: &mut Command| command.output().is_ok_and(|end| end.status.success());
        if !works(isolated().arg("true")) {
            return Err("`unshare` and `ip` cannot create namespaces here; run as root".into());
        }
        if !works(Command::new("curl").arg("--version")) {
            return Err("curl is not installed".into());
        }
        Ok(Sandbox { suite, links })
    }

    /// The functions of the suite whose names match a regular expression.
    pub(crate) fn functions(&self, pattern: &str) -> Vec<String> {
        let listed = Command::new(&self.suite)
            .args(["-test.list", pattern])
            .output()
            .expect("the suite starts");
        let listed = String::from_utf8_lossy(&listed.stdout);
        let names = listed.lines().filter(|line| line.starts_with("Test"));
        names.map(str::to_owned).collect()
    }

    /// Runs a function or a subtest (`TestA/b`), and writes its output to `log`.
    pub(crate) fn run(&self, test: &str, log: &Path) -> ExitStatus {
        let root = tempfile::tempdir().expect("a temporary directory can be created");
        let path = |name: &str| root.path().join(name);
        for folder in ["bin", "tests/suite", "tmp"] {
            fs::create_dir_all(path(folder)).expect("the temporary directory is writable");
        }
        for (link, target) in &self.links {
            symlink(target, path(link)).expect("the temporary directory is writable");
        }
        let log = File::create(log).expect("the target directory is writable");
        isolated()
            .arg(&self.suite)
            .args(["-test.v", "-test.timeout", TIMEOUT])
            .args(["-test.run", &pattern(test)])
            .current_dir(path("tests/suite"))
            .env("TMPDIR", path("tmp"))
            .stdin(Stdio::null())
            .stdout(log.try_clone().expect("the descriptor can be duplicated"))
            .stderr(log)
            .status()
            .expect("unshare starts")
    }
}

/// A command that runs its further arguments with a network of their own. Their program is the first
/// process of a PID namespace, so the kernel kills the members that it leaves behind.
fn isolated() -> Command {
    let mut command = Command::new("unshare");
    command.args(["--map-root-user", "--net", "--pid", "--kill-child"]);
    command.args(["sh", "-c", NETWORK, "sh"]);
    command
}

/// Go's pattern for exactly this test. It matches each part of a name separately.
fn pattern(test: &str) -> String {
    let parts: Vec<String> = test.split('/').map(|part| format!(r"^\Q{part}\E$")).collect();
    parts.join("/")
}
