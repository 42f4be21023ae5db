//! Metrics for Prometheus: a thin layer over the registry and the encoder of the crate `prometheus`.
//!
//! A metric is declared once, with its name, labels and help text, in one of two ways:
//!
//! - A method of [`Registry`] returns a counter, a gauge or a histogram, which the code updates.
//! - [`Computed`] takes a function that reads the value at each scrape.
//!
//! [`Registry::text`] is the body of `/metrics`, and [`Registry::reference`] is the table in the manual.
//! No registry is static, so several members can run in one process.
#![forbid(unsafe_code)]

mod computed;
mod histogram;
mod reference;
mod registry;

pub use computed::{Computed, Histograms, Number, Series};
pub use histogram::Histogram;
pub use prometheus::{IntCounter, IntCounterVec, IntGauge, IntGaugeVec};
pub use registry::Registry;

/// A size as etcd logs it: `20 kB`, `2.1 GB`.
pub fn size_text(bytes: u64) -> String {
    if bytes < 10 {
        return format!("{bytes} B");
    }
    let power = bytes.ilog10() / 3;
    let unit = ["B", "kB", "MB", "GB", "TB", "PB", "EB"][power as usize];
    let value = (bytes as f64 / 1000_u64.pow(power) as f64 * 10.0).round() / 10.0;
    let decimals = usize::from(value < 10.0);
    format!("{value:.decimals$} {unit}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_have_the_units_and_digits_of_etcd() {
        let texts = [9, 999, 20_480, 2 << 30, u64::MAX].map(size_text);
        assert_eq!(texts, ["9 B", "999 B", "20 kB", "2.1 GB", "18 EB"]);
    }
}
