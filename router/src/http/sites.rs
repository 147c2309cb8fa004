//! The rules for browsers: whose pages may call the gateway.
//!
//! A browser sends requests for any page, also to its own machine and network. Pages of other sites must not use the
//! locks, so a browser's request has to pass two checks:
//!
//! 1. The host is a name of the gateway: an IP address, `localhost`, or the host of an allowed origin. A site can let
//!    its own name point to 127.0.0.1. Its browser then takes the gateway for a part of that site, and check 2 finds
//!    nothing wrong ("DNS rebinding"). Over TLS the browser itself checks the name, by the certificate.
//! 2. The page has the gateway's own origin, or an allowed one. Browsers send `Sec-Fetch-Site`; older ones, and those
//!    behind a proxy without TLS, send `Origin`. Links may be followed from anywhere, because the page with the link
//!    cannot read the response.
//!
//! Other programs may use any host name.
//!
//! Pages of allowed origins can also read the responses, by the Fetch standard's CORS protocol.

use axum_core::{body::Body, response::Response};
use http::{
    HeaderMap, HeaderName, HeaderValue, Method, StatusCode,
    header::{
        ACCEPT_LANGUAGE, ACCESS_CONTROL_ALLOW_CREDENTIALS, ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS,
        ACCESS_CONTROL_ALLOW_ORIGIN, ACCESS_CONTROL_EXPOSE_HEADERS, ACCESS_CONTROL_MAX_AGE,
        ACCESS_CONTROL_REQUEST_HEADERS, ACCESS_CONTROL_REQUEST_METHOD, HOST, ORIGIN, VARY,
    },
    request::Parts,
};

use crate::{
    api::{Code, Problem},
    webhook::Origin,
};

const FETCH_SITE: HeaderName = HeaderName::from_static("sec-fetch-site");
const FETCH_MODE: HeaderName = HeaderName::from_static("sec-fetch-mode");
const FETCH_DEST: HeaderName = HeaderName::from_static("sec-fetch-dest");

/// All methods of the API. The 405 of a path has those that it takes.
const METHODS: HeaderValue = HeaderValue::from_static("GET, HEAD, POST, PUT, DELETE");
/// The headers of a response that a page may read.
const SHOWN: HeaderValue = HeaderValue::from_static("Allow, ETag, Location, Retry-After, Wardlock-Age");
/// The seconds for which a browser may remember a permission.
const PREFLIGHT_AGE: HeaderValue = HeaderValue::from_static("600");

/// Some WebSocket libraries send `Origin` as a browser does.
const NO_ORIGIN: &str = ". If this is not a browser, send no Origin header: with Python's websocket-client, pass \
    suppress_origin=True";

/// The pages that may call through one listener.
#[derive(Clone, Debug, Default)]
pub(crate) struct Sites {
    /// The allowed origins, as browsers write them.
    allowed: Vec<String>,
    tls: bool,
}

impl Sites {
    /// Allows pages of these origins, besides the gateway's own.
    pub(crate) fn new(allowed: &[Origin], tls: bool) -> Sites {
        Sites { allowed: allowed.iter().map(Origin::to_string).collect(), tls }
    }

    /// Refuses a browser's request for a page that may not call.
    pub(crate) fn check(&self, head: &Parts) -> Result<(), Problem> {
        let headers = &head.headers;
        if !is_by_browser(headers) {
            return Ok(());
        }
        let host = headers.get(HOST);
        let advice = if headers.contains_key(ORIGIN) && !headers.contains_key(FETCH_SITE) { NO_ORIGIN } else { "" };
        if let Some(host) = host.filter(|host| !self.is_own(host)) {
            let detail = format!(
                "a browser asked for {}, which is not a name of this gateway: use its IP address or localhost, or add \
                 the origin that browsers see to http_origins{advice}",
                brief(host)
            );
            return Err(Code::UnknownHost.because(detail));
        }
        let origin = headers.get(ORIGIN);
        let own = match (headers.get(FETCH_SITE), origin) {
            (Some(site), _) => matches!(site.as_bytes(), b"same-origin" | b"none"),
            (None, Some(origin)) => {
                let origin = origin.as_bytes();
                let from = origin.strip_prefix(b"http://").or_else(|| origin.strip_prefix(b"https://"));
                from.is_some() && from == host.map(HeaderValue::as_bytes)
            }
            (None, None) => true,
        };
        if own || self.allows(origin) || is_link(head) {
            return Ok(());
        }
        let of = origin.map_or_else(|| "another site".to_owned(), brief);
        let detail = format!(
            "a browser sent this for a page of {of}: to allow such pages, add their origin to http_origins{advice}"
        );
        Err(Code::CrossSite.because(detail))
    }

    fn allows(&self, origin: Option<&HeaderValue>) -> bool {
        origin.is_some_and(|origin| self.allowed.iter().any(|allowed| allowed.as_bytes() == origin.as_bytes()))
    }

    /// Whether the host is a name that no other site can point to this gateway.
    fn is_own(&self, host: &HeaderValue) -> bool {
        let Ok(host) = host.to_str() else { return false };
        let name = without_port(host);
        let name = name.strip_suffix('.').unwrap_or(name);
        // Only addresses are in brackets, and the last label of a host name is never a number.
        let is_address = name.starts_with('[') || name.parse::<std::net::Ipv4Addr>().is_ok();
        let is_local = name.rsplit('.').next().is_some_and(|last| last.eq_ignore_ascii_case("localhost"));
        let hosts = || self.allowed.iter().filter_map(|origin| origin.split_once("://"));
        self.tls || is_address || is_local || hosts().any(|(_, host)| without_port(host).eq_ignore_ascii_case(name))
    }

    /// Lets the page read the response if its origin is allowed.
    pub(crate) fn show(&self, asked: &HeaderMap, response: &mut Response) {
        if self.allowed.is_empty() {
            return;
        }
        let headers = response.headers_mut();
        headers.append(VARY, HeaderValue::from_static("Origin"));
        if let Some(origin) = asked.get(ORIGIN).filter(|origin| self.allows(Some(origin))) {
            headers.insert(ACCESS_CONTROL_ALLOW_ORIGIN, origin.clone());
            // Browsers count client certificates as credentials, and those that a proxy asks for.
            headers.insert(ACCESS_CONTROL_ALLOW_CREDENTIALS, HeaderValue::from_static("true"));
            headers.insert(ACCESS_CONTROL_EXPOSE_HEADERS, SHOWN);
        }
    }
}

/// Whether a browser asks for permission to send a page's request.
pub(crate) fn is_preflight(head: &Parts) -> bool {
    let has = |name| head.headers.contains_key(name);
    head.method == Method::OPTIONS && has(ORIGIN) && has(ACCESS_CONTROL_REQUEST_METHOD)
}

/// The permission to send the request.
pub(crate) fn preflight(head: &Parts) -> Response {
    let mut response = Response::new(Body::empty());
    *response.status_mut() = StatusCode::NO_CONTENT;
    let headers = response.headers_mut();
    headers.insert(ACCESS_CONTROL_ALLOW_METHODS, METHODS);
    headers.insert(ACCESS_CONTROL_MAX_AGE, PREFLIGHT_AGE);
    if let Some(wanted) = head.headers.get(ACCESS_CONTROL_REQUEST_HEADERS) {
        headers.insert(ACCESS_CONTROL_ALLOW_HEADERS, wanted.clone());
        headers.append(VARY, HeaderValue::from_static("Access-Control-Request-Headers"));
    }
    response
}

/// Whether a browser sent the request. Its pages can set many headers, but they can neither set `Origin` and
/// `Sec-Fetch-Site` nor remove `Accept-Language`. Of other programs only Node's `fetch` sends `Accept-Language`, and
/// always with `Sec-Fetch-Mode`.
fn is_by_browser(headers: &HeaderMap) -> bool {
    let has = |name| headers.contains_key(name);
    has(ORIGIN) || has(FETCH_SITE) || has(ACCEPT_LANGUAGE) && !has(FETCH_MODE)
}

/// Whether the user follows a link, or has typed the address, in a window of its own.
fn is_link(head: &Parts) -> bool {
    let says = |name, value: &str| head.headers.get(name).is_some_and(|given| given == value);
    let in_window = !head.headers.contains_key(FETCH_DEST) || says(FETCH_DEST, "document");
    head.method.is_safe() && says(FETCH_MODE, "navigate") && in_window
}

fn without_port(authority: &str) -> &str {
    match authority.rsplit_once(':') {
        Some((host, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => host,
        _ => authority,
    }
}

/// The beginning of a header, for a message.
fn brief(value: &HeaderValue) -> String {
    String::from_utf8_lossy(value.as_bytes()).chars().take(100).collect()
}

#[cfg(test)]
mod tests {
    use http::Request;

    use super::*;

    const OWN: &str = "127.0.0.1:7400";

    fn head(method: &str, headers: &[(&str, &str)]) -> Parts {
        let request =
            headers.iter().fold(Request::builder().method(method), |all, (name, value)| all.header(*name, *value));
        request.body(()).expect("a request").into_parts().0
    }

    /// The code of the refusal, if there is one.
    fn asked(sites: &Sites, method: &str, headers: &[(&str, &str)]) -> Option<&'static str> {
        sites.check(&head(method, headers)).err().map(|problem| problem.code())
    }

    fn allowing(origins: &[&str]) -> Sites {
        let origins: Vec<Origin> = origins.iter().map(|origin| origin.parse().expect("an origin")).collect();
        Sites::new(&origins, false)
    }

    #[test]
    fn a_page_whose_host_name_points_here_may_not_call() {
        let sites = Sites::default();
        let evil = ("host", "evil.example:7400");
        // Without TLS, a browser sends no other headers with a page's `fetch` to its own origin.
        for headers in [
            &[evil, ("accept-language", "en")][..],
            &[evil, ("accept-language", "*"), ("user-agent", "curl/8.0")],
            &[evil, ("accept-language", ""), ("accept", "text/event-stream")],
            &[evil, ("origin", "http://evil.example:7400"), ("accept-language", "en")],
            &[evil, ("sec-fetch-site", "same-origin"), ("sec-fetch-mode", "cors")],
            &[evil, ("sec-fetch-site", "none"), ("sec-fetch-mode", "navigate")],
            &[("host", "localhost.evil.example"), ("accept-language", "en")],
            &[("host", "127.0.0.1.evil.example"), ("accept-language", "en")],
        ] {
            assert_eq!(asked(&sites, "GET", headers), Some("unknown-host"), "{headers:?}");
        }
        for host in [OWN, "127.0.0.1", "10.1.2.3:80", "[::1]:7400", "[::1]", "localhost:1", "LOCALHOST.", "a.localhost"]
        {
            assert_eq!(asked(&sites, "GET", &[("host", host), ("accept-language", "en")]), None, "{host}");
        }
        let certified = Sites::new(&[], true);
        assert_eq!(asked(&certified, "GET", &[("host", "locks.example"), ("accept-language", "en")]), None);
    }

    #[test]
    fn programs_call_by_any_name() {
        let host = ("host", "wardlock.internal:7400");
        for headers in [
            &[host, ("user-agent", "curl/8.0"), ("accept", "*/*")][..],
            &[host, ("user-agent", "Prometheus/3.0"), ("accept-encoding", "gzip")],
            &[host, ("user-agent", "kube-probe/1.33"), ("accept", "*/*")],
            // PowerShell.
            &[host, ("user-agent", "Mozilla/5.0 (Windows NT; en-US) WindowsPowerShell/5.1")],
            // Node's `fetch`.
            &[host, ("accept-language", "*"), ("sec-fetch-mode", "cors"), ("user-agent", "node")],
            &[],
        ] {
            for method in ["GET", "POST"] {
                assert_eq!(asked(&Sites::default(), method, headers), None, "{headers:?}");
            }
        }
    }

    #[test]
    fn other_sites_may_link_here_and_do_nothing_else() {
        let sites = Sites::default();
        let from = |site| [("host", OWN), ("sec-fetch-site", site), ("sec-fetch-mode", "navigate")];
        for site in ["cross-site", "same-site"] {
            assert_eq!(asked(&sites, "GET", &from(site)), None, "{site}");
            let [host, site, mode] = from(site);
            assert_eq!(asked(&sites, "GET", &[host, site, mode, ("sec-fetch-dest", "document")]), None);
            assert_eq!(asked(&sites, "GET", &[host, site, mode, ("sec-fetch-dest", "iframe")]), Some("cross-site"));
            assert_eq!(asked(&sites, "POST", &[host, site, mode]), Some("cross-site"), "a form");
            for mode in ["cors", "no-cors"] {
                assert_eq!(asked(&sites, "GET", &[host, site, ("sec-fetch-mode", mode)]), Some("cross-site"), "{mode}");
            }
        }
    }

    #[test]
    fn a_proxy_may_have_another_name() {
        // The proxy speaks TLS: the browser says that the page has the same origin, even if the proxy has changed
        // `Host`.
        let page = [("host", OWN), ("origin", "https://locks.example"), ("sec-fetch-site", "same-origin")];
        assert_eq!(asked(&Sites::default(), "POST", &page), None);
        // The proxy speaks no TLS: a page may read, but its origin must be allowed before it can change something.
        assert_eq!(asked(&Sites::default(), "GET", &[("host", OWN), ("accept-language", "en")]), None);
        let page = [("host", OWN), ("origin", "http://locks.example")];
        assert_eq!(asked(&Sites::default(), "POST", &page), Some("cross-site"));
        assert_eq!(asked(&allowing(&["http://locks.example"]), "POST", &page), None);
        // The proxy keeps `Host` as it was.
        let page = [("host", "Locks.example"), ("sec-fetch-site", "same-origin")];
        assert_eq!(asked(&allowing(&["https://locks.example"]), "POST", &page), None);
        assert_eq!(asked(&allowing(&["https://other.example"]), "POST", &page), Some("unknown-host"));
    }

    #[test]
    fn an_allowed_origin_must_match_exactly() {
        let sites = allowing(&["https://wiki.example:8443", "http://localhost:3000"]);
        for (origin, code) in [
            ("https://wiki.example:8443", None),
            ("http://localhost:3000", None),
            ("http://wiki.example:8443", Some("cross-site")),
            ("https://wiki.example", Some("cross-site")),
            ("https://wiki.example:8443.evil.example", Some("cross-site")),
            ("http://localhost:3001", Some("cross-site")),
            ("null", Some("cross-site")),
        ] {
            let page =
                [("host", OWN), ("origin", origin), ("sec-fetch-site", "cross-site"), ("sec-fetch-mode", "cors")];
            assert_eq!(asked(&sites, "POST", &page), code, "{origin}");
            assert_eq!(asked(&sites, "POST", &page[..2]), code, "an older browser: {origin}");
        }
    }
}
