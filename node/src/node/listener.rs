//! Runs a TCP listener on threads of its own.

use std::net::SocketAddr;

use tokio::{net::TcpListener, sync::oneshot};
use tokio_util::sync::CancellationToken;
use wardlock_router::{http::ServeError, link::wakeups};

use super::StartError;
use crate::threads::gateway_runtime;

/// A running listener.
pub(super) struct ListenerThread {
    pub(super) address: SocketAddr,
    stop: CancellationToken,
    ended: oneshot::Receiver<()>,
}

impl ListenerThread {
    /// Listens at `address`, and runs `serve` until it is to stop. Its connections are spread over `threads` threads.
    pub(super) fn start<F>(
        name: &'static str,
        address: SocketAddr,
        threads: usize,
        serve: impl FnOnce(TcpListener, CancellationToken) -> F + Send + 'static,
    ) -> Result<Self, StartError>
    where
        F: Future<Output = Result<(), ServeError>>,
    {
        let protocol = if name == "redis" { "Redis" } else { "HTTP" };
        let failed = |source| StartError::Io { what: format!("cannot listen for {protocol} at {address}"), source };
        let listener = std::net::TcpListener::bind(address).map_err(failed)?;
        listener.set_nonblocking(true).map_err(failed)?;
        let address = listener.local_addr().map_err(failed)?;
        let runtime = gateway_runtime(name, threads).map_err(failed)?;
        let stop = CancellationToken::new();
        let stopped = stop.clone();
        let (end, ended) = oneshot::channel();
        let run = move || {
            let served = runtime.block_on(async {
                wakeups::batch_this_thread();
                serve(TcpListener::from_std(listener)?, stopped).await
            });
            if let Err(error) = served {
                tracing::error!("{protocol} at {address} ended: {error}");
            }
            // Fails only if the handle is gone.
            let _ = end.send(());
        };
        std::thread::Builder::new().name(name.to_owned()).spawn(run).map_err(failed)?;
        Ok(ListenerThread { address, stop, ended })
    }

    pub(super) async fn stop(self) {
        self.stop.cancel();
        let _ = self.ended.await;
    }
}
