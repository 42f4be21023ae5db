//! Names for rare branches and for limits, which the simulation finds in the program that ships.
//!
//! Each is a static [`Record`] that begins with a tag. The simulation searches the program's data
//! for the tags, lowers limits before the program starts, and reads the marks when it ends.
//! Nothing else can set a limit, and a mark costs one store.
#![forbid(unsafe_code)]

use std::hint::black_box;
use std::sync::atomic::{AtomicU64, Ordering};

/// The tag of a [`mark!`].
pub const MARK_TAG: u64 = u64::from_le_bytes(*b"\xffq-mark\xff");

/// The tag of a [`Limit`].
pub const LIMIT_TAG: u64 = u64::from_le_bytes(*b"\xffqlimit\xff");

/// The longest name.
pub const NAME_BYTES_MAX: usize = 64;

/// Names a rare branch. A long run of the simulation fails if no seed reaches it.
#[macro_export]
macro_rules! mark {
    ($name:literal) => {{
        static MARK: $crate::Record = $crate::Record::new($crate::MARK_TAG, 0, $name);
        MARK.reach();
    }};
}

/// A constant that is too large for a simulated run to reach, so the simulation lowers it.
#[derive(Debug)]
pub struct Limit(Record);

/// A mark or a limit in the program's data.
#[derive(Debug)]
#[repr(C)]
pub struct Record {
    tag: u64,
    value: AtomicU64,
    /// Filled up with zeros.
    name: [u8; NAME_BYTES_MAX],
}

impl Limit {
    /// `name` is that of the static, after that of its crate: `wal::SEGMENT_BYTES`.
    pub const fn new(name: &str, value: u64) -> Limit {
        Limit(Record::new(LIMIT_TAG, value, name))
    }

    /// The value, which never changes while the program runs.
    #[inline]
    pub fn get(&self) -> u64 {
        self.0.value().load(Ordering::Relaxed)
    }

    /// The value as a length or a count.
    #[inline]
    pub fn size(&self) -> usize {
        usize::try_from(self.get()).unwrap_or(usize::MAX)
    }
}

impl Record {
    /// For [`mark!`]. A name that is too long is an error at compile time.
    pub const fn new(tag: u64, value: u64, text: &str) -> Record {
        let mut name = [0; NAME_BYTES_MAX];
        name.split_at_mut(text.len()).0.copy_from_slice(text.as_bytes());
        Record { tag, value: AtomicU64::new(value), name }
    }

    /// For [`mark!`].
    #[inline]
    pub fn reach(&self) {
        self.value().store(1, Ordering::Relaxed);
    }

    /// The compiler would otherwise remove a static that the program only reads or only writes.
    #[inline]
    fn value(&self) -> &AtomicU64 {
        &black_box(self).value
    }
}
