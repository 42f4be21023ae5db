//! Runs one function of a suite, in a directory and in namespaces of its own.
//!
//! The directory is `$ROOT`. It has the files of the suite's [`Layout`], and these:
//!
//! ```text
//! bin                      first on PATH
//! bin/etcd                 etcd.sh, which starts `member`, or `upstream` for a proxy
//! bin/etcdctl, etcdutl     etcd's own
//! tmp                      TMPDIR
//! ```

use std::fs::{self, File};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};

use tempfile::TempDir;

/// Loopback is the only network. One function asks the routing table for an address of the host
/// that is not a loopback address, so there is one, from a range for documentation.
const NETWORK: &str = "ip link set lo up && ip address add 192.0.2.1/32 dev lo \
    && ip route add local default dev lo src 192.0.2.1";

/// What the functions of a suite expect to find.
pub(crate) struct Layout {
    /// The current directory, relative to `$ROOT`.
    pub directory: String,
    /// Links, relative to `$ROOT`, and their targets. Their directories are created.
    pub links: Vec<(String, PathBuf)>,
    /// Commands of `sh -e` that run in the namespaces before the function. They can export
    /// variables, and start a member in the background.
    pub setup: &'static str,
    /// Time limit of a function, after which Go prints all goroutines and exits.
    pub timeout: &'static str,
}

/// A suite with everything that its functions need.
pub(crate) struct Sandbox {
    program: PathBuf,
    layout: Layout,
}

impl Layout {
    /// The layout of etcd's repository, for its suites `common` and `e2e`.
    pub(crate) fn of_etcd() -> Result<Layout, String> {
        let module = conformance::module().ok_or("go does not find the module of the suites")?;
        let package = Path::new(env!("CARGO_MANIFEST_DIR"));
        if !works(Command::new("curl").arg("--version")) {
            return Err("curl is not installed".into());
        }
        let links = vec![
            // etcd 3.6, for upgrades and for clusters of mixed versions.
            ("bin/etcd-last-release".into(), tool("etcd-last-release")?),
            // The file itself is not in the module of the suites.
            ("etcd.conf.yml.sample".into(), package.join("../../node/testdata/etcd-sample.yml")),
            // Keys and certificates.
            ("tests/fixtures".into(), module.join("fixtures")),
        ];
        // The longest functions take about three minutes, most of which they sleep.
        Ok(Layout { directory: "tests/suite".into(), links, setup: "", timeout: "6m" })
    }
}

impl Sandbox {
    /// `program` and `member` are names of tools; without `member`, the members are Quorate. Fails with
    /// the reason why the suite cannot run on this machine.
    pub(crate) fn new(
        program: &str,
        layout: fn() -> Result<Layout, String>,
        member: Option<&str>,
    ) -> Result<Sandbox, String> {
        let program = tool(program)?;
        let member = member.map_or_else(|| Ok(absolute(testkit::quorate())), tool)?;
        let mut layout = layout()?;
        let programs = [
            ("etcd", Path::new(env!("CARGO_MANIFEST_DIR")).join("etcd.sh")),
            ("member", member),
            ("upstream", tool("etcd")?),
            ("etcdctl", tool("etcdctl")?),
            ("etcdutl", tool("etcdutl")?),
        ];
        layout.links.extend(programs.map(|(name, target)| (format!("bin/{name}"), target)));
        if !works(isolated("").arg("true")) {
            return Err("`unshare` and `ip` cannot create namespaces here; run as root".into());
        }
        Ok(Sandbox { program, layout })
    }

    /// The functions of the suite whose names match a regular expression.
    pub(crate) fn functions(&self, pattern: &str) -> Vec<String> {
        // In the namespaces too: Kubernetes' `TestMain` first connects to port 2379.
        let (mut command, _root) = self.command();
        let listed = command.args(["-test.list", pattern]).output().expect("unshare starts");
        let errors = String::from_utf8_lossy(&listed.stderr);
        assert!(listed.status.success(), "{} lists no functions: {errors}", self.program.display());
        let listed = String::from_utf8_lossy(&listed.stdout);
        let names = listed.lines().filter(|line| line.starts_with("Test"));
        names.map(str::to_owned).collect()
    }

    /// Runs a function or a subtest (`TestA/b`), and writes its output to `log`.
    pub(crate) fn run(&self, test: &str, log: &Path) -> ExitStatus {
        let (mut command, _root) = self.command();
        let log = File::create(log).expect("the target directory is writable");
        command
            .args(["-test.v", "-test.timeout", self.layout.timeout])
            .args(["-test.run", &pattern(test)])
            .stdout(log.try_clone().expect("the descriptor can be duplicated"))
            .stderr(log)
            .status()
            .expect("unshare starts")
    }

    /// The command that starts the suite's program, and its new `$ROOT`.
    fn command(&self) -> (Command, TempDir) {
        let root = tempfile::tempdir().expect("a temporary directory can be created");
        let path = |name: &str| root.path().join(name);
        let create = |folder: &Path| {
            fs::create_dir_all(folder).expect("the temporary directory is writable");
        };
        create(&path("tmp"));
        create(&path(&self.layout.directory));
        for (link, target) in &self.layout.links {
            let link = path(link);
            create(link.parent().expect("a link is below the root"));
            symlink(target, link).expect("the temporary directory is writable");
        }
        let mut command = isolated(self.layout.setup);
        command
            .arg(&self.program)
            .current_dir(path(&self.layout.directory))
            .env("ROOT", root.path())
            .env("TMPDIR", path("tmp"))
            .stdin(Stdio::null());
        (command, root)
    }
}

/// The absolute path of a tool, or the reason to skip a suite that needs it.
pub(crate) fn tool(name: &str) -> Result<PathBuf, String> {
    let missing = || format!("{name} is not built; run `make tools`, or the suite of `make more`");
    testkit::tool(name).map(absolute).ok_or_else(missing)
}

fn absolute(program: PathBuf) -> PathBuf {
    fs::canonicalize(program).expect("the program was found")
}

fn works(command: &mut Command) -> bool {
    command.output().is_ok_and(|end| end.status.success())
}

/// A command that runs `setup` and its further arguments with a network of their own. Their program is
/// the first process of a PID namespace, so the kernel kills the members that it leaves behind.
fn isolated(setup: &str) -> Command {
    let script =
        format!("{NETWORK} || exit\nPATH=${{ROOT:+$ROOT/bin:}}$PATH\n{setup}\nexec \"$@\"");
    let mut command = Command::new("unshare");
    command.args(["--map-root-user", "--net", "--pid", "--kill-child"]);
    command.args(["sh", "-ec", &script, "sh"]);
    command
}

/// Go's pattern for exactly this test. It matches each part of a name separately.
fn pattern(test: &str) -> String {
    let parts: Vec<String> = test.split('/').map(|part| format!(r"^\Q{part}\E$")).collect();
    parts.join("/")
}
