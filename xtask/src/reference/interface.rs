//! The list of the public interface, with which the generators verify that they omit nothing.

use std::collections::BTreeSet;

use crate::Result;

const FILE: &str = "tests/released/interface.txt";

/// Lines such as `flag quorate --name` and `metric quorate_build_info gauge`.
pub(super) struct Interface(String);

impl Interface {
    pub(super) fn read() -> Result<Interface> {
        super::read(FILE).map(Interface)
    }

    /// The word after `prefix` in each line that begins with it, without the `[]` that mark lists.
    pub(super) fn names(&self, prefix: &str) -> BTreeSet<String> {
        self.0
            .lines()
            .filter_map(|line| line.strip_prefix(prefix)?.split(' ').next())
            .map(|name| name.replace("[]", ""))
            .collect()
    }

    /// Fails if the page does not cover one of the names after `prefix`, or if there are none.
    pub(super) fn expect_covered(&self, prefix: &str, covers: impl Fn(&str) -> bool) -> Result<()> {
        let names = self.names(prefix);
        if names.is_empty() {
            return Err(format!(
                "{FILE} has no line that begins with `{prefix}`; run `cargo xtask bless kubetest` first"
            ));
        }
        match names.iter().find(|name| !covers(name)) {
            Some(name) => Err(format!(
                "the page would omit `{prefix}{name}` of {FILE}; adapt its generator in xtask/src/reference"
            )),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_omitted_name_is_an_error() {
        let interface = Interface("metric a gauge\nmetric b\nflag c\n".to_owned());
        let all = interface.expect_covered("metric ", |name| ["a", "b"].contains(&name));
        assert_eq!(all, Ok(()));
        let some = interface.expect_covered("metric ", |name| name == "a");
        assert!(some.unwrap_err().contains("omit `metric b`"));
        assert!(interface.expect_covered("value ", |_| true).is_err());
    }
}
