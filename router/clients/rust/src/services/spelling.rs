//! Keeps a new service from taking a name that differs only in case from that of another. DNS cannot tell them apart.
//!
//! The spellings of a name lie in different shards, so the check takes a read of each shard. Only the first instance of a
//! name with capitals pays for that. A name in lower case needs no check, because DNS prefers it to all other spellings.

use std::time::Duration;

use wardlock_protocol::{Answer, Key, Name, Query};

use crate::Error;

/// The timeout of each read.
const TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum number of names in each read.
const PAGE: u32 = 100;

/// The name of a new service differs only in case from that of an existing one.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the service {:?} exists, and DNS ignores case: use that spelling, or another name", existing.as_str())]
#[non_exhaustive]
pub struct SpellingError {
    /// The name of the existing service.
    pub existing: Name,
}

/// Checks the name of a service before a registration. The name passes if a read fails, because the outage of another
/// shard must not keep an instance from registering.
pub async fn check_spelling<F: Future<Output = Result<Answer, Error>>>(
    service: &Name,
    read: impl Fn(Query, Duration) -> F,
) -> Result<(), SpellingError> {
    if !service.as_str().bytes().any(|byte| byte.is_ascii_uppercase()) {
        return Ok(());
    }
    let own = Query::Service { key: Key::service(service.clone()), healthy: false, tag: None, after: None, limit: 1 };
    if !matches!(read(own, TIMEOUT).await, Ok(Answer::Service(page)) if page.total == 0) {
        return Ok(());
    }
    // Each page starts just before the next spelling, so the search skips the names in between.
    let mut last = String::new();
    while let Some(mut before) = next_spelling(service.as_str(), &last) {
        before.pop();
        let query = Query::Services { prefix: String::new(), after: Some(before.max(last)), limit: PAGE };
        let Ok(Answer::Services(page)) = read(query, TIMEOUT).await else { break };
        let is_twin = |name: &&Name| *name != service && name.as_str().eq_ignore_ascii_case(service.as_str());
        if let Some(existing) = page.iter().map(|view| &view.service).find(is_twin) {
            return Err(SpellingError { existing: existing.clone() });
        }
        let Some(end) = page.get(PAGE as usize - 1) else { break };
        last = end.service.to_string();
    }
    Ok(())
}

/// Returns the first spelling of `name` that sorts after `after`.
fn next_spelling(name: &str, after: &str) -> Option<String> {
    let (name, after): (Vec<char>, Vec<char>) = (name.chars().collect(), after.chars().collect());
    let shared = name.iter().zip(&after).take_while(|(own, other)| own.eq_ignore_ascii_case(other)).count();
    (0..=shared).rev().find_map(|index| {
        let own = name.get(index)?;
        let cases = [own.to_ascii_uppercase(), own.to_ascii_lowercase()];
        let greater = cases.into_iter().find(|case| after.get(index).is_none_or(|other| case > other))?;
        let rest = name[index + 1..].iter().map(char::to_ascii_uppercase);
        Some(after[..index].iter().copied().chain([greater]).chain(rest).collect())
    })
}

#[cfg(test)]
mod tests {
    use std::{cell::Cell, collections::BTreeSet, future::ready};

    use wardlock_protocol::{Revision, ServicePage, ServiceView};

    use super::*;

    /// Returns the other spelling among 26,000 services and those given, and the number of reads.
    async fn check(name: &str, existing: &[&str]) -> (Option<String>, usize) {
        let others = ('a'..='z').flat_map(|letter| (0..1_000).map(move |number| format!("{letter}-{number}")));
        let names: BTreeSet<String> = others.chain(existing.iter().map(ToString::to_string)).collect();
        let reads = Cell::new(0);
        let read = |query, _| {
            reads.set(reads.get() + 1);
            ready(Ok(match query {
                Query::Services { after, limit, .. } => {
                    let page = names.iter().filter(|name| Some(*name) > after.as_ref()).take(limit as usize);
                    let view = |name: &String| ServiceView { service: Name::new(name).unwrap(), total: 1, healthy: 1 };
                    Answer::Services(page.map(view).collect())
                }
                _ => Answer::Service(ServicePage {
                    instances: Vec::new(),
                    total: u32::from(names.contains(name)),
                    healthy: 0,
                    more: false,
                    revision: Revision(0),
                }),
            }))
        };
        let checked = check_spelling(&Name::new(name).unwrap(), read).await;
        (checked.err().map(|error| error.existing.to_string()), reads.get())
    }

    #[tokio::test]
    async fn any_other_spelling_is_found_in_a_few_reads() {
        for other in ["pay/eu", "PAY/EU", "pAy/Eu", "Pay/eU"] {
            let (found, reads) = check("Pay/eu", &[other, "pay", "pay/eu2"]).await;
            assert_eq!(found.as_deref(), Some(other));
            assert!(reads <= 5, "{reads}");
        }
        assert_eq!(check("Pay/eu", &["pay", "pay/eu2"]).await.0, None);
    }

    #[tokio::test]
    async fn an_existing_service_and_a_name_in_lower_case_pass() {
        assert_eq!(check("Pay", &["Pay", "pay"]).await, (None, 1));
        assert_eq!(check("pay", &["Pay"]).await, (None, 0));
    }
}
