//! Reads metrics in the text format of Prometheus.
//!
//! A name selects all series of a metric, or one series if it includes all its labels. A histogram
//! is named with its `_count` or `_sum`.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

/// The longest wait for a part of the response, on two busy cores.
const READ_TIMEOUT: Duration = Duration::from_secs(10);

/// The sum of a metric's series at `host:port`; 0 if there is none.
pub fn metric(endpoint: &str, name: &str) -> f64 {
    total(&of(endpoint), name)
}

/// As [`metric`], but panics if the metric has no series.
pub fn required_metric(endpoint: &str, name: &str) -> f64 {
    let text = of(endpoint);
    find(&text, name).unwrap_or_else(|| panic!("there is no metric {name} in\n{text}"))
}

/// The page `/metrics` of a port without TLS, or as much of it as arrives: a member that is at a
/// limit may close the connection.
pub fn of(endpoint: &str) -> String {
    get(endpoint, "/metrics")
}

/// As [`of`], for another page of that port, such as `/readyz`.
pub fn get(endpoint: &str, path: &str) -> String {
    let mut socket = TcpStream::connect(endpoint).expect("the member listens");
    socket.set_read_timeout(Some(READ_TIMEOUT)).expect("the timeout is valid");
    // A response in HTTP/1.0 has no chunks, which could end in the middle of a line.
    let request = format!("GET {path} HTTP/1.0\r\nHost: {endpoint}\r\n\r\n");
    socket.write_all(request.as_bytes()).expect("the request is sent");
    let mut response = Vec::new();
    let _ = socket.read_to_end(&mut response);
    let response = String::from_utf8_lossy(&response);
    let (_head, body) = response.split_once("\r\n\r\n").unwrap_or_default();
    body.to_owned()
}

/// The sum of a metric's series in a page; 0 if there is none.
pub fn total(text: &str, name: &str) -> f64 {
    find(text, name).unwrap_or(0.0)
}

/// The sum of a metric's series in a page, if it has any.
pub fn find(text: &str, name: &str) -> Option<f64> {
    text.lines()
        .filter_map(|line| line.strip_prefix(name))
        .filter(|rest| rest.starts_with(['{', ' ']))
        .filter_map(|rest| rest.rsplit_once(' ')?.1.parse::<f64>().ok())
        .reduce(|sum, value| sum + value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_selects_all_series_of_its_metric_or_one() {
        let text =
            "# TYPE calls counter\ncalls{code=\"a b\"} 1\ncalls{code=\"c\"} 2e1\ncalls_max 7\n";
        assert_eq!(find(text, "calls"), Some(21.0));
        assert_eq!(find(text, "calls{code=\"c\"}"), Some(20.0));
        assert_eq!(find(text, "call"), None);
        assert_eq!(total(text, "call"), 0.0);
    }
}
