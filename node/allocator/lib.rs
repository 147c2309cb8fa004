//! Makes mimalloc the allocator of a binary that says `use wardlock_allocator as _`.

/// Messages of many sizes are allocated and freed, up to hundreds of thousands a second.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
