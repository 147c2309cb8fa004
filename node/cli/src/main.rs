//! The `wardlock` binary, with every command of Wardlock.

#![forbid(unsafe_code)]

/// Messages of many sizes are allocated and freed, up to hundreds of thousands a second.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    // A node must not go on without one of its tasks. The release profile says so, too, but a packaged crate is built
    // without the workspace's profiles.
    let report = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        report(panic);
        std::process::abort();
    }));
    wardlock::cli::main()
}
