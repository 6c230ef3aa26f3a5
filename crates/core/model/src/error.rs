//! The error of all validation in this crate.

/// An invalid value. The message contains the problem and the allowed values.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid {what}: {problem}")]
pub struct InvalidValue {
    what: &'static str,
    problem: String,
}

impl InvalidValue {
    /// Creates an error about `what` ("port", "service name", …). `problem` contains the value and the allowed values.
    pub fn new(what: &'static str, problem: impl Into<String>) -> Self {
        Self {
            what,
            problem: problem.into(),
        }
    }

    /// The kind of the value.
    pub fn what(&self) -> &'static str {
        self.what
    }

    /// The problem with the value, and the allowed values.
    pub fn problem(&self) -> &str {
        &self.problem
    }
}

/// Rejects a collection of more than `max` entries.
pub(crate) fn check_count(what: &'static str, count: usize, max: usize) -> Result<(), InvalidValue> {
    if count <= max {
        return Ok(());
    }
    Err(InvalidValue::new(
        what,
        format!("{count} entries are over the limit of {max}"),
    ))
}
