//! The runtime's timer, for other systems than Linux.

use std::time::Duration;

pub(super) struct Timer;

impl Timer {
    pub(super) fn new() -> anyhow::Result<Timer> {
        Ok(Timer)
    }

    pub(super) async fn sleep(&self, length: Duration) -> anyhow::Result<()> {
        tokio::time::sleep(length).await;
        Ok(())
    }
}
