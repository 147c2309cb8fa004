//! The read barrier, which all groups of a node share.
//!
//! A linearizable read, or the answer to a keep-alive, needs a proof that its leader still led *after* it arrived. The
//! consensus library proves that for one group at a time, by a round of heartbeats. Here one message to each node asks
//! for **all** groups at once whether a replica's vote still stands for this leader. The other node answers from memory,
//! at once, and with three replicas one such answer is enough.
//!
//! # The promise
//! When [`Barrier::ask`] resolves to `Ok`, this replica's applied state has every write to the group that was
//! acknowledged before the call. The caller must be the leader of that term and have applied the term's first entry.
//!
//! # Why it holds
//! Let `L` lead the group in term `T`, and let `W` be a write that the leader of term `t` acknowledged before the call.
//!
//! 1. `t < T`: a leader acknowledges what it has applied, so `W` was committed. A committed entry is in the log of
//!    every later leader (Raft's leader completeness), ahead of the first entry of that leader's term. `L` has applied
//!    its first entry, so it has applied `W`.
//! 2. `t = T`: a term has one leader (openraft's `leader_id_std`), so `L` itself acknowledged `W`, after it had applied
//!    it. No commit index has to be read or waited for.
//! 3. `t > T` must be impossible. Suppose that leaders of terms above `T` had been elected before the call, and let
//!    `T'` be the smallest of these terms. Its votes came from a quorum `V` of the membership `C'` that was effective
//!    in the candidate's log. Each voter had *saved* its vote before it granted it: openraft awaits `save_vote` before
//!    the grant leaves (and before a candidate's requests do), and our `save_vote` returns once the vote is on disk.
//!    From then on that replica's durable vote is of `T'` or later for ever, because votes never go back and a restart
//!    begins with the durable one. A round counts a replica as *standing* only if its **durable** vote was `(T, L)` at
//!    some moment after the call. It succeeds with a quorum `S` of `C`, the membership effective in `L`'s log. `S` and
//!    `V` intersect (next paragraph), and the replica in both would have had the durable vote `T` and, earlier, `T' >
//!    T`. So no later leader had been elected before the call, and none of them acknowledged `W`.
//!
//! **Membership changes.** `C` and `C'` are equal or neighbours in the chain of memberships (`C1`, joint `C1+C2`, `C2`,
//! …). No leader between `T` and `T'` had been elected, so `L` proposed every membership beyond the ones that were
//! committed when `T` began, and it proposes the next one only after the last has committed. In a joint membership a
//! quorum is a majority of *each* half, so quorums of neighbours intersect. Learners never count. `C` is read from the
//! library's metrics, which it publishes once in each turn of its loop. So it may be one membership behind the last
//! that `L` has appended, but not two, because the commit between them takes another turn. The argument needs no more
//! than a neighbour. [`Round`] evaluates each half.
//!
//! **The vote** is the durable one on both sides, as the log's writer has confirmed it ([`GroupLog::vote`]). It may be
//! behind the vote in the library's memory while a save is in flight. Then the grant of the later vote has not left
//! yet, and the answer is true. The vote in the library's metrics would be wrong: it is published after the grant has
//! left, so an answer by it may be false. A follower that restarts begins with the durable vote, so it never confirms a
//! leader that it could forget. If it followed a leader without having saved its vote, it does not confirm that leader.
//!
//! **Leases** play no part: this module reads neither clocks nor the library's leader lease. A leader that was deposed
//! within its lease, for example by a transfer of leadership, finds the higher vote like any other.
//!
//! **The moment.** The other nodes read their votes after the message has arrived, and `L` reads its own last of all.
//! The message leaves after the call. A round that was in flight when a read arrived never serves it: the next one
//! does.
//!
//! # Reads with a witness
//! Step 3 needs only that each vote of `S` was read after the *client's* call began, no matter who reads it. So a node
//! that forwards a read sends the durable vote of its own replica along: a [`Witness`]. If that replica and `L` are a
//! quorum of `C`, as they are among three voters, `L` reads its own vote and answers without a round.
//!
//! - **Retries.** Each attempt reads the vote anew. An attempt that is delayed or duplicated still has a vote from
//!   after its call began, and its answer goes to no other call.
//! - **Membership changes.** `L` reads `C` when the call has arrived, so later than the witness's vote. The order does
//!   not matter: whatever `L` commits, at any time, is in the log of the leader of `T'`, so `C` never gets further
//!   than one membership beyond `C'`. A learner, a removed replica, or a voter of only one half is no quorum with `L`,
//!   and the read then waits for a round.
//! - **Who may be a witness.** Only the node that `C` names for the replica, over its own connection, as with the
//!   answer to a round. A relayed call has no witness.
//! - **Clients and routers** have no replica. One that reads several shards names the vote that it expects, asks the
//!   replica's node for that vote at the same time, and keeps the answer only if the two are equal. `L` need not trust
//!   it: a client that skips the check only gives itself a stale read. The gateway on `L`'s own node does the same.
//! - **Keep-alives** always wait for a round. They renew a session from their arrival at `L`, and a witness says
//!   nothing about that moment.
//!
//! # Cost
//! A round asks only as many replicas as a quorum needs, on the nodes that have answered first lately. So with three
//! replicas it costs one message and its answer, with some ten bytes for each group, and no disk access, task or timer
//! for each group. The [pacer](crate::pacer) decides when groups ask, and rounds may overlap.

mod round;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures_util::{FutureExt, StreamExt, stream::FuturesUnordered};
use parking_lot::Mutex;
use tokio::{
    sync::{Notify, oneshot},
    time::Instant,
};
use wardlock_link::Transport;
use wardlock_placement::{GroupId, NodeId, ReplicaId};
use wardlock_protocol::Term;
use wardlock_wire::{Body, Lane, LeadershipClaim, Refusal, Response, Standing, Witness, raft::Vote};

pub use self::round::{Round, stands};
use crate::{
    disk::log::GroupLog,
    raft_types::{StoredMembership, vote_to_wire},
};

/// The most claims in one message, far below the urgent lane's limit.
const CLAIMS: usize = 1_024;
/// After this time a round asks the nodes that it has left out. It is longer than a round trip within a region.
const HEDGE: Duration = Duration::from_millis(3);
/// One of this many rounds asks all nodes at once, to learn which are quickest.
const SURVEY: u64 = 64;

/// A leadership that is to be confirmed.
pub(crate) struct Question {
    /// The group.
    pub(crate) group: GroupId,
    /// The replica that claims to lead.
    pub(crate) replica: ReplicaId,
    /// Its term.
    pub(crate) term: Term,
    /// The membership that is effective there.
    pub(crate) members: Arc<StoredMembership>,
    /// The replica's log, which has its own vote.
    pub(crate) log: GroupLog,
}

impl Question {
    fn vote(&self) -> Vote {
        Vote { term: self.term.0, replica: self.replica, committed: true }
    }

    /// Reads the leader's own durable vote.
    pub(crate) fn own_vote_stands(&self) -> bool {
        stands(self.log.vote().map(|vote| vote_to_wire(&vote)), self.vote()) == Standing::Stands
    }

    /// Whether a witness that `sender` has sent makes a quorum with the leader, whose own vote must stand.
    pub(crate) fn is_confirmed_by(&self, sender: Option<NodeId>, witness: Witness) -> bool {
        stands(Some(witness.vote), self.vote()) == Standing::Stands
            && round::is_quorum_of_two(self.members.membership(), self.replica, witness.replica, sender)
    }
}

struct Pending {
    question: Question,
    done: oneshot::Sender<Result<(), Refusal>>,
}

/// Returns the timeout that applies now.
type Timeout = Box<dyn Fn() -> Duration + Send + Sync>;

/// The barrier of a node. Groups ask, and one task ([`Barrier::run`]) runs the rounds.
pub(crate) struct Barrier {
    transport: Arc<dyn Transport>,
    /// A round without a quorum fails after this time.
    timeout: Timeout,
    pending: Mutex<Vec<Pending>>,
    arrived: Notify,
    /// The nodes in the order in which they have answered, when all were asked.
    quickest: Mutex<Vec<NodeId>>,
}

impl Barrier {
    /// A barrier whose rounds fail after `timeout` without a quorum.
    pub(crate) fn new(transport: Arc<dyn Transport>, timeout: Timeout) -> Barrier {
        Barrier { transport, timeout, pending: Mutex::default(), arrived: Notify::new(), quickest: Mutex::default() }
    }

    /// Resolves once a round that begins after the call has confirmed this leadership. The number of calls is bounded
    /// by the callers: a leader has a few dozen in flight at most, and a leadership that ends leaves them behind
    /// until the timeout.
    pub(crate) fn ask(&self, question: Question) -> impl Future<Output = Result<(), Refusal>> + Send + use<> {
        let (done, confirmed) = oneshot::channel();
        let mut pending = self.pending.lock();
        pending.push(Pending { question, done });
        let is_first = pending.len() == 1;
        drop(pending);
        if is_first {
            self.arrived.notify_one();
        }
        confirmed.map(|confirmed| confirmed.unwrap_or(Err(Refusal::Stopping)))
    }

    /// Runs the rounds until it is dropped.
    pub(crate) async fn run(self: Arc<Self>) {
        let mut rounds = FuturesUnordered::new();
        let mut number = 0_u64;
        loop {
            tokio::select! {
                biased;
                Some(()) = rounds.next() => {}
                () = self.arrived.notified() => {
                    let pending = std::mem::take(&mut *self.pending.lock());
                    number += 1;
                    rounds.push(self.round(pending, number.is_multiple_of(SURVEY)));
                }
            }
        }
    }

    /// Asks the quickest nodes that make a quorum, and the others only if those fail or take long.
    async fn round(&self, pending: Vec<Pending>, mut asks_all: bool) {
        let (mut round, began) = (Questions::new(pending), Instant::now());
        let (mut replies, mut answered) = (FuturesUnordered::new(), Vec::new());
        loop {
            let messages = round.messages(&self.quickest.lock(), asks_all);
            replies.extend(messages.map(|(node, claimed, claims)| {
                let reply = self.transport.call(node, Lane::Urgent, Body::Confirm(claims));
                async move { (node, claimed, reply.await) }
            }));
            let gathered = async {
                while round.open > 0
                    && let Some((node, claimed, reply)) = replies.next().await
                {
                    match reply {
                        Ok(Response::Confirmed(standings)) => {
                            round.take(&claimed, &standings);
                            answered.extend((asks_all && !answered.contains(&node)).then_some(node));
                        }
                        Ok(other) => tracing::debug!("unexpected answer to a barrier: {other:?}"),
                        Err(error) => tracing::debug!("no answer to a barrier: {error}"),
                    }
                }
            };
            let _ = tokio::time::timeout_at(began + if asks_all { (self.timeout)() } else { HEDGE }, gathered).await;
            if round.open == 0 || std::mem::replace(&mut asks_all, true) {
                break;
            }
        }
        round.give_up();
        if !answered.is_empty() {
            let mut quickest = self.quickest.lock();
            quickest.retain(|node| !answered.contains(node));
            quickest.splice(..0, answered);
        }
    }
}

/// The questions of one round.
struct Questions {
    questions: Vec<Option<(Pending, Round)>>,
    open: usize,
}

/// The question that a claim belongs to, and the replica that judges the claim.
type Claimed = (usize, ReplicaId);

impl Questions {
    /// Groups with a single voter are answered at once.
    fn new(pending: Vec<Pending>) -> Questions {
        let questions: Vec<_> = pending
            .into_iter()
            .map(|pending| {
                let round = Round::new(pending.question.members.membership(), pending.question.replica);
                Some((pending, round))
            })
            .collect();
        let mut all = Questions { open: questions.len(), questions };
        for index in 0..all.questions.len() {
            all.answer_if_decided(index);
        }
        all
    }

    /// The further claims for each node, in messages of bounded size: for a quorum of each group, or for all voters.
    fn messages(
        &mut self,
        quickest: &[NodeId],
        all: bool,
    ) -> impl Iterator<Item = (NodeId, Vec<Claimed>, Vec<LeadershipClaim>)> + use<> {
        let mut by_node: BTreeMap<NodeId, (Vec<Claimed>, Vec<LeadershipClaim>)> = BTreeMap::new();
        for (index, open) in self.questions.iter_mut().enumerate() {
            let Some((Pending { question, .. }, round)) = open else { continue };
            let vote = question.vote();
            while let Some((replica, node)) = round.ask_next(quickest, all) {
                let (claimed, claims) = by_node.entry(node).or_default();
                claimed.push((index, replica));
                claims.push(LeadershipClaim { group: question.group, to: replica, vote });
            }
        }
        by_node.into_iter().flat_map(|(node, (claimed, claims))| {
            let pages = claimed.chunks(CLAIMS).zip(claims.chunks(CLAIMS));
            pages.map(|(claimed, claims)| (node, claimed.to_vec(), claims.to_vec())).collect::<Vec<_>>()
        })
    }

    /// Takes the answers of a node, one for each claim, in order.
    fn take(&mut self, claimed: &[Claimed], standings: &[Standing]) {
        for ((index, replica), standing) in claimed.iter().zip(standings) {
            if let Some((_, round)) = &mut self.questions[*index] {
                round.heard(*replica, *standing);
                self.answer_if_decided(*index);
            }
        }
    }

    /// Answers the question once there is a quorum, or none is possible. The own vote is read here, last.
    fn answer_if_decided(&mut self, index: usize) {
        let Some((Pending { question, .. }, round)) = &self.questions[index] else { return };
        let verdict = match () {
            () if round.has_quorum() && question.own_vote_stands() => Ok(()),
            () if round.has_quorum() || round.is_lost() => Err(Refusal::NotLeader { hint: None }),
            () => return,
        };
        self.answer(index, verdict);
    }

    fn answer(&mut self, index: usize, verdict: Result<(), Refusal>) {
        if let Some((pending, _)) = self.questions[index].take() {
            self.open -= 1;
            // The caller may have lost its leadership and gone.
            let _ = pending.done.send(verdict);
        }
    }

    fn give_up(&mut self) {
        for index in 0..self.questions.len() {
            self.answer(index, Err(Refusal::NoQuorum));
        }
    }
}
