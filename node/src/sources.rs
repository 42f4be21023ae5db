//! Combines the sources of a member's settings: flags, variables and a configuration file.
//!
//! As in etcd, a file replaces etcd's flags and variables. Quorate's own still apply next to it, since
//! the file is often shared with etcd or written by an installer.

use std::collections::BTreeMap;

use anyhow::{Result, anyhow};

use crate::file;
use crate::flags::{self, FLAGS, Flag, Given};

/// Adds the variables or the file to the flags of the command line.
pub(crate) fn combine(mut given: Given, warnings: &mut Vec<String>) -> Result<Given> {
    let mut path = given.text("config-file").to_owned();
    if path.is_empty() {
        path = variable("ETCD_CONFIG_FILE")?;
    }
    if path.is_empty() {
        given.add_environment(environment(|_| true)?.into_iter(), warnings)?;
        return Ok(given);
    }
    let from_file = file::read(&path, warnings)?;
    warnings.push(format!(
        "loaded server configuration from {path}, other configuration command line flags and environment variables will be ignored if provided"
    ));
    let own_variables = environment(|name| flags::find(name).is_some_and(Flag::is_own))?;
    given.add_environment(own_variables.into_iter(), warnings)?;
    next_to_file(from_file, &given, warnings)
}

/// Adds Quorate's own settings to those of a file, and warns of each flag that has no effect.
fn next_to_file(mut from_file: Given, given: &Given, warnings: &mut Vec<String>) -> Result<Given> {
    let names = FLAGS.iter().map(|flag| flag.name);
    for name in names.filter(|name| given.is_set(name) && *name != "config-file") {
        let value = given.text(name);
        let is_in_file = from_file.is_set(name) && !from_file.text(name).is_empty();
        if is_in_file && from_file.text(name) == value {
            continue;
        }
        if is_in_file {
            warnings.push(format!(
                "--{name} is ignored: the configuration file has another value; remove one of them"
            ));
        } else if let Some(flag) = flags::find(name).filter(|flag| flag.is_own()) {
            from_file.set(flag, value.to_owned())?;
            warnings.push(format!(
                "--{name}={value} applies next to the configuration file, because it is a setting of Quorate"
            ));
        } else {
            warnings.push(format!(
                "--{name} is ignored next to a configuration file, as in etcd; set it in the file"
            ));
        }
    }
    Ok(from_file)
}

/// The `ETCD_*` variables of the wanted flags. They are sorted, so that a name in capitals, the only
/// one that etcd reads, has precedence.
fn environment(is_wanted: fn(&str) -> bool) -> Result<BTreeMap<String, String>> {
    let mut environment = BTreeMap::new();
    for (name, _) in std::env::vars_os() {
        if let Some(name) = name.to_str()
            && let Some(rest) = name.strip_prefix("ETCD_")
            && is_wanted(&rest.to_ascii_lowercase().replace('_', "-"))
        {
            environment.insert(name.to_owned(), variable(name)?);
        }
    }
    Ok(environment)
}

/// The value of a variable; empty if it is not set. To ignore an unreadable value could open a port.
fn variable(name: &str) -> Result<String> {
    let value = std::env::var_os(name).unwrap_or_default().into_string();
    value.map_err(|_| anyhow!("environment variable {name} is not valid UTF-8"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn given(line: &str) -> Given {
        let words: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
        Given::from_arguments(&words).unwrap()
    }

    #[test]
    fn next_to_a_file_each_flag_applies_or_is_named_in_a_warning() {
        let file = given("--name=a --usage=true --hold-cluster-version=");
        let flags = given(
            "--config-file=f --name=a --usage=false --hold-cluster-version=3.5 --auto-defrag=false \
             --initial-cluster-state=existing --discovery-password=SECRET",
        );
        let mut warnings = Vec::new();
        let combined = next_to_file(file, &flags, &mut warnings).unwrap();
        assert_eq!(combined.text("hold-cluster-version"), "3.5");
        assert!(!combined.bool("auto-defrag") && combined.bool("usage"));
        assert_eq!(combined.text("initial-cluster-state"), "new");
        let starts = [
            "--auto-defrag=false applies",
            "--initial-cluster-state is ignored",
            "--discovery-password is ignored",
            "--hold-cluster-version=3.5 applies",
            "--usage is ignored",
        ];
        assert_eq!(warnings.len(), starts.len(), "{warnings:?}");
        for (warning, start) in warnings.iter().zip(starts) {
            assert!(warning.starts_with(start) && !warning.contains("SECRET"), "{warning}");
        }
    }
}
