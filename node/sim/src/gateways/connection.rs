//! A connection between a client and a gateway. As with TCP, bytes arrive in order or the connection breaks, and what
//! a client has sent can still arrive after it has closed its end.

use std::{io, sync::Arc, time::Duration};

use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, DuplexStream, ReadHalf, WriteHalf, duplex, split},
    sync::watch,
    time::{Instant, sleep},
};
use tokio_util::sync::CancellationToken;
use wardlock_link::random;

use super::{Gateways, Process, Protocol, chance, millis, outage};

/// The capacity of each direction. No client sends more than this without reading.
const BUFFER_BYTES: usize = 4 << 20;
const LATENCY: Duration = Duration::from_millis(1);
/// How much more often a fault hits the answer with a grant, whose loss matters most.
const GRANT_BIAS: f64 = 20.0;

/// The gateway's side of a connection, which a real client cannot see.
#[derive(Clone)]
pub(crate) struct Remote {
    process: Arc<Process>,
    last_answer: watch::Receiver<Instant>,
    stalled: CancellationToken,
}

impl Remote {
    pub(crate) fn has_died(&self) -> bool {
        self.process.dead.is_cancelled()
    }

    /// Whether the connection has stalled or its gateway has paused, either of which can hold up a finished answer.
    pub(crate) fn has_stalled(&self) -> bool {
        self.stalled.is_cancelled()
    }

    /// Whether the gateway has answered since this time, before the end of the connection has reached it.
    pub(crate) fn has_answered_since(&self, time: Instant) -> bool {
        *self.last_answer.borrow() >= time
    }
}

/// Returns the client's end of a new connection.
pub(super) fn open(gateways: Arc<Gateways>, process: Arc<Process>, protocol: Protocol) -> (DuplexStream, Remote) {
    let ((client, near), (far, gateway)) = (duplex(BUFFER_BYTES), duplex(BUFFER_BYTES));
    let (answered, last_answer) = watch::channel(Instant::now());
    let stalled = CancellationToken::new();
    let remote = Remote { process: Arc::clone(&process), last_answer, stalled: stalled.clone() };
    tokio::spawn(process.dead.clone().run_until_cancelled_owned(serve(remote.clone(), gateway, protocol)));
    tokio::spawn(async move {
        let ((from_client, to_client), (from_gateway, to_gateway)) = (split(near), split(far));
        tokio::select! {
            biased;
            _ = carry(&gateways, &process, &stalled, from_gateway, to_client, Some(answered)) => {}
            _ = carry(&gateways, &process, &stalled, from_client, to_gateway, None) => {}
        }
    });
    (client, remote)
}

/// Runs the gateway's end, except during pauses.
async fn serve(Remote { process, stalled, .. }: Remote, stream: DuplexStream, protocol: Protocol) {
    let mut serving = match protocol {
        Protocol::Socket => process.fronts.socket(stream),
        Protocol::Redis => process.fronts.redis(stream),
        Protocol::Etcd => process.fronts.etcd(stream),
    };
    let mut is_paused = process.is_paused.subscribe();
    loop {
        let runs = !*is_paused.borrow_and_update();
        if !runs {
            stalled.cancel();
        }
        tokio::select! {
            biased;
            _ = is_paused.changed() => {}
            () = &mut serving, if runs => return,
        }
    }
}

/// Carries one direction until it ends. That of the answers notes their times in `answered`.
async fn carry(
    gateways: &Arc<Gateways>,
    process: &Arc<Process>,
    stalled: &CancellationToken,
    mut from: ReadHalf<DuplexStream>,
    mut to: WriteHalf<DuplexStream>,
    answered: Option<watch::Sender<Instant>>,
) -> io::Result<()> {
    let loss = if answered.is_some() { "fault: lost answer" } else { "fault: lost call" };
    let mut bytes = Vec::with_capacity(64 << 10);
    while from.read_buf(&mut bytes).await? > 0 {
        if let Some(answered) = &answered {
            answered.send_replace(Instant::now());
        }
        sleep(LATENCY).await;
        let has_grant = String::from_utf8_lossy(&bytes).contains("waitedMs") || bytes.starts_with(b"+OK");
        let is_hit = gateways.is_faulty() && chance(gateways.fault_rate * if has_grant { GRANT_BIAS } else { 1.0 });
        match is_hit.then(|| random::within(0..10)) {
            None => {}
            Some(0..2) => {
                gateways.record("fault: stalled connection", process.address);
                stalled.cancel();
                gateways.outlast(outage()).await;
            }
            // The gateway fails between two steps of a call.
            Some(2..4) => {
                let (gateways, process) = (Arc::clone(gateways), Arc::clone(process));
                tokio::spawn(async move { gateways.outlast(millis(30)).await.then(|| gateways.fail(&process)) });
            }
            Some(kind) => {
                gateways.record(loss, process.address);
                gateways.run_log.count("grants in lost answers", has_grant.into());
                if kind == 4 {
                    gateways.fail(process);
                }
                // Neither end may notice at first.
                if chance(0.3) {
                    gateways.outlast(outage()).await;
                } else if has_grant && chance(0.6) {
                    gateways.lag();
                }
                return Err(io::ErrorKind::ConnectionReset.into());
            }
        }
        to.write_all(&bytes).await?;
        bytes.clear();
    }
    Ok(())
}
