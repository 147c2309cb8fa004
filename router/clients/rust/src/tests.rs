//! Tests of the client on a paused clock, against a fake cluster whose faults each test chooses.

mod caches;
mod closing;
mod elections;
mod fake;
mod guards;
mod late_answers;
mod lock_sets;
mod overload;
mod own_locks;
mod pool;
mod registrations;
mod retries;
mod runtimes;
mod service_costs;
mod services;
mod sessions;
mod set_retries;
mod snapshots;
mod telemetry;
mod time_limits;
mod watches;
