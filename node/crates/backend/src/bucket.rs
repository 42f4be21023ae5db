//! The buckets of etcd's database.
//!
//! The root bucket is a tree whose leaves map names to buckets: root page u64, sequence u64. A
//! bucket that fits into one leaf of at most a quarter of a page is stored inline, as a page after
//! these 16 bytes; its root page is then 0.
//!
//! The first commit creates missing buckets, as etcd does when it starts. Nested buckets, which
//! etcd never creates, are kept, but a file that has them cannot be defragmented.
//!
//! `meta` holds `consistent_index` and `term` of the last applied entry, each in 8 big-endian
//! bytes.

/// A bucket of etcd. Other buckets in a file are kept unchanged and can be read by name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Bucket {
    /// Revisions: keys of 17 bytes, or 18 for a tombstone, mostly appended.
    Key,
    /// Consistent index, term, conf state, compaction revisions, storage version.
    Meta,
    /// Leases by ID.
    Lease,
    Alarm,
    /// Cluster version and downgrade target.
    Cluster,
    /// Members by hexadecimal ID.
    Members,
    /// Removed members by hexadecimal ID.
    MembersRemoved,
    /// Whether auth is enabled, and the auth revision.
    Auth,
    AuthUsers,
    AuthRoles,
}

pub(crate) const BUCKETS: usize = Bucket::ALL.len();

impl Bucket {
    /// All buckets, in the order of the enum.
    pub const ALL: [Bucket; 10] = [
        Bucket::Key,
        Bucket::Meta,
        Bucket::Lease,
        Bucket::Alarm,
        Bucket::Cluster,
        Bucket::Members,
        Bucket::MembersRemoved,
        Bucket::Auth,
        Bucket::AuthUsers,
        Bucket::AuthRoles,
    ];

    /// The name of the bucket in the file (etcd's `storage/schema/bucket.go`).
    pub const fn name(self) -> &'static [u8] {
        match self {
            Bucket::Key => b"key",
            Bucket::Meta => b"meta",
            Bucket::Lease => b"lease",
            Bucket::Alarm => b"alarm",
            Bucket::Cluster => b"cluster",
            Bucket::Members => b"members",
            Bucket::MembersRemoved => b"members_removed",
            Bucket::Auth => b"auth",
            Bucket::AuthUsers => b"authUsers",
            Bucket::AuthRoles => b"authRoles",
        }
    }

    /// Returns the bucket with this name, if it is one of etcd's.
    pub fn from_name(name: &[u8]) -> Option<Bucket> {
        Bucket::ALL.into_iter().find(|bucket| bucket.name() == name)
    }

    pub(crate) const fn index(self) -> usize {
        self as usize
    }

    /// How full a page is made before a new one is started, in percent. etcd uses 90 for the `key`
    /// bucket, whose keys are put in order, and bbolt's default of 50 elsewhere.
    pub(crate) const fn fill_percent(self) -> usize {
        match self {
            Bucket::Key => 90,
            _ => FILL_PERCENT_DEFAULT,
        }
    }
}

/// bbolt's default: with keys in random order, both pages of a split need free space.
pub(crate) const FILL_PERCENT_DEFAULT: usize = 50;
