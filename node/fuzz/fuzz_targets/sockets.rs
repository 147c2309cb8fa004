//! Fuzzes the frames and the messages of a WebSocket. Promises: [`wardlock_fuzz::socket::connections`].
#![no_main]

libfuzzer_sys::fuzz_target!(
    init: wardlock_fuzz::begin("sockets", wardlock_fuzz::socket::seeds),
    |data: &[u8]| wardlock_fuzz::socket::connections(data)
);
