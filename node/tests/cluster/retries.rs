//! Late retries, cancels and releases.
