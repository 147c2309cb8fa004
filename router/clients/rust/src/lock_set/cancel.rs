//! Cancels a set whose acquire may be running at any gateway, may have ended, or may still be on its way.
//!
//! An acquire that loses a part begins another round with new request ids, so it is not enough to withdraw the parts.
//! Both sides leave markers in the set's first shard: the stored outcomes of requests that were withdrawn before they
//! were made. An acquire marks each further round, and then looks for the marker of a cancel. A cancel sets that
//! marker, and then looks for those of the rounds. So either the acquire stops, or the cancel finds its round.

use futures_util::future::try_join_all;
use wardlock_protocol::{Command, Key, Millis, Outcome, RequestId, Reserve, SessionId};

use super::{
    AcquireSetError, LockSetRequest, SetId,
    coordinator::divide,
    part::{Part, SetRequestIds},
};
use crate::{Client, Error, Raw, guard::TIMEOUT};

/// The number of rounds that a set may take. The ids of the markers follow those of the rounds.
pub(super) const ROUNDS: u32 = (SetId::NUMBERS / 2) as u32;
/// The marker of a cancel. Even numbers above it are the markers of rounds.
const CANCELLED: u32 = ROUNDS;
/// The request that attaches the session to the first shard, which stores nothing for it otherwise.
const ATTACH: u32 = ROUNDS + 1;

impl Raw<'_> {
    /// Cancels the set with this id. Afterwards it neither waits nor holds a lock, and its retries are refused with
    /// [`Outcome::Cancelled`]. Only a lock that the caller has renewed or converted stays held.
    pub async fn cancel_set(self, request: LockSetRequest, id: SetId) -> Result<(), AcquireSetError> {
        self.client.ready(TIMEOUT).await?;
        let ids = SetRequestIds::Given(id);
        let marker = first_part(self.client, &request, &ids, CANCELLED)?;
        if self.write(withdraw(&marker), TIMEOUT).await? == Outcome::NotAttached {
            self.client.attach(first_part(self.client, &request, &ids, ATTACH)?).await?;
            self.finish(withdraw(&marker), TIMEOUT).await?;
        }
        self.client.withdraw_rounds(&request, &ids).await.or(Err(Error::OutcomeUnknown.into()))
    }
}

impl Client {
    /// Marks a further round of an acquire. Returns false if the set is cancelled.
    pub(super) async fn may_begin(
        &self,
        request: &LockSetRequest,
        ids: &SetRequestIds,
        round: u32,
    ) -> Result<bool, Error> {
        if ids.given().is_none() {
            return Ok(true);
        }
        self.raw().finish(withdraw(&first_part(self, request, ids, CANCELLED + round)?), TIMEOUT).await?;
        Ok(!self.is_marked(&first_part(self, request, ids, CANCELLED)?).await?)
    }

    /// Reserves a part and withdraws it again. It is never claimed.
    async fn attach(&self, part: Part) -> Result<(), AcquireSetError> {
        let reserve = Reserve { hold: Millis(1_000), ..part.command.clone() };
        match self.raw().write(Command::Reserve(reserve), TIMEOUT).await? {
            ended @ (Outcome::Closing | Outcome::Ended | Outcome::UnknownSession) => {
                Err(AcquireSetError::Refused(ended))
            }
            _ => Ok(self.raw().finish(withdraw(&part), TIMEOUT).await.map(drop)?),
        }
    }

    async fn withdraw_rounds(&self, request: &LockSetRequest, ids: &SetRequestIds) -> Result<(), Error> {
        for round in (0..ROUNDS).step_by(2) {
            if round > 0 && !self.is_marked(&first_part(self, request, ids, CANCELLED + round)?).await? {
                break;
            }
            // The ids for waiting go first, so that the acquire cannot move on to them.
            for round in [round + 1, round] {
                let parts = divide(self, request, ids, round)?;
                try_join_all(parts.iter().map(async |part| match self.raw().finish(withdraw(part), TIMEOUT).await? {
                    Outcome::Cancelled | Outcome::NotAttached => Ok(()),
                    _ => self.raw().finish(part.cancel(), TIMEOUT).await.map(drop),
                }))
                .await?;
            }
        }
        Ok(())
    }

    /// The claim of a request that never existed reads its stored outcome, and changes nothing.
    async fn is_marked(&self, marker: &Part) -> Result<bool, Error> {
        let (session, request, key) = names(marker);
        Ok(self.raw().finish(Command::Claim { session, request, key }, TIMEOUT).await? == Outcome::Cancelled)
    }
}

fn first_part(client: &Client, request: &LockSetRequest, ids: &SetRequestIds, round: u32) -> Result<Part, Error> {
    divide(client, request, ids, round)?.into_iter().next().ok_or(Error::Malformed("a set needs a lock".to_owned()))
}

fn withdraw(part: &Part) -> Command {
    let (session, request, key) = names(part);
    Command::Withdraw { session, request, key }
}

fn names(part: &Part) -> (SessionId, RequestId, Key) {
    (part.command.session, part.command.request, part.command.members[0].key.clone())
}
