//! Reads several shards in one round trip, by collecting the leaders' [witnesses](super::witness) itself.
//!
//! A leader that gets a plain read first asks another node whether it still leads. But a client that reads several shards
//! calls those nodes anyway. So it asks each for its votes, and tells each leader which vote it expects. If that vote makes a
//! quorum with the leader's own, the leader answers at once. The client keeps the answer only if the vote that it has
//! collected is the expected one, and otherwise reads that shard again in the plain way.
//!
//! Both votes were then read after the call began, which is all that the proof in the node's `barrier.rs` needs.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures_util::future::try_join_all;
use parking_lot::Mutex;
use tokio::time::{Instant, timeout_at};
use wardlock_placement::{ClusterVersion, GroupId, NodeId};
use wardlock_wire::{Body, Lane, Op, Response, Witness};

use super::{ShardRouter, request::ShardRequest, route_table::RouteTable};
use crate::Error;

/// The wait for votes after all reads are answered. A node sends its votes together with its answers.
const VOTES_WAIT: Duration = Duration::from_millis(2);

/// A group's replica on a node.
type Place = (GroupId, NodeId);

/// The votes that the nodes have last shown.
#[derive(Default)]
pub(super) struct KnownVotes(Mutex<BTreeMap<Place, Witness>>);

impl ShardRouter {
    /// Runs reads at the same time, and returns their responses in their order.
    pub(crate) async fn read_shards(
        &self,
        requests: Vec<ShardRequest>,
        timeout: Duration,
    ) -> Result<Vec<Response>, Error> {
        let (routes, began) = (self.routes(), Instant::now());
        let read =
            async |request| Ok::<_, Error>(self.run(request, timeout.saturating_sub(began.elapsed())).await?.response);
        let places = self.witness_places(&routes, &requests);
        let collects =
            routes.map().roster.cluster_version >= ClusterVersion::LATEST && places.iter().any(Option::is_some);
        let Some(lineage) = routes.map().lineage().filter(|_| collects) else {
            return try_join_all(requests.into_iter().map(read)).await;
        };

        let mut groups: BTreeMap<NodeId, Vec<GroupId>> = BTreeMap::new();
        places.iter().flatten().for_each(|(group, node)| groups.entry(*node).or_default().push(*group));
        let ask = |(node, groups): (&NodeId, &Vec<GroupId>)| {
            self.dialer.call(*node, Lane::Client, Body::Votes(lineage, groups.clone()))
        };
        let asked = Vec::from_iter(groups.iter().map(ask));
        let expected = Vec::from_iter(places.iter().map(|place| self.known_votes.expected((*place)?)));
        let first = requests.iter().zip(&expected).map(|(request, expected)| read(request.expecting(*expected)));
        let responses = try_join_all(first).await?;

        let (until, mut collected) = (Instant::now() + VOTES_WAIT, BTreeMap::new());
        for ((node, groups), reply) in groups.into_iter().zip(asked) {
            if let Ok(Ok(Response::Votes(votes))) = timeout_at(until, reply).await {
                let votes = groups.into_iter().zip(votes);
                collected.extend(votes.filter_map(|(group, vote)| Some(((group, node), vote?))));
            }
        }
        self.known_votes.update(places.iter().flatten(), &collected);
        let mut confirmed = Vec::with_capacity(responses.len());
        for (((request, response), place), expected) in requests.into_iter().zip(responses).zip(places).zip(expected) {
            let vote = place.and_then(|place| collected.get(&place));
            let stands = expected.is_none_or(|(_, expected)| vote == Some(&expected));
            confirmed.push(async move { if stands { Ok(response) } else { Box::pin(read(request)).await } });
        }
        try_join_all(confirmed).await
    }

    /// For each linearizable read, a follower of its group on a node that gets one of the other requests, if there is one.
    /// A node's own client needs none where its own replica is a witness.
    fn witness_places(&self, routes: &RouteTable, requests: &[ShardRequest]) -> Vec<Option<Place>> {
        let groups = Vec::from_iter(requests.iter().map(|request| {
            let target =
                request.target().filter(|_| matches!(request.operation(), Some(Op::Read(_) | Op::Marked(_))))?;
            Some(routes.resolve(target)?.0)
        }));
        let leaders = BTreeSet::from_iter(groups.iter().flatten().filter_map(|group| group.leader()));
        let places = groups.into_iter().map(|group| {
            // In a larger group, two votes are no quorum.
            let group = group.filter(|group| group.replicas.len() <= 3)?;
            if self.own_witness(group.id, group.leader()?).is_some() {
                return None;
            }
            let node = group.replicas.iter().find(|node| Some(**node) != group.leader() && leaders.contains(node))?;
            Some((group.id, *node))
        });
        places.collect()
    }
}

impl KnownVotes {
    fn expected(&self, place: Place) -> Option<(GroupId, Witness)> {
        self.0.lock().get(&place).map(|vote| (place.0, *vote))
    }

    /// Forgets the votes that were asked for in vain, so that a slow or silent node costs only one second read.
    fn update<'a>(&self, asked: impl Iterator<Item = &'a Place>, collected: &BTreeMap<Place, Witness>) {
        let mut known = self.0.lock();
        for place in asked {
            match collected.get(place) {
                Some(vote) => known.insert(*place, *vote),
                None => known.remove(place),
            };
        }
    }
}
