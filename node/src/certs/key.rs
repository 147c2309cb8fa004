//! Makes keys, and reads the key of a CA that another tool has made.

use rcgen::{KeyPair, PKCS_ECDSA_P256_SHA256};
use rustls_pki_types::PrivateKeyDer;
use yasna::models::ObjectIdentifier;

const RSA: &[u64] = &[1, 2, 840, 113_549, 1, 1, 1];
const EC: &[u64] = &[1, 2, 840, 10_045, 2, 1];
const P256: &[u64] = &[1, 2, 840, 10_045, 3, 1, 7];
const P384: &[u64] = &[1, 3, 132, 0, 34];

/// Makes a key on P-256. rcgen's default is P-384, with which a handshake takes several times as long.
pub(super) fn generate() -> Result<KeyPair, rcgen::Error> {
    KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)
}

/// Returns the key pair, or `None` if its algorithm is not supported.
pub(super) fn pair(key: &PrivateKeyDer<'_>) -> Option<KeyPair> {
    let der = key.secret_der();
    let read = |pkcs8: Vec<u8>| KeyPair::try_from(pkcs8).ok();
    match key {
        PrivateKeyDer::Pkcs1(_) => read(pkcs8(RSA, None, der)),
        PrivateKeyDer::Sec1(_) => [P256, P384].into_iter().find_map(|curve| read(pkcs8(EC, Some(curve), der))),
        _ => read(der.to_vec()),
    }
}

/// Wraps a key in PKCS#8 (RFC 5208), the only format that rcgen reads with ring.
fn pkcs8(algorithm: &[u64], curve: Option<&[u64]>, key: &[u8]) -> Vec<u8> {
    yasna::construct_der(|writer| {
        writer.write_sequence(|info| {
            info.next().write_u8(0);
            info.next().write_sequence(|identifier| {
                identifier.next().write_oid(&ObjectIdentifier::from_slice(algorithm));
                match curve {
                    Some(curve) => identifier.next().write_oid(&ObjectIdentifier::from_slice(curve)),
                    None => identifier.next().write_null(),
                }
            });
            info.next().write_bytes(key);
        });
    })
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_new_key_is_on_p256() {
        assert_eq!(super::generate().unwrap().algorithm(), &rcgen::PKCS_ECDSA_P256_SHA256);
    }
}
