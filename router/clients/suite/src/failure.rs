//! The ways in which a scenario can fail.

use std::fmt;

/// A failed scenario.
#[derive(Debug)]
pub(crate) struct Failure {
    pub(crate) cause: Cause,
    pub(crate) report: String,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Cause {
    /// An expectation was missed only because the client gave up a call or a lock, as it must if the cluster is silent.
    GaveUp,
    /// Any other expectation was missed. No stall excuses this.
    WrongOutcome,
    /// The scenario could not run: a server or the driver has failed, or the script is wrong.
    Broken,
}

impl Failure {
    pub(crate) fn wrong_outcome(report: String) -> Failure {
        Failure { cause: Cause::WrongOutcome, report }
    }

    /// Returns the step, the expected and the actual outcome, indented after the first line.
    pub(crate) fn summary(&self) -> String {
        self.report.lines().take(3).map(|line| format!("{line:.160}")).collect::<Vec<_>>().join("\n    ")
    }
}

impl From<anyhow::Error> for Failure {
    fn from(error: anyhow::Error) -> Failure {
        error.downcast().unwrap_or_else(|error| Failure { cause: Cause::Broken, report: format!("{error:#}") })
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.report)
    }
}

impl std::error::Error for Failure {}
