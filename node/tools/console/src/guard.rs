//! Decides whether a request comes from the console's own page.

use http::{HeaderMap, header};
use platform::{RealRng, Rng as _};

/// The page loads only its own files, is in no frame, and cannot turn text into markup.
pub(crate) const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; \
    connect-src 'self'; img-src 'self'; base-uri 'none'; form-action 'none'; \
    frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'";

/// 128 bits from the kernel.
pub(crate) fn new_token() -> String {
    let mut bytes = [0; 16];
    RealRng::new().fill(&mut bytes);
    format!("{:032x}", u128::from_be_bytes(bytes))
}

/// Rejects a page that has pointed its own name at loopback, and a page of another origin. The port is
/// not checked, since a tunnel changes it.
pub(crate) fn check_origin(headers: &HeaderMap) -> Result<(), &'static str> {
    let host = headers.get(header::HOST).and_then(|value| value.to_str().ok());
    let host = host.unwrap_or_default();
    let name = host.rsplit_once(':').map_or(host, |(name, _)| name);
    if !matches!(name, "127.0.0.1" | "localhost") {
        return Err("the Host header is not 127.0.0.1 or localhost; open the printed address");
    }
    match headers.get(header::ORIGIN) {
        Some(origin) if *origin != format!("http://{host}") => {
            Err("the request comes from a page of another origin; open the printed address")
        }
        _ => Ok(()),
    }
}

/// Compares in a time that does not depend on the first wrong digit.
pub(crate) fn check_token(headers: &HeaderMap, token: &str) -> Result<(), &'static str> {
    let given = headers.get(header::AUTHORIZATION);
    let given = given.and_then(|value| value.as_bytes().strip_prefix(b"Bearer "));
    let given = given.unwrap_or_default();
    let pairs = given.iter().zip(token.as_bytes());
    if given.len() == token.len() && pairs.fold(0, |sum, (a, b)| sum | (a ^ b)) == 0 {
        Ok(())
    } else {
        Err(
            "the token is missing or wrong; open the whole address that `quorate console` has printed",
        )
    }
}
