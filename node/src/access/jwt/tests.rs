use ring::{
    rand::SystemRandom,
    signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, Ed25519KeyPair, KeyPair},
};
use serde_json::{Value, json};

use super::*;

const NOW: WallMs = WallMs(1_000_000_000);

fn text(bytes: impl AsRef<[u8]>) -> String {
    URL_SAFE_NO_PAD.encode(bytes)
}

fn issuer(key_set: &str) -> [Issuer; 1] {
    let (name, issuer, audience) = ("k8s".to_owned(), "https://issuer.test".to_owned(), "wardlock".to_owned());
    [Issuer { name, issuer, audience, keys: keys(key_set).unwrap() }]
}

fn claims() -> Value {
    json!({"iss": "https://issuer.test", "sub": "system:serviceaccount:payments:api", "aud": ["wardlock"], "exp": 1_000_060})
}

fn token(header: &Value, claims: &Value, sign: impl Fn(&[u8]) -> Vec<u8>) -> String {
    let message = format!("{}.{}", text(header.to_string()), text(claims.to_string()));
    format!("{message}.{}", text(sign(message.as_bytes())))
}

#[test]
fn a_jwt_that_is_wrong_in_one_field_is_refused() {
    let [key, other] = [1, 2].map(|seed| Ed25519KeyPair::from_seed_unchecked(&[seed; 32]).unwrap());
    let jwk = |key: &Ed25519KeyPair| json!({"kty": "OKP", "crv": "Ed25519", "kid": "a", "x": text(key.public_key())});
    let issuers =
        issuer(&json!({"keys": [{"kty": "RSA"}, null, {"kid": 7}, jwk(&key), {"kty": "unknown"}]}).to_string());
    let by = |key: &Ed25519KeyPair, header: &Value, claims: &Value| {
        verify_token(&issuers, &token(header, claims, |message| key.sign(message).as_ref().to_vec()), NOW)
    };
    let header = json!({"alg": "EdDSA", "kid": "a"});
    let identity = Name::new("jwt:k8s/system:serviceaccount:payments:api").unwrap();
    assert_eq!(by(&key, &header, &claims()), Ok((identity, WallMs(1_000_060_000))));

    let with = |mut object: Value, field: &str, value: Value| {
        object[field] = value;
        object
    };
    let reason = |checked: Result<_, Refusal>| checked.unwrap_err().to_string();
    for (field, value, expected) in [
        ("iss", json!("https://issuer.test/"), "issuer"),
        ("aud", json!("vault"), "another audience"),
        ("aud", json!([]), "another audience"),
        ("aud", Value::Null, "needs the claims"),
        ("exp", json!("1000060"), "needs the claims"),
        ("exp", Value::Null, "needs the claims"),
        ("nbf", json!(1_000_061), "not valid yet"),
        ("nbf", json!("1000061"), "needs the claims"),
        ("sub", json!(""), "subject"),
        ("sub", json!("a\nb"), "subject"),
        ("sub", json!("s".repeat(250)), "subject"),
    ] {
        let reason = reason(by(&key, &header, &with(claims(), field, value.clone())));
        assert!(reason.contains(expected), "{field} = {value}: {reason}");
    }
    for (field, value, expected) in [
        ("alg", json!("none"), "algorithm \"none\" is not supported"),
        ("alg", json!("HS256"), "algorithm \"HS256\" is not supported"),
        ("alg", json!("ES256"), "no key"),
        ("kid", json!("b"), "no key with the kid \"b\""),
        ("kid", json!("b\n".repeat(999)), "b\\n\": save"),
        ("crit", json!(["exp"]), "critical"),
    ] {
        let reason = reason(by(&key, &with(header.clone(), field, value.clone()), &claims()));
        assert!(reason.contains(expected), "{field} = {value}: {reason}");
    }
    assert!(reason(by(&other, &with(header.clone(), "jwk", jwk(&other)), &claims())).contains("no key"));
    assert!(reason(by(&other, &header, &with(claims(), "exp", json!(1)))).contains("no key"), "forged, not expired");
    let unsigned = token(&json!({"alg": "none"}), &claims(), |_| Vec::new());
    for token in [&unsigned, "", ".", "..", "a.b.c", "a.b.c.d"] {
        assert!(matches!(verify_token(&issuers, token, NOW), Err(Refusal::Unauthenticated(_))), "{token}");
    }
}

#[test]
fn a_key_of_a_curve_is_read_from_its_two_coordinates() {
    let (algorithm, random) = (&ECDSA_P256_SHA256_FIXED_SIGNING, SystemRandom::new());
    let stored = EcdsaKeyPair::generate_pkcs8(algorithm, &random).unwrap();
    let key = EcdsaKeyPair::from_pkcs8(algorithm, stored.as_ref(), &random).unwrap();
    let (x, y) = key.public_key().as_ref()[1..].split_at(32);
    let issuers = issuer(&json!({"keys": [{"kty": "EC", "crv": "P-256", "x": text(x), "y": text(y)}]}).to_string());
    let token =
        token(&json!({"alg": "ES256"}), &claims(), |message| key.sign(&random, message).unwrap().as_ref().to_vec());
    assert!(verify_token(&issuers, &token, NOW).is_ok());
}

/// OpenSSL made the key, and signed these claims with it.
#[test]
fn a_jwt_as_kubernetes_signs_it_is_accepted() {
    let (key_set, token) = include_str!("rs256.txt").trim().split_once('\n').unwrap();
    assert!(verify_token(&issuer(key_set), token, NOW).is_ok());
    assert!(
        verify_token(&issuer(&key_set.replace("RS256", "PS256")), token, NOW).is_err(),
        "the key set names the algorithm"
    );
}

#[test]
fn spiffes_keys_are_used_and_each_other_key_says_why_it_is_not() {
    let key = Ed25519KeyPair::from_seed_unchecked(&[1; 32]).unwrap();
    let x = text(key.public_key());
    let checked = |mut jwk: Value| {
        jwk["kid"] = json!("a");
        let issuers = issuer(&json!({"keys": [jwk]}).to_string());
        let header = json!({"alg": "EdDSA", "kid": "a"});
        let token = token(&header, &claims(), |message| key.sign(message).as_ref().to_vec());
        (issuers[0].keys[0].fault(), verify_token(&issuers, &token, NOW))
    };
    assert!(matches!(checked(json!({"kty": "OKP", "crv": "Ed25519", "use": "jwt-svid", "x": x})), (None, Ok(_))));
    assert!(matches!(checked(json!({"kty": "OKP", "crv": "Ed25519", "key_ops": ["verify"], "x": x})), (None, Ok(_))));
    for (jwk, expected) in [
        (json!({"kty": "OKP", "crv": "Ed25519", "key_ops": ["encrypt"], "x": x}), "its key_ops lack"),
        (json!({"kty": "OKP", "crv": "Ed25519", "key_ops": "verify", "x": x}), "its key_ops lack"),
        (json!({"kty": "RSA", "n": x}), "its member e is missing"),
        (json!({"kty": "EC", "crv": "P-256", "x": x, "y": "?"}), "its member y is missing or not in base64url"),
        (json!({"kty": "OKP", "crv": "Ed25519", "alg": 7, "x": x}), "not a string"),
        (json!({"kty": "OKP", "crv": "Ed25519", "use": "x509-svid", "x": x}), "its use is \"x509-svid\""),
        (json!({"kty": "OKP", "crv": "Ed25519", "alg": "ECDH-ES", "x": x}), "its algorithm is \"ECDH-ES\""),
        (json!({"kty": "EC", "crv": "P-521", "x": x, "y": x}), "its curve is \"P-521\""),
        (json!({"kty": "RSA", "n": text([255; 128]), "e": "AQAB"}), "it has 1024 bits"),
        (json!({"kty": "AKP"}), "its type is \"AKP\""),
    ] {
        let (fault, checked) = checked(jwk);
        assert!(fault.is_some_and(|fault| fault.contains(expected)), "{expected}");
        assert!(checked.unwrap_err().to_string().contains(expected), "{expected}");
    }
}

#[test]
fn a_key_set_with_a_secret_is_refused() {
    for secret in [json!({"kty": "oct", "k": "AA"}), json!({"kty": "OKP", "crv": "Ed25519", "x": "AA", "d": "AA"})] {
        assert!(keys(&json!({"keys": [secret]}).to_string()).unwrap_err().contains("private key"));
    }
}
