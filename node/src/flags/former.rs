//! The flags of former versions of etcd, which installers still pass.
//!
//! A flag that begins with `experimental-` became a flag without this prefix, or a feature gate. It is
//! read like any other, and then moved to its successor, so that the configuration is built from one
//! name.

use super::{Error, FLAGS, Flag, Given, Kind, find};

impl Flag {
    /// The flag that has replaced one of the kind [`Kind::Renamed`].
    pub(super) fn successor(&self) -> &'static Flag {
        let name = self.name.strip_prefix("experimental-");
        name.and_then(find).expect("a flag of the table")
    }
}

impl Given {
    /// Moves the values of former names to their successors. Adds one warning for each of them, and
    /// for each flag that has no effect any more.
    ///
    /// # Errors
    /// As in etcd 3.6, if a setting is given under both names, even with the same value.
    pub(crate) fn replace_former_names(&mut self, warn: &mut Vec<String>) -> Result<(), Error> {
        for flag in FLAGS {
            let Some(value) = self.values.get(flag.name).cloned() else {
                continue;
            };
            let remark = match flag.kind {
                Kind::Renamed => {
                    let successor = flag.successor();
                    if self.is_set(successor.name) {
                        return Err(Error::BothNames(successor.name));
                    }
                    self.set(successor, value)?;
                    format!("is deprecated; use --{} instead", successor.name)
                }
                Kind::Gate(name) => {
                    let is_named =
                        |pair: &String| pair.split('=').next().map(str::trim) == Some(name);
                    if let Some(gate) = self.list("feature-gates").into_iter().find(is_named) {
                        let flag = flag.name;
                        return Err(Error::FlagAndGate { flag, value, gate });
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
    use crate::flags::FEATURE_GATES;

    fn read(line: &str, variables: &[(&str, &str)]) -> Result<(Given, Vec<String>), Error> {
        let words: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
        let (mut given, mut warnings) = (Given::from_arguments(&words)?, Vec::new());
        let variables = variables.iter();
        let variables = variables.map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        given.add_environment(variables, &mut warnings)?;
        given.replace_former_names(&mut warnings)?;
        Ok((given, warnings))
    }

    #[test]
    fn every_former_name_has_a_successor() {
        for flag in FLAGS {
            match flag.kind {
                Kind::Renamed => assert_ne!(flag.successor().kind, Kind::Renamed),
                Kind::Gate(name) => assert!(FEATURE_GATES.contains(&name), "{name}"),
                _ => {}
            }
        }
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
    fn a_variable_with_the_former_name_conflicts_with_the_flag() {
        let variables = [("ETCD_EXPERIMENTAL_CORRUPT_CHECK_TIME", "1m")];
        let error = read("--corrupt-check-time=1m", &variables).unwrap_err();
        assert!(matches!(error, Error::BothNames("corrupt-check-time")));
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
