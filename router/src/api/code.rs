//! The error codes. OpenAPI is generated from this table, and a test compares the manual with it.

use http::StatusCode;

use super::Problem;

/// Whether it helps to send the same request again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Retry {
    /// Not before the request or the state of the cluster has changed.
    No,
    /// Yes, after [`Problem::retry_after`]. Nothing was changed.
    Later,
    /// Only with the same `seq` or idempotency key, because the request may have been applied.
    SameKey,
}

impl Retry {
    /// The advice in the tables of the manual and of OpenAPI.
    pub fn advice(self) -> &'static str {
        match self {
            Retry::No => "no",
            Retry::Later => "later",
            Retry::SameKey => "same key",
        }
    }
}

macro_rules! codes {
    ($($code:ident = $name:literal, $status:ident, $retry:ident, $title:literal, $meaning:literal;)+) => {
        /// The reason for a refusal. A few codes share their name and differ in their status.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Code {$(#[doc = $meaning] $code,)+}

        impl Code {
            /// All codes, sorted by status.
            pub const ALL: &[Code] = &[$(Code::$code),+];

            /// The stable name, which clients get as `code`.
            pub fn name(self) -> &'static str {
                match self {$(Code::$code => $name,)+}
            }

            /// The HTTP status.
            pub fn status(self) -> StatusCode {
                match self {$(Code::$code => StatusCode::$status,)+}
            }

            /// Whether a retry can succeed.
            pub fn retry(self) -> Retry {
                match self {$(Code::$code => Retry::$retry,)+}
            }

            /// A summary for people.
            pub fn title(self) -> &'static str {
                match self {$(Code::$code => $title,)+}
            }

            /// The cause and the next step, in Markdown.
            pub fn meaning(self) -> &'static str {
                match self {$(Code::$code => $meaning,)+}
            }
        }
    };
}

impl Code {
    /// A refusal with this code. `detail` describes the case.
    pub fn because(self, detail: impl Into<String>) -> Problem {
        Problem::of(self, detail.into())
    }
}

codes! {
    IncompleteBody = "incomplete-body", BAD_REQUEST, No, "The body is incomplete",
        "The connection closed before the end of the body.";
    MalformedField = "invalid-field", BAD_REQUEST, No, "The request is not valid",
        "The value of `field` is malformed JSON, or is cut off.";
    InvalidHost = "invalid-host", BAD_REQUEST, No, "Invalid Host header",
        "The request has no `Host` header, several, or a malformed one.";
    MalformedJson = "invalid-json", BAD_REQUEST, No, "The request is not valid",
        "The body is malformed JSON, or is neither UTF-8 nor UTF-16.";
    PartialBody = "partial-body", BAD_REQUEST, No, "The body is only a part",
        "Send the whole body, without `Content-Range`.";
    CredentialExpired = "credential-expired", UNAUTHORIZED, No, "The credential has expired",
        "The bearer token or JWT has expired: send a new one.";
    NoToken = "no-token", UNAUTHORIZED, No, "The request carries no fencing token",
        "Send `X-Wardlock-Token`, and have the proxy name the lock or the election.";
    Unauthenticated = "unauthenticated", UNAUTHORIZED, No, "The credential is not accepted",
        "The credential is missing, revoked or cannot be verified; `detail` has the reason.";
    AccessDenied = "access-denied", FORBIDDEN, No, "Access denied",
        "No rule allows the call; `detail` names the missing permission.";
    CrossSite = "cross-site", FORBIDDEN, No, "Pages of this site may not call the gateway",
        "A browser sent the request for a page whose origin is not in `http_origins`.";
    NotAllowed = "not-allowed", FORBIDDEN, No, "The cluster does not allow this",
        "The cluster does not accept this certificate for the call.";
    StaleToken = "stale-token", FORBIDDEN, No, "The fencing token is not current",
        "The fencing token belongs to no current grant: reject the guarded request.";
    TargetNotAllowed = "target-not-allowed", FORBIDDEN, No, "The target is not allowed",
        "The gateway's configuration does not allow this webhook target.";
    UnknownHost = "unknown-host", FORBIDDEN, No, "Unknown host name",
        "A browser used a host name that is not in `http_origins`: add it, or use the IP address.";
    WebhooksOff = "webhooks-off", FORBIDDEN, No, "Webhooks are disabled",
        "The gateway's configuration allows no webhook target.";
    LockFree = "lock-free", NOT_FOUND, No, "The lock is not held",
        "No session holds the lock or waits for it.";
    NoLeader = "no-leader", NOT_FOUND, No, "The election has no leader",
        "The election has no leader now.";
    NoSuchInstance = "no-such-instance", NOT_FOUND, No, "Unknown instance",
        "The service has no instance with this id.";
    NoSuchJob = "no-such-job", NOT_FOUND, No, "Unknown job",
        "The job has no record: it has not run, or was reset.";
    NoSuchPath = "no-such-path", NOT_FOUND, No, "The path has no value",
        "The configuration path has no value.";
    NoSuchVersion = "no-such-version", NOT_FOUND, No, "Unknown version",
        "The version is no longer stored, never existed, or is a deletion.";
    NoSuchWebhook = "no-such-webhook", NOT_FOUND, No, "Unknown webhook",
        "The webhook never existed, or is deleted.";
    UnknownNode = "unknown-node", NOT_FOUND, No, "Unknown node",
        "The node is not a member: see `/cluster/nodes`.";
    UnknownPath = "unknown-path", NOT_FOUND, No, "Unknown path",
        "No call has this path.";
    UnknownSession = "unknown-session", NOT_FOUND, No, "Unknown session",
        "The session never existed, or ended long ago: open a new one.";
    UnknownShard = "unknown-shard", NOT_FOUND, No, "Unknown shard",
        "The shard does not exist: see `/cluster/shards`.";
    MethodNotAllowed = "method-not-allowed", METHOD_NOT_ALLOWED, No, "Method not allowed",
        "`Allow` lists the methods of this path.";
    RequestTimeout = "request-timeout", REQUEST_TIMEOUT, No, "The request took too long",
        "The body took more than 10 seconds to arrive.";
    AlreadyHeld = "already-held", CONFLICT, No, "The session already holds the lock",
        "The session already holds the lock, as `lockId`. Locks are not reentrant.";
    Cancelled = "cancelled", CONFLICT, No, "The wait was cancelled",
        "The same session has cancelled or replaced the request.";
    Deadlock = "deadlock", CONFLICT, No, "The wait was part of a deadlock",
        "`circle` lists the cycle of sessions. Release what you hold, then retry with backoff.";
    Declined = "declined", CONFLICT, No, "The membership change is declined",
        "The cluster does not accept this membership change now; `detail` has the reason.";
    ForeignInstance = "foreign-instance", CONFLICT, No, "The instance belongs to another session",
        "Another session has registered the instance.";
    ForeignLockId = "foreign-lock-id", CONFLICT, No, "Wrong lock id",
        "The `lockId` was issued for another lock.";
    Held = "held", CONFLICT, No, "The lock is held",
        "`holders` have the lock, and the request did not wait.";
    IdTaken = "id-taken", CONFLICT, No, "The Idempotency-Key is in use",
        "Another client has used this `Idempotency-Key`: choose another.";
    ModeMismatch = "mode-mismatch", CONFLICT, No, "The lock is in use in another mode",
        "The lock, or one above or below it, is in use in another `mode`.";
    NotLeader = "not-leader", CONFLICT, No, "The session is not the leader",
        "The session is not the leader; `leaderId` is.";
    RequestTooOld = "request-too-old", CONFLICT, No, "This retry came too late",
        "The retry came too late, and the first result is no longer stored: read the current state.";
    SessionBound = "session-bound", CONFLICT, No, "The instance takes no heartbeats",
        "The instance lives as long as `sessionId`, so it takes no heartbeats.";
    Skipped = "skipped", CONFLICT, No, "The job is skipped",
        "The last run began less than `atLeast` ago. The next is due at `dueAt`.";
    Starting = "starting", CONFLICT, No, "Another host is starting the job",
        "Another host has taken the job, and may still give it back: send a new request after a pause.";
    VersionMismatch = "version-mismatch", CONFLICT, No, "The path has another version",
        "The path is at `currentVersion`, not at `expectedVersion`: read it again.";
    WaitTimeout = "wait-timeout", CONFLICT, No, "The wait for the lock timed out",
        "`holders` still had the lock after `wait`.";
    Compacted = "compacted", GONE, No, "Some events are no longer stored",
        "Some events are no longer stored: read the current state, then watch from `resume`.";
    Expired = "expired", GONE, No, "The grant has expired",
        "The lease or the session has expired, the session was closed, or an operator broke the lock.";
    InstanceEnded = "instance-ended", GONE, No, "The instance has expired",
        "The instance had no heartbeat within its `ttl`: register it again.";
    Restored = "restored", GONE, No, "The cluster was restored or bootstrapped again",
        "The watch token is from before a restore: read the current state, then watch without one.";
    SessionEnded = "session-ended", GONE, No, "The session has expired or was closed",
        "The session has expired or was closed, and its locks are released: open a new one.";
    PreconditionFailed = "version-mismatch", PRECONDITION_FAILED, No, "The path has another version",
        "`If-Match` or `If-None-Match` does not allow `currentVersion`: read the path again.";
    TooLarge = "too-large", PAYLOAD_TOO_LARGE, No, "The body is too large",
        "The body or the value has more than `limit` bytes.";
    UnsupportedEncoding = "unsupported-encoding", UNSUPPORTED_MEDIA_TYPE, No, "The body is compressed",
        "Send the body uncompressed, without `Content-Encoding`.";
    UnsupportedMediaType = "unsupported-media-type", UNSUPPORTED_MEDIA_TYPE, No, "The body is not JSON",
        "Send the body as `application/json`.";
    Invalid = "invalid", UNPROCESSABLE_ENTITY, No, "The request is not valid",
        "The cluster rejected the request; `detail` has the reason.";
    InvalidField = "invalid-field", UNPROCESSABLE_ENTITY, No, "The request is not valid",
        "The field, parameter or header `field` has the wrong type, or is outside its limits.";
    InvalidJson = "invalid-json", UNPROCESSABLE_ENTITY, No, "The request is not valid",
        "The body is JSON, but not an object.";
    InvalidName = "invalid-name", UNPROCESSABLE_ENTITY, No, "The request is not valid",
        "A name in the path is empty, too long or not UTF-8, ends in a plain slash, or would give a new \
         service the DNS label of another.";
    InvalidQuery = "invalid-query", UNPROCESSABLE_ENTITY, No, "The request is not valid",
        "The query string is malformed.";
    InvalidToken = "invalid-token", UNPROCESSABLE_ENTITY, No, "The request is not valid",
        "Send the watch token exactly as you received it.";
    KeyReused = "key-reused", UNPROCESSABLE_ENTITY, No, "The Idempotency-Key was used before",
        "The `Idempotency-Key` belongs to another request: choose another.";
    MissingField = "missing-field", UNPROCESSABLE_ENTITY, No, "The request is not valid",
        "The body needs `field`.";
    MissingParameter = "missing-parameter", UNPROCESSABLE_ENTITY, No, "The request is not valid",
        "A query parameter is missing; `detail` names it.";
    UnknownField = "unknown-field", UNPROCESSABLE_ENTITY, No, "The request is not valid",
        "The call has no field named `field`.";
    UnknownParameter = "unknown-parameter", UNPROCESSABLE_ENTITY, No, "The request is not valid",
        "The call has no query parameter named `field`.";
    UpgradeRequired = "upgrade-required", UPGRADE_REQUIRED, No, "The request is not a WebSocket handshake",
        "This path needs a WebSocket client, and proxies that pass on `Upgrade`.";
    OverQuota = "over-quota", TOO_MANY_REQUESTS, Later, "Quota exceeded",
        "The caller or the name has exceeded a quota, or a node has reached its memory budget.";
    Quota = "quota", TOO_MANY_REQUESTS, No, "Limit reached",
        "A lock, a session or a shard has reached the limit that `limit` names.";
    Internal = "internal", INTERNAL_SERVER_ERROR, No, "Internal error",
        "A node sent an unexpected response: please report it.";
    UnsupportedTransfer = "unsupported-transfer", NOT_IMPLEMENTED, No, "Unknown Transfer-Encoding",
        "`Transfer-Encoding` can only be `chunked`.";
    DiskFull = "disk-full", SERVICE_UNAVAILABLE, Later, "The disk is nearly full",
        "A disk is nearly full: releases work, new locks and values are refused.";
    NotReady = "not-ready", SERVICE_UNAVAILABLE, Later, "The gateway is not ready",
        "The process cannot serve now; `detail` has the reason.";
    Overloaded = "overloaded", SERVICE_UNAVAILABLE, Later, "Overloaded",
        "Too many requests are in flight.";
    TooManyConnections = "too-many-connections", SERVICE_UNAVAILABLE, Later, "Too many connections",
        "The gateway is at its connection limit, and takes no waits or watches: use another.";
    TooManyWatches = "too-many-watches", SERVICE_UNAVAILABLE, Later, "Too many watches",
        "The gateway has its maximum number of watches: use another.";
    TooStale = "too-stale", SERVICE_UNAVAILABLE, Later, "No replica is fresh enough",
        "No replica is as fresh as `maxAge`.";
    Unavailable = "unavailable", SERVICE_UNAVAILABLE, Later, "Temporarily unavailable, nothing was changed",
        "The cluster could not serve the request in time, as when a shard has no leader.";
    OutcomeUnknown = "outcome-unknown", GATEWAY_TIMEOUT, SameKey, "The outcome is unknown",
        "The request may have been applied: retry with the same `seq` or `Idempotency-Key`, or read the current state.";
}
