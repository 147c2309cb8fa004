//! Tests the whole bench with a lock service in memory.

use std::sync::Mutex;

use super::*;
use crate::{
    bench::run::tests::options,
    drivers::fake::{Bug, Fake},
    report::Figures,
};

async fn open(fake: Fake, options: &RunArgs) -> Bench {
    let mut bench = Bench::over(Target::Fake(fake), options, "run".to_owned());
    bench.open().await.expect("sessions open");
    bench
}

/// Measures a fake service for 300 ms with these arguments. Returns the report, the number of locks left after the
/// measurement, and the number of sessions left after the close.
async fn measure(fake: Fake, arguments: &str) -> (Report, usize, usize) {
    let arguments: Vec<&str> =
        "--warmup 50ms --duration 300ms --clients 20".split(' ').chain(arguments.split_whitespace()).collect();
    let bench = open(fake, &options(&arguments)).await;
    let workload = bench.workload();
    let report =
        bench.measure(workload.rate, workload.clients, workload.reads, workload.duration).await.expect("measured");
    let load = bench.load.clone();
    let Target::Fake(fake) = &load.target else { panic!("it was a fake") };
    let locks = fake.left().0;
    bench.close().await;
    (report, locks, fake.left().1)
}

#[tokio::test]
async fn a_correct_service_has_no_violation() {
    for arguments in [
        "--closed-loop --names 30",
        "--rate 5000 --names 30 --schedule poisson",
        "--rate 5000 --names 30 --shared 50 --hold exp:5ms",
        "--rate 2000 --names 10 --hold 20ms --wait 50ms --shared 30",
        "--workload locks --closed-loop --names 1000 --sessions 5",
        "--workload handoff",
    ] {
        let fake = Fake::slow(1);
        let (report, locks, sessions) = measure(fake, &format!("{arguments} --duration 900ms")).await;
        assert_eq!(report.safety_violations, 0, "{arguments}: {:?}", report.safety_examples);
        assert_eq!((report.errors, report.lost_locks), (0, 0), "{arguments}: {:?}", report.errors_by_kind);
        assert_eq!((locks, sessions), (0, 0), "promise 3: {arguments}");
        let latency = &report.latency_ms;
        assert!(latency.all.count > 50, "{arguments}: {latency:?}");
        assert_eq!(latency.all.count, latency.read.count + latency.write.count, "{arguments}");
        assert_eq!(report.series.len(), 1);
        let sum: u64 = report.shards.iter().map(|shard| shard.ops).sum();
        assert_eq!(sum, latency.all.count, "{arguments}: every operation has its shard");
        if arguments.contains("handoff") {
            assert!(latency.handoff.count > 10 && latency.queue_wait.count > 10, "{latency:?}");
        }
    }
}

#[tokio::test]
async fn every_bug_of_the_fake_is_found() {
    for (bug, arguments) in [
        (Bug::GrantsTwice, "--closed-loop --names 5"),
        (Bug::TokensFall, "--closed-loop --names 5"),
        (Bug::ForgetsLocks, "--closed-loop --names 5"),
        (Bug::StaleReads, "--closed-loop --names 5"),
        (Bug::ForgetsSessions, "--workload keepalive --rate 1000"),
    ] {
        let (report, ..) = measure(Fake::slow(1).with(bug), &format!("{arguments} --duration 900ms")).await;
        assert!(report.safety_violations > 0, "{bug:?}");
        assert!(!report.safety_examples.is_empty(), "{bug:?}");
    }
}

#[tokio::test]
async fn a_stall_counts_for_all_operations_that_were_due_meanwhile() {
    let fake = Fake::slow(1).stalled_for(Duration::from_millis(600));
    let (report, ..) = measure(fake, "--clients 1 --rate 70 --warmup 0 --duration 900ms").await;
    let (latency, service) = (&report.latency_ms.all, &report.service_ms.all);
    // One operation stalled, and forty became due in that time.
    assert!(latency.p50.is_some_and(|p50| p50 > 30.0), "{latency:?}");
    assert!(service.p50 < latency.p50, "{service:?}");
    assert!(report.generator.late > 20, "{:?}", report.generator);
}

#[tokio::test]
async fn operations_beyond_the_backlog_count_as_dropped() {
    let fake = Fake::slow(50);
    let (report, locks, _) = measure(fake, "--clients 2 --rate 10000").await;
    let offered = report.offered_ops_per_s.expect("an open loop") * report.seconds;
    assert!((2_900.0..3_100.0).contains(&offered), "{offered}");
    assert!(report.generator.dropped as f64 > offered / 2.0, "{:?}", report.generator);
    assert_eq!(report.errors, report.generator.dropped);
    let Figures { count, failed, p50, .. } = report.latency_ms.all;
    assert!((offered - (count + failed) as f64).abs() < 2.0 && p50 >= Some(10_000.0), "{:?}", report.latency_ms);
    assert!(report.latency_ms.write.failed > 0 && report.service_ms.all.p99 < Some(10_000.0));
    assert_eq!(locks, 0);
}

#[tokio::test]
async fn waiting_for_held_locks_is_no_latency() {
    let load = "--rate 100 --reads 0 --names 1 --hold 700ms --wait 1s --clients 200 --warmup 0 --duration 900ms";
    let (report, ..) = measure(Fake::slow(1), load).await;
    let latency = &report.latency_ms;
    assert!(latency.queue_wait.max > Some(600.0) && latency.all.p90 < latency.queue_wait.p50, "{latency:?}");
    assert!(report.throughput_ops_per_s > 50.0, "{}", report.throughput_ops_per_s);
}

#[tokio::test]
async fn leases_are_renewed_while_locks_are_held() {
    // Each renewal is due half a lease after the last one.
    let load = "--rate 500 --reads 0 --hold 3s --lease 2s --duration 2500ms";
    let (report, ..) = measure(Fake::slow(1), load).await;
    assert!(report.latency_ms.renew.count > 50, "{:?}", report.latency_ms);
    assert_eq!((report.lost_locks, report.safety_violations), (0, 0), "{:?}", report.safety_examples);
}

#[tokio::test]
async fn an_observer_receives_every_operation() {
    let samples: Arc<Mutex<Vec<OpSample>>> = Arc::default();
    let sender = samples.clone();
    let record = Arc::new(move |sample| sender.lock().expect("not poisoned").push(sample));
    let observer = Observer { began: Instant::now(), record };
    let fake = Fake::slow(1);
    let options = options(&["--closed-loop", "--clients", "5", "--warmup", "0"]);
    let bench = open(fake, &options).await;
    let report = bench.measure_observed(None, 5, 80.0, Duration::from_millis(200), Some(observer)).await;
    bench.close().await;
    let samples = samples.lock().expect("not poisoned");
    assert!(samples.len() as u64 >= report.expect("measured").latency_ms.all.count);
    assert!(samples.iter().all(|one| one.answered && (10..14).contains(&one.shard) && one.started < one.ended));
}

#[tokio::test]
async fn clients_that_finish_during_slow_releases_are_not_errors() {
    let bench = open(Fake::slow(300), &options(&["--clients", "1"])).await;
    let (from, length) = (Instant::now(), Duration::from_secs(1));
    bench.load.state().recorder.begin(from, length);
    bench.load.state().holds.add(holds::HeldLock { session: 0, name: 0, grant: Default::default() }, None);
    let mut running = JoinSet::new();
    for _ in 0..10 {
        running.spawn(tokio::time::sleep(2 * SWEEP));
    }
    running.spawn(std::future::pending());
    bench.drain(running, from + length, Duration::ZERO).await;
    assert_eq!(bench.load.state().recorder.failures["no answer by the end"], 1, "only one client still waits");
}
