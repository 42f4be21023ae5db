//! The flags of former versions of etcd, which installers still pass.
//!
//! A flag that begins with `experimental-` became a flag without this prefix, or a feature gate. It is
//! read like any other, and then moved to its successor, so that the configuration is built from one
//! name.
//!
//! etcd 3.7 ignores such a variable or key, so it is optional: it never makes a configuration invalid.

use std::fmt::Display;

use super::{Error, FLAGS, Flag, Given, Kind, find};

impl Given {
    /// Sets the former name of a variable or key with `set`, whose error is only a warning.
    pub(crate) fn set_optional<E: Display>(
        &mut self,
        flag: &'static Flag,
        origin: String,
        warn: &mut Vec<String>,
        set: impl FnOnce(&mut Given) -> Result<(), E>,
    ) {
        if let Err(error) = set(self) {
            warn.push(format!("{origin} is ignored: {error}"));
        } else {
            self.optional.insert(flag.name, origin);
        }
    }

    /// Replaces the former names and calls `build`. If that fails only because of optional ones, all of
    /// them are ignored, since they can depend on each other.
    pub(crate) fn build_with_former_names<T>(
        &self,
        warn: &mut Vec<String>,
        build: impl Fn(&Given, &mut Vec<String>) -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        let attempt = |mut given: Given| {
            let mut warnings = Vec::new();
            given.replace_former_names(&mut warnings)?;
            build(&given, &mut warnings).map(|built| (built, warnings))
        };
        let (built, warnings) = match attempt(self.clone()) {
            Err(error) if !self.optional.is_empty() => {
                let mut rest = self.clone();
                rest.values.retain(|name, _| !self.optional.contains_key(name));
                let Ok(outcome) = attempt(rest) else {
                    return Err(error);
                };
                warn.extend(self.optional.values().map(|origin| {
                    format!("{origin} is ignored, because the settings with former names cause an error: {error:#}")
                }));
                outcome
            }
            outcome => outcome?,
        };
        warn.extend(warnings);
        Ok(built)
    }

    /// Moves the values of former names to their successors. Adds one warning for each of them, and
    /// for each flag that has no effect any more.
    ///
    /// # Errors
    /// As in etcd 3.6, if a former name on the command line is given together with its successor, even
    /// with the same value.
    pub(crate) fn replace_former_names(&mut self, warn: &mut Vec<String>) -> Result<(), Error> {
        for flag in FLAGS {
            let Some(value) = self.values.get(flag.name).cloned() else {
                continue;
            };
            let overridden = |successor: &str| {
                let origin = self.optional.get(flag.name)?;
                Some(format!("{origin} is ignored: {successor} is set and has precedence"))
            };
            let remark = match flag.kind {
                Kind::Renamed => {
                    let successor = flag.successor();
                    if self.is_set(successor.name) {
                        let warning = overridden(&format!("--{}", successor.name));
                        warn.push(warning.ok_or(Error::BothNames(successor.name))?);
                        continue;
                    }
                    self.set(successor, value)?;
                    format!("is deprecated; use --{} instead", successor.name)
                }
                Kind::Gate(name) => {
                    let is_named =
                        |pair: &String| pair.split('=').next().map(str::trim) == Some(name);
                    if let Some(gate) = self.list("feature-gates").into_iter().find(is_named) {
                        let warning = overridden(&format!("the feature gate {gate}"));
                        let flag = flag.name;
                        warn.push(warning.ok_or(Error::FlagAndGate { flag, value, gate })?);
                        continue;
                    }
                    let gates = find("feature-gates").expect("a flag of the table");
                    self.set(gates, format!("{name}={value}"))?;
                    format!("is deprecated; use --feature-gates={name}={value} instead")
                }
                Kind::Removed(what) => format!("has no effect: etcd has removed {what}"),
                Kind::Ignored => "has no effect and is ignored".to_owned(),
                _ => continue,
            };
            warn.push(format!("--{} {remark}", flag.name));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(line: &str, variables: &[(&str, &str)]) -> Result<(Given, Vec<String>), Error> {
        let words: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
        let mut given = Given::from_arguments(&words)?;
        let mut warnings = Vec::new();
        let variables = variables.iter();
        let variables = variables.map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        given.add_environment(variables, &mut warnings)?;
        given.replace_former_names(&mut warnings)?;
        Ok((given, warnings))
    }

    #[test]
    fn a_former_name_sets_its_successor_with_one_warning() {
        let (given, warnings) = read(
            "--experimental-memory-mlock --experimental-initial-corrupt-check --feature-gates=LeaseCheckpointPersist=true",
            &[
                ("ETCD_EXPERIMENTAL_CORRUPT_CHECK_TIME", "1m"),
                ("ETCD_EXPERIMENTAL_ENABLE_LEASE_CHECKPOINT", "True"),
            ],
        )
        .unwrap();
        assert!(given.bool("memory-mlock"));
        assert_eq!(given.duration("corrupt-check-time").as_secs(), 60);
        assert_eq!(
            given.text("feature-gates"),
            "LeaseCheckpointPersist=true,LeaseCheckpoint=True,InitialCorruptCheck=true"
        );
        assert_eq!(warnings.len(), 4, "{warnings:?}");
    }

    #[test]
    fn a_variable_with_a_former_name_yields_to_the_new_one_and_may_be_invalid() {
        let (given, warnings) = read(
            "--corrupt-check-time=1m --feature-gates=InitialCorruptCheck=false",
            &[
                ("ETCD_EXPERIMENTAL_CORRUPT_CHECK_TIME", "1h"),
                ("ETCD_EXPERIMENTAL_INITIAL_CORRUPT_CHECK", "true"),
                ("ETCD_EXPERIMENTAL_MEMORY_MLOCK", "maybe"),
            ],
        )
        .unwrap();
        assert_eq!(given.duration("corrupt-check-time").as_secs(), 60);
        assert_eq!(given.text("feature-gates"), "InitialCorruptCheck=false");
        assert!(!given.is_set("memory-mlock"));
        assert_eq!(warnings.len(), 3, "{warnings:?}");
        assert!(warnings.iter().all(|line| line.contains("is ignored")));
    }

    #[test]
    fn only_a_former_name_on_the_command_line_makes_a_configuration_invalid() {
        let build = |line: &str, variable: Option<(String, String)>| {
            let words: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
            let mut given = Given::from_arguments(&words).unwrap();
            let mut warnings = Vec::new();
            given.add_environment(variable.into_iter(), &mut warnings).unwrap();
            let config = given.build_with_former_names(&mut warnings, crate::config::build);
            config.map(|_| warnings.join("\n"))
        };
        for (line, name, value) in [
            ("--corrupt-check-time=1m", "corrupt-check-time", "1m"),
            ("--feature-gates=CompactHashCheck=true", "compact-hash-check-enabled", "true"),
            ("", "compact-hash-check-time", "0s"),
            ("--enable-distributed-tracing", "distributed-tracing-sampling-rate", "-1"),
        ] {
            assert!(
                build(&format!("{line} --experimental-{name}={value}"), None).is_err(),
                "{name}"
            );
            let name = format!("ETCD_EXPERIMENTAL_{}", name.to_uppercase().replace('-', "_"));
            let variable = Some((name.clone(), value.to_owned()));
            let warnings = build(line, variable.clone()).expect(&name);
            assert!(warnings.contains(&format!("{name} is ignored")), "{warnings}");
            assert!(build(&format!("{line} --log-level=loud"), variable).is_err(), "{name}");
        }
    }

    #[test]
    fn only_the_command_line_cannot_request_a_removed_feature() {
        let variables = [("ETCD_ENABLE_V2", "yes"), ("ETCD_DISCOVERY", "http://a:1")];
        let (_, warnings) = read("--proxy off --proxy-read-timeout 0", &variables).unwrap();
        assert_eq!(warnings.len(), 4, "{warnings:?}");
        assert!(warnings.iter().all(|line| line.contains("has no effect")));
        read("--enable-v2=0 --discovery=", &[]).unwrap();
        for line in ["--enable-v2", "--proxy=on", "--discovery=http://a:1"] {
            let error = read(line, &[]).unwrap_err().to_string();
            assert!(error.contains("etcd has removed"), "{error}");
        }
    }
}
