//! `GET /socket` and `GET /tunnel`: decides whether a request may become a WebSocket. The HTTP front serves the socket itself.

use crate::api::{Api, Backend, Call, CallResult, Code, Problem, Reply, input::EmptyRequest};

#[cfg(test)]
pub(crate) mod spec;

impl<B: Backend> Api<B> {
    pub(crate) async fn open_socket(&self, _: EmptyRequest, call: &Call<'_>) -> CallResult {
        check_handshake(call)?;
        self.check_credential().await?;
        Ok(Reply::switching())
    }

    /// A tunnel needs no right, because the nodes check its client themselves.
    pub(crate) async fn open_tunnel(&self, _: EmptyRequest, call: &Call<'_>) -> CallResult {
        check_handshake(call).map(|()| Reply::switching())
    }
}

fn check_handshake(call: &Call<'_>) -> Result<(), Problem> {
    if !call.is_handshake {
        let detail = "connect with a WebSocket client (version 13); a proxy must pass on Upgrade and Connection";
        return Err(Code::UpgradeRequired.because(detail));
    }
    call.check_room(true)
}
