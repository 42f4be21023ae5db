//! Errors of the store.

/// Errors of the store.
///
/// `Compacted` and `Future` are errors of the client: every member returns the same one for the
/// same request at the same revision. `TooLarge` is one too, but only for reads with a meter. The
/// others concern this member only, which must not go on as if it had read the record.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The requested revision is below the compaction.
    #[error("mvcc: required revision has been compacted")]
    Compacted,
    /// The requested revision does not exist yet.
    #[error("mvcc: required revision is a future revision")]
    Future,
    /// The [`Meter`](crate::Meter) ended the read.
    #[error("the result is too large")]
    TooLarge,
    /// A key in the bucket `key` is not a revision.
    #[error("malformed record key {key:02x?} in bucket key: want 17 or 18 bytes, main '_' sub")]
    MalformedRecordKey { key: Vec<u8> },
    /// A value in the bucket `key` is not a key-value pair.
    #[error("malformed record at revision {}.{}: {what}", at.main, at.sub)]
    MalformedRecord { at: crate::Revision, what: String },
    /// The index refers to a record that is not in the backend.
    #[error(
        "no record at revision {}.{}, which the index names: the database was edited or is damaged",
        at.main,
        at.sub
    )]
    MissingRecord { at: crate::Revision },
    /// A value in the bucket `meta` is not a revision.
    #[error("malformed {name} in bucket meta: {value:02x?}, want a revision of 17 bytes")]
    MalformedMeta { name: &'static str, value: Vec<u8> },
    #[error(transparent)]
    Backend(#[from] backend::Error),
}

impl Error {
    /// Whether it proves that the content of the database is wrong.
    pub fn is_damage(&self) -> bool {
        match self {
            Error::Compacted | Error::Future | Error::TooLarge => false,
            Error::MalformedRecordKey { .. }
            | Error::MalformedRecord { .. }
            | Error::MissingRecord { .. }
            | Error::MalformedMeta { .. } => true,
            Error::Backend(error) => error.is_damage(),
        }
    }

    /// Whether it concerns only this member, so that the others do not get it for the same request.
    pub(crate) fn is_local(&self) -> bool {
        !matches!(self, Error::Compacted | Error::Future | Error::TooLarge)
    }
}
