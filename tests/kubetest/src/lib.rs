//! Tests with a real Kubernetes API server: on Quorate members, and with the operator; see
//! `tests/`.

pub mod figures;
pub mod process;
