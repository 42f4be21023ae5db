//! The result of the check of a property.

/// A violated property.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{property}: {description}")]
pub struct Violation {
    pub property: &'static str,
    /// The observation that violates it.
    pub description: String,
    /// The time of that, if it was checked later.
    pub(crate) at_us: Option<u64>,
}

impl Violation {
    pub(crate) fn new(property: &'static str, description: impl Into<String>) -> Violation {
        Violation { property, description: description.into(), at_us: None }
    }
}

/// The result of a check.
pub(crate) type Checked<T = ()> = Result<T, Violation>;
