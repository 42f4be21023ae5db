//! `etcd.service`: the settings with which systemd runs the member, and its start.

use std::io::{ErrorKind, Read as _};
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};

use anyhow::{Context as _, Result, bail, ensure};
use server::config::Storage;

use crate::environment::{self, Variables};

const NAME: &str = "etcd.service";

const PROPERTIES: &str =
    "--property=LoadState,NeedDaemonReload,User,Group,Environment,EnvironmentFiles,ExecStart";

#[derive(Debug)]
pub(crate) struct Unit {
    pub(crate) variables: Variables,
    /// The command line of the member, without the program.
    pub(crate) flags: Vec<String>,
    /// `USER:GROUP` for `chown`; `None` if the member runs as root.
    owner: Option<String>,
}

/// `systemctl`, while it waits until the member is ready. The member does not end with it.
pub(crate) struct Starting(Child);

impl Unit {
    /// Asks systemd, so that the result has the drop-ins, and the settings file of either package.
    pub(crate) fn read() -> Result<Unit> {
        let shown = output(Command::new("systemctl").args(["show", PROPERTIES, NAME]));
        let unit = shown.and_then(|shown| Unit::parse(&shown));
        unit.with_context(|| {
            format!(
                "cannot take the member's settings from {NAME} (`quorate repair` and `quorate-backup restore` take them as flags)"
            )
        })
    }

    fn parse(shown: &str) -> Result<Unit> {
        let all = |name: &'static str| {
            shown.lines().filter_map(move |line| line.strip_prefix(name)?.strip_prefix('='))
        };
        let first = |name| all(name).next().unwrap_or_default();
        let state = first("LoadState");
        ensure!(state == "loaded", "the unit is {state}; install the package, or unmask the unit");
        ensure!(
            first("NeedDaemonReload") != "yes",
            "the unit has changed on disk; run `systemctl daemon-reload`"
        );
        let words = shlex::split(first("Environment")).context("cannot read its Environment=")?;
        let pairs = words.iter().filter_map(|word| word.split_once('='));
        let mut variables: Variables =
            pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
        for file in all("EnvironmentFiles") {
            let Some((path, rest)) = file.rsplit_once(" (ignore_errors=") else { continue };
            match std::fs::read_to_string(path) {
                Err(error) if error.kind() == ErrorKind::NotFound && rest == "yes)" => {}
                text => {
                    let text = text.with_context(|| format!("cannot read {path}"))?;
                    variables.extend(environment::parse(&text).context(path.to_owned())?);
                }
            }
        }
        let user = first("User");
        Ok(Unit {
            flags: flags(first("ExecStart"), &variables)?,
            variables,
            owner: (!user.is_empty()).then(|| format!("{user}:{}", first("Group"))),
        })
    }

    /// Gives the unit's user those of the member's files and directories that belong to root. `chown`
    /// follows no link, which that user could have placed.
    pub(crate) fn take_files(&self, storage: &Storage) -> Result<()> {
        let Some(owner) = &self.owner else {
            return Ok(());
        };
        // The data directory may also hold files of others.
        for (dir, scope) in [
            (storage.data_dir.clone(), "--no-dereference"),
            (storage.member_dir(), "--recursive"),
            (storage.wal_dir(), "--recursive"),
        ] {
            if dir.exists() {
                output(Command::new("chown").args([scope, "--from=0", "--", owner]).arg(dir))?;
            }
        }
        Ok(())
    }

    /// Enables and starts the unit.
    pub(crate) fn start(&self) -> Result<Starting> {
        let mut command = Command::new("systemctl");
        command.args(["enable", "--now", "--quiet", NAME]);
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped());
        local::die_with_parent(&mut command);
        Ok(Starting(command.spawn().context("cannot run systemctl")?))
    }
}

impl Starting {
    /// Fails if the member has ended before it was ready.
    pub(crate) fn is_ready(&mut self) -> Result<bool> {
        match self.0.try_wait().context("cannot wait for systemctl")? {
            Some(status) => self.check(status).map(|()| true),
            None => Ok(false),
        }
    }

    /// Returns when the member is ready.
    pub(crate) fn wait(mut self) -> Result<()> {
        let status = self.0.wait().context("cannot wait for systemctl")?;
        self.check(status)
    }

    fn check(&mut self, status: ExitStatus) -> Result<()> {
        if status.success() {
            return Ok(());
        }
        let mut errors = String::new();
        if let Some(mut pipe) = self.0.stderr.take() {
            let _ = pipe.read_to_string(&mut errors);
        }
        let reason = errors.lines().next().unwrap_or("no message");
        bail!("{NAME} has not started ({reason}); `journalctl --unit etcd` shows the cause")
    }
}

/// The flags in `{ path=/usr/bin/etcd ; argv[]=/usr/bin/etcd $DAEMON_ARGS ; … }`. A command line that
/// could mean other flags is rejected, because the member would then start on another directory.
fn flags(exec_start: &str, variables: &Variables) -> Result<Vec<String>> {
    let line = exec_start.split(" ; ").find_map(|part| part.strip_prefix("argv[]="));
    let line = line.unwrap_or_default();
    let mut words = line.split(' ');
    let program = Path::new(words.next().unwrap_or_default());
    let unsupported =
        || format!("it runs `{line}`; expected etcd or quorate, with flags and words like $NAME");
    ensure!(program.ends_with("etcd") || program.ends_with("quorate"), unsupported());
    let mut flags = Vec::new();
    for word in words {
        match word.strip_prefix('$') {
            Some(name) if environment::is_name(name) => {
                let value = variables.get(name).map_or("", String::as_str);
                flags.extend(shlex::split(value).with_context(|| format!("cannot split ${name}"))?);
            }
            _ if word.contains('$') => bail!(unsupported()),
            _ => flags.push(word.to_owned()),
        }
    }
    Ok(flags)
}

fn output(command: &mut Command) -> Result<String> {
    let program = command.get_program().display().to_string();
    let output = command.output().with_context(|| format!("cannot run {program}"))?;
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{program} has failed: {}", errors.trim());
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// As systemd 252 prints the unit of the `.deb`.
    fn shown(file: &Path, command: &str) -> String {
        format!(
            "ExecStart={{ path=/usr/bin/etcd ; argv[]={command} ; ignore_errors=no ; pid=0 }}\n\
             Environment=DAEMON_ARGS= ETCD_NAME=host \"ETCD_DATA_DIR=/var/lib/a b\"\n\
             EnvironmentFiles={} (ignore_errors=yes)\n\
             User=etcd\nGroup=\nLoadState=loaded\nNeedDaemonReload=no\n",
            file.display()
        )
    }

    #[test]
    fn the_file_overrides_the_unit_and_gives_the_flags() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("etcd");
        let shown = shown(&file, "/usr/bin/etcd --log-level=warn $DAEMON_ARGS");
        assert_eq!(Unit::parse(&shown).unwrap().variables["ETCD_NAME"], "host");
        std::fs::write(&file, "ETCD_NAME=m1\nDAEMON_ARGS=--wal-dir '/a b'\n").unwrap();
        let unit = Unit::parse(&shown).unwrap();
        assert_eq!(unit.variables["ETCD_NAME"], "m1");
        assert_eq!(unit.variables["ETCD_DATA_DIR"], "/var/lib/a b");
        assert_eq!(unit.flags, ["--log-level=warn", "--wal-dir", "/a b"]);
        assert_eq!(unit.owner.as_deref(), Some("etcd:"));
    }

    #[test]
    fn a_unit_whose_settings_are_uncertain_is_rejected() {
        let dir = tempfile::tempdir().unwrap();
        let shown = shown(&dir.path().join("missing"), "/usr/bin/etcd $DAEMON_ARGS");
        for (usual, other, reason) in [
            ("argv[]=/usr/bin/etcd", "argv[]=/bin/sh -c etcd", "expected etcd or quorate"),
            ("$DAEMON_ARGS", "--data-dir=${DIR}", "words like $NAME"),
            ("=loaded", "=masked", "is masked"),
            ("Reload=no", "Reload=yes", "daemon-reload"),
            ("ignore_errors=yes", "ignore_errors=no", "cannot read"),
        ] {
            let error = Unit::parse(&shown.replace(usual, other)).unwrap_err().to_string();
            assert!(error.contains(reason), "{other}: {error}");
        }
    }
}
