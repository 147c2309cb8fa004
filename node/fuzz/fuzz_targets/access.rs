//! Fuzzes tokens, rules files and key sets. Promises: [`wardlock_fuzz::access::texts`].
#![no_main]

libfuzzer_sys::fuzz_target!(
    init: wardlock_fuzz::begin("access", wardlock_fuzz::access::seeds),
    |data: &[u8]| wardlock_fuzz::access::texts(data)
);
