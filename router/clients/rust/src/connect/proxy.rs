//! Chooses the HTTP proxy for a gateway from the environment.

use http::{Uri, uri::Scheme};
use hyper_util::client::proxy::matcher::{Intercept, Matcher};

/// Returns the proxy for a URL, if there is one. `variable` reads the environment.
pub(super) fn proxy_for(url: &Uri, variable: impl Fn(&str) -> Option<String>) -> Result<Option<Intercept>, String> {
    let either_case = |name: &str| variable(name).or_else(|| variable(&name.to_lowercase()));
    let name = if url.scheme() == Some(&Scheme::HTTPS) { "HTTPS_PROXY" } else { "HTTP_PROXY" };
    let Some(proxy) = either_case(name) else { return Ok(None) };
    // The value may contain a password, so the message leaves it out.
    let invalid = || format!("{name} must be http://HOST:PORT, with USER:PASSWORD@ before the host if it needs them");
    let exceptions = either_case("NO_PROXY").unwrap_or_default().to_lowercase();
    let matcher = Matcher::builder().all(proxy).no(exceptions).build_strict().map_err(|_| invalid())?;
    match matcher.intercept(url) {
        Some(proxy) if proxy.uri().scheme() != Some(&Scheme::HTTP) => Err(invalid()),
        proxy => Ok(proxy),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chosen(url: &str, variables: &[(&str, &str)]) -> Result<Option<String>, String> {
        let variable = |name: &str| variables.iter().find(|(it, _)| *it == name).map(|(_, value)| (*value).to_owned());
        Ok(proxy_for(&url.parse().expect(url), variable)?.map(|proxy| proxy.uri().to_string()))
    }

    #[test]
    fn each_scheme_has_its_own_variable() {
        let proxy = Ok(Some("http://p:1/".to_owned()));
        assert_eq!(chosen("https://wl.test", &[("HTTPS_PROXY", "p:1"), ("https_proxy", "q:1")]), proxy);
        assert_eq!(chosen("http://wl.test", &[("http_proxy", "http://me:secret@p:1")]), proxy);
        assert_eq!(chosen("https://wl.test", &[("HTTP_PROXY", "p:1"), ("ALL_PROXY", "p:1")]), Ok(None));
    }

    #[test]
    fn exceptions_go_around_the_proxy() {
        for (exceptions, is_direct) in [("*", true), ("a, WL.test", true), (".wl.test", true), ("l.test", false)] {
            let proxy = chosen("http://one.wl.test", &[("HTTP_PROXY", "p:1"), ("no_proxy", exceptions)]);
            assert_eq!(proxy.expect("valid").is_none(), is_direct, "{exceptions}");
        }
    }

    #[test]
    fn a_wrong_proxy_is_named_without_its_password() {
        for wrong in ["ftp://me:secret@p:1", "socks5://me:secret@p:1", "me:secret@a b"] {
            let why = chosen("http://wl.test", &[("HTTP_PROXY", wrong)]).expect_err(wrong);
            assert!(why.contains("HTTP_PROXY") && !why.contains("secret"), "{why}");
        }
    }
}
