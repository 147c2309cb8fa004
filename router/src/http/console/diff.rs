//! Compares two texts for a page, with the library that the CLI uses.
//!
//! The page gives each distinct line a number, and sends only the numbers. So an unsaved value never leaves the browser.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use hyper::body::Body;
use serde::{Deserialize, Serialize};
use similar::{Algorithm, DiffTag};
use tokio::sync::Semaphore;
use wardlock_client::Client;
use wardlock_wire::access::Credential;

use super::views::{OP, rules};
use crate::{
    api::{Api, CallResult, Code, Op, Problem, Reply},
    http::body,
};

/// Has room for the lines of two values of the largest size.
const BODY_BYTES: usize = 8 << 20;
/// After this time the rest of the texts counts as replaced, which is still a correct difference.
const TIME_LIMIT: Duration = Duration::from_secs(2);
/// Maximum number of comparisons at a time. It bounds the memory and the CPUs that they take from the gateway.
const CONCURRENCY: usize = 2;

#[derive(Deserialize)]
struct Texts {
    before: Vec<u32>,
    after: Vec<u32>,
}

/// Lines that were replaced, each as the index of the first and of the one behind the last. Either range can be empty.
#[derive(Debug, PartialEq, Eq, Serialize)]
struct Change {
    before: [usize; 2],
    after: [usize; 2],
}

pub(super) struct Differ(Arc<Semaphore>);

impl Default for Differ {
    fn default() -> Differ {
        Differ(Arc::new(Semaphore::new(CONCURRENCY)))
    }
}

impl Differ {
    /// Answers a caller that may read any configuration.
    pub(super) async fn answer(
        &self,
        api: &Api<Client>,
        credential: Credential,
        body: impl Body<Data = Bytes>,
    ) -> Reply {
        let served = api.serve(credential, Op::internal(OP), |caller| self.compare(caller.backend().clone(), body));
        served.await.unwrap_or_else(Reply::from)
    }

    async fn compare(&self, client: Client, body: impl Body<Data = Bytes>) -> CallResult {
        let (_, rules) = rules(&client).await?;
        if rules.is_some_and(|rules| !rules.iter().any(|rule| rule.starts_with("read config "))) {
            return Err(Code::AccessDenied.because("no rule lets this identity read configuration"));
        }
        let permit = Arc::clone(&self.0).acquire_owned().await;
        let body = body::read(body, BODY_BYTES).await?;
        let compared = tokio::task::spawn_blocking(move || {
            // The comparison goes on if the page disconnects.
            let _permit = permit;
            serde_json::from_slice(&body).map(|texts| changes(&texts))
        });
        let changes = compared.await.map_err(|error| Problem::internal(error.to_string()))?;
        Reply::ok(&changes.map_err(|error| Code::InvalidField.because(error.to_string()))?)
    }
}

fn changes(Texts { before, after }: &Texts) -> Vec<Change> {
    let steps =
        similar::capture_diff_slices_deadline(Algorithm::Myers, before, after, Some(Instant::now() + TIME_LIMIT));
    let equal =
        steps.iter().filter(|step| step.tag() == DiffTag::Equal).map(|step| (step.old_range(), step.new_range()));
    let end = (before.len()..before.len(), after.len()..after.len());
    let (mut changes, mut from) = (Vec::new(), (0, 0));
    for (before, after) in equal.chain([end]) {
        if from != (before.start, after.start) {
            changes.push(Change { before: [from.0, before.start], after: [from.1, after.start] });
        }
        from = (before.end, after.end);
    }
    changes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_distant_lines_of_a_long_text_are_two_changes() {
        let before = Vec::from_iter(0..10_000);
        let mut after = before.clone();
        (after[9], after[1_999]) = (10_000, 10_001);
        let line = |at: usize| Change { before: [at, at + 1], after: [at, at + 1] };
        assert_eq!(changes(&Texts { before, after }), [line(9), line(1_999)]);
    }
}
