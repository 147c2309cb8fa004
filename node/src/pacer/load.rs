//! Measures how busy a node's threads are, and derives the pace of background work from that.
//!
//! Snapshots, new replicas and large writes work in steps, and rest after each in proportion to its duration. So a slow
//! CPU, disk or network slows them down, and not the requests. A lower priority would not do: it does not apply to the
//! other nodes, and on a busy machine the work might never finish.
//!
//! Clients wait for large writes and answers, so those rest only in a flood, or to make way for small requests.

use std::{
    fmt,
    fs::File,
    os::unix::fs::FileExt,
    sync::atomic::{AtomicIsize, Ordering::Relaxed},
    time::Duration,
};

use parking_lot::Mutex;
use tokio::{runtime::Handle, time::Instant};

/// The default of the setting `background_percent`.
pub(crate) const BACKGROUND_PERCENT: u8 = 8;
/// The part of the idle time that background work gets.
const IDLE_SHARE: f64 = 0.25;
/// A longer step has stalled, and says nothing about the cost of the work.
pub(super) const STEP_MAX: Duration = Duration::from_millis(250);
/// The shortest time between two samples, and the time constant of their moving average.
const SAMPLE: Duration = Duration::from_millis(20);
const SMOOTHING: Duration = Duration::from_millis(200);

/// The small requests in a second from which large writes and answers take their full rest.
const MANY_REQUESTS: f64 = 1_000.0;
/// They also do if this many of their bytes wait, because such a flood would delay even a lone request.
const FLOOD_BYTES: usize = 3 << 20;

/// The total time for which a thread has been running, and for which it has waited for a core.
#[derive(Clone, Copy, Default)]
pub(crate) struct Times {
    pub(crate) running: Duration,
    pub(crate) waiting: Duration,
}

/// Returns the times of one thread.
pub(crate) type ThreadTimes = Box<dyn FnMut() -> Times + Send>;

/// The recent shares of time of the busiest threads, from 0 to 1.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Shares {
    /// Running or waiting for a core.
    pub(crate) busy: f64,
    /// Waiting for a core.
    pub(crate) waiting: f64,
    /// The rate of small requests, as a share of [`MANY_REQUESTS`].
    pub(crate) requests: f64,
}

/// The load of one node. Without threads to watch, it is idle.
pub(crate) struct Load {
    state: Mutex<State>,
    /// The small requests since the last sample.
    requests: AtomicIsize,
}

struct State {
    /// Each with its last sample.
    threads: Vec<(ThreadTimes, Times)>,
    sampled: Instant,
    shares: Shares,
    background_percent: u8,
}

impl Default for Load {
    fn default() -> Load {
        let (threads, sampled) = (Vec::new(), Instant::now());
        let state = State { threads, sampled, shares: Shares::default(), background_percent: BACKGROUND_PERCENT };
        Load { state: Mutex::new(state), requests: AtomicIsize::new(0) }
    }
}

impl Load {
    pub(crate) fn watch(&self, mut thread: ThreadTimes) {
        let first = thread();
        self.state.lock().threads.push((thread, first));
    }

    pub(crate) fn set_background_percent(&self, percent: u8) {
        self.state.lock().background_percent = percent;
    }

    /// Counts the requests of an entry or a read round.
    pub(super) fn count(&self, requests: usize) {
        self.requests.fetch_add(requests as isize, Relaxed);
    }

    /// Notes that one of the counted requests is large, or has a large answer.
    pub(crate) fn discount_large(&self) {
        self.requests.fetch_sub(1, Relaxed);
    }

    /// The recent load. It is sampled on demand, so an idle node needs no timer.
    pub(crate) fn shares(&self, now: Instant) -> Shares {
        let mut state = self.state.lock();
        let elapsed = now - state.sampled;
        if elapsed >= SAMPLE {
            let mut busy = Duration::ZERO;
            let mut waiting = Duration::ZERO;
            for (thread, last) in &mut state.threads {
                let before = std::mem::replace(last, thread());
                let ran = last.running.saturating_sub(before.running);
                let waited = last.waiting.saturating_sub(before.waiting);
                // A wait counts twice: the gateway and the log lack a core, too, and this thread waits for them.
                busy = busy.max(ran + 2 * waited);
                waiting = waiting.max(waited);
            }
            let weight = elapsed.div_duration_f64(SMOOTHING).min(1.0);
            let smooth =
                |share: f64, seconds: f64| share + ((seconds / elapsed.as_secs_f64()).clamp(0.0, 1.0) - share) * weight;
            state.shares = Shares {
                busy: smooth(state.shares.busy, busy.as_secs_f64()),
                waiting: smooth(state.shares.waiting, waiting.as_secs_f64()),
                requests: smooth(state.shares.requests, self.requests.swap(0, Relaxed) as f64 / MANY_REQUESTS),
            };
            state.sampled = now;
        }
        state.shares
    }

    /// The rest after a step of background work that took this long.
    pub(crate) fn rest_after(&self, step: Duration) -> Duration {
        let idle = 1.0 - self.shares(Instant::now()).busy;
        let share = (IDLE_SHARE * idle).max(f64::from(self.state.lock().background_percent) / 100.0);
        step.min(STEP_MAX).mul_f64(1.0 / share - 1.0)
    }

    /// The part of a rest that a large write or answer takes, if this many bytes wait behind it. It is rounded down, because
    /// timers round up.
    pub(crate) fn part_of_rest(&self, rest: Duration, waiting_bytes: usize) -> Option<Duration> {
        let share = if waiting_bytes >= FLOOD_BYTES { 1.0 } else { self.shares(Instant::now()).requests };
        let millis = (rest.as_secs_f64() * 1e3 * share + 0.25) as u64;
        (millis > 0).then(|| Duration::from_millis(millis))
    }
}

impl fmt::Debug for Load {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Load").finish_non_exhaustive()
    }
}

/// The times of the thread that runs the current task. Without Linux's scheduler statistics they are the runtime's own
/// count, which knows no wait for a core.
pub(crate) fn this_thread() -> ThreadTimes {
    fn read(file: &File) -> Option<Times> {
        let mut line = [0; 64];
        let length = file.read_at(&mut line, 0).ok()?;
        let mut times = str::from_utf8(&line[..length])
            .ok()?
            .split(' ')
            .map_while(|nanos| nanos.parse().ok().map(Duration::from_nanos));
        Some(Times { running: times.next()?, waiting: times.next()? })
    }
    let file = wardlock_process::os::kernel_path("/proc/thread-self/schedstat").and_then(|path| File::open(path).ok());
    let runtime = Handle::current().metrics();
    Box::new(move || {
        let counted = || Times { running: runtime.worker_total_busy_duration(0), waiting: Duration::ZERO };
        file.as_ref().and_then(read).filter(|times| !times.running.is_zero()).unwrap_or_else(counted)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn background_work_gets_a_quarter_of_the_idle_time_and_at_least_its_setting() {
        let (load, began) = (Load::default(), Instant::now());
        let rest_ms = || (load.rest_after(Duration::from_millis(2)).as_secs_f64() * 1e3).round();
        for (utilization, expected) in [(0.0, 6.0), (0.5, 14.0), (1.0, 23.0)] {
            load.watch(Box::new(move || Times { running: began.elapsed().mul_f64(utilization), ..Times::default() }));
            tokio::time::sleep(SMOOTHING).await;
            assert_eq!(rest_ms(), expected);
        }
        load.set_background_percent(100);
        assert_eq!(rest_ms(), 0.0);
    }

    #[tokio::test(start_paused = true)]
    async fn the_wait_for_a_core_is_told_apart_from_work() {
        let (load, began) = (Load::default(), Instant::now());
        load.watch(Box::new(move || Times { running: began.elapsed(), waiting: Duration::ZERO }));
        load.watch(Box::new(move || Times { running: Duration::ZERO, waiting: began.elapsed() / 4 }));
        tokio::time::sleep(SMOOTHING).await;
        let Shares { busy, waiting, .. } = load.shares(Instant::now());
        assert_eq!((busy, waiting), (1.0, 0.25));
    }

    #[tokio::test(start_paused = true)]
    async fn large_values_rest_only_beside_small_requests_or_in_a_flood() {
        let (load, rest) = (Load::default(), Duration::from_millis(8));
        for (requests, large, waiting, expected) in [
            (0, 0, 0, None),
            (200, 200, 0, None),
            (100, 0, 0, Some(rest / 2)),
            (900, 0, 0, Some(rest)),
            (0, 0, FLOOD_BYTES, Some(rest)),
        ] {
            load.count(requests);
            (0..large).for_each(|_| load.discount_large());
            tokio::time::sleep(SMOOTHING).await;
            assert_eq!(load.part_of_rest(rest, waiting), expected, "{requests} requests");
        }
    }

    #[tokio::test]
    async fn a_thread_that_spins_is_busy() {
        let mut busy = this_thread();
        let (before, began) = (busy(), Instant::now());
        while began.elapsed() < 5 * SAMPLE {}
        tokio::time::sleep(SAMPLE).await;
        let after = busy();
        assert!(after.running + after.waiting > before.running + before.waiting + SAMPLE);
    }
}
