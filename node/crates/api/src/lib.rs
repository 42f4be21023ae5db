//! etcd's client API, version 3.7: messages, services and errors.
//!
//! The `.proto` files in `proto/` use etcd's names and field numbers. Byte fields are
//! [`bytes::Bytes`], slices of the buffer that a message was decoded from.
//!
//! ```text
//!   mvccpb         KeyValue, Event                    on the network, in the database, in hashes
//!   etcdserverpb   the client API                     on the network
//!                  InternalRaftRequest                in the log
//!   authpb         users and roles                    on the network, in the database
//!   membershippb   attributes and versions            in the log
//!   leasepb        leases                             in the database, between members
//!   v3lockpb       the Lock service
//!   v3electionpb   the Election service
//!   health         grpc.health.v1
//!   Error          every error that a client can receive, with its code
//! ```
//!
//! Without features the crate has only the messages and does not depend on tonic. The feature
//! `client` adds the clients, such as `etcdserverpb::kv_client::KvClient`, and a conversion from
//! [`Error`] to `tonic::Status`.
//!
//! The code in `src/generated` is generated from the proto files by `cargo xtask bless api`. It is
//! in the repository, because the generators take longer to build than the rest of a member.
//!
//! This crate does not process requests, authenticate clients or open connections.
#![forbid(unsafe_code)]

mod error;
pub mod nesting;
mod secret;

pub use error::{Code, Error, QUORATE_PREFIX};

/// The `range_end` that selects the keys with a prefix. It is `\0` if no key follows them.
pub fn prefix_end(prefix: &[u8]) -> Vec<u8> {
    match prefix.iter().rposition(|byte| *byte < u8::MAX) {
        Some(last) => [&prefix[..last], &[prefix[last] + 1]].concat(),
        None => vec![0],
    }
}

/// The proto files as an encoded `google.protobuf.FileDescriptorSet`, for protobuf's JSON mapping.
pub const DESCRIPTORS: &[u8] = include_bytes!("generated/descriptors.bin");

macro_rules! package {
    ($(#[$doc:meta])* $name:ident, $file:literal) => {
        $(#[$doc])*
        #[allow(
            missing_docs,
            clippy::all,
            clippy::pedantic,
            reason = "generated code; the comments are in the proto files"
        )]
        pub mod $name {
            include!(concat!("generated/", $file, ".rs"));
        }
    };
}

package!(
    /// Users, roles and permissions.
    authpb,
    "authpb"
);
package!(
    /// The client API, and the request that a log entry carries.
    etcdserverpb,
    "etcdserverpb"
);
package!(
    /// `grpc.health.v1`, gRPC's standard health service.
    health,
    "grpc.health.v1"
);
package!(
    /// Leases on disk and between members.
    leasepb,
    "leasepb"
);
package!(
    /// Members and versions in the log.
    membershippb,
    "membershippb"
);
package!(
    /// Key-value pairs and events.
    mvccpb,
    "mvccpb"
);
package!(
    /// Elections of a leader among clients.
    v3electionpb,
    "v3electionpb"
);
package!(
    /// Locks that are held with a lease.
    v3lockpb,
    "v3lockpb"
);
