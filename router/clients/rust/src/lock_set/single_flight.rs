//! Runs one acquire per [`SetId`]; all callers with that id get its result. It goes on for [`KEPT`] after the
//! last caller has disconnected, so that a retry finds it.

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::{sync::watch, time::sleep};
use wardlock_link::{random, requests::trace};
use wardlock_protocol::{Outcome, SessionId};

use super::{AcquireSetError, AcquiredSet, LockSetRequest, SetId, SetRequestIds};
use crate::{Client, Error, Raw};

/// How long an acquire goes on after its last caller has disconnected.
const KEPT: Duration = Duration::from_secs(10);

/// Sends the result of an acquire to its callers.
type ResultSender = watch::Sender<Option<Result<AcquiredSet, AcquireSetError>>>;

/// The session of an acquire, and its key or its number.
type Flight = (SessionId, u128);

/// The request of an acquire in flight, and the way to its callers.
type Running = (Arc<LockSetRequest>, Arc<ResultSender>);

/// The acquires in flight.
#[derive(Default)]
pub(crate) struct SingleFlight(Mutex<random::Map<Flight, Running>>);

impl SingleFlight {
    /// Completes when an acquire has had no caller for [`KEPT`], and removes it. A later retry starts another.
    async fn abandoned(&self, key: Flight, sender: &ResultSender) {
        loop {
            sender.closed().await;
            sleep(KEPT).await;
            let mut running = self.0.lock();
            if sender.receiver_count() == 0 {
                running.remove(&key);
                return;
            }
        }
    }
}

impl Raw<'_> {
    /// Acquires a set, or waits for the acquire that already runs for this id. The acquire goes on for a while if
    /// the caller disconnects, and a retry with the same id gets its result.
    pub async fn acquire_set_once(self, request: LockSetRequest, id: SetId) -> Result<AcquiredSet, AcquireSetError> {
        self.client.acquire_once(request, id, None).await
    }
}

impl Client {
    /// See [`Raw::acquire_set_once`]. The acquire has the `timeout` of the call that starts it.
    pub(super) async fn acquire_once(
        &self,
        request: LockSetRequest,
        id: SetId,
        timeout: Option<Duration>,
    ) -> Result<AcquiredSet, AcquireSetError> {
        let key = match id {
            SetId::Keyed(key) => (request.session, key),
            SetId::Numbered { seq, .. } => (request.session, seq.into()),
        };
        let mut receiver = {
            let mut running = self.inner.keyed_sets.0.lock();
            match running.get(&key) {
                Some((first, sender)) => {
                    // A retry may have less time left to wait.
                    if **first != (LockSetRequest { wait: first.wait, ..request }) {
                        return Err(AcquireSetError::Refused(Outcome::KeyReused));
                    }
                    if !first.wait.is_zero() {
                        trace::begin_wait();
                    }
                    sender.subscribe()
                }
                None => {
                    let (sender, receiver) = watch::channel(None);
                    let (request, sender) = (Arc::new(request), Arc::new(sender));
                    running.insert(key, (Arc::clone(&request), Arc::clone(&sender)));
                    tokio::spawn(trace::delegate(run(self.clone(), request, id, timeout, key, sender)));
                    receiver
                }
            }
        };
        let done = receiver.wait_for(Option::is_some).await;
        done.ok().and_then(|done| done.clone()).unwrap_or(Err(AcquireSetError::Call(Error::OutcomeUnknown)))
    }
}

async fn run(
    client: Client,
    request: Arc<LockSetRequest>,
    id: SetId,
    timeout: Option<Duration>,
    key: Flight,
    sender: Arc<ResultSender>,
) {
    let (running, ids) = (&client.inner.keyed_sets, SetRequestIds::Given(id));
    let done = tokio::select! {
        biased;
        done = client.acquire_all(&request, &ids, timeout) => done,
        () = running.abandoned(key, &sender) => return,
    };
    running.0.lock().remove(&key);
    sender.send_replace(Some(done));
}
