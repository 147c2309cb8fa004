//! Calls through another node.

use wardlock_machine::internal::Query;
use wardlock_placement::NodeId;

use super::*;
use crate::support::{key, paused};

#[test]
fn a_relayed_call_has_the_rights_of_its_caller() {
    paused(async {
        let guarded = Guarded::on("").await;
        let network = &guarded.cluster.network;
        for node in 1..=3 {
            let blocked = async |connection, identity| {
                let transport = network.attach_named_client(connection, identity);
                let client =
                    environment::client(transport, guarded.cluster.seeds(), Arc::clone(&guarded.cluster.clock));
                client.ready(TIMEOUT).await.expect("a map");
                network.block_client(connection, NodeId(node));
                client
            };
            let (admin, stranger) = (blocked(71, "admin").await, blocked(72, "stranger").await);
            for lock in (0..12).map(|number| format!("n/{number}")) {
                let query = Query::Object { key: key(&lock) };
                admin.shards().read(query.clone(), TIMEOUT).await.expect("an answer");
                assert_denied(stranger.shards().read(query, TIMEOUT).await);
            }
            network.heal();
        }
    });
}
