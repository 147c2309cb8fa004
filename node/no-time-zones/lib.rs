//! An empty stand-in for `chrono-tz`.
//!
//! openraft depends on `display-more`, which lists `chrono-tz` and uses nothing of it. The real crate compiles a regex
//! engine and a dozen other crates to generate its tables. If a dependency ever uses it, the build fails.
