//! The bound on the size of answers.

use wardlock_protocol::limits;

/// The rest of an answer's [`limits::ANSWER_BYTES`].
pub(crate) struct AnswerBudget(usize);

impl Default for AnswerBudget {
    fn default() -> AnswerBudget {
        AnswerBudget(limits::ANSWER_BYTES)
    }
}

impl AnswerBudget {
    /// Takes bytes from the budget. If they are too many, it returns false and the budget is empty.
    pub(crate) fn take(&mut self, bytes: usize) -> bool {
        let left = self.0.checked_sub(bytes);
        self.0 = left.unwrap_or(0);
        left.is_some()
    }
}
