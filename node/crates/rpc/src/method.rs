//! The identity of a gRPC method: its names and its kind. The module `methods` has the table.

/// The table of methods has at most this many rows, which the compiler checks.
pub(crate) const METHODS_CAPACITY: usize = 64;

/// The label `grpc_type`: in which directions a call is a stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Unary,
    ServerStream,
    BidiStream,
}

/// A method that the member serves.
#[derive(Debug)]
pub(crate) struct Method {
    pub service: &'static str,
    pub name: &'static str,
    pub kind: Kind,
    /// Its row in the table of methods; less than [`METHODS_CAPACITY`].
    pub index: usize,
}

impl Method {
    /// The path of a request, such as `/etcdserverpb.KV/Put`.
    pub(crate) fn path(&self) -> String {
        format!("/{}/{}", self.service, self.name)
    }

    /// Whether request and response are one message each.
    pub(crate) fn is_unary(&self) -> bool {
        self.kind == Kind::Unary
    }

    /// Whether the response is a stream that only its client, an error or a stop ends.
    pub(crate) fn is_endless(&self) -> bool {
        !self.is_unary() && !matches!(self.name, "Snapshot" | "RangeStream")
    }
}
