//! Runs each caller as a task, and counts their operations.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::Result;
use futures_util::future::try_join_all;
use rustix::time::{ClockId, clock_gettime};
use serde::Serialize;
use tokio::task::JoinSet;

use crate::{
    system::{Caller, System, fill},
    workload::Workload,
};

const WARM_UP: Duration = Duration::from_millis(200);

/// A line of the output.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Measurement {
    library: String,
    operations: u64,
    seconds: f64,
    cpu_seconds: f64,
}

pub(crate) async fn measure<S: System>(system: &S, workload: Arc<Workload>) -> Result<Measurement> {
    let _registrations = fill(system, &workload).await?;
    let callers = try_join_all((0..workload.callers).map(|number| system.caller(&workload, number))).await?;
    let (callers, _) = repeat(callers, &workload, WARM_UP).await?;
    let (began, cpu_before) = (Instant::now(), cpu_time()?);
    let (_callers, operations) = repeat(callers, &workload, workload.duration).await?;
    let (seconds, cpu_seconds) = (began.elapsed().as_secs_f64(), (cpu_time()? - cpu_before).as_secs_f64());
    Ok(Measurement { library: with_version(S::LIBRARY), operations, seconds, cpu_seconds })
}

/// Counts whole operations only, so that the rate of a slow one is not rounded.
async fn repeat<C: Caller>(callers: Vec<C>, workload: &Arc<Workload>, duration: Duration) -> Result<(Vec<C>, u64)> {
    let (until, mut tasks) = (Instant::now() + duration, JoinSet::new());
    for mut caller in callers {
        let workload = workload.clone();
        tasks.spawn(async move {
            let mut operations = 0;
            while operations == 0 || Instant::now() < until {
                caller.operate(&workload).await?;
                operations += 1;
            }
            anyhow::Ok((caller, operations))
        });
    }
    let (callers, operations): (Vec<C>, Vec<u64>) = tasks.join_all().await.into_iter().collect::<Result<_>>()?;
    Ok((callers, operations.iter().sum()))
}

fn cpu_time() -> Result<Duration> {
    Ok(clock_gettime(ClockId::ProcessCPUTime).try_into()?)
}

/// Adds the version that the lock file has for a crate.
fn with_version(name: &str) -> String {
    let entry = include_str!("../Cargo.lock").split_once(&format!("name = \"{name}\"\nversion = \""));
    let version = entry.and_then(|(_, rest)| rest.split('"').next());
    format!("{name} {}", version.unwrap_or_default())
}
