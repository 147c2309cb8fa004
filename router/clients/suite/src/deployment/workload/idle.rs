//! Many clients that only watch a value. The watch keeps them connected, and shows that they are.

use std::net::SocketAddr;

use anyhow::{Context, Result, ensure};
use futures_util::{StreamExt, TryStreamExt, stream};
use serde_json::{Value, json};

use super::{connect, create};
use crate::{
    api,
    driver::{Driver, Handle},
};

/// This many are needed so that chance cannot fail the check of the [spread](crate::deployment::spread).
pub(super) const CLIENTS_PER_POOL: usize = 300;
/// The number of clients that connect at once.
const CONNECTING: usize = 8;
const PATH: &str = "announcement";

pub(super) struct IdleClients {
    driver: Driver,
    watches: Vec<Handle>,
}

impl IdleClients {
    /// Connects clients with the settings of each pool.
    pub(super) async fn connect(driver: Driver, pools: &[(&str, Value)], api: SocketAddr) -> Result<IdleClients> {
        let since = api::get(api, "/config", &json!({})).await?["token"].take();
        let watch = async |(route, settings): &(&str, Value)| {
            let client = connect(&driver, &format!("idle-{route}"), settings).await?;
            create(&driver, "watch", Some(client), json!({"kind": "config", "prefix": PATH, "since": since})).await
        };
        let clients = pools.iter().cycle().take(pools.len() * CLIENTS_PER_POOL);
        let watches = stream::iter(clients).map(watch).buffered(CONNECTING).try_collect().await;
        Ok(IdleClients { watches: watches.context("an idle client cannot start")?, driver })
    }

    /// Changes the value, and returns its new version.
    pub(super) async fn announce(&self, api: SocketAddr) -> Result<u64> {
        let written = api::call(api, "PUT", &format!("/config/{PATH}"), &json!({"value": ""})).await?.into_body()?;
        written["version"].as_u64().context("the value has no version")
    }

    pub(super) fn ensure_seen(&self, version: u64) -> Result<()> {
        let has_seen = |watch| self.driver.events(watch).last().is_some_and(|event| event.body["version"] == version);
        let behind = self.watches.iter().filter(|watch| !has_seen(**watch)).count();
        ensure!(behind == 0, "{behind} idle clients have not seen the last change of a value");
        Ok(())
    }
}
