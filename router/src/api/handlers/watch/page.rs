//! A page of the events that a watch has ready.

use std::{sync::Arc, time::Duration};

use futures_util::{FutureExt, future::try_join_all};
use serde::Serialize;
use wardlock_client::{Error, WatchError, WatchEvent, WatchToken, internal::EventSource};
use wardlock_protocol::EventKind;

use super::record_lag;
#[cfg(test)]
use crate::api::types;
use crate::api::{
    Backend, CallResult,
    call::TIMEOUT,
    documents::{
        common::Text,
        config::{Form, Values},
        events::EventDoc,
    },
};

/// The size from which a page takes no further event.
const PAGE_BYTES: usize = 1 << 20;

pub(super) struct Page {
    events: Vec<WatchEvent>,
    form: Form,
    pub(super) next: WatchToken,
    /// Whether it has ended at one of its limits.
    pub(super) is_full: bool,
    /// The failure of the watch after these events.
    pub(super) error: Option<WatchError>,
}

impl Page {
    /// Takes the events that are ready, after `first` if the caller has taken one.
    pub(super) fn collect(source: &mut impl EventSource, first: Option<WatchEvent>, limit: usize, form: Form) -> Page {
        let mut bytes = first.as_ref().map_or(0, |first| size(first, form));
        let (mut events, mut next, mut error) = (Vec::from_iter(first), source.token(), None);
        let is_full = |events: &[WatchEvent], bytes| events.len() >= limit || bytes >= PAGE_BYTES;
        while error.is_none() && !is_full(&events, bytes) {
            match source.next().now_or_never() {
                Some(Ok(watched)) => {
                    bytes += size(&watched, form);
                    events.push(watched);
                    next = source.token();
                }
                Some(Err(failed)) => error = Some(failed),
                None => break,
            }
        }
        Page { is_full: is_full(&events, bytes), events, form, next, error }
    }

    pub(super) async fn reply(mut self, backend: &impl Backend, complete_after: Option<Duration>) -> CallResult {
        if self.form != Form::Readable {
            let mut reads = Vec::new();
            for watched in self.events.iter_mut().filter(|watched| missing_bytes(watched).is_some()) {
                reads.push(add_value(backend, watched));
            }
            try_join_all(reads).await?;
        }
        self.events.iter().for_each(|watched| record_lag(watched.event.at));
        let mut values = Values::new(self.form);
        let events = self.events.iter().map(|watched| EventDoc::new(watched, &mut values)).collect();
        let complete_after_ms = complete_after.map(|after| after.as_millis() as u64);
        values.reply(&PageDoc { events, next: Text(self.next), complete_after_ms })
    }
}

/// The size of the value that an event has left out because it is large.
fn missing_bytes(watched: &WatchEvent) -> Option<usize> {
    let EventKind::Configured { size, value: None, .. } = watched.event.what else { return None };
    Some(size as usize).filter(|size| *size > wardlock_protocol::limits::EVENT_VALUE_BYTES)
}

fn size(watched: &WatchEvent, form: Form) -> usize {
    let added = missing_bytes(watched).filter(|_| form != Form::Readable).unwrap_or(0);
    postcard::experimental::serialized_size(&watched.event).unwrap_or_default() + added
}

async fn add_value(backend: &impl Backend, watched: &mut WatchEvent) -> Result<(), Error> {
    let event = Arc::make_mut(&mut watched.event);
    if let EventKind::Configured { version, value, .. } = &mut event.what {
        *value = backend.value_of(&event.key.name, *version, event.revision, TIMEOUT).await?;
    }
    Ok(())
}

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = EventPage))]
#[serde(rename_all = "camelCase")]
pub(crate) struct PageDoc<'a> {
    events: Vec<EventDoc<'a>>,
    #[cfg_attr(test, schema(value_type = types::WatchToken))]
    next: Text<WatchToken>,
    /// With `confirm`: the pages so far have every event that was complete this long after the call was sent.
    #[serde(skip_serializing_if = "Option::is_none")]
    complete_after_ms: Option<u64>,
}
