//! `kubectl quorate console`: runs `quorate console` in a member's Pod, which has the certificates and
//! resolves the members' names, and forwards a local port to it.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::process::{Child, Stdio};
use std::sync::mpsc;

use anyhow::{Context as _, Result, bail};
use clap::Args;

use crate::flags::{KubectlFlags, Login};
use crate::kubectl::Kubectl;
use crate::{print, query};

/// The first line of the console is its address.
const ADDRESS_BYTES_MAX: u64 = 200;

#[derive(Debug, Args)]
pub(crate) struct Flags {
    pub name: String,
    /// The Pod in which the console runs, and with which it ends [default: the leader's]
    #[arg(long, value_name = "POD")]
    pod: Option<String>,
    #[command(flatten)]
    login: Login,
    #[command(flatten)]
    kubectl: KubectlFlags,
}

/// Ends kubectl, and with its input the console.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        // It may have exited already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// `kubectl quorate console NAME`
pub(crate) fn command(flags: &Flags) -> Result<()> {
    let login = flags.login.with_password()?;
    let kubectl = Kubectl::with(flags.kubectl.given());
    let cluster = kubectl.cluster(&flags.name)?;
    let members = cluster.own(&kubectl.members(false)?);
    let first = query::healthiest_first(&cluster, &members).into_iter().next();
    let pod =
        flags.pod.clone().or(first).with_context(|| {
            format!("{} has no members; see `kubectl quorate status`", flags.name)
        })?;
    let connect = query::connect_flags(&cluster, &members);
    let mut words = vec!["exec", "-i", &pod, "-c", manifests::CONTAINER, "--"];
    words.extend(["quorate", "console", "--until-end-of-input"]);
    // Arguments would appear in the audit log of Kubernetes.
    words.extend(login.as_ref().map(|_| "--user-from-input"));
    words.extend(connect.iter().map(String::as_str));
    let mut exec = kubectl.command(&words);
    let exec = exec.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
    let mut running = Running(exec.context("cannot run kubectl, which must be on PATH")?);
    if let Some((login, input)) = login.zip(running.0.stdin.as_mut()) {
        // If kubectl has exited, the address is missing below.
        let _ = writeln!(input, "{login}");
    }
    let output = running.0.stdout.take().context("kubectl has no output")?;
    let (sender, lines) = mpsc::channel();
    // The channel closes when kubectl exits.
    std::thread::spawn(move || {
        let lines = BufReader::new(output.take(ADDRESS_BYTES_MAX)).lines();
        lines.map_while(Result::ok).try_for_each(|line| sender.send(line))
    });
    let line = lines.recv_timeout(query::EXEC_TIMEOUT).unwrap_or_default();
    let (port, token) = parse(&line).with_context(|| {
        format!("`quorate console` in {pod} has printed {line:?}, expected its address; check that the member's version has the command, or set --pod")
    })?;
    let forward = kubectl.forward(&pod, port.into())?;
    print(&format!("http://{}/#{token}\n", forward.endpoint))?;
    eprintln!("The console runs in {pod} until Ctrl-C.");
    while lines.recv().is_ok() {}
    bail!("the console in {pod} has ended; run the command again")
}

/// The port and the token of an address.
fn parse(line: &str) -> Option<(u16, &str)> {
    let (port, token) = line.strip_prefix("http://127.0.0.1:")?.split_once("/#")?;
    let is_token = token.bytes().all(|byte| byte.is_ascii_hexdigit());
    Some((port.parse().ok().filter(|_| is_token)?, token))
}
