//! A call without its route: its input, its timeout, and the request ids that make its retries safe.

use std::{fmt::Display, hash::Hasher, io, sync::LazyLock, time::Duration};

use http::{HeaderMap, HeaderName};
use serde::Serialize;
use siphasher::sip128::{Hasher128, SipHasher13};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use wardlock_client::{Error, raw::SetId};
use wardlock_link::requests::{Protocol, trace};
use wardlock_protocol::{Command, Millis, Name, Outcome, RequestId, SessionId, keyed_request};

use super::{
    Api, Backend, Code, FULL, Origin, Problem, input, outcome,
    read_window::SocketWindows,
    types::{self, Optional},
};

/// The default time that a call may take beyond its `wait`.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum length of an idempotency key in bytes.
pub(crate) const KEY_BYTES: usize = 255;

const TIMEOUT_HEADER: HeaderName = HeaderName::from_static("x-wardlock-timeout");
const KEY_HEADER: HeaderName = HeaderName::from_static("idempotency-key");

/// The highest `seq`.
pub(crate) const SEQ_MAX: u64 = (1 << (u64::BITS - SEQ_SHIFT)) - 1;
/// The bits of a request's number below its `seq`: a fingerprint of the call, and room for the steps of a set.
const SEQ_SHIFT: u32 = 16;

/// The input of a call. It borrows from the front's buffers.
#[derive(Clone, Copy)]
pub struct Call<'a> {
    /// The undecoded path of an HTTP request.
    pub(crate) path: &'a str,
    pub(super) query: &'a str,
    pub(super) body: &'a [u8],
    /// The bytes that follow the call on a socket. If it has any, or says that it has none, its answers have theirs, too.
    pub(crate) attached: Option<&'a [u8]>,
    /// The headers of an HTTP request, also in its batch: conditions, the media type and `Last-Event-ID`.
    pub(super) headers: &'a HeaderMap,
    /// Whether the body is JSON, whatever the headers say. Only HTTP can carry a raw value.
    pub(super) is_json: bool,
    /// The time that the call may take beyond its `wait`.
    pub(super) timeout: Duration,
    /// Whether the caller has set the timeout.
    pub(super) has_own_timeout: bool,
    /// The time of arrival.
    pub(super) began: Instant,
    key: Option<&'a [u8]>,
    /// The fields `seq` and `low`.
    seq: Option<(u64, u64)>,
    /// The caller's own part of the key, so that one identity's keys never meet another's.
    pub(super) key_space: Option<[u8; 16]>,
    /// The client, for the log.
    pub(crate) client: Option<&'a (dyn Display + Sync)>,
    /// Whether the client may be on another machine.
    pub(crate) is_remote: bool,
    /// Whether the connection is in the listener's reserve, where no call may wait.
    pub(crate) in_reserve: bool,
    /// Whether the request is a WebSocket handshake that its front can complete.
    pub(crate) is_handshake: bool,
    /// Whether the call has arrived on a socket, where each answer is one JSON document.
    pub(crate) on_socket: bool,
    /// The limits for the large answers of the call's socket.
    pub(super) socket_windows: Option<&'a SocketWindows>,
    /// Cancelled when the call's socket begins to close.
    pub(super) socket_closing: Option<&'a CancellationToken>,
    /// The index in a batch, so that its calls get different request ids from one key.
    index: u32,
}

impl<'a> Call<'a> {
    /// A call with this undecoded query and this JSON body. Either may be empty. Its timeout of 5 seconds starts now.
    pub fn new(query: &'a str, body: &'a [u8]) -> Call<'a> {
        Call::arrived_at(Instant::now(), query, body)
    }

    /// Like [`Call::new`], for a front that has read the clock already.
    pub(crate) fn arrived_at(began: Instant, query: &'a str, body: &'a [u8]) -> Call<'a> {
        static NO_HEADERS: LazyLock<HeaderMap> = LazyLock::new(HeaderMap::new);
        Call {
            path: "",
            query,
            body,
            attached: None,
            headers: &NO_HEADERS,
            is_json: true,
            timeout: TIMEOUT,
            has_own_timeout: false,
            began,
            key: None,
            seq: None,
            key_space: None,
            client: None,
            is_remote: false,
            in_reserve: false,
            is_handshake: false,
            on_socket: false,
            socket_windows: None,
            socket_closing: None,
            index: 0,
        }
    }

    /// Sets the time that the call may take beyond its `wait`.
    pub fn with_timeout(self, timeout: Duration) -> Call<'a> {
        Call { timeout, has_own_timeout: true, ..self }
    }

    /// Sets the idempotency key.
    ///
    /// # Errors
    /// The key is empty, or longer than 255 bytes.
    pub fn with_key(self, key: &'a [u8]) -> Result<Call<'a>, Problem> {
        if !(1..=KEY_BYTES).contains(&key.len()) {
            return Err(Problem::field(
                "Idempotency-Key",
                format!("Idempotency-Key: must have 1 to {KEY_BYTES} bytes"),
            ));
        }
        Ok(Call { key: Some(key), ..self })
    }

    /// Adds the headers of an HTTP request, without reading them.
    pub(crate) fn with_headers(self, headers: &'a HeaderMap) -> Call<'a> {
        Call { headers, is_json: false, ..self }
    }

    /// Reads the timeout and the idempotency key from the headers.
    pub(crate) fn read_headers(mut self) -> Result<Call<'a>, Problem> {
        if let Some(value) = self.headers.get(TIMEOUT_HEADER) {
            let types::Timeout(timeout) = input::header("X-Wardlock-Timeout", value.to_str().unwrap_or_default())?;
            self = self.with_timeout(Duration::from_millis(timeout.0));
        }
        self.headers.get(KEY_HEADER).map_or(Ok(self), |key| self.with_key(key.as_bytes()))
    }

    pub(super) fn origin(&self) -> Origin<'a> {
        let protocol = if self.on_socket { Protocol::Socket } else { Protocol::Http };
        Origin { protocol, client: self.client, headers: Some(self.headers) }
    }

    /// The call at `index` of this batch.
    pub(super) fn item(self, index: u32, query: &'a str, body: &'a [u8]) -> Call<'a> {
        Call { index, query, body, is_json: true, ..self }
    }

    /// Adds the fields `seq` and `low`, by which a client numbers the calls of a session. They replace a key.
    pub(super) fn numbered(self, seq: Option<types::Seq>, low: Option<types::LowestSeq>) -> Result<Call<'a>, Problem> {
        match (seq.value(), low.value()) {
            (None, None) => Ok(self),
            (None, Some(_)) => Err(Code::MissingField.because("low needs seq").with("field", "seq")),
            (Some(seq), Some(low)) if low > seq => {
                Err(Problem::field("low", "low must not exceed seq: it is the lowest seq that has no response yet"))
            }
            (Some(seq), low) => Ok(Call { seq: Some((seq, low.unwrap_or(0))), key: None, ..self }),
        }
    }

    /// Checks that a call may wait this long, or may be cancelled. Returns whether it is to be cancelled.
    pub(super) fn check_wait(&self, wait: Millis, cancel: Option<types::Cancel>) -> Result<bool, Problem> {
        let cancels = cancel.value() == Some(true);
        if cancels && !self.may_be_retried() {
            let detail = "cancel needs the seq or the Idempotency-Key of the request; a request without them is \
                cancelled when its connection closes";
            return Err(Problem::field("cancel", detail));
        }
        if cancels {
            trace::cancels();
        }
        self.check_room(!cancels && wait > Millis(0))?;
        Ok(cancels)
    }

    /// The numbers of [`RequestId::Native`] for a call with a `seq`: its own, and the
    /// lowest that is still needed. The call may use [`SetId::NUMBERS`] numbers from its own on.
    ///
    /// The number includes a fingerprint of the call and its names, so a `seq` that is used for two locks by mistake
    /// makes two requests. The shard's leader compares the other fields.
    pub(super) fn numbers<'n>(&self, op: &str, names: impl IntoIterator<Item = &'n Name>) -> Option<(u64, u64)> {
        let (seq, low) = self.seq?;
        let mut hasher = hasher();
        hasher.write(op.as_bytes());
        for name in names {
            hasher.write(&(name.as_str().len() as u64).to_be_bytes());
            hasher.write(name.as_str().as_bytes());
        }
        let fingerprint = hasher.finish() % ((1 << SEQ_SHIFT) - SetId::NUMBERS);
        Some((seq << SEQ_SHIFT | fingerprint, low << SEQ_SHIFT))
    }

    /// The request id for the idempotency key; `None` without a key. `scope` is what the key belongs to, such as a
    /// session or a path. `content` is the rest of the request after parsing, so that a retry may have other white
    /// space or another order of fields.
    pub(super) fn request(&self, op: &str, scope: &[&[u8]], content: &impl Serialize) -> Option<u128> {
        let scoped_key = self.keyed(op, scope)?;
        let mut fingerprint = Fingerprint(hasher());
        // The content can always be encoded, and a hash takes all bytes.
        let _ = postcard::to_io(content, &mut fingerprint);
        Some(keyed_request(scoped_key, fingerprint.0.finish128().as_u128() as u32))
    }

    /// A hash of the idempotency key and its scope; `None` without a key.
    pub(super) fn keyed(&self, op: &str, scope: &[&[u8]]) -> Option<u128> {
        let key = self.key?;
        let index = self.index.to_be_bytes();
        let mut hasher = hasher();
        if let Some(key_space) = self.key_space {
            hasher.write(&key_space);
        }
        for part in [key, &index, op.as_bytes()].into_iter().chain(scope.iter().copied()) {
            hasher.write(&(part.len() as u64).to_be_bytes());
            hasher.write(part);
        }
        Some(hasher.finish128().as_u128())
    }

    /// Refuses a call that `waits` or streams, if the gateway has no room for it.
    pub(super) fn check_room(&self, waits: bool) -> Result<(), Problem> {
        if !(waits && self.in_reserve) {
            return Ok(());
        }
        let detail = format!("{FULL}; retry later, or use another gateway");
        Err(Code::TooManyConnections.because(detail))
    }

    /// The rest of the timeout.
    pub(super) fn left(&self) -> Duration {
        self.timeout.saturating_sub(self.began.elapsed())
    }

    /// The time within which the work must begin, so that half of the timeout is left to finish it.
    pub(super) fn left_to_begin(&self) -> Duration {
        (self.timeout / 2).saturating_sub(self.began.elapsed())
    }

    /// Whether the client may retry to get the response.
    pub(super) fn may_be_retried(&self) -> bool {
        self.has_key() || self.seq.is_some()
    }

    /// The refusal for an outcome of a call that may have a `seq`.
    pub(super) fn refusal(&self, outcome: Outcome) -> Problem {
        self.refusals()(outcome)
    }

    /// [`Call::refusal`] as a function, so that a handler need not keep its copy of the call while it waits.
    pub(super) fn refusals(&self) -> fn(Outcome) -> Problem {
        if self.seq.is_some() { refusal_with_seq } else { outcome::refusal }
    }

    /// Whether the call has an idempotency key.
    pub(super) fn has_key(&self) -> bool {
        self.key.is_some()
    }
}

impl<B: Backend> Api<B> {
    /// The id of a session's request. It is made from the `seq`, or from the idempotency key, the session and the
    /// content of the request; otherwise it is random.
    pub(super) fn request_id(
        &self,
        call: &Call<'_>,
        op: &str,
        session: SessionId,
        name: &Name,
        content: &impl Serialize,
    ) -> RequestId {
        if let Some((seq, low)) = call.numbers(op, [name]) {
            return RequestId::Native { seq, low };
        }
        let key = call.request(op, &[&session.0.to_be_bytes(), name.as_str().as_bytes()], content);
        RequestId::Keyed { key: key.unwrap_or_else(|| self.backend().random_key()) }
    }

    /// Records a key that belongs to names in several shards. Each shard would miss that the key was used for other
    /// names before, so the key gets an entry in a shard of its own.
    pub(super) async fn record_key(
        &self,
        call: &Call<'_>,
        op: &str,
        scope: &[&[u8]],
        content: &impl Serialize,
    ) -> Result<(), Problem> {
        let Some(request) = call.request(op, scope, content) else { return Ok(()) };
        match self.backend().write(Command::record_key(request), call.left()).await {
            // A caller that has lost all its rules may still release its locks. A leader of 0.6.0 answers `NoWebhook` until
            // the cluster version has risen.
            Ok(Outcome::KeyRecorded | Outcome::NoWebhook) | Err(Error::Denied(_)) => Ok(()),
            Ok(other) => Err(outcome::refusal(other)),
            Err(error) => Err(error.into()),
        }
    }

    /// Refuses every attempt with an idempotency key but the first. This is for a command without a request id, whose
    /// retry would undo what has happened since.
    pub(super) async fn admit_once(&self, call: &Call<'_>, op: &str, name: &Name) -> Result<(), Problem> {
        // With a content of its own, each attempt finds the key used for another request.
        let attempt = self.backend().random_key();
        self.record_key(call, op, &[name.as_str().as_bytes()], &attempt).await.map_err(|problem| {
            let detail = "an earlier attempt with this key may have been applied; read the current state";
            if problem.code() == Code::KeyReused.name() {
                outcome::refused(Code::RequestTooOld, detail)
            } else {
                problem
            }
        })
    }
}

fn refusal_with_seq(outcome: Outcome) -> Problem {
    if outcome != Outcome::KeyReused {
        return outcome::refusal(outcome);
    }
    let detail = "this seq belongs to another request; give each new call a higher seq, and change only `wait` and \
        `low` in a retry";
    outcome::refused(Code::KeyReused, detail).with("field", "seq")
}

/// All gateways use the same keys, so that a retry can go to any of them.
fn hasher() -> SipHasher13 {
    SipHasher13::new_with_keys(0x7761_7264_6c6f_636b, 0x6964_656d_706f_7465)
}

/// Writes into a hash.
struct Fingerprint(SipHasher13);

impl io::Write for Fingerprint {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.write(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
