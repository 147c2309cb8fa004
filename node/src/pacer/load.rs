//! Measures how busy a node's threads are, and derives the pace of background work from that.
//!
//! Snapshots, new replicas and large writes work in steps, and rest after each in proportion to its duration. So a slow
//! CPU, disk or network slows them down, and not the requests. A lower priority would not do: it does not apply to the
//! other nodes, and on a busy machine the work might never finish.

use std::{fmt, fs::File, os::unix::fs::FileExt, sync::Mutex, time::Duration};

use tokio::{runtime::Handle, time::Instant};

use crate::disk::locked;

/// The default of the setting `background_percent`.
pub(crate) const BACKGROUND_PERCENT: u8 = 8;
/// The part of the idle time that background work gets.
const IDLE_SHARE: f64 = 0.25;
/// A longer step has stalled, and says nothing about the cost of the work.
pub(super) const STEP_MAX: Duration = Duration::from_millis(250);
/// The shortest time between two samples, and the time constant of their moving average.
const SAMPLE: Duration = Duration::from_millis(20);
const SMOOTHING: Duration = Duration::from_millis(200);

/// Returns the total time for which a thread has been running or waiting for a core.
pub(crate) type BusyTime = Box<dyn FnMut() -> Duration + Send>;

/// The load of one node. Without threads to watch, it is idle.
pub(crate) struct Load(Mutex<State>);

struct State {
    /// Each with its last sample.
    threads: Vec<(BusyTime, Duration)>,
    sampled: Instant,
    utilization: f64,
    background_percent: u8,
}

impl Default for Load {
    fn default() -> Load {
        let (threads, sampled) = (Vec::new(), Instant::now());
        Load(Mutex::new(State { threads, sampled, utilization: 0.0, background_percent: BACKGROUND_PERCENT }))
    }
}

impl Load {
    pub(crate) fn watch(&self, mut thread: BusyTime) {
        let first = thread();
        locked(&self.0).threads.push((thread, first));
    }

    pub(crate) fn set_background_percent(&self, percent: u8) {
        locked(&self.0).background_percent = percent;
    }

    /// The recent utilization of the busiest thread, from 0 to 1. It is sampled on demand, so an idle node needs no timer.
    pub(crate) fn utilization(&self, now: Instant) -> f64 {
        let mut state = locked(&self.0);
        let elapsed = now - state.sampled;
        if elapsed >= SAMPLE {
            let busy = state.threads.iter_mut().map(|(thread, last)| {
                let before = std::mem::replace(last, thread());
                last.saturating_sub(before)
            });
            let sample = busy.max().unwrap_or_default().div_duration_f64(elapsed).min(1.0);
            state.utilization += (sample - state.utilization) * elapsed.div_duration_f64(SMOOTHING).min(1.0);
            state.sampled = now;
        }
        state.utilization
    }

    /// The rest after a step of background work that took this long.
    pub(crate) fn rest_after(&self, step: Duration) -> Duration {
        let idle = 1.0 - self.utilization(Instant::now());
        let share = (IDLE_SHARE * idle).max(f64::from(locked(&self.0).background_percent) / 100.0);
        step.min(STEP_MAX).mul_f64(1.0 / share - 1.0)
    }
}

impl fmt::Debug for Load {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Load").finish_non_exhaustive()
    }
}

/// The busy time of the thread that runs the current task. Without Linux's scheduler statistics it is the runtime's own
/// count, which misses the wait for a core after a wake-up.
pub(crate) fn this_thread() -> BusyTime {
    fn read(file: &File) -> Option<Duration> {
        let mut line = [0; 64];
        let length = file.read_at(&mut line, 0).ok()?;
        let mut times = str::from_utf8(&line[..length])
            .ok()?
            .split(' ')
            .map_while(|nanos| nanos.parse().ok().map(Duration::from_nanos));
        let (running, waiting) = (times.next()?, times.next()?);
        // A wait counts twice: the gateway and the log lack a core, too, and this thread then idles until they answer.
        Some(running + 2 * waiting)
    }
    let (file, runtime) = (File::open("/proc/thread-self/schedstat").ok(), Handle::current().metrics());
    Box::new(move || {
        file.as_ref().and_then(read).filter(|it| !it.is_zero()).unwrap_or_else(|| runtime.worker_total_busy_duration(0))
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
            load.watch(Box::new(move || began.elapsed().mul_f64(utilization)));
            tokio::time::sleep(SMOOTHING).await;
            assert_eq!(rest_ms(), expected);
        }
        load.set_background_percent(100);
        assert_eq!(rest_ms(), 0.0);
    }

    #[tokio::test]
    async fn a_thread_that_spins_is_busy() {
        let mut busy = this_thread();
        let (before, began) = (busy(), Instant::now());
        while began.elapsed() < 5 * SAMPLE {}
        tokio::time::sleep(SAMPLE).await;
        assert!(busy() > before + SAMPLE);
    }
}
