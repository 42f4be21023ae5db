//! Finds the method of a path, with the descriptors of its messages.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use api::Code;
use prost_reflect::{DescriptorPool, MessageDescriptor};

use crate::method::Method;
use crate::methods;
use crate::status::Status;

/// By the path after `/v3/`. The descriptors are decoded at the first request to the gateway.
static ROUTES: LazyLock<BTreeMap<&str, Route>> = LazyLock::new(|| {
    let pool = DescriptorPool::decode(api::DESCRIPTORS).expect("the descriptors are generated");
    let routes = methods::gateway_paths().map(|(path, service, name)| {
        let method = pool
            .get_service_by_name(service)
            .and_then(|service| service.methods().find(|method| method.name() == name))
            .expect("a method with a path is in the proto files");
        let route = Route {
            service,
            name,
            method: methods::find(service, name).expect("it is in the table"),
            request: method.input(),
            response: method.output(),
            streams_requests: method.is_client_streaming(),
            streams_responses: method.is_server_streaming(),
        };
        (after_prefix(path).expect("a path begins with /v3/"), route)
    });
    routes.collect()
});

/// A method that the gateway serves.
pub(crate) struct Route {
    pub service: &'static str,
    pub name: &'static str,
    pub method: &'static Method,
    pub request: MessageDescriptor,
    pub response: MessageDescriptor,
    pub streams_requests: bool,
    pub streams_responses: bool,
}

impl Route {
    /// Whether a call may wait without limit.
    pub(super) fn is_lasting(&self) -> bool {
        self.streams_responses || matches!(self.name, "Lock" | "Campaign")
    }
}

/// The meaning of a path of the gateway.
pub(crate) enum Target {
    Method(&'static Route),
    Unknown,
    /// The same path without `//`, `.` and `..`, to which Go's `ServeMux` redirects.
    Moved(String),
}

impl Target {
    /// `None` if the path does not belong to the gateway.
    pub(crate) fn of(path: &str) -> Option<Self> {
        let rest = after_prefix(path);
        if let Some(route) = rest.and_then(|rest| ROUTES.get(rest)) {
            return Some(Self::Method(route));
        }
        let clean = servemux::clean(path);
        if clean == "/v3" {
            return Some(Self::Moved("/v3/".to_owned()));
        }
        if clean != path && after_prefix(&clean).is_some() {
            return Some(Self::Moved(if path.starts_with("/v3beta/") {
                clean.replacen("/v3beta/", "/v3/", 1)
            } else {
                clean
            }));
        }
        if clean != path {
            // The caller redirects it.
            return None;
        }
        let decoded = servemux::percent_decode(path);
        // etcd looks for the old prefix in the decoded path.
        let rest = decoded.strip_prefix("/v3beta/");
        let route = ROUTES.get(rest.or_else(|| after_prefix(path).and(after_prefix(&decoded)))?);
        Some(route.map_or(Self::Unknown, Self::Method))
    }
}

/// grpc-gateway's error for [`Target::Unknown`].
pub(super) fn not_found() -> Status {
    Status::new(Code::NotFound, "Not Found")
}

fn after_prefix(path: &str) -> Option<&str> {
    path.strip_prefix("/v3/").or_else(|| path.strip_prefix("/v3beta/"))
}

/// The route of a path that has one.
#[cfg(test)]
pub(crate) fn route(path: &str) -> &'static Route {
    &ROUTES[after_prefix(path).expect("a path of the gateway")]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_leads_to_a_method_or_to_its_clean_form() {
        let of = |path| match Target::of(path) {
            None => "other".to_owned(),
            Some(Target::Unknown) => "unknown".to_owned(),
            Some(Target::Moved(path)) => path,
            Some(Target::Method(route)) => route.name.to_owned(),
        };
        for (path, expected) in [
            ("/v3/kv/range", "Range"),
            ("/v3beta/kv/put", "Put"),
            ("/v3beta%2Fwatch", "Watch"),
            ("/v3/kv/%72ange", "Range"),
            ("/v3/kv/lease/revoke", "LeaseRevoke"),
            ("/v3/kv/range/", "unknown"),
            ("/v3/kv/range%", "unknown"),
            ("/v3/", "unknown"),
            ("/v3/../metrics", "other"),
            ("/v3", "/v3/"),
            ("//v3/kv/./x/../range", "/v3/kv/range"),
            ("/v3beta/kv//range", "/v3/kv/range"),
            ("/v3alpha/kv/range", "other"),
            ("/health", "other"),
        ] {
            assert_eq!(of(path), expected, "{path}");
        }
    }

    #[test]
    fn every_method_of_etcd_but_one_has_a_path() {
        let pool = DescriptorPool::decode(api::DESCRIPTORS).unwrap();
        let mut missing = Vec::new();
        for service in pool.services() {
            let service_name = service.full_name();
            for method in service.methods() {
                let is_it =
                    |route: &Route| (route.service, route.name) == (service_name, method.name());
                if !ROUTES.values().any(is_it) && !service_name.starts_with("grpc.") {
                    missing.push(method.name().to_owned());
                }
            }
        }
        assert_eq!(missing, ["RangeStream"]);
    }
}
