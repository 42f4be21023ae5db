//! The variables of etcdctl: `ETCDCTL_SOME_FLAG` for `--some-flag`.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::PathBuf;
use std::process::Command;

const PREFIX: &str = "ETCDCTL_";

/// The values of the variables. The default has none, for a command that starts its own cluster.
#[derive(Default)]
pub struct Variables(BTreeMap<String, OsString>);

impl Variables {
    /// The variables of this process.
    pub fn of_process() -> Variables {
        Variables::of(std::env::vars_os())
    }

    /// As in etcdctl, an empty variable is not set.
    pub(crate) fn of(all: impl Iterator<Item = (OsString, OsString)>) -> Variables {
        let set = all.filter(|(_, value)| !value.is_empty());
        let named = set.filter_map(|(name, value)| Some((name.into_string().ok()?, value)));
        Variables(named.filter(|(name, _)| name.starts_with(PREFIX)).collect())
    }

    /// The flag if it is given, otherwise its variable.
    pub(crate) fn path(&self, flag: &Option<PathBuf>, name: &str) -> Option<PathBuf> {
        flag.clone().or_else(|| self.0.get(name).map(PathBuf::from))
    }

    /// As [`Variables::path`]. An empty flag gives `None`, and hides its variable.
    pub(crate) fn text(
        &self,
        flag: &Option<String>,
        name: &str,
    ) -> Result<Option<String>, clap::Error> {
        let text = self.parsed(flag.clone(), name, |text| Ok(text.to_owned()))?;
        Ok(text.filter(|text| !text.is_empty()))
    }

    /// As [`Variables::path`]. An error does not repeat the value, which may be a secret.
    pub(crate) fn parsed<T>(
        &self,
        flag: Option<T>,
        name: &str,
        parse: fn(&str) -> Result<T, &'static str>,
    ) -> Result<Option<T>, clap::Error> {
        let (None, Some(value)) = (&flag, self.0.get(name)) else {
            return Ok(flag);
        };
        match value.to_str().ok_or("expected UTF-8").and_then(parse) {
            Ok(value) => Ok(Some(value)),
            Err(expected) => Err(cli::usage(format!("invalid value of {name}: {expected}"))),
        }
    }
}

/// Hides the variables from a child process, which must reach another cluster than the user's.
pub fn remove_variables(command: &mut Command) -> &mut Command {
    for name in Variables::of_process().0.keys() {
        command.env_remove(name);
    }
    command
}
