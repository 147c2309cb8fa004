//! The commands of cluster version 7: claims, corrected ends, and the eviction of retired jobs only.

use super::*;

/// A host's session, and its grant of the lock of "job".
type Host = LockId;

impl Shard {
    fn host(&mut self) -> Host {
        self.request("job", MINUTE).lock_id
    }

    fn claim(&mut self, host: Host) -> Outcome {
        self.apply(Command::ClaimJob(ClaimJob { key: key("job"), session: host.session, at_least: Millis(MINUTE) }))
    }

    fn start_as(&mut self, lock_id: Host) -> Outcome {
        self.apply(Command::RecordStart(StartRun { key: key("job"), lock_id, at_least: Millis(MINUTE) }))
    }

    fn confirm(&mut self, lock_id: Host) {
        assert_eq!(self.apply(Command::ConfirmRun { key: key("job"), lock_id }), Outcome::Done);
    }

    fn give_back(&mut self, host: Host, lock: JobLock) -> Outcome {
        self.apply(Command::GiveBackJob(GiveBackJob {
            key: key("job"),
            session: host.session,
            lock,
            detail: "why".into(),
        }))
    }

    fn report(&mut self, lock_id: Host, outcome: RunOutcome) {
        self.apply(Command::RecordFinish(FinishRun { key: key("job"), lock_id, outcome, detail: String::new() }));
    }

    fn kill(&mut self, host: Host) {
        self.apply(Command::DropSession { session: host.session, reason: EndReason::SessionExpired });
    }

    /// A new host whose function has begun.
    fn run(&mut self) -> Host {
        let host = self.host();
        assert_eq!((self.claim(host), self.start_as(host)), (Outcome::Done, Outcome::Done));
        self.confirm(host);
        host
    }

    fn state(&self) -> (RunOutcome, u32) {
        (self.record().outcome, self.record().failures)
    }

    fn list(&self, query: Query) -> Vec<RunOutcome> {
        let Answer::Jobs(jobs) = self.machine.query(&query) else { panic!("no jobs") };
        jobs.iter().map(|job| job.outcome).collect()
    }

    /// Calls jobs as a client of 0.5.0 does on a cluster of version 7.
    fn call_all(&mut self, session: SessionId, prefix: &str, count: usize) {
        for job in (0..count).map(|number| format!("{prefix}/{number}")) {
            let lock_id = LockId::new(session, Token(self.stamp), &Key::lock(name(&job)));
            let start = Command::RecordStart(StartRun { key: key(&job), lock_id, at_least: Millis(MINUTE) });
            assert_eq!(self.apply(start), Outcome::Done);
            self.finish(&job, lock_id, RunOutcome::Succeeded);
        }
    }
}

fn is_skipped(outcome: Outcome) -> bool {
    matches!(outcome, Outcome::Skipped { .. })
}

#[test]
fn rivals_wait_until_the_function_begins() {
    let mut shard = Shard::new();
    let [first, rival] = [(); 2].map(|()| shard.host());
    assert_eq!(
        [first, first, rival].map(|host| shard.claim(host)),
        [Outcome::Done, Outcome::Done, Outcome::JobStarting]
    );
    assert_eq!((shard.record().host.as_str(), shard.state()), ("host1", (RunOutcome::Starting, 0)));
    assert_eq!((shard.start_as(first), shard.start_as(first)), (Outcome::Done, Outcome::Done));
    assert_eq!(shard.claim(rival), Outcome::JobStarting);
    shard.confirm(first);
    assert!(is_skipped(shard.claim(rival)));
    shard.report(first, RunOutcome::Succeeded);
    shard.confirm(first);
    assert_eq!(shard.state(), (RunOutcome::Succeeded, 0));
    assert_eq!(shard.machine.snapshot()[0], 8, "nothing is left of the claim");
}

#[test]
fn a_job_that_never_began_stays_due_and_says_why() {
    let ends: [fn(&mut Shard, Host); 4] = [
        |shard, host| shard.kill(host),
        |shard, host| drop(shard.give_back(host, JobLock::Unknown)),
        |shard, host| drop(shard.give_back(host, JobLock::Granted(host))),
        |shard, host| {
            shard.start_as(host);
            shard.give_back(host, JobLock::Granted(host));
            assert!(is_skipped(shard.start_as(host)), "a late copy starts nothing");
        },
    ];
    for end in ends {
        let mut shard = Shard::new();
        let host = shard.host();
        shard.claim(host);
        end(&mut shard, host);
        assert_eq!(shard.state(), (RunOutcome::NotStarted, 1));
        assert_ne!(shard.record().detail, "");
        assert_eq!(
            shard.list(Query::UnfilteredJobs { prefix: String::new(), after: None, limit: 9 }),
            [RunOutcome::NotStarted]
        );
        assert_eq!(shard.list(Query::JobsToSave { after: None }), [], "a restore must find it due");
        shard.run();
        assert_eq!(shard.state(), (RunOutcome::Running, 0));
    }
}

#[test]
fn a_run_that_may_have_begun_is_not_repeated() {
    let mut shard = Shard::new();
    let [killed, rival] = [(); 2].map(|()| shard.host());
    shard.claim(killed);
    shard.start_as(killed);
    assert_eq!(shard.list(Query::JobsToSave { after: None }), [RunOutcome::Running]);
    shard.kill(killed);
    assert!(is_skipped(shard.claim(rival)));
    assert_eq!(shard.state(), (RunOutcome::Lost, 1));
}

#[test]
fn a_silent_host_keeps_its_rivals_waiting_only_for_a_while() {
    let mut shard = Shard::new();
    let [silent, rival, third] = [(); 3].map(|()| shard.host());
    shard.claim(silent);
    shard.wait(19_999);
    assert_eq!(shard.claim(rival), Outcome::JobStarting);
    shard.wait(1);
    assert_eq!((shard.claim(rival), shard.start_as(rival)), (Outcome::Done, Outcome::Done));
    assert_eq!(shard.claim(silent), Outcome::Done, "its retry must reach the lock, which it may hold");
    shard.wait(10_000);
    assert!(is_skipped(shard.claim(third)));
}

#[test]
fn the_holder_of_the_lock_decides_how_long_a_host_asks_again() {
    let waited = |shard: &mut Shard, holder: Host| {
        let (host, began) = (shard.host(), shard.stamp);
        while shard.claim(host) == Outcome::Done && shard.give_back(host, JobLock::Held(Some(holder))) != Outcome::Done
        {
            shard.wait(100);
        }
        (shard.stamp - began, shard.state())
    };
    let mut shard = Shard::new();
    let stranger = shard.host();
    assert_eq!(waited(&mut shard, stranger), (2_000, (RunOutcome::NotStarted, 1)));

    let killed = shard.host();
    shard.claim(killed);
    shard.kill(killed);
    assert_eq!(waited(&mut shard, killed), (30_000, (RunOutcome::NotStarted, 1)));

    let overrunning = shard.run();
    shard.wait(MINUTE);
    assert_eq!(waited(&mut shard, overrunning), (0, (RunOutcome::Running, 0)));
}

#[test]
fn a_run_overruns_from_the_first_due_run_that_it_blocks_until_it_ends() {
    let mut shard = Shard::new();
    shard.apply(Command::RaiseVersion { cluster_version: 8 });
    let (hanging, early, due) = (shard.run(), shard.host(), shard.host());
    assert!(is_skipped(shard.claim(early)));
    shard.wait(10 * MINUTE);
    assert!(!shard.record().overruns(), "the job's period may be much longer than its minimum");
    assert_eq!((shard.claim(due), shard.give_back(due, JobLock::Held(Some(hanging)))), (Outcome::Done, Outcome::Done));
    assert!(shard.record().overruns());
    shard.report(hanging, RunOutcome::Succeeded);
    assert!(!shard.record().overruns());
}

#[test]
fn a_late_report_corrects_a_run_that_was_taken_for_lost() {
    let mut shard = Shard::new();
    let overtaken = shard.run();
    shard.wait(MINUTE);
    let closed = shard.run();
    assert_eq!(shard.state(), (RunOutcome::Running, 1));
    shard.report(overtaken, RunOutcome::Succeeded);
    assert_eq!((shard.state(), shard.record().succeeded), ((RunOutcome::Running, 0), Some(WallMs(shard.wall))));

    shard.kill(closed);
    for _ in 0..2 {
        shard.report(closed, RunOutcome::Failed);
        shard.report(overtaken, RunOutcome::Succeeded);
        assert_eq!(shard.state(), (RunOutcome::Failed, 1));
    }
}

#[test]
fn the_filter_lists_failing_and_overdue_jobs() {
    let mut shard = Shard::new();
    for (job, at_least, outcome) in
        [("failing", 9, RunOutcome::Failed), ("healthy", 9, RunOutcome::Succeeded), ("late", 1, RunOutcome::Succeeded)]
    {
        let run = shard.start(job, at_least * MINUTE).unwrap();
        shard.finish(job, run, outcome);
    }
    let after = |ms| {
        let unhealthy_at = Some(WallMs(shard.wall + ms));
        shard.list(Query::Jobs { prefix: String::new(), after: None, limit: 9, unhealthy_at })
    };
    assert_eq!(after(2 * MINUTE), [RunOutcome::Failed]);
    assert_eq!(after(2 * MINUTE + 1), [RunOutcome::Failed, RunOutcome::Succeeded]);
}

#[test]
fn a_new_tenant_erases_no_record_until_its_job_is_retired() {
    const TENANTS: usize = 4_300;
    let mut shard = Shard::new();
    let (session, created) = (shard.session(), WallMs(shard.wall));
    shard.call_all(session, "tenant", TENANTS);
    for (tick, period) in [MINUTE, 31 * 24 * 60 * MINUTE].into_iter().enumerate() {
        shard.wait(period);
        shard.call_all(session, &format!("new-{tick}"), 1);
        shard.call_all(session, "tenant", TENANTS);
        let kept = shard.machine.job_records().filter(|job| job.created == created && job.succeeded.is_some());
        assert_eq!(kept.count(), TENANTS);
    }
    shard.wait(MINUTE + JOB_RETIRES_AFTER.0);
    shard.call_all(session, "later", 1_000);
    assert!(shard.machine.job_records().count() <= JOBS_KEPT);
}

#[test]
fn names_that_run_only_once_are_bounded_and_displace_no_other_job() {
    let mut shard = Shard::new();
    let session = shard.session();
    for _ in 0..2 {
        shard.call_all(session, "a regular job", 1);
        shard.wait(MINUTE);
    }
    for batch in 0..5 {
        shard.call_all(session, &format!("mail-{batch}"), SINGLE_RUNS_KEPT / 4);
        shard.wait(2 * MINUTE);
    }
    assert!(shard.machine.job_records().count() <= SINGLE_RUNS_KEPT + 1);
    assert_eq!(shard.record().name.as_str(), "a regular job/0");
}

#[test]
fn a_damaged_snapshot_with_claims_is_refused_or_sound() {
    let mut shard = Shard::new();
    shard.run();
    shard.wait(MINUTE);
    let [gave_back, started] = [(); 2].map(|()| shard.host());
    shard.claim(gave_back);
    shard.give_back(gave_back, JobLock::Granted(gave_back));
    shard.claim(started);
    shard.start_as(started);
    assert_eq!(
        (shard.machine.snapshot()[0], shard.machine.hash()),
        (9, 7_662_687_158_041_341_021),
        "the form changed: raise the version"
    );
    restore_damaged(&shard.machine.snapshot(), |machine| {
        Shard { machine, effects: Effects::default(), ..shard }.confirm(started);
    });
}

proptest! {
    /// Hosts of three releases send their commands in any order, also late or twice.
    #[test]
    fn no_order_of_commands_lets_a_job_begin_twice_in_a_period(
        steps in prop::collection::vec((0..3_usize, 0..12_u8), 1..120),
    ) {
        let mut shard = Shard::new();
        let mut hosts = [(); 3].map(|()| shard.host());
        // The start of each host's run that has neither begun nor been given back.
        let mut started = [None; 3];
        let mut retired: Vec<Host> = Vec::new();
        let mut begun: Vec<u64> = Vec::new();
        for (index, step) in steps {
            let host = hosts[index];
            match step {
                0 | 1 => drop(shard.claim(host)),
                2 | 3 if shard.start_as(host) == Outcome::Done => started[index] = started[index].or(Some(shard.stamp)),
                4..=7 => {
                    match (step, started[index].take()) {
                        (4 | 5, Some(at)) => begun.push(at),
                        (6, _) => shard.kill(host),
                        _ => drop(shard.give_back(host, JobLock::Granted(host))),
                    }
                    retired.push(host);
                    hosts[index] = shard.host();
                }
                8 => retired.last().into_iter().for_each(|late| drop(shard.give_back(*late, JobLock::Unknown))),
                9 if shard.start_by_lock("job", MINUTE) => begun.push(shard.stamp),
                10 => drop(shard.give_back(host, JobLock::Held(None))),
                11 => shard.wait(MINUTE / 4),
                _ => {}
            }
            prop_assert_eq!(&Machine::restore(&shard.machine.snapshot()).unwrap(), &shard.machine);
        }
        begun.sort_unstable();
        prop_assert!(begun.windows(2).all(|pair| pair[1] - pair[0] >= MINUTE), "runs began at {begun:?}");
    }
}
