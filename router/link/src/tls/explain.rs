//! Says why a certificate or a key cannot be used, and what to change.

use std::sync::Arc;

use rustls_pki_types::CertificateDer;
use webpki::Error;
use x509_parser::{
    asn1_rs::Oid,
    objects::{oid_registry, oid2sn},
    prelude::X509Certificate,
    public_key::PublicKey,
};

use super::{
    names::parse,
    trust::{Authority, Period},
};

const KEYS: &str = "use ECDSA with P-256 or P-384, Ed25519, or RSA with 2048 to 4096 bits";

/// Explains why the verification of a chain has failed at `now`.
pub(super) fn chain(error: &Error, chain: &[CertificateDer<'_>], authorities: &[Arc<Authority>], now: i64) -> String {
    let parsed: Vec<_> = chain.iter().filter_map(|certificate| parse(certificate).ok()).collect();
    let trusted: Vec<_> = authorities.iter().filter_map(|authority| parse(&authority.certificate).ok()).collect();
    let issuer = |of: &X509Certificate<'_>| {
        let mut known = trusted.iter().chain(parsed.iter().skip(1));
        known.find(|known| known.subject().as_raw() == of.issuer().as_raw())
    };
    let explained = match error {
        Error::CertExpired { .. } | Error::CertNotValidYet { .. } => {
            chain.iter().enumerate().find_map(|(position, one)| Period::in_chain(position, one).ok()?.fault(now))
        }
        Error::UnknownIssuer => parsed.iter().find(|one| issuer(one).is_none()).or(parsed.last()).map(|one| {
            format!(
                "the issuer \"{}\" is not in the CA file; if it is an intermediate CA, append its certificate to the \
                 certificate's file",
                one.issuer()
            )
        }),
        Error::RequiredEkuNotFoundContext(_) => parsed.iter().find_map(|one| {
            let usage = one.extended_key_usage().ok()??.value;
            let missing = match (usage.server_auth, usage.client_auth) {
                (true, true) => return None,
                (true, false) => "clientAuth",
                (false, true) => "serverAuth",
                (false, false) => "serverAuth and clientAuth",
            };
            let whose = if one.is_ca() { "the intermediate CA certificate" } else { "the certificate" };
            Some(format!(
                "{whose} lacks the extended key usage {missing}; nodes need serverAuth and clientAuth, clients need \
                 clientAuth"
            ))
        }),
        Error::CaUsedAsEndEntity => Some("the certificate is that of a CA (CA:TRUE)".to_owned()),
        Error::EndEntityUsedAsCa => Some("the certificate's issuer is not a CA: it lacks CA:TRUE".to_owned()),
        Error::UnsupportedCertVersion => {
            Some("the certificate is X.509 version 1, without a subject alternative name".to_owned())
        }
        Error::NameConstraintViolation => {
            Some("the CA's name constraints do not permit the certificate's names".to_owned())
        }
        Error::InvalidSignatureForPublicKey
        | Error::UnsupportedSignatureAlgorithmContext(_)
        | Error::UnsupportedSignatureAlgorithmForPublicKeyContext(_) => {
            let weak_issuer = parsed.iter().filter_map(issuer).find_map(|issuer| {
                let key = unsupported_key(issuer, 8192)?;
                Some(format!("the key of the CA \"{}\" is {key}, which is not supported; {KEYS}", issuer.subject()))
            });
            weak_issuer.or_else(|| parsed.first().map(|own| signature(error, own, &parsed)))
        }
        _ => None,
    };
    explained.unwrap_or_else(|| format!("the certificate is not valid: {error}"))
}

fn signature(error: &Error, own: &X509Certificate<'_>, chain: &[X509Certificate<'_>]) -> String {
    if !matches!(error, Error::UnsupportedSignatureAlgorithmContext(_)) {
        return format!("the certificate is from another CA than the \"{}\" in the CA file", own.issuer());
    }
    let algorithms: Vec<_> = chain.iter().map(|one| name(&one.signature_algorithm.algorithm)).collect();
    format!("a signature algorithm ({}) is not supported; sign with SHA-256 or SHA-384", algorithms.join(", "))
}

/// Explains why the private key of a certificate cannot be loaded.
pub(super) fn key(certificate: &[u8]) -> String {
    match parse(certificate).ok().and_then(|certificate| unsupported_key(&certificate, 4096)) {
        Some(key) => format!("the certificate's key is {key}, which is not supported; {KEYS}"),
        None => format!("the private key is damaged or of a type that is not supported; {KEYS}"),
    }
}

/// Describes the key of a certificate if it is not supported. ring verifies with larger RSA keys than it signs with.
fn unsupported_key(certificate: &X509Certificate<'_>, rsa_bits_max: usize) -> Option<String> {
    let key = certificate.public_key();
    let curve = key.algorithm.parameters.as_ref().and_then(|parameters| parameters.as_oid().ok());
    match (key.parsed(), curve.map(|curve| name(&curve))) {
        (Ok(PublicKey::RSA(rsa)), _) => {
            let bits = 8 * rsa.modulus.iter().skip_while(|byte| **byte == 0).count();
            (!(2048..=rsa_bits_max).contains(&bits)).then(|| format!("RSA with {bits} bits"))
        }
        (Ok(PublicKey::EC(_)), Some(curve)) if curve == "P-256" || curve == "P-384" => None,
        (Ok(PublicKey::EC(_)), Some(curve)) => Some(format!("ECDSA with the curve {curve}")),
        (Ok(PublicKey::EC(_)), None) => Some("ECDSA with explicit curve parameters".to_owned()),
        _ => Some(name(&key.algorithm.algorithm)).filter(|name| !name.eq_ignore_ascii_case("ed25519")),
    }
}

/// Returns the usual name of an algorithm or a curve.
fn name(oid: &Oid<'_>) -> String {
    let id = oid.to_id_string();
    let known = match id.as_str() {
        "1.2.840.10045.3.1.7" => "P-256",
        "1.3.132.0.34" => "P-384",
        "1.3.132.0.35" => "P-521",
        "1.3.132.0.10" => "secp256k1",
        _ => oid2sn(oid, oid_registry()).unwrap_or(&id),
    };
    known.to_owned()
}
