//! Simulation: a whole cluster on one thread under faults, and the log under every possible crash, each from one
//! seed.
//!
//! The nodes are real: the same host, groups, state machine, sessions, placement and log as in production. Their
//! surroundings are simulated: the network ([`wardlock_link::memory`]), the disks ([`disk`]), the clocks
//! ([`clock`]), threads ([`environment`]), time, and randomness. A seed always gives the same run ([`run`]), with the same
//! trace. The promises are [`checks`]. Each gets all events that the clients ([`clients`]) and the operator see.
//!
//! A second kind of run puts real gateways ([`gateways`]) in front of the nodes. Its clients ([`gateway_clients`]) speak
//! the socket's protocol and those of Redis and etcd.
//!
//! A third kind has gray failures ([`gray`]), which last, and checks that the cluster serves meanwhile.
//!
//! The log has tests of its own ([`crash`]): a crash after every call to its disk, with all kinds of torn and lost
//! writes; a failure of every call; and a flipped bit in every kind of page.

#![forbid(unsafe_code)]

pub mod access;
mod bursts;
pub mod checks;
pub mod clients;
pub mod clock;
pub mod cluster;
pub mod crash;
pub mod disk;
pub mod environment;
pub mod event;
pub mod faults;
mod gateway_clients;
mod gateways;
mod gray;
mod hardware;
pub mod operator;
pub mod restore;
pub mod run;
pub mod run_log;
