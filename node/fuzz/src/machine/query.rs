//! Queries to a shard.

use wardlock_protocol::*;
use wardlock_wire::Response;

use super::{ask, fits};
use crate::within;

/// A query as bytes, to a shard with every kind of object.
///
/// The answer is within its bounds, and the query changes nothing.
pub fn queries(data: &[u8]) {
    let decoded = within(crate::wire::ample(data.len()), "decoding a query", || postcard::from_bytes::<Query>(data));
    let Ok(query) = decoded else { return };
    let answer = ask(&query);
    match (&query, &answer) {
        (Query::List { limit, prefix, after, .. }, Answer::List(page)) => {
            assert!(page.len() <= *limit as usize);
            let names: Vec<&str> = page.iter().map(|object| object.key.name.as_str()).collect();
            assert!(names.windows(2).all(|pair| pair[0] < pair[1]), "a list out of order");
            let ours = |name: &&str| name.starts_with(prefix) && after.as_deref().is_none_or(|after| *name > after);
            assert!(names.iter().all(ours), "{names:?} to {query:?}");
        }
        (Query::Sessions { limit, .. }, Answer::Sessions(page)) => assert!(page.len() <= *limit as usize),
        (Query::Fence { checks }, Answer::Fence(verdicts)) => assert_eq!(checks.len(), verdicts.len()),
        (Query::Configs { limit, .. }, Answer::Configs(page)) => {
            assert!(page.len() <= *limit as usize);
            assert!(page.windows(2).all(|pair| pair[0].path < pair[1].path), "a list out of order");
        }
        (Query::Values { limit, bytes, .. }, Answer::Values { values, .. }) => {
            assert!(
                values.len() <= *limit as usize
                    && values.iter().map(ConfigView::bytes).sum::<usize>() <= *bytes as usize
            );
            assert!(values.windows(2).all(|pair| pair[0].path < pair[1].path), "a list out of order");
        }
        (Query::Values { limit, bytes, .. }, Answer::Paths { paths, .. }) => {
            assert!(paths.len() <= *limit as usize && paths.bytes() <= *bytes as usize);
            assert!(paths.iter_from(0).is_sorted_by(|a, b| a < b), "a list out of order");
        }
        (Query::Evaluate { txn, bytes, .. }, Answer::Evaluated { next_versions, results, .. }) => {
            assert_eq!(next_versions.len(), txn.keys().count());
            let found = results.iter().flat_map(|results| results.success.found.iter().chain(&results.failure.found));
            assert!(found.flatten().map(|content| content.value.len()).sum::<usize>() <= *bytes as usize);
        }
        (Query::Changes { after, patterns, limit, .. }, Answer::Events(_) | Answer::Changes(..)) => {
            let plain = ask(&Query::Events { after: *after, patterns: patterns.clone(), limit: *limit });
            assert_eq!(answer.events(), plain.events());
        }
        (Query::Services { limit, .. }, Answer::Services(page)) => {
            assert!(page.len() <= *limit as usize);
            assert!(page.windows(2).all(|pair| pair[0].service < pair[1].service), "a list out of order");
        }
        (Query::Service { limit, healthy, tag, .. }, Answer::Service(page)) => {
            assert!(page.instances.len() <= *limit as usize && page.instances.len() <= page.total as usize);
            assert!(page.instances.windows(2).all(|pair| pair[0].instance < pair[1].instance), "a list out of order");
            let ours = |view: &InstanceView| {
                (!healthy || view.health.is_healthy()) && tag.as_ref().is_none_or(|tag| view.spec.tags.contains(tag))
            };
            assert!(page.instances.iter().all(ours), "{page:?} to {query:?}");
        }
        (Query::Instance { instance, .. }, Answer::Instance(view)) => {
            assert!(view.as_ref().is_none_or(|view| view.instance == *instance), "{view:?} to {query:?}");
        }
        (Query::Sample { count, .. }, Answer::Sample(drawn)) => {
            assert!(drawn.len() <= (*count as usize).min(limits::SAMPLE));
            assert!(drawn.iter().all(|view| view.health.is_healthy()), "invariant 13: {drawn:?}");
        }
        (Query::Versions { .. }, Answer::Versions(kept)) => {
            assert!(kept.windows(2).all(|pair| pair[0].version > pair[1].version), "versions out of order");
        }
        (Query::Config { key, version }, Answer::Config(view)) => {
            let fits = |view: &ConfigView| view.path == key.name && version.is_none_or(|at| view.version == at);
            assert!(view.as_ref().is_none_or(fits), "{view:?} to {query:?}");
        }
        (Query::Events { after, patterns, limit }, Answer::Events(Ok(page))) => {
            assert!(page.events.len() <= *limit as usize && page.upto >= *after);
            let ours = |event: &Event| patterns.iter().any(|pattern| pattern.fits(&event.key));
            assert!(page.events.iter().all(ours), "{page:?} to {query:?}");
            let revisions: Vec<Revision> = page.events.iter().map(|event| event.revision).collect();
            assert!(revisions.windows(2).all(|pair| pair[0] < pair[1]), "events out of order");
            assert!(revisions.iter().all(|at| at > after && *at <= page.upto), "{page:?} to {query:?}");
        }
        (Query::Events { after, .. }, Answer::Events(Err(NoEvents::Ahead { now }))) => assert!(now < after),
        (Query::Events { after, .. }, Answer::Events(Err(NoEvents::Compacted { gone, .. }))) => assert!(gone > after),
        (Query::Webhooks { limit, .. }, Answer::Webhooks(page)) => {
            assert!(page.len() <= *limit as usize);
            assert!(page.windows(2).all(|pair| pair[0].name < pair[1].name), "a list out of order");
        }
        (Query::Webhook { key }, Answer::Webhook(view)) => {
            assert!(view.as_ref().is_none_or(|view| view.name == key.name), "{view:?} to {query:?}");
        }
        (Query::DeadLetters { .. }, Answer::DeadLetters(_)) => {}
        (Query::Waits { after }, Answer::Waits { waits, .. })
        | (Query::LockWaits { after }, Answer::LockWaits(WaitPage { waits, .. })) => {
            assert!(waits.iter().all(|wait| after.as_ref().is_none_or(|after| wait.key > *after)));
            assert!(waits.windows(2).all(|pair| pair[0].key <= pair[1].key), "a list out of order");
        }
        (Query::Tree { key }, Answer::Tree(view)) => {
            let ours = |object: &Object| object.key.name.as_str().starts_with(key.name.as_str());
            assert!(view.nodes.iter().all(ours), "{view:?} to {query:?}");
            assert!(view.nodes.windows(2).all(|pair| pair[0].key < pair[1].key), "a tree out of order");
        }
        (Query::History { key, limit }, Answer::History(history)) => {
            assert!(history.ends.len() <= (*limit as usize).min(limits::ENDS_PER_LOCK), "a history is too long");
            assert!(history.ends.iter().all(|end| end.lock_id.tag == KeyTag::of(key)), "another lock's history");
        }
        (Query::UnfilteredJobs { .. } | Query::Jobs { .. } | Query::JobsToSave { .. }, Answer::Jobs(jobs)) => {
            assert!(jobs.len() <= JOB_PAGE, "a page is too long");
            assert!(jobs.windows(2).all(|pair| pair[0].name < pair[1].name), "a list out of order");
        }
        (Query::TxnEnded { .. }, Answer::TxnEnded(ended)) => assert!(*ended, "no transaction is under way here"),
        (Query::Object { .. } | Query::Waiter { .. }, Answer::Object(_))
        | (Query::Session { .. }, Answer::Session(_)) => {}
        _ => panic!("{answer:?} answers another question than {query:?}"),
    }
    fits(Response::Answer(answer));
}
