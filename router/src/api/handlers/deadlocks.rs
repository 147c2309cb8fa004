//! The current deadlocks.

use crate::api::{Api, Backend, Call, CallResult, Reply, documents::deadlocks::Deadlocks, input::EmptyRequest};

#[cfg(test)]
pub(crate) mod spec;

impl<B: Backend> Api<B> {
    pub(crate) async fn list_deadlocks(&self, _: EmptyRequest, call: &Call<'_>) -> CallResult {
        let (found, snapshot) = self.backend().deadlocks(call.timeout).await?;
        Reply::ok(&Deadlocks::new(&found, &snapshot))
    }
}
