//! IP families, and the addresses of the cluster in each.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use anyhow::{Result, bail};
use serde::{Deserialize, Serialize};

/// The host number of the API server, its store and DNS. Nodes have their own number.
pub(crate) const CONTROL: u8 = 100;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Family {
    V4,
    V6,
}

impl Family {
    /// One or two families, the primary one first.
    pub(crate) fn parse_list(text: &str) -> Result<Vec<Self>> {
        Ok(match text {
            "ipv4" => vec![Self::V4],
            "ipv6" => vec![Self::V6],
            "ipv4,ipv6" => vec![Self::V4, Self::V6],
            "ipv6,ipv4" => vec![Self::V6, Self::V4],
            _ => bail!("--ip-families {text}: expected ipv4, ipv6, or both with a comma"),
        })
    }

    /// An address on the bridge.
    pub(crate) fn host(self, number: u8) -> IpAddr {
        let v6 = Ipv6Addr::new(0xfd89, 0, 0, 0, 0, 0, 0, number.into());
        self.select(Ipv4Addr::new(10, 89, 0, number).into(), v6.into())
    }

    /// The same with the prefix length of the bridge.
    pub(crate) fn interface(self, number: u8) -> String {
        format!("{}/{}", self.host(number), self.select(24, 64))
    }

    pub(crate) fn services(self) -> &'static str {
        self.select("10.96.0.0/16", "fd96::/112")
    }

    /// The address of the Service `kubernetes`.
    pub(crate) fn first_service(self) -> &'static str {
        self.select("10.96.0.1", "fd96::1")
    }

    pub(crate) fn all_pods(self) -> &'static str {
        self.select("10.244.0.0/16", "fd44::/16")
    }

    pub(crate) fn pods_of(self, node: u8) -> String {
        self.select(format!("10.244.{node}.0/24"), format!("fd44:{node}::/64"))
    }

    pub(crate) fn unspecified(self) -> &'static str {
        self.select("0.0.0.0", "::")
    }

    fn select<T>(self, v4: T, v6: T) -> T {
        match self {
            Self::V4 => v4,
            Self::V6 => v6,
        }
    }
}

/// One value for each family, separated by commas, as the flags of Kubernetes take them.
pub(crate) fn each<T: ToString>(families: &[Family], value: impl Fn(Family) -> T) -> String {
    let values: Vec<String> = families.iter().map(|family| value(*family).to_string()).collect();
    values.join(",")
}
