//! Checks JWTs (RFC 7519) offline, against key sets (RFC 7517) that stand in the policy.
//!
//! The signatures are checked by ring, as those of TLS are. The libraries for JWTs would bring a second implementation
//! of cryptography. Only public keys count, and the key decides about the algorithm, so a token cannot choose `none` or
//! a shared secret. Keys and URLs in a token's header are never read.

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use ring::signature::{self, RsaPublicKeyComponents, UnparsedPublicKey};
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::Value;
use wardlock_protocol::{Name, WallMs, limits};
use wardlock_wire::Refusal;

/// The most keys of an issuer. A token without a key id is tried with each.
pub(crate) const KEYS: usize = 32;
/// How far an issuer's clock may be ahead, in seconds. The end of a token has no such tolerance.
const AHEAD: f64 = 60.0;
/// The supported algorithms.
const ALGORITHMS: [&str; 10] =
    ["RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "EdDSA", "Ed25519"];
/// The maximum number of characters of a key id or an algorithm in a message.
const QUOTED: usize = 100;

/// An issuer of JWTs.
#[derive(Debug)]
pub struct Issuer {
    /// Its name in identities.
    pub name: String,
    /// The claim `iss` of its tokens.
    pub issuer: String,
    /// The claim `aud` of the tokens for this cluster.
    pub audience: String,
    /// Its keys.
    pub keys: Vec<PublicKey>,
}

/// A key for signatures.
#[derive(Debug)]
pub struct PublicKey {
    id: Option<String>,
    /// The only algorithm that it may be used with, if its set says so.
    algorithm: Option<String>,
    /// Whether its `key_ops`, if it has any, include `verify`.
    may_verify: bool,
    /// The reason why it is left out, for an incomplete key, or one of another type or use.
    numbers: Result<Numbers, String>,
}

#[derive(Debug)]
enum Numbers {
    Rsa(RsaPublicKeyComponents<Vec<u8>>),
    P256(Vec<u8>),
    P384(Vec<u8>),
    Ed25519(Vec<u8>),
}

#[derive(Deserialize)]
struct KeySet {
    keys: Vec<Value>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Jwk {
    kty: String,
    crv: String,
    r#use: Option<String>,
    kid: Option<String>,
    alg: Option<String>,
    n: String,
    e: String,
    x: String,
    y: String,
}

#[derive(Deserialize)]
struct Header {
    alg: String,
    kid: Option<String>,
    crit: Option<serde::de::IgnoredAny>,
}

#[derive(Deserialize)]
struct Claims {
    iss: String,
    sub: String,
    aud: Audience,
    exp: f64,
    nbf: Option<f64>,
}

#[derive(Deserialize)]
#[serde(untagged)]
enum Audience {
    One(String),
    Many(Vec<String>),
}

/// Reads a key set. Incomplete keys, and those of other types and uses, are no error (RFC 7517, section 5), and verify
/// nothing.
pub(crate) fn keys(text: &str) -> Result<Vec<PublicKey>, String> {
    let set: KeySet = serde_json::from_str(text).map_err(|error| format!("it is not a JSON Web Key Set: {error}"))?;
    if set.keys.iter().any(|key| !key["d"].is_null() || !key["k"].is_null()) {
        return Err("it has a private key; give only the public ones".to_owned());
    }
    Ok(set.keys.iter().map(public_key).collect())
}

fn public_key(json: &Value) -> PublicKey {
    let operations = &json["key_ops"];
    let may_verify =
        operations.is_null() || operations.as_array().is_some_and(|all| all.iter().any(|op| op == "verify"));
    match Jwk::deserialize(json) {
        Ok(key) => PublicKey { numbers: numbers(&key), id: key.kid, algorithm: key.alg, may_verify },
        Err(_) => {
            let (id, why) = (json["kid"].as_str().map(str::to_owned), "one of its members is not a string".to_owned());
            PublicKey { numbers: Err(why), id, algorithm: None, may_verify }
        }
    }
}

fn numbers(key: &Jwk) -> Result<Numbers, String> {
    let number = |member: &str, text: &str| {
        let bytes = URL_SAFE_NO_PAD.decode(text.trim_end_matches('=')).ok().filter(|bytes| !bytes.is_empty());
        bytes.ok_or_else(|| format!("its member {member} is missing or not in base64url"))
    };
    // Some issuers put a zero before a number, which ring refuses.
    let shortest = |bytes: Vec<u8>| bytes.into_iter().skip_while(|byte| *byte == 0).collect();
    let purpose = key.r#use.as_deref().unwrap_or("sig");
    let point = || Ok::<_, String>([vec![4], number("x", &key.x)?, number("y", &key.y)?].concat());
    match (key.kty.as_str(), key.crv.as_str()) {
        // SPIFFE marks its keys for JWTs in its own way.
        _ if !["sig", "jwt-svid"].contains(&purpose) => {
            Err(format!("its use is {}, not \"sig\" or \"jwt-svid\"", quoted(purpose)))
        }
        ("RSA", _) => {
            let (n, e) = (shortest(number("n", &key.n)?), shortest(number("e", &key.e)?));
            Ok(Numbers::Rsa(RsaPublicKeyComponents { n, e }))
        }
        ("EC", "P-256") => Ok(Numbers::P256(point()?)),
        ("EC", "P-384") => Ok(Numbers::P384(point()?)),
        ("OKP", "Ed25519") => Ok(Numbers::Ed25519(number("x", &key.x)?)),
        ("EC" | "OKP", curve) => Err(format!("its curve is {}, not P-256, P-384 or Ed25519", quoted(curve))),
        (other, _) => Err(format!("its type is {}, not RSA, EC or OKP", quoted(other))),
    }
}

/// Quotes a text that a stranger may have written.
fn quoted(text: &str) -> String {
    format!("{:?}", text.chars().take(QUOTED).collect::<String>())
}

impl PublicKey {
    /// Whether the key is for signatures and of a known type.
    pub(crate) fn is_for_signatures(&self) -> bool {
        self.numbers.is_ok()
    }

    /// Says why the key cannot verify any JWT.
    pub fn fault(&self) -> Option<String> {
        let why = match (&self.numbers, &self.algorithm) {
            (Err(why), _) => why.clone(),
            _ if !self.may_verify => "its key_ops lack \"verify\"".to_owned(),
            (Ok(Numbers::Rsa(key)), _) if !(2048..=8192).contains(&(8 * key.n.len())) => {
                format!("it has {} bits, and RSA needs 2048 to 8192", 8 * key.n.len())
            }
            (_, Some(only)) if !ALGORITHMS.contains(&only.as_str()) => {
                format!("its algorithm is {}, not one of {}", quoted(only), ALGORITHMS.join(", "))
            }
            _ => return None,
        };
        Some(format!("{} is not used: {why}", self.name()))
    }

    fn name(&self) -> String {
        self.id.as_ref().map_or("a key without a kid".to_owned(), |id| format!("the key {}", quoted(id)))
    }

    fn is_named_by(&self, header: &Header) -> bool {
        header.kid.is_none() || self.id.is_none() || header.kid == self.id
    }

    fn has_signed(&self, header: &Header, message: &[u8], signed: &[u8]) -> bool {
        let Ok(numbers) = &self.numbers else { return false };
        if !self.may_verify
            || !self.is_named_by(header)
            || self.algorithm.as_ref().is_some_and(|only| *only != header.alg)
        {
            return false;
        }
        let by_curve = |algorithm: &'static dyn signature::VerificationAlgorithm, key| {
            UnparsedPublicKey::new(algorithm, key).verify(message, signed)
        };
        let verified = match (numbers, header.alg.as_str()) {
            (Numbers::Rsa(key), "RS256") => key.verify(&signature::RSA_PKCS1_2048_8192_SHA256, message, signed),
            (Numbers::Rsa(key), "RS384") => key.verify(&signature::RSA_PKCS1_2048_8192_SHA384, message, signed),
            (Numbers::Rsa(key), "RS512") => key.verify(&signature::RSA_PKCS1_2048_8192_SHA512, message, signed),
            (Numbers::Rsa(key), "PS256") => key.verify(&signature::RSA_PSS_2048_8192_SHA256, message, signed),
            (Numbers::Rsa(key), "PS384") => key.verify(&signature::RSA_PSS_2048_8192_SHA384, message, signed),
            (Numbers::Rsa(key), "PS512") => key.verify(&signature::RSA_PSS_2048_8192_SHA512, message, signed),
            (Numbers::P256(key), "ES256") => by_curve(&signature::ECDSA_P256_SHA256_FIXED, key),
            (Numbers::P384(key), "ES384") => by_curve(&signature::ECDSA_P384_SHA384_FIXED, key),
            (Numbers::Ed25519(key), "EdDSA" | "Ed25519") => by_curve(&signature::ED25519, key),
            _ => return false,
        };
        verified.is_ok()
    }
}

impl Issuer {
    /// Says why no key has verified a JWT with this header.
    fn explain(&self, header: &Header) -> String {
        let (name, algorithm) = (&self.name, quoted(&header.alg));
        if !ALGORITHMS.contains(&header.alg.as_str()) {
            return format!("the JWT's algorithm {algorithm} is not supported: use one of {}", ALGORITHMS.join(", "));
        }
        let unsigned = || "no key of the issuer has signed the JWT".to_owned();
        let Some(id) = &header.kid else { return unsigned() };
        let Some(key) = self.keys.iter().find(|key| key.id == header.kid) else {
            let id = quoted(id);
            return format!(
                "the issuer {name} has no key with the kid {id}: save its current key set and apply the rules"
            );
        };
        match (key.fault(), &key.algorithm) {
            (Some(fault), _) => fault,
            (None, Some(only)) if *only != header.alg => format!("{} is only for {only}, not {algorithm}", key.name()),
            _ => unsigned(),
        }
    }
}

fn part<T: DeserializeOwned>(text: &str) -> Option<T> {
    serde_json::from_slice(&URL_SAFE_NO_PAD.decode(text).ok()?).ok()
}

/// The identity that a JWT proves, and the time of its expiry, which the caller checks. A reason repeats no part of the
/// token but its key id and its algorithm.
pub(crate) fn verify_token(issuers: &[Issuer], token: &str, now: WallMs) -> Result<(Name, WallMs), Refusal> {
    let refused = |why: &str| Refusal::Unauthenticated(why.to_owned());
    let shape = || refused("send `Authorization: Bearer` with a token of this cluster or a JWT");
    let (message, signed) = token.rsplit_once('.').ok_or_else(shape)?;
    let (header, claims) = message.split_once('.').ok_or_else(shape)?;
    let header: Header = part(header).ok_or_else(shape)?;
    let claims: Claims = part(claims).ok_or_else(|| refused("the JWT needs the claims iss, sub, aud and exp"))?;
    let issuer = issuers.iter().find(|issuer| issuer.issuer == claims.iss);
    let issuer = issuer.ok_or_else(|| refused("the rules do not know the JWT's issuer"))?;
    let signed = URL_SAFE_NO_PAD.decode(signed).unwrap_or_default();
    if !issuer.keys.iter().any(|key| key.has_signed(&header, message.as_bytes(), &signed)) {
        return Err(refused(&issuer.explain(&header)));
    }
    let is_for_us = match &claims.aud {
        Audience::One(audience) => *audience == issuer.audience,
        Audience::Many(audiences) => audiences.contains(&issuer.audience),
    };
    let identity = format!("jwt:{}/{}", issuer.name, claims.sub);
    let is_plain =
        !claims.sub.is_empty() && identity.len() <= limits::LABEL_BYTES && !identity.contains(char::is_control);
    let expires = WallMs((claims.exp * 1e3) as u64);
    match Name::new(&identity).ok().filter(|_| is_plain) {
        _ if header.crit.is_some() => Err(refused("the JWT has critical extensions")),
        _ if !is_for_us => Err(refused("the JWT is for another audience")),
        _ if claims.nbf.is_some_and(|nbf| nbf > now.0 as f64 / 1e3 + AHEAD) => Err(refused("the JWT is not valid yet")),
        None => Err(refused("the JWT's subject is empty, too long or has control characters")),
        Some(identity) => Ok((identity, expires)),
    }
}

#[cfg(test)]
mod tests;
