//! `etcd.service`: the settings with which systemd runs the member, and its start.

use std::io::{ErrorKind, Read as _};
use std::path::{Path, PathBuf};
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
        // Older versions of systemd print this word in the place of an assignment with a space.
        ensure!(
            !words.iter().any(|word| word == "[unprintable]"),
            "systemctl does not show a value of Environment=; move those with spaces to the settings file"
        );
        let pairs = words.iter().filter_map(|word| word.split_once('='));
        let mut variables: Variables =
            pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
        for file in all("EnvironmentFiles") {
            let Some((path, rest)) = file.rsplit_once(" (ignore_errors=") else { continue };
            ensure!(
                !path.contains(['*', '?', '[']),
                "EnvironmentFile={path} has a wildcard; give each file a line of its own"
            );
            match std::fs::read(path) {
                Err(error) if error.kind() == ErrorKind::NotFound && rest == "yes)" => {}
                bytes => {
                    let bytes = bytes.with_context(|| format!("cannot read {path}"))?;
                    // systemd accepts another encoding only in comments.
                    let text = String::from_utf8_lossy(&bytes);
                    environment::check_comments(&text).context(path.to_owned())?;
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

    /// Creates the data directory and that of the log for the unit's user, who may not be able to
    /// write to their parents.
    pub(crate) fn create_dirs(&self, storage: &Storage) -> Result<()> {
        let Some(owner) = &self.owner else {
            return Ok(());
        };
        let log = storage.wal_dir.iter().filter(|dir| !dir.starts_with(&storage.data_dir));
        for dir in std::iter::once(&storage.data_dir).chain(log).filter(|dir| !dir.exists()) {
            platform::create_durable_dir(&platform::RealDisk, dir)
                .with_context(|| format!("cannot create {}", dir.display()))?;
            output(Command::new("chown").args(["--no-dereference", "--", owner]).arg(dir))?;
        }
        Ok(())
    }

    /// Gives the unit's user those of the member's files and directories that belong to root. `chown`
    /// follows no link, which that user could have placed.
    pub(crate) fn take_files(&self, storage: &Storage) -> Result<()> {
        let Some(owner) = &self.owner else {
            return Ok(());
        };
        // The data directory and that of the log may also hold files of others.
        let dirs = [
            (storage.data_dir.clone(), "--no-dereference"),
            (storage.member_dir(), "--recursive"),
            (storage.wal_dir(), "--no-dereference"),
        ];
        let files = segments(&storage.wal_dir()).map(|path| (path, "--no-dereference"));
        for (path, scope) in dirs.into_iter().chain(files) {
            if path.exists() {
                output(Command::new("chown").args([scope, "--from=0", "--", owner]).arg(path))?;
            }
        }
        Ok(())
    }

    /// A member that has started with earlier settings may have other ports, and a start of the unit
    /// would then do nothing.
    pub(crate) fn check_stopped(&self) -> Result<()> {
        let shown = output(Command::new("systemctl").args(["show", "--property=MainPID", NAME]))?;
        let process = shown.lines().find_map(|line| line.strip_prefix("MainPID="));
        ensure!(
            process.is_none_or(|process| process == "0"),
            "{NAME} runs, perhaps with earlier settings; run `systemctl stop etcd`"
        );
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
    // The flags may have a password.
    let unsupported = || {
        format!(
            "it runs {} in another form; expected etcd or quorate, with flags, ${{NAME}} and words like $NAME",
            program.display()
        )
    };
    ensure!(program.ends_with("etcd") || program.ends_with("quorate"), unsupported());
    let mut flags = Vec::new();
    for word in words {
        match word.strip_prefix('$') {
            Some(name) if environment::is_name(name) => {
                let value = variables.get(name).map_or("", String::as_str);
                flags.extend(shlex::split(value).with_context(|| format!("cannot split ${name}"))?);
            }
            _ => flags.push(expand(word, variables).with_context(unsupported)?),
        }
    }
    Ok(flags)
}

/// Replaces each `${NAME}`. `None` for another use of `$`, and for a name that the unit does not set,
/// which systemd itself may set.
fn expand(word: &str, variables: &Variables) -> Option<String> {
    let mut parts = word.split('$');
    let mut expanded = parts.next()?.to_owned();
    for part in parts {
        let (name, rest) = part.strip_prefix('{')?.split_once('}')?;
        expanded.extend([variables.get(name)?.as_str(), rest]);
    }
    Some(expanded)
}

/// The files of the log, also if `dir` is a link.
fn segments(dir: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let paths = std::fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
    paths.filter(|path| {
        path.ends_with("synced") || path.extension().is_some_and(|end| end == "wal" || end == "tmp")
    })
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
        std::fs::write(&file, b"# f\xfcr\nETCD_NAME=m1\nDAEMON_ARGS=--wal-dir '/a b'\n").unwrap();
        let unit = Unit::parse(&shown).unwrap();
        assert_eq!(unit.variables["ETCD_NAME"], "m1");
        assert_eq!(unit.variables["ETCD_DATA_DIR"], "/var/lib/a b");
        assert_eq!(unit.flags, ["--log-level=warn", "--wal-dir", "/a b"]);
        assert_eq!(unit.owner.as_deref(), Some("etcd:"));
    }

    #[test]
    fn a_name_in_braces_is_a_part_of_one_flag() {
        let shown = shown(Path::new("/missing"), "/usr/bin/etcd --wal-dir=${ETCD_DATA_DIR}/log");
        assert_eq!(Unit::parse(&shown).unwrap().flags, ["--wal-dir=/var/lib/a b/log"]);
    }

    #[test]
    fn a_unit_whose_settings_are_uncertain_is_rejected() {
        let dir = tempfile::tempdir().unwrap();
        let shown = shown(&dir.path().join("missing"), "/usr/bin/etcd $DAEMON_ARGS");
        for (usual, other, reason) in [
            ("argv[]=/usr/bin/etcd", "argv[]=/bin/sh -c etcd", "expected etcd or quorate"),
            ("$DAEMON_ARGS", "--data-dir=${DIR}", "words like $NAME"),
            ("=loaded", "=masked", "is masked"),
            ("missing (", "*.conf (", "has a wildcard"),
            ("ETCD_NAME=host", "[unprintable]", "does not show a value"),
            ("Reload=no", "Reload=yes", "daemon-reload"),
            ("ignore_errors=yes", "ignore_errors=no", "cannot read"),
        ] {
            let error = Unit::parse(&shown.replace(usual, other)).unwrap_err().to_string();
            assert!(error.contains(reason), "{other}: {error}");
        }
    }
}
