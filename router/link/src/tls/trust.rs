//! The path from a certificate to its CA, and the time for which it holds.

use std::{
    sync::Arc,
    time::{Duration, SystemTime},
};

use rustls_pki_types::{CertificateDer, TrustAnchor, UnixTime};
use webpki::{EndEntityCert, KeyUsage};

use super::{
    names::{NameError, parse, validity},
    provider,
};

/// A certificate is due for renewal in the last fifth of its lifetime. Tools that renew certificates act earlier:
/// cert-manager with a third left, SPIRE with half.
const DUE_DIVISOR: i64 = 5;
/// The maximum length of that time in seconds, so that a CA for ten years is not due for two of them.
const DUE_MAX: i64 = 90 * 86_400;

/// Returns the current time, like all times here in seconds since the Unix epoch.
pub(crate) fn now() -> i64 {
    i64::try_from(UnixTime::now().as_secs()).unwrap_or(i64::MAX)
}

/// Formats a time for messages.
pub(super) fn time_text(at: i64) -> String {
    // The format ends with the year 9999.
    let since = Duration::from_secs(at.clamp(0, 253_402_300_799) as u64);
    humantime::format_rfc3339_seconds(SystemTime::UNIX_EPOCH + since).to_string()
}

/// The validity period of one certificate of a path.
#[derive(Clone, Copy, Debug)]
pub(super) struct Period {
    /// Names the certificate in messages.
    pub(super) what: &'static str,
    pub(super) begins: i64,
    pub(super) ends: i64,
}

impl Period {
    /// Returns the period of the certificate at `position` in a chain.
    pub(super) fn in_chain(position: usize, certificate: &[u8]) -> Result<Period, NameError> {
        let (begins, ends) = validity(certificate)?;
        let what = if position == 0 { "the certificate" } else { "the intermediate CA certificate" };
        Ok(Period { what, begins, ends })
    }

    fn due(&self) -> i64 {
        self.ends - ((self.ends - self.begins) / DUE_DIVISOR).min(DUE_MAX)
    }

    /// Says when this certificate expires, which is a client's or this process's own.
    pub(super) fn notice(&self, client: Option<&str>, now: i64) -> String {
        let of = client.map(|client| format!(" of {client}")).unwrap_or_default();
        let verb = if now > self.ends { "expired" } else { "expires" };
        format!("{}{of} {verb} at {}", self.what, time_text(self.ends))
    }

    /// Returns the reason why the certificate is not valid at `now`.
    pub(super) fn fault(&self, now: i64) -> Option<String> {
        let Period { what, begins, ends } = *self;
        match () {
            () if now >= ends => Some(format!("{what} has expired, at {}", time_text(ends))),
            () if now < begins => {
                Some(format!("{what} is not valid yet, only from {}; check the clock", time_text(begins)))
            }
            () => None,
        }
    }
}

/// The periods of all certificates of a path.
#[derive(Clone, Debug)]
pub(super) struct Lifetime(pub(super) Vec<Period>);

impl Lifetime {
    /// Returns the time at which the first certificate expires.
    pub(super) fn ends(&self) -> i64 {
        self.0.iter().map(|period| period.ends).min().unwrap_or(i64::MAX)
    }

    /// Returns the time from which a certificate is due for renewal.
    pub(super) fn due(&self) -> i64 {
        self.0.iter().map(Period::due).min().unwrap_or(i64::MAX)
    }

    /// Returns the first to expire of the certificates that are due for renewal.
    pub(super) fn urgent(&self, now: i64) -> Option<Period> {
        self.0.iter().filter(|period| period.due() <= now).min_by_key(|period| period.ends).copied()
    }
}

/// A trusted CA.
#[derive(Debug)]
pub(super) struct Authority {
    pub(super) certificate: CertificateDer<'static>,
    anchor: TrustAnchor<'static>,
    pub(super) subject: String,
    pub(super) period: Period,
}

impl Authority {
    /// Reads the certificates of a CA file, which errors call `what`.
    pub(super) fn all(what: &str, file: Vec<CertificateDer<'static>>) -> Result<Vec<Arc<Authority>>, NameError> {
        let read = |certificate: CertificateDer<'static>| {
            let anchor = webpki::anchor_from_trusted_cert(&certificate);
            let anchor = anchor.map_err(|error| NameError::Malformed(format!("{error} in {what}")))?.to_owned();
            let (subject, (begins, ends)) = (parse(&certificate)?.subject().to_string(), validity(&certificate)?);
            let period = Period { what: "the CA certificate", begins, ends };
            Ok(Arc::new(Authority { certificate, anchor, subject, period }))
        };
        file.into_iter().map(read).collect()
    }

    /// Returns whether this CA verifies all that `other` does, as a renewed CA with the same key does.
    pub(super) fn can_replace(&self, other: &Authority) -> bool {
        self.anchor == other.anchor
    }
}

/// A verified path.
#[derive(Clone, Debug)]
pub(super) struct Trust {
    pub(super) authority: Arc<Authority>,
    pub(super) lifetime: Lifetime,
}

/// Verifies a chain as a handshake does. A handshake ignores the dates of CAs, so the caller must check the lifetime.
/// Of several paths, the one with the longest-lived CA counts: a renewed CA may stand beside its old certificate.
pub(super) fn verify<'a>(
    chain: &[CertificateDer<'static>],
    authorities: impl IntoIterator<Item = &'a Arc<Authority>>,
    usage: KeyUsage,
    now: i64,
) -> Result<Trust, webpki::Error> {
    let mut authorities: Vec<_> = authorities.into_iter().collect();
    authorities.sort_by_key(|authority| std::cmp::Reverse(authority.period.ends));
    let anchors: Vec<_> = authorities.iter().map(|authority| authority.anchor.clone()).collect();
    let (own, others) = chain.split_first().ok_or(webpki::Error::BadDer)?;
    let leaf = EndEntityCert::try_from(own)?;
    let algorithms = provider().signature_verification_algorithms.all;
    let time = UnixTime::since_unix_epoch(Duration::from_secs(now.max(0) as u64));
    let path = leaf.verify_for_usage(algorithms, &anchors, others, time, usage, None, None)?;
    let authority = authorities.into_iter().find(|authority| authority.anchor == *path.anchor());
    let authority = Arc::clone(authority.ok_or(webpki::Error::UnknownIssuer)?);
    let used = std::iter::once(leaf.der()).chain(path.intermediate_certificates().map(|one| one.der()));
    let periods = used.enumerate().map(|(position, certificate)| Period::in_chain(position, &certificate));
    let periods: Result<_, _> = periods.chain([Ok(authority.period)]).collect();
    Ok(Trust { authority, lifetime: Lifetime(periods.map_err(|_| webpki::Error::BadDer)?) })
}
