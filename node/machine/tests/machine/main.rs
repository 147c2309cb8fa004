//! The machine's promises, one at a time: bounds, pages, damaged snapshots, events, histories, samples.
//!
//! `model` compares whole histories with a reference, `scripts` shows the protocol, and `txns` runs transactions over
//! several shards.

mod backup;
mod bounds;
mod configs;
mod damage;
mod events;
mod eviction;
mod facts;
mod histories;
mod jobs;
mod memory;
mod old_data;
mod order;
mod owners;
mod properties;
mod scale;
mod services;
mod sets;
mod steps;
mod trees;
mod txns;
mod waits;
mod webhooks;
