//! Commands and clients whose credentials expire or are revoked.
