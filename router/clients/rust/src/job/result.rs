//! Tells from the value of a job's function whether the job has failed.

use wardlock_protocol::Token;

/// The value of a function that [`Client::once`](crate::Client::once) runs. An `Err` is a failure, and other values are
/// not. For a type of your own that cannot fail, an empty `impl` is enough.
#[diagnostic::on_unimplemented(
    message = "`once` cannot tell whether a `{Self}` means that the job has failed",
    note = "return a `Result`, or implement `JobResult` for the type"
)]
pub trait JobResult {
    /// Whether the cluster records the run as failed.
    fn is_failure(&self) -> bool {
        false
    }
}

impl<T, E> JobResult for Result<T, E> {
    fn is_failure(&self) -> bool {
        self.is_err()
    }
}

impl<T> JobResult for Option<T> {}
impl<T> JobResult for Vec<T> {}

macro_rules! never_fail {
    ($($type:ty),*) => { $(impl JobResult for $type {})* };
}

never_fail!((), bool, String, &str, Token);
never_fail!(i8, i16, i32, i64, i128, isize, u8, u16, u32, u64, u128, usize, f32, f64);
