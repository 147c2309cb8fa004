//! The cryptography provider of all TLS connections.
//!
//! The clients' test suite includes this file by its path, so the file uses nothing else of this crate.

use std::sync::Arc;

use rustls::crypto::{
    CryptoProvider,
    ring::kx_group::{SECP256R1, SECP384R1, X25519},
};

/// Returns the algorithms of `ring`, with the cheapest key exchange first. The default order depends on the version of
/// rustls: 0.23.49 begins with P-384.
pub fn provider() -> Arc<CryptoProvider> {
    #[allow(deprecated, reason = "it lacks post-quantum algorithms, but rustls exports its parts in no other way")]
    let defaults = rustls::crypto::ring::default_provider();
    Arc::new(CryptoProvider { kx_groups: vec![X25519, SECP256R1, SECP384R1], ..defaults })
}
