//! The hook by which the limits by prefix learn of each change.

/// Receives each change, on the applier's thread and under the lock of the store. It must not read
/// the store.
pub trait Observer: Send + Sync + std::fmt::Debug {
    /// `is_new`: the key was not live before.
    fn put(&self, key: &[u8], value_bytes: usize, is_new: bool);
    /// Also for the keys of a lease that has ended.
    fn delete(&self, key: &[u8]);
}
