//! Transfers keep the total: each read of all accounts in one transaction finds the same sum, and so does each
//! backup, each snapshot, and each state of a cache. An acknowledged transfer stays, and at the end no transaction
//! blocks anything. This is the bank test of Jepsen.

use super::{At, Check, FinalState, Verdict};
use crate::{
    clients::tellers::{ACCOUNTS, DEPOSIT},
    event::Event,
};

/// This check needs no state, because the sum is constant.
#[derive(Default)]
pub(super) struct BankTotal;

impl Check for BankTotal {
    fn name(&self) -> &'static str {
        "transfers keep the total"
    }

    fn event(&mut self, _: At, event: &Event) -> Verdict {
        if let Event::TransferRead { path, written, read } = event
            && read < written
        {
            return Err(format!("{path} has version {read} after a transfer that was acknowledged with {written}"));
        }
        let (Event::Audited { amounts }
        | Event::BackedUp { amounts }
        | Event::Cached { amounts }
        | Event::Snapshot { amounts }) = event
        else {
            return Ok(());
        };
        let due = i64::from(ACCOUNTS) * DEPOSIT;
        match amounts.iter().sum::<i64>() {
            sum if sum == due && amounts.len() == ACCOUNTS as usize => Ok(()),
            sum => Err(format!("{sum} in {amounts:?}, expected {due}")),
        }
    }

    fn end(&mut self, end: &FinalState) -> Verdict {
        match end.prepared.iter().find(|(_, prepared)| **prepared > 0) {
            Some((shard, prepared)) => Err(format!("{prepared} parts of transactions are left in shard {shard}")),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use wardlock_placement::GroupId;

    use super::*;

    #[test]
    fn a_changed_sum_and_a_part_that_is_left_are_violations() {
        let audited = |amounts: [i64; 5]| BankTotal.event(At::ZERO, &Event::Audited { amounts: amounts.to_vec() });
        assert_eq!(audited([100; 5]), Ok(()));
        assert_eq!(audited([90, 110, 100, 100, 100]), Ok(()));
        assert!(audited([90, 100, 100, 100, 100]).is_err());
        let read = |read| BankTotal.event(At::ZERO, &Event::TransferRead { path: "b/1".into(), written: 3, read });
        assert!(read(3).is_ok() && read(2).is_err());
        let end = |prepared| FinalState { prepared: [(GroupId(1), prepared)].into(), ..FinalState::default() };
        assert_eq!(BankTotal.end(&end(0)), Ok(()));
        assert!(BankTotal.end(&end(1)).is_err());
    }
}
