//! Reads the allowed licences and the allowed duplicate versions from `deny.toml`, for `tidy`.
//!
//! cargo-deny reads the same file and checks more (advisories, yanked versions), but needs the
//! network and must be installed. This is not a TOML parser: it reads two lists with one entry per
//! line.

use std::fs;

use crate::{Result, paths};

pub(crate) struct Deny {
    /// SPDX identifiers.
    pub(crate) licenses: Vec<String>,
    pub(crate) duplicates: Vec<Duplicate>,
}

/// An older version of a crate that is allowed in addition to a newer one.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Duplicate {
    pub(crate) name: String,
    /// A prefix of the version: `1.3` matches all of 1.3.x.
    version: String,
}

impl Duplicate {
    pub(crate) fn covers(&self, name: &str, version: &str) -> bool {
        let rest = version.strip_prefix(&self.version);
        self.name == name && rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
    }
}

impl std::fmt::Display for Duplicate {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}@{}", self.name, self.version)
    }
}

pub(crate) fn read() -> Result<Deny> {
    let file = paths::workspace().join("deny.toml");
    let text = fs::read_to_string(&file)
        .map_err(|error| format!("cannot read {}: {error}", file.display()))?;
    parse(&text)
}

pub(crate) fn parse(text: &str) -> Result<Deny> {
    let licenses = entries(text, "allow = [")
        // `tidy` treats a licence with an exception as one token.
        .map(|line| quoted(line).unwrap_or_default().replace(" WITH ", "-WITH-"))
        .collect();
    let duplicate = |line: &str| -> Result<Duplicate> {
        let spec = quoted(line).unwrap_or_default();
        let (name, version) = spec
            .split_once('@')
            .ok_or_else(|| format!("deny.toml: expected crate = \"name@version\" in {line:?}"))?;
        if !line.contains("reason = \"") {
            return Err(format!("deny.toml: {spec} has no reason"));
        }
        Ok(Duplicate { name: name.into(), version: version.into() })
    };
    Ok(Deny {
        licenses,
        duplicates: entries(text, "skip = [").map(duplicate).collect::<Result<_>>()?,
    })
}

/// The lines between `opening` and a line with the closing bracket, without comments.
fn entries<'a>(text: &'a str, opening: &'a str) -> impl Iterator<Item = &'a str> {
    text.lines()
        .map(str::trim)
        .skip_while(move |line| *line != opening)
        .skip(1)
        .take_while(|line| *line != "]")
        .filter(|line| !line.is_empty() && !line.starts_with('#'))
}

fn quoted(line: &str) -> Option<&str> {
    line.split('"').nth(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_lists_are_read() {
        let deny = parse(
            "[licenses]\nallow = [\n  \"MIT\",\n  # why\n  \"Zlib\",\n]\n[bans]\nskip = [\n  { crate = \"syn@2\", reason = \"x\" },\n]\n",
        )
        .expect("the text is valid");
        assert_eq!(deny.licenses, ["MIT", "Zlib"]);
        assert!(deny.duplicates[0].covers("syn", "2.0.119"));
        assert!(!deny.duplicates[0].covers("syn", "20.1.0"));
        assert!(!deny.duplicates[0].covers("quote", "2.0.1"));
    }

    #[test]
    fn a_duplicate_version_needs_a_reason() {
        assert!(parse("skip = [\n{ crate = \"syn@2\" },\n]\n").is_err());
    }

    #[test]
    fn the_committed_file_is_read() {
        let deny = read().expect("deny.toml is valid");
        assert!(deny.licenses.iter().any(|licence| licence == "Apache-2.0"));
    }
}
