//! Fuzzes the calls of the etcd front. Promises: [`wardlock_fuzz::etcd::calls`].
#![no_main]

libfuzzer_sys::fuzz_target!(
    init: wardlock_fuzz::begin("etcd", wardlock_fuzz::etcd::seeds),
    |data: &[u8]| wardlock_fuzz::etcd::calls(data)
);
