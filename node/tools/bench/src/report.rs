//! Formats an [`Outcome`] as text or JSON.

use std::fmt::Write as _;

use hdrhistogram::Histogram;
use serde_json::{Value, json};

use crate::load::Outcome;

const PERCENTILES: [(&str, f64); 4] =
    [("p50", 50.0), ("p90", 90.0), ("p99", 99.0), ("p99.9", 99.9)];

const HISTOGRAM_LINES: usize = 12;
const BAR_WIDTH_MAX: u64 = 40;

/// The report as text, with a histogram for each kind of request.
pub(crate) fn text(outcome: &Outcome) -> String {
    let mut text = format!(
        "{}: {} responses in {:.2} s, {:.0}/s, {} errors, {:.1} MB received, {:.1} µs of client CPU per response\n",
        outcome.name,
        outcome.answered(),
        outcome.elapsed.as_secs_f64(),
        outcome.per_second(),
        outcome.failed(),
        outcome.bytes as f64 / 1e6,
        client_us(outcome),
    );
    let mut add = |line: std::fmt::Arguments<'_>| {
        writeln!(text, "{line}").expect("writing to a string cannot fail")
    };
    for (kind, latency) in &outcome.kinds {
        if latency.is_empty() {
            continue;
        }
        let percentiles: Vec<String> = PERCENTILES
            .iter()
            .map(|(name, percentile)| {
                format!("{name} {}", ms(latency.value_at_percentile(*percentile)))
            })
            .collect();
        add(format_args!(
            "{kind} ({}), ms: {}  max {}  mean {}",
            latency.len(),
            percentiles.join("  "),
            ms(latency.max()),
            ms(latency.mean() as u64)
        ));
        for line in bars(latency) {
            add(format_args!("  {line}"));
        }
    }
    for (error, count) in &outcome.errors {
        add(format_args!("error, {count} times: {error}"));
    }
    text
}

/// The report as JSON.
pub(crate) fn json(outcome: &Outcome) -> Value {
    let kinds: serde_json::Map<String, Value> = outcome
        .kinds
        .iter()
        .map(|(kind, latency)| ((*kind).to_owned(), latency_json(latency)))
        .collect();
    json!({
        "case": outcome.name,
        "answers": outcome.answered(),
        "errors": outcome.errors,
        "elapsed_s": outcome.elapsed.as_secs_f64(),
        "per_second": outcome.per_second(),
        "received_bytes": outcome.bytes,
        "client_cpu_us_per_answer": client_us(outcome),
        "latency_ms": kinds,
    })
}

fn latency_json(latency: &Histogram<u64>) -> Value {
    let mut value = json!({
        "count": latency.len(),
        "max": latency.max() as f64 / 1e6,
        "mean": latency.mean() / 1e6,
    });
    for (name, percentile) in PERCENTILES {
        value[name] = json!(latency.value_at_percentile(percentile) as f64 / 1e6);
    }
    value
}

fn client_us(outcome: &Outcome) -> f64 {
    outcome.client_cpu.as_secs_f64() * 1e6 / outcome.answered().max(1) as f64
}

/// Formats nanoseconds as milliseconds.
fn ms(nanoseconds: u64) -> String {
    format!("{:.3}", nanoseconds as f64 / 1e6)
}

/// The lines of a histogram with logarithmic buckets.
fn bars(latency: &Histogram<u64>) -> Vec<String> {
    let least = latency.min().max(1) as f64;
    let most = latency.max().max(2) as f64;
    let factor = (most / least).max(1.001).powf(1.0 / HISTOGRAM_LINES as f64);
    let mut from = 0;
    let mut counts = Vec::new();
    for line in 1..=HISTOGRAM_LINES {
        let to = if line == HISTOGRAM_LINES {
            latency.max()
        } else {
            (least * factor.powi(line as i32)) as u64
        };
        counts.push((to, latency.count_between(from, to)));
        from = to + 1;
    }
    let highest = counts.iter().map(|(_, count)| *count).max().unwrap_or(0).max(1);
    counts
        .iter()
        .map(|(to, count)| {
            let bar = "*".repeat((count * BAR_WIDTH_MAX).div_ceil(highest) as usize);
            format!("≤ {:>10} {count:>8} {bar}", ms(*to)).trim_end().to_owned()
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn the_histogram_counts_each_response_once() {
        let mut outcome = Outcome::new("put", &["put"]);
        for n in 1..=1000 {
            outcome.record(0, Duration::from_micros(n));
        }
        let latency = outcome.latency();
        let sum: u64 = bars(&latency)
            .iter()
            .map(|bar| bar.split_whitespace().nth(2).unwrap().parse::<u64>().unwrap())
            .sum();
        // The buckets of `Histogram` have a width of 0.1 %, so a value at an edge may be counted
        // twice.
        assert!((1000..=1000 + HISTOGRAM_LINES as u64).contains(&sum), "{sum}");
        assert_eq!(json(&outcome)["latency_ms"]["put"]["count"], 1000);
    }
}
