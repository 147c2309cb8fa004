//! Keeps a new service from taking the DNS label of another, which would send that one's clients to the wrong instances.
//!
//! The spellings of a label lie in different shards, so the check reads each shard. Only the first instance of a service
//! pays for that, and the others read their own shard.

use std::{collections::BTreeMap, time::Duration};

use parking_lot::Mutex;
use tokio::time::Instant;
use wardlock_protocol::{Answer, Key, Name, Query};

use crate::Error;

/// The timeout of each read.
const TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum number of names in each read.
const PAGE: u32 = 100;
/// How long a name that has passed needs no further check, so that the instances of a starting fleet share one.
const PASSES_FOR: Duration = Duration::from_secs(1);
/// Maximum number of such names.
const KEPT: usize = 1_024;

/// A new service would have the same DNS label as an existing one.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the service {:?} exists, and DNS cannot tell the two apart: use that spelling, or another name", existing.as_str())]
#[non_exhaustive]
pub struct SpellingError {
    /// The name of the existing service.
    pub existing: Name,
}

/// Returns a name as a host name's label: in lower case, with `--` for each slash, and `-` for each dot and colon.
pub fn dns_label(name: &str) -> String {
    name.to_ascii_lowercase().replace('/', "--").replace(['.', ':'], "-")
}

/// The names that have lately passed the check, by their labels.
#[derive(Debug, Default)]
pub struct Spellings(Mutex<BTreeMap<String, (Name, Instant)>>);

impl Spellings {
    /// Checks the name of a service before a registration. The name passes if a read fails, because the outage of another
    /// shard must not keep an instance from registering.
    pub async fn check<F: Future<Output = Result<Answer, Error>>>(
        &self,
        service: &Name,
        read: impl Fn(Query, Duration) -> F,
    ) -> Result<(), SpellingError> {
        let (label, began) = (dns_label(service.as_str()), Instant::now());
        if self.0.lock().get(&label).is_some_and(|(name, at)| name == service && began < *at + PASSES_FOR) {
            return Ok(());
        }
        if let Some(existing) = Box::pin(find_twin(service, &label, read)).await {
            return Err(SpellingError { existing });
        }
        let mut passed = self.0.lock();
        if passed.len() >= KEPT {
            passed.clear();
        }
        passed.insert(label, (service.clone(), began));
        Ok(())
    }
}

/// Returns another service with this label, unless the service itself exists already.
async fn find_twin<F: Future<Output = Result<Answer, Error>>>(
    service: &Name,
    label: &str,
    read: impl Fn(Query, Duration) -> F,
) -> Option<Name> {
    let own = Query::Service { key: Key::service(service.clone()), healthy: false, tag: None, after: None, limit: 1 };
    if !matches!(read(own, TIMEOUT).await, Ok(Answer::Service(page)) if page.total == 0) {
        return None;
    }
    // Each page starts just before the next spelling, so the search skips the names in between.
    let mut last = String::new();
    loop {
        let mut before = next_spelling(label, Some(&last))?;
        before.pop();
        let query = Query::Services { prefix: String::new(), after: Some(before.max(last)), limit: PAGE };
        let Ok(Answer::Services(page)) = read(query, TIMEOUT).await else { return None };
        let is_twin = |name: &&Name| *name != service && dns_label(name.as_str()) == label;
        if let Some(existing) = page.iter().map(|view| &view.service).find(is_twin) {
            return Some(existing.clone());
        }
        last = page.get(PAGE as usize - 1)?.service.to_string();
    }
}

/// Returns the first name with this label, or the first that sorts after `after`.
fn next_spelling(label: &str, after: Option<&str>) -> Option<String> {
    let Some(first) = label.chars().next() else { return after.is_none().then(String::new) };
    let rest = &label[first.len_utf8()..];
    // Each choice has a first character, in their order, and the part of the label that follows it.
    let mut choices = vec![(first.to_ascii_uppercase(), rest), (first, rest)];
    if first == '-' {
        choices.push(('.', rest));
        choices.extend(rest.strip_prefix('-').map(|rest| ('/', rest)));
        choices.push((':', rest));
    }
    choices.dedup();
    let bound = after.and_then(|after| after.chars().next());
    choices.into_iter().filter(|(choice, _)| Some(*choice) >= bound).find_map(|(choice, rest)| {
        let tail = next_spelling(rest, after.and_then(|after| after.strip_prefix(choice)))?;
        Some(format!("{choice}{tail}"))
    })
}

#[cfg(test)]
mod tests {
    use std::{cell::Cell, collections::BTreeSet, future::ready};

    use wardlock_protocol::{Revision, ServicePage, ServiceView};

    use super::*;

    /// Returns the other spelling among 26,000 services and those given, and the reads of two checks in a row.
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
        let (spellings, name) = (Spellings::default(), Name::new(name).unwrap());
        let checked = spellings.check(&name, &read).await;
        assert_eq!(spellings.check(&name, &read).await, checked);
        (checked.err().map(|error| error.existing.to_string()), reads.get())
    }

    #[tokio::test(start_paused = true)]
    async fn any_other_spelling_is_found_in_a_few_reads_whichever_comes_first() {
        let twins = ["pay/eu", "PAY/EU", "pAy/Eu", "pay--eu", "pay.:eU"];
        for (new, other) in twins.iter().flat_map(|new| twins.iter().map(move |other| (new, other))) {
            let (found, reads) = check(new, &[other, "pay", "pay/eu2", "pay-eu"]).await;
            assert_eq!(found.as_deref(), Some(*other).filter(|other| other != new));
            assert!(reads <= 10, "{reads}");
        }
        assert_eq!(check("Pay/eu", &["pay", "pay/eu2", "pay-eu"]).await.0, None);
    }

    #[tokio::test(start_paused = true)]
    async fn an_existing_service_passes_with_one_read_for_all_its_instances() {
        assert_eq!(check("Pay", &["Pay", "pay"]).await, (None, 1));
    }

    #[test]
    fn the_spellings_of_a_label_come_in_their_order() {
        let all = std::iter::successors(next_spelling("--b", None), |last| next_spelling("--b", Some(last)));
        let all = Vec::from_iter(all);
        assert!(all.is_sorted() && all.iter().all(|name| dns_label(name) == "--b"), "{all:?}");
        assert_eq!(all.len(), (3 * 3 + 1) * 2);
    }
}
