//! Makes mimalloc the allocator of a binary that says `use wardlock_allocator as _`.
//!
//! The allocator's entry points are compiled in the crate that declares it. Here they are optimized even if the binary's
//! own crate is not.

/// Messages of many sizes are allocated and freed, up to hundreds of thousands a second.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
