//! What a request is about. The types have no place for a value, a password or a token.

use bytes::Bytes;

/// The keys and names in a request, and the terms on which it gets a line.
#[derive(Debug, Default)]
pub struct Subject {
    pub(crate) selection: Selection,
    pub(crate) steps: Vec<Step>,
    /// Further fields of the line.
    pub(crate) details: Vec<(&'static str, String)>,
    /// 0 for none.
    pub(crate) lease: i64,
    /// The call runs also while its line cannot be written, because leases, health checks or the
    /// repair of the member depend on it. It changes no data.
    pub is_essential: bool,
    /// The call changes a key and may then wait without limit, so it also has a line at its start.
    pub waits: bool,
}

/// When a call gets a line although it was not denied.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Selection {
    /// If one of its operations overlaps a prefix of the policy.
    #[default]
    ByKeys,
    /// If the policy has any writes: the request does not show which keys it concerns.
    WithWrites,
    /// The same for reads.
    WithReads,
    Always,
    /// Always, for a call that returns all data and changes none.
    Snapshot,
}

#[derive(Debug)]
pub(crate) enum Step {
    Operation(Operation),
    Txn { success: Vec<Step>, failure: Vec<Step> },
}

#[derive(Debug)]
pub(crate) struct Operation {
    pub verb: Verb,
    pub key: Bytes,
    /// As `range_end` in the API.
    pub end: Bytes,
    pub lease: i64,
    /// It also returns the values that it replaces.
    pub returns_values: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Verb {
    Get,
    Compare,
    Watch,
    Put,
    Delete,
    /// Creates a key in the range, with the lease as the end of its name.
    Lock,
    /// The range of a permission.
    Permission,
}

impl Subject {
    /// Whether the call can change the store, so that a failure without a result leaves a doubt.
    pub fn is_change(&self) -> bool {
        match self.selection {
            Selection::ByKeys => self.any_operation(&|operation| operation.verb.is_write()),
            Selection::WithWrites | Selection::Always => !self.is_essential,
            Selection::WithReads | Selection::Snapshot => false,
        }
    }

    /// Adds a field to the line.
    #[must_use]
    pub fn with(mut self, name: &'static str, value: impl Into<String>) -> Self {
        self.details.push((name, value.into()));
        self
    }

    /// Adds the lease that the request is about.
    #[must_use]
    pub fn of_lease(self, lease: i64) -> Self {
        Self { lease, ..self }
    }

    /// Sets [`Subject::is_essential`].
    #[must_use]
    pub fn essential(self) -> Self {
        Self { is_essential: true, ..self }
    }

    /// Tests the operations of all branches.
    pub(crate) fn any_operation(&self, test: &dyn Fn(&Operation) -> bool) -> bool {
        any_operation(&self.steps, test)
    }
}

fn any_operation(steps: &[Step], test: &dyn Fn(&Operation) -> bool) -> bool {
    steps.iter().any(|step| match step {
        Step::Operation(operation) => test(operation),
        Step::Txn { success, failure } => {
            any_operation(success, test) || any_operation(failure, test)
        }
    })
}

impl Verb {
    pub(crate) fn is_write(self) -> bool {
        matches!(self, Self::Put | Self::Delete | Self::Lock)
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Get => "get",
            Self::Compare => "compare",
            Self::Watch => "watch",
            Self::Put => "put",
            Self::Delete => "delete",
            Self::Lock => "lock",
            Self::Permission => "permission",
        }
    }
}
