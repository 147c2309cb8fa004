//! Fuzzes the bytes of a connection to the Redis front. Promises: [`wardlock_fuzz::redis::connections`].
#![no_main]

libfuzzer_sys::fuzz_target!(
    init: wardlock_fuzz::begin("redis", wardlock_fuzz::redis::seeds),
    |data: &[u8]| wardlock_fuzz::redis::connections(data)
);
