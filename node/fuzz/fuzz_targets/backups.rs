//! Fuzzes backup files. Promises: [`wardlock_fuzz::backup::files`].
#![no_main]

libfuzzer_sys::fuzz_target!(
    init: wardlock_fuzz::begin("backups", wardlock_fuzz::backup::seeds),
    |data: &[u8]| wardlock_fuzz::backup::files(data)
);
