//! Requests of the v2 store, in entries written by members of version 3.5 and 3.6. The v2 store no
//! longer exists, but two of these requests still have an effect.

use api::etcdserverpb::RequestV2;

use crate::{MemberId, json};

/// A v2 request that concerns the cluster.
#[derive(Debug)]
pub enum LegacyRequest {
    /// `PUT /0/members/<hexadecimal ID>/attributes`: a member of version 3.5 publishes its name and
    /// client URLs.
    Attributes { id: MemberId, name: String, client_urls: Vec<String> },
    /// `PUT /0/version`: the cluster version, in clusters that were older than 3.5.
    Version(String),
    /// A member of version 3.5 with the v2 API checks its health (`QGET` without a path), or
    /// publishes its clock (`SYNC`). Neither has an effect here.
    Routine,
}

/// Decodes a v2 request. All others changed only the v2 store and are ignored.
///
/// # Errors
/// A description of the ignored request.
pub fn read(request: &RequestV2) -> Result<LegacyRequest, String> {
    let ignored = || format!("v2 request {} {:?}", request.method, request.path);
    if matches!(request.method.as_str(), "QGET" | "SYNC") && request.path.is_empty() {
        return Ok(LegacyRequest::Routine);
    }
    if request.method != "PUT" {
        return Err(ignored());
    }
    if request.path == "/0/version" {
        return Ok(LegacyRequest::Version(request.val.clone()));
    }
    let id = request
        .path
        .strip_prefix("/0/members/")
        .and_then(|rest| rest.strip_suffix("/attributes"))
        .filter(|id| id.len() <= 16)
        .and_then(MemberId::from_hex)
        .ok_or_else(ignored)?;
    let (name, client_urls) = json::decode_attributes(request.val.as_bytes())
        .map_err(|error| format!("{}: {error}", ignored()))?;
    Ok(LegacyRequest::Attributes { id, name, client_urls })
}
