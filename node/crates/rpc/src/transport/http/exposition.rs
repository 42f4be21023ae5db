//! The response to `/metrics`: its content type and compression, chosen as by Go's `promhttp`.
//!
//! Only the text format exists. Prometheus accepts it also where it asks for protobuf first.

use std::io::{self, Write as _};

use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, Response, header};

/// The text format of Prometheus, with the parameters that its Go library sends.
const TEXT: &str = "text/plain; version=0.0.4; charset=utf-8; escaping=underscores";

/// The same for Prometheus 3. No name of a metric needs an escape, so the text is the same.
const TEXT_UTF8: &str = "text/plain; version=0.0.4; charset=utf-8; escaping=allow-utf-8";

/// The response with these metrics to a request with these headers.
pub(super) async fn response(request: &HeaderMap, text: String) -> Response<Bytes> {
    let mut response = Response::new(Bytes::from(text));
    let allows_utf8 =
        items(request, header::ACCEPT).any(|item| item.contains("escaping=allow-utf-8"));
    let content_type = HeaderValue::from_static(if allows_utf8 { TEXT_UTF8 } else { TEXT });
    response.headers_mut().insert(header::CONTENT_TYPE, content_type);
    if !prefers_gzip(request) {
        return response;
    }
    // It takes some milliseconds, which the calls of this thread must not wait.
    let text = response.body().clone();
    if let Ok(Ok(compressed)) = tokio::task::spawn_blocking(move || compress(&text)).await {
        *response.body_mut() = compressed.into();
        let gzip = HeaderValue::from_static("gzip");
        response.headers_mut().insert(header::CONTENT_ENCODING, gzip);
    }
    response
}

/// Whether `Accept-Encoding` gives gzip a higher quality than no compression.
fn prefers_gzip(request: &HeaderMap) -> bool {
    let quality_of = |encoding: &str| {
        let qualities = items(request, header::ACCEPT_ENCODING).filter_map(|item| {
            let (name, parameter) = item.split_once(';').unwrap_or((item, "q=1"));
            let quality: f32 = parameter.trim().strip_prefix("q=")?.parse().ok()?;
            [encoding, "*"].contains(&name.trim()).then_some(quality)
        });
        qualities.fold(0.0, f32::max)
    };
    quality_of("gzip") > quality_of("identity")
}

/// The items of all headers with this name.
fn items(headers: &HeaderMap, name: HeaderName) -> impl Iterator<Item = &str> {
    let values = headers.get_all(name).into_iter();
    let texts = values.filter_map(|value| value.to_str().ok());
    texts.flat_map(|text| text.split(','))
}

fn compress(text: &[u8]) -> io::Result<Vec<u8>> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(text)?;
    encoder.finish()
}
