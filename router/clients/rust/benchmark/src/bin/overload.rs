//! Measures how one client keeps its deadlines when it is offered more locks than its cluster can serve.
//!
//! Each call takes and releases a lock with a new name, under tokio's `timeout`. "Short deadlines" in loadtest/FIGURES.md
//! has the method and the targets.

use std::{
    env,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use tokio::time::{Instant, sleep, sleep_until, timeout_at};
use tokio_util::task::TaskTracker;
use wardlock_client::{Client, Kind, raw::protocol::Query};

const DURATION: Duration = Duration::from_secs(6);
const MAX_DELAY: Duration = Duration::from_millis(100);
const MIN_SHARE: f64 = 0.8;
const MAX_LATE_SHARE: f64 = 0.01;
const OVERLOADS: usize = 3;
/// The numbers of callers among which one reaches the best rate.
const CALLERS: [usize; 6] = [128, 256, 384, 512, 1_024, 2_048];

/// The number in the next lock's name. It runs through all rounds, because a name that is in the history costs less.
static NEXT_NAME: AtomicU64 = AtomicU64::new(0);

/// One kind of load, with its counts.
struct Round {
    client: Client,
    deadline: Duration,
    calls: TaskTracker,
    started: AtomicU64,
    in_time: AtomicU64,
    late: AtomicU64,
}

struct Figures {
    /// The calls that have succeeded in time, per second.
    rate: f64,
    late_share: f64,
    held: usize,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let argument = |number, default: &str| env::args().nth(number).unwrap_or_else(|| default.to_owned());
    let load: f64 = argument(1, "2").parse().context("LOAD must be a number")?;
    let deadline = Duration::from_millis(argument(2, "250").parse().context("DEADLINE_MS must be a whole number")?);
    ensure!(load > 1.0 && load.is_finite(), "LOAD must exceed 1");
    let client = Client::at(&env::var("WARDLOCK_SERVER").context("WARDLOCK_SERVER")?, None).await?;

    println!("| load | in time/s | failed | over 100 ms late | held afterwards |\n|---|---|---|---|---|");
    let in_loops = async |callers| {
        measure(&client, deadline, &format!("{callers} callers"), async |round| round.call_in_loops(callers)).await
    };
    let (mut best_callers, mut best_rate) = (0, 0.0);
    for callers in CALLERS {
        let rate = in_loops(callers).await?.rate;
        if rate > best_rate {
            (best_callers, best_rate) = (callers, rate);
        }
    }
    let (mut shares, mut late_shares, mut held) = (Vec::new(), Vec::new(), 0);
    for _ in 0..OVERLOADS {
        // The machine's speed drifts, so each overload has a best rate of its own.
        let best = in_loops(best_callers).await?.rate;
        ensure!(best > 0.0, "no call succeeds in time");
        let (offered, title) = (load * best, format!("{:.0} calls/s", load * best));
        let overload = measure(&client, deadline, &title, async |round| round.offer(offered).await).await?;
        shares.push(overload.rate / best);
        late_shares.push(overload.late_share);
        held += overload.held;
    }
    let share = median(shares);
    println!("\nat {load} times the best rate, {:.0} % of it succeeds in time", 100.0 * share);
    let withstands = share >= MIN_SHARE && median(late_shares) <= MAX_LATE_SHARE && held == 0;
    ensure!(withstands, "the client does not withstand the overload");
    Ok(())
}

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}

/// Runs a round, and prints its result.
async fn measure(
    client: &Client,
    deadline: Duration,
    title: &str,
    load: impl AsyncFnOnce(&Arc<Round>),
) -> Result<Figures> {
    let [started, in_time, late] = [0; 3].map(AtomicU64::new);
    let round = Arc::new(Round { client: client.clone(), deadline, calls: TaskTracker::new(), started, in_time, late });
    let began = Instant::now();
    load(&round).await;
    round.calls.close();
    round.calls.wait().await;
    let rate = round.in_time.load(Relaxed) as f64 / began.elapsed().as_secs_f64();
    // Cancels and releases go on in the background.
    sleep(Duration::from_secs(1)).await;
    let all =
        Query::List { kind: Kind::Lock, prefix: String::new(), held: None, session: None, after: None, limit: 1_000 };
    let (held, late) = (client.raw().list(all, DURATION).await?.len(), round.late.load(Relaxed));
    let failed = round.started.load(Relaxed) - round.in_time.load(Relaxed);
    println!("| {title} | {rate:.0} | {failed} | {late} | {held} |");
    Ok(Figures { rate, late_share: late as f64 / round.started.load(Relaxed) as f64, held })
}

impl Round {
    /// Starts callers that make one call after the other. Their waits are too long to cause refusals.
    fn call_in_loops(self: &Arc<Self>, callers: usize) {
        let end = Instant::now() + DURATION;
        for round in std::iter::repeat_n(Arc::clone(self), callers) {
            self.calls.spawn(async move {
                while Instant::now() < end {
                    if !round.call(Instant::now(), DURATION).await {
                        // A caller that is refused at once would otherwise spin.
                        sleep(round.deadline).await;
                    }
                }
            });
        }
    }

    /// Starts calls at a steady rate. A call's time counts from its place in that schedule, even if it starts late.
    async fn offer(self: &Arc<Self>, rate: f64) {
        let began = Instant::now();
        for number in 0..(rate * DURATION.as_secs_f64()) as u64 {
            let (round, arrival) = (Arc::clone(self), began + Duration::from_secs_f64(number as f64 / rate));
            if Instant::now() < arrival {
                sleep_until(arrival).await;
            }
            self.calls.spawn(async move { round.call(arrival, round.deadline).await });
        }
    }

    /// Returns whether the call has succeeded in time.
    async fn call(&self, arrival: Instant, wait: Duration) -> bool {
        self.started.fetch_add(1, Relaxed);
        let (name, due) = (format!("overload/{}", NEXT_NAME.fetch_add(1, Relaxed)), arrival + self.deadline);
        // A call cannot return before it has begun.
        let earliest_end = due.max(Instant::now());
        let locked = timeout_at(due, self.client.lock(&name).wait(wait).run(async |_| ())).await;
        let is_in_time = matches!(locked, Ok(Ok(()))) && Instant::now() <= due;
        self.in_time.fetch_add(is_in_time.into(), Relaxed);
        self.late.fetch_add((earliest_end.elapsed() > MAX_DELAY).into(), Relaxed);
        is_in_time
    }
}
