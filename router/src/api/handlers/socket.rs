//! `GET /socket`: decides whether a request may become a WebSocket. The HTTP front serves the socket itself.

use crate::api::{Api, Backend, Call, CallResult, Code, Reply, input::EmptyRequest};

pub(crate) mod spec;

impl<B: Backend> Api<B> {
    pub(crate) async fn open_socket(&self, _: EmptyRequest, call: &Call<'_>) -> CallResult {
        if !call.is_handshake {
            let detail = "connect with a WebSocket client (version 13); a proxy must pass on Upgrade and Connection";
            return Err(Code::UpgradeRequired.because(detail));
        }
        call.check_room(true)?;
        self.check_credential().await?;
        Ok(Reply::switching())
    }
}
