//! Failpoints: named places in the code at which a test can crash or delay the member, or return an
//! error.
//!
//! They have the names that etcd's comments `// gofail: var NAME` define, and are set in the same
//! way, so that etcd's own tests work with them:
//!
//! ```text
//! failpoint!("beforeCommit")                       GOFAIL_FAILPOINTS='beforeCommit=sleep("1s")'
//!   └─► points: terms of this name? ◄── http ◄──── curl -X PUT -d panic $GOFAIL_HTTP/beforeCommit
//!         └─► terms: which action is next?
//! ```
//!
//! All of this exists only with the cargo feature `failpoints`. Without it, [`failpoint!`] expands
//! to nothing. The unit tests of this crate compile the code without the feature, because the
//! features of one crate apply to the tests of the whole workspace.
//!
//! The README of this crate lists the names. etcd has 11 more, which only its `integration`
//! tests use; these run etcd's server as a Go library, so they cannot run with Quorate. bbolt's own
//! failpoints are not part of an etcd build.
//!
//! etcd's tests of snapshots drop the acknowledgements of a member, and wait until it is up to 150
//! revisions behind. It falls behind after 256 unacknowledged messages, and catches up after five
//! seconds, when its peers replace the connection. So these tests need about 90 writes per second,
//! and those named `TestSnapDB…` about 60.
#![forbid(unsafe_code)]

#[cfg(any(test, feature = "failpoints"))]
mod http;
#[cfg(any(test, feature = "failpoints"))]
#[doc(hidden)]
pub mod points;
#[cfg(any(test, feature = "failpoints"))]
mod terms;

#[cfg(any(test, feature = "failpoints"))]
pub use http::start;

/// Whether this build has failpoints.
pub const ARE_BUILT_IN: bool = cfg!(feature = "failpoints");

/// A failpoint. The forms:
///
/// ```text
/// failpoint!("name");                          crash, or block this thread for a while
/// failpoint!("name", if condition);            the same, if the condition is true
/// failpoint!("name", await);                   for async code: blocks only this task
/// failpoint!("name", await if condition);
/// failpoint!("name", text => return Err(..));  run the expression with the text of `return("text")`
/// failpoint!("name", is set => return ..);     run the expression if it is set, without its action
/// ```
#[cfg(any(test, feature = "failpoints"))]
#[macro_export]
macro_rules! failpoint {
    ($name:literal) => {{
        const POINT: usize = $crate::points::index_of($name);
        $crate::points::hit(POINT);
    }};
    ($name:literal, if $condition:expr) => {
        if $condition {
            $crate::failpoint!($name);
        }
    };
    ($name:literal, await) => {{
        const POINT: usize = $crate::points::index_of($name);
        $crate::points::Hit::new(POINT).await;
    }};
    ($name:literal, await if $condition:expr) => {
        if $condition {
            $crate::failpoint!($name, await);
        }
    };
    ($name:literal, is set => $body:expr) => {{
        const POINT: usize = $crate::points::index_of($name);
        if $crate::points::is_set(POINT) {
            $body
        }
    }};
    ($name:literal, $text:ident => $body:expr) => {{
        const POINT: usize = $crate::points::index_of($name);
        if let Some($text) = $crate::points::text(POINT) {
            $body
        }
    }};
}

/// A failpoint. This build has none: the macro expands to nothing.
#[cfg(not(any(test, feature = "failpoints")))]
#[macro_export]
macro_rules! failpoint {
    ($($any:tt)*) => {};
}

#[cfg(test)]
mod tests;
