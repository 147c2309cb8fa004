//! The files of the pages. They are part of the binary, and are served as they are written.
//!
//! `/ui/` is checked on every visit. All other files are below `/ui/TAG/`, where `TAG` is a hash of their contents, so a
//! browser loads them once for each release.

use std::{hash::Hasher, sync::LazyLock};

use axum_core::{body::Body, response::Response};
use http::{HeaderValue, StatusCode, header};
use siphasher::sip::SipHasher13;

/// Pages load nothing from other hosts, run no inline code, cannot turn a string into markup, and cannot be framed.
const CONTENT_POLICY: HeaderValue = HeaderValue::from_static(
    "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; base-uri 'none'; \
     form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'",
);

macro_rules! files {
    ($($name:literal),* $(,)?) => {
        &[$(($name, include_str!(concat!("ui/", $name)))),*]
    };
}

/// Each file's name and content.
const FILES: &[(&str, &str)] = files![
    "actions/cluster.js",
    "actions/config.js",
    "actions/locks.js",
    "actions/sessions.js",
    "app.js",
    "frame/banner.js",
    "frame/identity.js",
    "frame/keyboard.js",
    "frame/navigation.js",
    "frame/sections.js",
    "frame/theme.js",
    "icon.svg",
    "lib/access.js",
    "lib/api.js",
    "lib/credentials.js",
    "lib/diff.js",
    "lib/dom.js",
    "lib/event-stream.js",
    "lib/feed.js",
    "lib/format.js",
    "lib/load.js",
    "lib/locks.js",
    "lib/routes.js",
    "lib/scan.js",
    "lib/shards.js",
    "lib/store.js",
    "lib/values.js",
    "lib/wait-graph.js",
    "pages/config.js",
    "pages/elections.js",
    "pages/events.js",
    "pages/jobs.js",
    "pages/locks.js",
    "pages/nodes.js",
    "pages/overview.js",
    "pages/search.js",
    "pages/services.js",
    "pages/session.js",
    "pages/sessions.js",
    "pages/shards.js",
    "pages/waits.js",
    "parts/chart.js",
    "parts/confirm.js",
    "parts/dialog.js",
    "parts/difference.js",
    "parts/findings.js",
    "parts/holders.js",
    "parts/layout.js",
    "parts/lists.js",
    "parts/moves.js",
    "parts/secrets.js",
    "parts/text.js",
    "parts/value.js",
    "styles/controls.css",
    "styles/figures.css",
    "styles/frame.css",
    "styles/parts.css",
];

/// The hash of all files.
static TAG: LazyLock<String> = LazyLock::new(|| {
    let mut hasher = SipHasher13::new();
    FILES.iter().for_each(|(_, content)| hasher.write(content.as_bytes()));
    format!("{:016x}", hasher.finish())
});

/// The document. It announces all modules, which a browser would otherwise discover in one round trip after another.
static INDEX: LazyLock<String> = LazyLock::new(|| {
    let modules = FILES.iter().filter(|(name, _)| name.ends_with(".js"));
    let links: Vec<_> = modules.map(|(name, _)| format!(r#"<link rel="modulepreload" href="TAG/{name}">"#)).collect();
    include_str!("ui/index.html").replace("<!-- modules -->", &links.join("\n    ")).replace("TAG", &TAG)
});

/// Answers a `GET`; `None` if no file has this path.
pub(super) fn respond(path: &str) -> Option<Response> {
    let (media_type, caching, content) = match path {
        "/" | "/ui" => return Some(redirect()),
        "/ui/" => ("text/html; charset=utf-8", "no-cache", INDEX.as_str()),
        _ => {
            let (tag, wanted) = path.strip_prefix("/ui/")?.split_once('/')?;
            let (name, content) = FILES.iter().find(|(name, _)| *name == wanted)?;
            // During an upgrade, a load balancer may have taken the document from a gateway of another release.
            let caching = if tag == *TAG { "max-age=31536000, immutable" } else { "no-store" };
            (media_type(name), caching, *content)
        }
    };
    let mut response = Response::new(Body::from(content));
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(media_type));
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static(caching));
    headers.insert(header::CONTENT_SECURITY_POLICY, CONTENT_POLICY);
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    headers.insert(header::REFERRER_POLICY, HeaderValue::from_static("no-referrer"));
    Some(response)
}

fn redirect() -> Response {
    let mut response = Response::new(Body::empty());
    *response.status_mut() = StatusCode::FOUND;
    // The address is relative, so that it also works below the prefix of a proxy.
    response.headers_mut().insert(header::LOCATION, HeaderValue::from_static("ui/"));
    response
}

fn media_type(name: &str) -> &'static str {
    match name.rsplit('.').next() {
        Some("css") => "text/css; charset=utf-8",
        Some("svg") => "image/svg+xml",
        _ => "text/javascript; charset=utf-8",
    }
}
