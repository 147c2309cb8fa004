//! Certificates of other CAs, and certificates that expire.
