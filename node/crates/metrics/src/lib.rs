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
