//! Fencing: whether a token belongs to a current grant.
//!
//! `/fence/auth` is for proxies that ask before they forward a request: NGINX `auth_request` and Envoy `ext_authz`. It
//! answers 200, 401 (a header is missing) or 403 (the token is not current). If the cluster cannot decide, it answers
//! 503, and both proxies refuse the request. It takes any method and any path below its own, because Envoy sends those
//! of the request that it guards.

use http::{HeaderMap, header};
use serde::{Deserialize, Serialize};
use wardlock_protocol::{Name, Token, limits};

use crate::api::{
    Api, Backend, Call, CallResult, Code, Problem, Reply,
    documents::common::SUCCESS,
    path,
    types::{self, rules::list},
};

#[cfg(test)]
pub(crate) mod spec;

/// The fencing tokens to check.
#[derive(Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct FenceCheckRequest {
    checks: FenceChecks,
}

/// A lock and a fencing token.
#[derive(Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct FenceCheck {
    name: types::Name,
    fencing_token: types::FencingToken,
}

types::lists! {
    /// The checks of one request.
    FenceChecks(FenceCheck) = list(0, limits::FENCE_CHECKS);
}

impl<B: Backend> Api<B> {
    pub(crate) async fn check_fencing_tokens(&self, request: FenceCheckRequest, call: &Call<'_>) -> CallResult {
        let checks: Vec<_> = request.checks.0.into_iter().map(|check| (check.name.0, check.fencing_token.0)).collect();
        let verdicts = match checks.is_empty() {
            true => Vec::new(),
            false => self.backend().fence(checks.clone(), call.timeout).await?,
        };
        if verdicts.len() != checks.len() {
            return Err(Problem::unexpected_answer());
        }
        let results = checks.iter().zip(&verdicts);
        Reply::ok(&Verdicts {
            valid: verdicts.iter().all(|valid| *valid),
            results: results
                .map(|((name, token), valid)| Verdict { name, fencing_token: *token, valid: *valid })
                .collect(),
        })
    }

    pub(crate) async fn authorize_fencing_token(&self, call: &Call<'_>) -> CallResult {
        let check = credentials(call.headers)?;
        let verdicts = self.backend().fence(vec![check], call.timeout).await;
        match verdicts.as_deref() {
            Ok([true]) => Reply::ok(&SUCCESS),
            Ok([false]) => Err(forbidden("the fencing token belongs to no current grant of this lock")),
            Err(error) if error.is_access_error() => Err(error.clone().into()),
            Ok(_) | Err(_) => {
                let detail = "the cluster could not check the fencing token in time";
                Err(Code::Unavailable.because(detail))
            }
        }
    }
}

/// Reads the lock's name and the token. The name is percent-decoded, as in a path, because headers carry little more
/// than ASCII.
fn credentials(headers: &HeaderMap) -> Result<(Name, Token), Problem> {
    let one = |name: &'static str| {
        let mut values = headers.get_all(name).iter();
        match (values.next(), values.next()) {
            (Some(value), None) => Ok(value.as_bytes()),
            (None, _) => Err(unauthorized(format!("the header {name} is missing"))),
            // If there are two, the proxy and the guarded server may read different ones.
            (Some(_), Some(_)) => Err(forbidden(format!("the header {name} appears twice"))),
        }
    };
    let (name, token) = (one("x-wardlock-lock")?, one("x-wardlock-token")?);
    let name = std::str::from_utf8(name).map_err(|_| forbidden("the lock's name is not UTF-8"))?;
    let name = path::decode(name).map_err(|e| forbidden(e.to_string()))?;
    let name = Name::new(&name).map_err(|e| forbidden(e.to_string()))?;
    let digits = std::str::from_utf8(token).ok().filter(|t| t.bytes().all(|b| b.is_ascii_digit()));
    let token = digits.and_then(|t| t.parse().ok()).ok_or_else(|| forbidden("the fencing token is not a number"))?;
    Ok((name, Token(token)))
}

fn unauthorized(detail: impl Into<String>) -> Problem {
    Code::NoToken.because(detail).asking(header::WWW_AUTHENTICATE, "Wardlock realm=\"fencing token\"")
}

fn forbidden(detail: impl Into<String>) -> Problem {
    Code::StaleToken.because(detail)
}

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = FenceCheckResponse))]
pub(crate) struct Verdicts<'a> {
    /// Whether all tokens are current.
    valid: bool,
    results: Vec<Verdict<'a>>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = FenceCheckResult))]
#[serde(rename_all = "camelCase")]
struct Verdict<'a> {
    #[cfg_attr(test, schema(value_type = types::Name))]
    name: &'a Name,
    #[cfg_attr(test, schema(value_type = types::FencingToken))]
    fencing_token: Token,
    valid: bool,
}
