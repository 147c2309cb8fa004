//! Collects what happens to a request in the layers below the one that measures it.
//!
//! While a [`Measurement`] polls its request, the functions of this module write to it. At other times they do nothing.
//! So the routing and the connections take part without a further argument for each call between them.
//!
//! A request for a lock waits by its own choice only from the moment at which the leader says that it has queued. Until
//! then its time counts against the cluster, so a caller that gives up in an outage is a failure.

use std::{
    cell::{Cell, RefCell},
    future::poll_fn,
    pin::{Pin, pin},
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use tokio::time::Instant;
use wardlock_placement::{GroupId, NodeId};
use wardlock_wire::{CommitTiming, FinishedRequest, Op, RequestKind, RequestOutcome, RequestTrace};

use super::abandoned_after;

thread_local! {
    static CURRENT: RefCell<Option<Notes>> = const { RefCell::new(None) };
    /// See [`take_delay_is_explained`].
    static DELAY_IS_EXPLAINED: Cell<bool> = const { Cell::new(false) };
}

#[derive(Debug, Default)]
struct Notes {
    trace: RequestTrace,
    waited: Duration,
    waiting_since: Option<Instant>,
    is_large: bool,
    is_sent_late: bool,
    is_uncounted: bool,
    /// The notes of the task that does the request's work, which take the place of these.
    delegate: Option<Arc<Mutex<Option<Notes>>>>,
}

/// A request in flight.
#[derive(Debug)]
pub struct Measurement {
    arrived: Instant,
    /// `None` while the notes are the thread's current ones.
    notes: Option<Notes>,
}

impl Measurement {
    /// Begins to measure a request that arrived at this time.
    #[inline]
    pub fn new(arrived: Instant) -> Measurement {
        Measurement { arrived, notes: Some(Notes::default()) }
    }

    /// Runs the request. The caller pins it, because an argument of an `async fn` would be stored twice.
    pub fn run<'a, F: Future + ?Sized>(&'a mut self, mut request: Pin<&'a mut F>) -> impl Future<Output = F::Output> {
        poll_fn(move |context| {
            let _current = Current::enter(&mut self.notes);
            request.as_mut().poll(context)
        })
    }

    /// The time since the request arrived.
    #[inline]
    pub fn elapsed(&self) -> Duration {
        self.arrived.elapsed()
    }

    /// Takes the measurement away from the request that is being polled, so that it can end before the request does.
    pub fn take_over(arrived: Instant) -> Measurement {
        let mut taken = Notes { is_uncounted: true, ..Notes::default() };
        note(|notes| std::mem::swap(notes, &mut taken));
        Measurement { arrived, notes: Some(taken) }
    }

    /// Whether the request is to be counted with this measurement.
    #[inline]
    pub fn is_counted(&self) -> bool {
        self.notes.as_ref().is_none_or(|notes| !notes.is_uncounted)
    }

    /// Ends the measurement after `took`. Without an outcome the caller has given up, which is a failure if the request
    /// was slow or was retried, unless it has queued.
    #[inline]
    pub fn finish(&mut self, kind: RequestKind, outcome: Option<RequestOutcome>, took: Duration) -> FinishedRequest {
        let mut notes = self.notes.take().unwrap_or_default();
        if let Some(delegate) = notes.delegate.take() {
            notes = delegate.lock().take().unwrap_or_default();
        }
        let Notes { trace, waited, waiting_since, is_large, is_sent_late, .. } = notes;
        let latency = waiting_since.map_or(took, |since| since - self.arrived).saturating_sub(waited);
        let has_queued = waiting_since.is_some() || !waited.is_zero();
        let retries = if has_queued { 0 } else { trace.retries };
        let (outcome, latency) = match outcome.unwrap_or_else(|| abandoned_after(latency, retries)) {
            RequestOutcome::Served if is_large => (RequestOutcome::Served, Duration::ZERO),
            RequestOutcome::Refused | RequestOutcome::Failed if is_sent_late => (RequestOutcome::ClientError, latency),
            outcome => (outcome, latency),
        };
        DELAY_IS_EXPLAINED.set(has_queued || matches!(outcome, RequestOutcome::Refused | RequestOutcome::Failed));
        FinishedRequest { kind, outcome, latency, trace }
    }
}

/// Returns whether the request that has just ended on this thread has queued for a lock, or counts as a failure. Then a
/// caller that has given up on it adds no failure. The next call returns `false`, unless another request ends first.
#[inline]
pub fn take_delay_is_explained() -> bool {
    DELAY_IS_EXPLAINED.take()
}

/// Holds the notes of an enclosing request, and restores them even after a panic.
struct Current<'a>(&'a mut Option<Notes>);

impl Current<'_> {
    #[inline]
    fn enter(notes: &mut Option<Notes>) -> Current<'_> {
        CURRENT.with_borrow_mut(|current| std::mem::swap(current, notes));
        Current(notes)
    }
}

impl Drop for Current<'_> {
    #[inline]
    fn drop(&mut self) {
        CURRENT.with_borrow_mut(|current| std::mem::swap(current, self.0));
    }
}

fn note(write: impl FnOnce(&mut Notes)) {
    CURRENT.with_borrow_mut(|current| current.as_mut().map(write));
}

/// Prepares the work of the request that is being polled for a task of its own, which then writes the request's notes.
pub fn delegate<F: Future>(work: F) -> impl Future<Output = F::Output> {
    let shared = Arc::new(Mutex::new(Some(Notes::default())));
    note(|notes| notes.delegate = Some(Arc::clone(&shared)));
    async move {
        let mut work = pin!(work);
        poll_fn(|context| {
            let mut notes = shared.lock();
            let _current = Current::enter(&mut notes);
            work.as_mut().poll(context)
        })
        .await
    }
}

/// Notes an attempt of a call to a shard.
pub fn attempt(op: &Op, shard: GroupId, node: NodeId) {
    note(|notes| {
        notes.trace.destination = Some((shard, node));
        if let Some(name) = op.name() {
            notes.trace.name = Some(name.clone());
        }
    });
}

/// Notes that a call is retried after this time.
pub fn retry(after: Duration) {
    note(|notes| {
        notes.trace.retries += 1;
        notes.trace.retry_ms = u32::try_from(after.as_millis()).unwrap_or(u32::MAX);
        notes.trace.commit = None;
    });
}

/// Notes that the request waits by its own choice, until [`end_wait`] or until its end.
pub fn begin_wait() {
    begin_wait_at(Instant::now());
}

/// The same for a wait that has begun earlier.
pub fn begin_wait_at(began: Instant) {
    note(|notes| notes.waiting_since = notes.waiting_since.or(Some(began)));
}

/// Notes the end of a wait, with its length if the leader has stated that.
pub fn end_wait(length: Option<Duration>) {
    note(|notes| {
        if let Some(since) = notes.waiting_since.take() {
            let longest = since.elapsed();
            notes.waited += length.map_or(longest, |length| length.min(longest));
        }
    });
}

/// Notes that the request or its answer is [large](wardlock_wire::LARGE_BYTES), so that its time does not count.
pub fn large() {
    note(|notes| notes.is_large = true);
}

/// Notes that the caller has used most of its timeout to send the request, so that a failure is its own.
pub fn sent_late() {
    note(|notes| notes.is_sent_late = true);
}

/// Notes that the request only takes back another one, which is counted itself.
pub fn cancels() {
    note(|notes| notes.is_uncounted = true);
}

pub(crate) fn slow_commit(timing: CommitTiming) {
    note(|notes| notes.trace.commit = Some(timing));
}

#[cfg(test)]
mod tests {
    use tokio::time::{sleep, timeout};

    use super::*;

    const fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    /// The outcome and latency of a request whose caller gives up after a second.
    async fn measure(request: impl Future<Output = ()>) -> (RequestOutcome, Duration) {
        let mut measurement = Measurement::new(Instant::now());
        let ended = timeout(ms(1_000), measurement.run(pin!(request))).await;
        let outcome = ended.ok().map(|()| RequestOutcome::Served);
        let finished = measurement.finish(RequestKind::Acquire, outcome, measurement.elapsed());
        (finished.outcome, finished.latency)
    }

    async fn wait(total: Duration, stated: Option<Duration>) {
        sleep(ms(10)).await;
        begin_wait();
        sleep(total).await;
        end_wait(stated);
    }

    #[tokio::test(start_paused = true)]
    async fn concurrent_requests_each_leave_out_their_own_wait() {
        let (granted, timed_out, stalled) =
            tokio::join!(measure(wait(ms(500), Some(ms(470)))), measure(wait(ms(300), None)), measure(sleep(ms(400))));
        assert_eq!([granted.1, timed_out.1, stalled.1], [ms(40), ms(10), ms(400)]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_wait_or_a_failure_explains_a_delay_once() {
        measure(wait(ms(2_000), None)).await;
        assert!(take_delay_is_explained() && !take_delay_is_explained());
        measure(sleep(ms(2_000))).await;
        assert!(take_delay_is_explained());
        measure(sleep(ms(400))).await;
        assert!(!take_delay_is_explained());
    }

    #[tokio::test(start_paused = true)]
    async fn neither_the_size_of_a_request_nor_a_slow_upload_counts_against_the_cluster() {
        use RequestOutcome::{ClientError, Failed, Served};
        let ends = async |note: fn(), outcome| {
            let mut measurement = Measurement::new(Instant::now());
            measurement.run(pin!(async { note() })).await;
            let finished = measurement.finish(RequestKind::Write, Some(outcome), ms(500));
            (finished.outcome, finished.latency)
        };
        assert_eq!(ends(large, Served).await, (Served, ms(0)));
        assert_eq!(ends(large, Failed).await, (Failed, ms(500)));
        assert_eq!(ends(sent_late, Served).await, (Served, ms(500)));
        assert_eq!(ends(sent_late, Failed).await, (ClientError, ms(500)));
    }

    #[tokio::test(start_paused = true)]
    async fn a_caller_that_gives_up_counts_as_a_failure_unless_it_was_queued() {
        assert_eq!(measure(sleep(ms(9_000))).await, (RequestOutcome::Failed, ms(1_000)));
        assert_eq!(measure(wait(ms(9_000), None)).await, (RequestOutcome::ClientError, ms(10)));
        let queued_late = async {
            sleep(ms(900)).await;
            wait(ms(900), None).await;
        };
        assert_eq!(measure(queued_late).await, (RequestOutcome::Failed, ms(910)));
    }

    #[tokio::test(start_paused = true)]
    async fn an_impatient_caller_counts_as_a_failure_only_after_a_retry() {
        for (retries, expected) in [(0, RequestOutcome::ClientError), (1, RequestOutcome::Failed)] {
            let mut measurement = Measurement::new(Instant::now());
            measurement.run(pin!(async { (0..retries).for_each(|_| retry(ms(10))) })).await;
            assert_eq!(measurement.finish(RequestKind::Acquire, None, ms(20)).outcome, expected);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_knows_whether_its_task_has_queued() {
        let in_task =
            async |work: futures_util::future::BoxFuture<'static, ()>| tokio::spawn(delegate(work)).await.unwrap();
        assert_eq!(measure(in_task(Box::pin(sleep(ms(9_000))))).await, (RequestOutcome::Failed, ms(1_000)));
        assert_eq!(measure(in_task(Box::pin(wait(ms(9_000), None)))).await, (RequestOutcome::ClientError, ms(10)));
    }
}
