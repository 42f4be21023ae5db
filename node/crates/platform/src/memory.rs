//! Returns unused memory to the operating system.
//!
//! The allocator keeps freed memory for later allocations. After a burst of large values a member
//! would therefore keep its peak memory use permanently. To prevent this, the committer's thread
//! returns free pages to the system every few seconds.

/// Returns freed memory to the system if the allocator supports it. With a heap of gigabytes this
/// takes tens of milliseconds, for a part of which other threads may wait to allocate.
pub fn release_unused_memory() {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    {
        // SAFETY: malloc_trim takes a number, may be called from any thread at any time, and
        // releases only memory that is free in the allocator.
        #[expect(unsafe_code, reason = "malloc_trim is a function of glibc's allocator")]
        unsafe {
            libc::malloc_trim(0);
        }
    }
}
