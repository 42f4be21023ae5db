//! Versions of etcd.

use std::fmt;

/// A version of etcd, without its pre-release part.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Version {
    major: u64,
    minor: u64,
    patch: u64,
}

/// The etcd to which a cluster moves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Target {
    /// Without the patch version.
    pub series: Version,
    /// With it, if it is known.
    pub release: Option<Version>,
}

impl Target {
    /// Parses `3.5` or `3.5.35`. Returns `None` unless that etcd can run next to Quorate.
    pub fn parse(text: &str) -> Option<Target> {
        let release = Version::parse(text);
        let series = release.or_else(|| Version::parse(&format!("{text}.0")))?.series();
        let peers = Version::new(3, 5, 0)..=Version::new(3, 7, 0);
        peers.contains(&series).then_some(Target { series, release })
    }
}

impl Version {
    pub(crate) const fn new(major: u64, minor: u64, patch: u64) -> Version {
        Version { major, minor, patch }
    }

    /// Parses `3.5.16` or `3.6.0-rc.1`.
    pub(crate) fn parse(text: &str) -> Option<Version> {
        let mut numbers = text.split(['-', '+']).next()?.split('.');
        let mut number = || numbers.next()?.parse().ok();
        Some(Version::new(number()?, number()?, number()?))
    }

    /// The first version with the same major and minor number, which is what a cluster agrees on.
    pub(crate) fn series(self) -> Version {
        Version { patch: 0, ..self }
    }

    /// Whether this version of etcd has a flag or a feature gate.
    pub(crate) fn is_among(self, versions: member_flags::Etcd) -> bool {
        versions.includes(self.minor)
    }

    /// `3.5` for 3.5.16.
    pub fn major_minor(self) -> String {
        format!("{}.{}", self.major, self.minor)
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}", self.major, self.minor, self.patch)
    }
}
