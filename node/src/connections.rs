//! The number of connections that a gateway takes, and the finding for a gateway that has reached it.

use wardlock_router::{
    http::server::{CONNECTIONS, CONNECTIONS_MIN},
    open_files::{self, Beside},
};
use wardlock_wire::Finding;

/// The maximum number of connections of a gateway.
#[derive(Clone, Copy, Debug)]
pub struct ConnectionLimit {
    /// The maximum.
    pub max: usize,
    /// The limit of open files, if that has reduced the maximum.
    files: Option<usize>,
}

impl ConnectionLimit {
    /// The `configured` maximum, or as many connections as the limit of open files leaves.
    pub fn new(configured: usize, beside: Beside) -> ConnectionLimit {
        let files = open_files::limit();
        let max = configured.min(beside.leaves(files).max(CONNECTIONS_MIN));
        if max == configured {
            return ConnectionLimit { max, files: None };
        }
        let message =
            format!("the gateway takes {max} connections, not {configured}: the limit of open files is {files}");
        match configured {
            CONNECTIONS => tracing::info!("{message}"),
            _ => tracing::warn!("{message}"),
        }
        ConnectionLimit { max, files: Some(files) }
    }

    /// The finding for a gateway that is full.
    pub fn reached(self) -> Finding {
        let act = match self.files {
            Some(files) => {
                format!("raise the hard limit of {files} open files (ulimit -Hn, LimitNOFILE), or add routers")
            }
            None => "raise http_connections (--http-connections), or add routers".to_owned(),
        };
        let what = format!("the gateway has reached its limit of {} connections", self.max);
        Finding::new(
            "gateway-full",
            what,
            "it refuses waits, polls, streams and new Redis or etcd connections; keep-alives and releases still work",
            act,
        )
    }
}

/// Parses the flag `--http-connections`.
pub fn parse(text: &str) -> Result<usize, String> {
    let number = text.parse().ok().filter(|number| *number >= CONNECTIONS_MIN);
    number.ok_or_else(|| format!("must be a whole number of at least {CONNECTIONS_MIN}"))
}
