//! Batches the wake-ups that one thread sends to others.
//!
//! A thread that is woken for the first request of a burst often preempts the sender, handles that one request, and
//! sleeps again. So a thread can [opt in](batch_this_thread) to hold such wake-ups back until the tasks that are ready
//! have run. The other thread then finds all their work at once, and puts it into one datagram, log entry or fsync.
//!
//! Only the wake-ups of [`batched`] futures and of waiting calls are held back, and only between threads. No timer is
//! involved, so a lone request is not delayed.

pub(crate) mod signal;

use std::{
    cell::RefCell,
    future::poll_fn,
    sync::Arc,
    task::{Context, Poll, Wake, Waker},
    thread::{self, ThreadId},
};

use tokio::runtime::{Handle, RuntimeFlavor};

/// A wake-up is dropped if one of this many before it in the batch is for the same task. A call to several shards gets
/// one for each answer, and each could cost a switch of threads.
const RECENT: usize = 4;

thread_local! {
    static THREAD: ThreadId = thread::current().id();
    /// `None` on a thread that sends its wake-ups at once.
    static BATCH: RefCell<Option<Batch>> = const { RefCell::new(None) };
}

#[derive(Default)]
struct Batch {
    wakers: Vec<Waker>,
    /// The task that sends them. The first wake-up of a batch puts it at the end of the runtime's queue.
    sender: Option<Waker>,
}

/// Makes the current thread batch its wake-ups, as long as its runtime runs. Does nothing on a multi-threaded runtime,
/// whose tasks have no fixed thread.
pub fn batch_this_thread() {
    if Handle::current().runtime_flavor() == RuntimeFlavor::CurrentThread {
        tokio::spawn(send_batches());
    }
}

async fn send_batches() {
    if BATCH.with_borrow(Option::is_some) {
        return;
    }
    let _last = LastBatch;
    poll_fn(|context| {
        // The batch is taken out, so that a waker which wraps another is not held back again.
        let mut batch = BATCH.take().unwrap_or_default();
        batch.wakers.drain(..).for_each(Waker::wake);
        batch.sender = Some(context.waker().clone());
        BATCH.set(Some(batch));
        Poll::<()>::Pending
    })
    .await;
}

/// Sends the remaining wake-ups when the runtime shuts down.
struct LastBatch;

impl Drop for LastBatch {
    fn drop(&mut self) {
        let batch = BATCH.try_with(RefCell::take).ok().flatten();
        batch.into_iter().flat_map(|batch| batch.wakers).for_each(Waker::wake);
    }
}

/// Lets other threads batch their wake-ups of this future.
pub fn batched<F: Future>(future: F) -> impl Future<Output = F::Output> {
    let mut future = Box::pin(future);
    let mut known: Option<(Arc<TaskWaker>, Waker)> = None;
    poll_fn(move |context| {
        known.take_if(|(task, _)| !task.will_wake(context.waker()));
        let (_, waker) = known.get_or_insert_with(|| {
            let task = Arc::new(TaskWaker::new(context.waker()));
            (Arc::clone(&task), task.into())
        });
        future.as_mut().poll(&mut Context::from_waker(waker))
    })
}

/// A waker that knows the thread of its task.
#[derive(Clone)]
pub(crate) struct TaskWaker {
    waker: Waker,
    thread: ThreadId,
}

impl TaskWaker {
    /// Wraps the waker of the task that is being polled.
    pub(crate) fn new(waker: &Waker) -> TaskWaker {
        TaskWaker { waker: waker.clone(), thread: THREAD.with(|id| *id) }
    }

    pub(crate) fn will_wake(&self, waker: &Waker) -> bool {
        self.waker.will_wake(waker)
    }

    /// Wakes the task, at once or with this thread's next batch.
    pub(crate) fn send(self) {
        if THREAD.with(|id| *id == self.thread) {
            return self.waker.wake();
        }
        let mut now = Some(self.waker);
        // This fails only while the thread ends, and the task is then woken at once.
        let _ = BATCH.try_with(|batch| {
            if let Some(batch) = &mut *batch.borrow_mut() {
                let held = std::mem::replace(&mut now, batch.sender.take());
                let is_new = |held: &Waker| !batch.wakers.iter().rev().take(RECENT).any(|other| other.will_wake(held));
                let held = held.filter(is_new);
                batch.wakers.extend(held);
            }
        });
        if let Some(waker) = now {
            waker.wake();
        }
    }
}

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        TaskWaker::clone(self).send();
    }
}
