//! Searches an order of the operations that a correct object allows.
//!
//! A configuration is the set of operations that have taken effect, and the state of the object. The next operation is
//! one that was sent before the earliest answer to any remaining one: the time of that answer is the *horizon*. A
//! visited configuration is not entered again.
//!
//! Three rules keep histories of thousands of operations cheap:
//! 1. An operation that is possible now and changes nothing takes effect at once: it can come first in any order.
//! 2. Tokens and versions only rise. So of all certain grants and changes only the one with the lowest number can be
//!    next.
//! 3. An operation with an unknown outcome is left out as soon as it cannot affect the rest.

use std::collections::HashSet;

use super::{At, History, Model, Op, Step};

/// The result of a search.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Found {
    Order,
    /// No order exists.
    None,
    /// The search reached its limit.
    TooMuch,
}

/// Searches an order of the history. Visits at most `budget` configurations.
pub(super) fn search<W: Model>(history: &History<W>, budget: usize) -> Found {
    let prepared = Prepared::of(history);
    let mut visited = HashSet::new();
    let mut open: Vec<Config<W::State>> = W::init(&prepared.known).into_iter().map(Config::begin).collect();
    while let Some(mut config) = open.pop() {
        let Some(horizon) = prepared.observe(&mut config) else { return Found::Order };
        if visited.contains(&config) {
            continue;
        }
        if visited.len() >= budget {
            return Found::TooMuch;
        }
        prepared.expand(&config, horizon, &mut open);
        visited.insert(config);
    }
    Found::None
}

/// A history, prepared for the search.
struct Prepared<'a, W: Model> {
    /// The operations that certainly took effect, in order of sending.
    certain: Vec<&'a Op<W>>,
    /// The operations with an unknown outcome, each with the last certain operation that it can affect.
    uncertain: Vec<(&'a Op<W>, usize)>,
    /// The tokens or versions of the certain operations, in rising order.
    ranks: Vec<u64>,
    known: W::Known,
}

/// A configuration of the search.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Config<S> {
    state: S,
    /// All certain operations before this one have taken effect.
    first: usize,
    /// The certain operations from there on that have taken effect.
    further: Bits,
    /// The uncertain operations that have taken effect, or cannot any more.
    uncertain: Bits,
}

impl<'a, W: Model> Prepared<'a, W> {
    fn of(history: &'a History<W>) -> Prepared<'a, W> {
        let mut certain: Vec<&Op<W>> = history.ops.iter().filter(|op| op.is_certain()).collect();
        certain.sort_by_key(|op| (op.invoked, op.returned));
        let mut ranks: Vec<u64> = certain.iter().filter_map(|op| op.what.rank()).collect();
        ranks.sort_unstable();
        let uncertain = history.ops.iter().filter(|op| !op.is_certain() && op.what.may_change());
        let uncertain = uncertain.filter_map(|op| Some((op, W::relevant_until(op, &certain, &ranks)?))).collect();
        Prepared { certain, uncertain, ranks, known: W::prepare(history) }
    }

    /// Returns the certain operations that may be next, and the horizon; or `None` if all have taken effect.
    fn next(&self, config: &Config<W::State>) -> Option<(Vec<usize>, At)> {
        let (mut next, mut horizon) = (Vec::new(), None);
        for (n, op) in self.certain.iter().enumerate().skip(config.first) {
            if config.further.has(n - config.first) {
                continue;
            }
            if horizon.is_some_and(|horizon| op.invoked > horizon) {
                break;
            }
            next.push(n);
            let returned = op.returned.unwrap_or(At::MAX);
            horizon = Some(horizon.map_or(returned, |horizon: At| horizon.min(returned)));
        }
        // All operations up to here were sent before the horizon.
        horizon.map(|horizon| (next, horizon))
    }

    /// Applies all operations that change nothing. Returns the horizon, or `None` if all operations have taken effect.
    fn observe(&self, config: &mut Config<W::State>) -> Option<At> {
        loop {
            let (next, horizon) = self.next(config)?;
            let step = |n: usize| W::step(&config.state, self.certain[n], &self.known, horizon);
            let observed: Vec<usize> = next.into_iter().filter(|n| matches!(step(*n), Step::Observed)).collect();
            if observed.is_empty() {
                // Mark the impossible operations as done, so that configurations that differ only in them are equal.
                let past = |n: &usize| {
                    let (op, until) = self.uncertain[*n];
                    config.first > until || W::is_past(&config.state, op, &self.known)
                };
                let past: Vec<usize> = (0..self.uncertain.len()).filter(past).collect();
                past.into_iter().for_each(|n| config.uncertain.set(n));
                return Some(horizon);
            }
            observed.into_iter().for_each(|n| config.apply(n));
        }
    }

    /// Adds every configuration that may follow, the most likely one last.
    fn expand(&self, config: &Config<W::State>, horizon: At, into: &mut Vec<Config<W::State>>) {
        for (n, (op, _)) in self.uncertain.iter().enumerate() {
            if config.uncertain.has(n) || op.invoked > horizon || self.skips_a_lower_one(config, op) {
                continue;
            }
            if let Step::To(state) = W::step(&config.state, op, &self.known, horizon) {
                let mut next = Config { state, ..config.clone() };
                next.uncertain.set(n);
                into.push(next);
            }
        }
        let (mut next, _) = self.next(config).unwrap_or_default();
        next.sort_by_key(|n| std::cmp::Reverse(self.certain[*n].returned));
        for n in next {
            let op = self.certain[n];
            if self.skips_a_lower_one(config, op) {
                continue;
            }
            if let Step::To(state) = W::step(&config.state, op, &self.known, horizon) {
                let mut next = Config { state, ..config.clone() };
                next.apply(n);
                into.push(next);
            }
        }
    }

    /// Whether a certain operation with a lower token or version must come first.
    fn skips_a_lower_one(&self, config: &Config<W::State>, op: &Op<W>) -> bool {
        let above = self.ranks.partition_point(|rank| *rank <= W::last(&config.state));
        op.what.rank().is_some_and(|rank| self.ranks.get(above).is_some_and(|lowest| *lowest < rank))
    }
}

impl<S> Config<S> {
    fn begin(state: S) -> Config<S> {
        Config { state, first: 0, further: Bits::default(), uncertain: Bits::default() }
    }

    fn apply(&mut self, n: usize) {
        self.further.set(n - self.first);
        let whole = self.further.leading();
        self.first += whole;
        self.further.shift(whole);
    }
}

/// A set of small numbers. Sets with the same numbers are equal.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Bits(Vec<u64>);

impl Bits {
    fn has(&self, n: usize) -> bool {
        self.0.get(n / 64).is_some_and(|word| word >> (n % 64) & 1 == 1)
    }

    fn set(&mut self, n: usize) {
        if self.0.len() <= n / 64 {
            self.0.resize(n / 64 + 1, 0);
        }
        self.0[n / 64] |= 1 << (n % 64);
    }

    /// The length of the run of numbers that starts at 0.
    fn leading(&self) -> usize {
        let full = self.0.iter().take_while(|word| **word == u64::MAX).count();
        full * 64 + self.0.get(full).map_or(0, |word| word.trailing_ones() as usize)
    }

    /// Subtracts `by` from each number, and drops the smaller ones.
    fn shift(&mut self, by: usize) {
        if by == 0 {
            return;
        }
        self.0.drain(..(by / 64).min(self.0.len()));
        let by = by % 64;
        if by > 0 {
            for n in 0..self.0.len() {
                let above = self.0.get(n + 1).copied().unwrap_or(0);
                self.0[n] = self.0[n] >> by | above << (64 - by);
            }
        }
        while self.0.last() == Some(&0) {
            self.0.pop();
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_set_of_bits_is_a_set(mut numbers in prop::collection::btree_set(0_usize..300, 0..200), by in 0_usize..300) {
            let mut bits = Bits::default();
            numbers.iter().for_each(|n| bits.set(*n));
            let leading = (0..).take_while(|n| numbers.contains(n)).count();
            prop_assert_eq!(bits.leading(), leading);
            numbers = numbers.into_iter().filter_map(|n| n.checked_sub(by)).collect();
            bits.shift(by);
            for n in 0..310 {
                prop_assert_eq!(bits.has(n), numbers.contains(&n));
            }
            let mut same = Bits::default();
            numbers.iter().for_each(|n| same.set(*n));
            prop_assert_eq!(bits, same);
        }
    }
}
