//! Spares a connection the polls of its timers and signals.
//!
//! A task polls all its futures at each wake-up, and a connection wakes twice for each call. Its timers and its signal
//! of the shutdown hardly ever fire, but each poll of them takes a lock and misses the CPU's cache.

use std::{
    future::poll_fn,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll, Wake, Waker},
};

/// Tells whether a group of futures has woken its task.
#[derive(Default)]
pub(super) struct WakeFilter(Option<Arc<Flag>>);

struct Flag {
    is_woken: AtomicBool,
    task: Waker,
}

impl Wake for Flag {
    fn wake(self: Arc<Self>) {
        self.is_woken.store(true, Ordering::Release);
        self.task.wake_by_ref();
    }
}

impl WakeFilter {
    /// Returns the waker with which to poll all the futures, or `None` if none of them can go on.
    pub(super) fn pass(&mut self, cx: &Context<'_>) -> Option<Waker> {
        let flag = match &self.0 {
            Some(flag) if flag.task.will_wake(cx.waker()) => {
                // A load is much cheaper than a swap.
                (flag.is_woken.load(Ordering::Relaxed) && flag.is_woken.swap(false, Ordering::Acquire))
                    .then_some(flag)?
            }
            _ => self.0.insert(Arc::new(Flag { is_woken: false.into(), task: cx.waker().clone() })),
        };
        Some(Arc::clone(flag).into())
    }
}

/// Polls a future only after it has woken the task.
pub(super) fn when_woken<F: Future>(mut future: Pin<&mut F>) -> impl Future<Output = F::Output> {
    let mut filter = WakeFilter::default();
    poll_fn(move |cx| match filter.pass(cx) {
        Some(waker) => future.as_mut().poll(&mut Context::from_waker(&waker)),
        None => Poll::Pending,
    })
}

#[cfg(test)]
mod tests {
    use std::{pin::pin, time::Duration};

    use futures_util::FutureExt;
    use tokio::time::{interval, sleep};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_future_is_polled_at_its_start_for_a_new_task_and_when_it_wakes() {
        let task = async {
            let (mut timer, mut polls) = (pin!(sleep(Duration::from_secs(100))), 0);
            {
                let counted = pin!(poll_fn(|cx| {
                    polls += 1;
                    timer.as_mut().poll(cx)
                }));
                let (mut filtered, mut ticks) = (pin!(when_woken(counted)), interval(Duration::from_secs(3)));
                assert!(filtered.as_mut().now_or_never().is_none());
                for _ in 0..10 {
                    tokio::select! {
                        () = &mut filtered => panic!("the timer has ended early"),
                        _ = ticks.tick() => {}
                    }
                }
                filtered.await;
            }
            polls
        };
        assert_eq!(tokio::spawn(task).await.unwrap(), 3);
    }
}
