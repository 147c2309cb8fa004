//! Chooses the next rate: doubles it until a step fails, and then bisects.
//!
//! # Promises
//! 1. A rate is given up only after it has failed twice: one bad step on a busy machine decides nothing. The rate
//!    that bounds the result has also failed in the last step, so an earlier bad spell decides nothing either.
//! 2. The resulting rate met the objective, and the next higher one that was tried failed. Both are at most the
//!    precision apart.
//! 3. The search ends after a limited number of steps.

/// The number of times that the first rate is halved before the search gives up: down to a thousandth.
const HALVINGS: u32 = 10;

/// The parameters of a search.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Search {
    /// The first rate, in operations per second.
    pub(crate) first: f64,
    /// The highest rate to try.
    pub(crate) most: f64,
    /// The largest distance between the highest rate that met the objective and the lowest that failed, as a ratio.
    pub(crate) precision: f64,
}

/// A rate that was tried.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Tried {
    pub(crate) rate: f64,
    /// Whether the rate met the objective.
    pub(crate) met: bool,
}

/// The next action of the search.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Next {
    /// Try this rate.
    Try(f64),
    /// The search is over. This is the highest rate that met the objective, if any did.
    Done(Option<f64>),
}

impl Search {
    /// Returns the next action after these steps.
    pub(crate) fn next(&self, tried: &[Tried]) -> Next {
        let times = |rate: f64, met: bool| tried.iter().filter(|tried| tried.rate == rate && tried.met == met).count();
        let best = tried.iter().filter(|tried| tried.met).map(|tried| tried.rate).fold(None, higher);
        // A rate that failed once and met the objective later counts as good.
        let failed = tried.iter().map(|tried| tried.rate).filter(|rate| best.is_none_or(|best| *rate > best));
        let failed = failed.fold(None, lower);
        if let Some(failed) = failed
            && times(failed, false) < 2
        {
            return Next::Try(failed);
        }
        match (best, failed) {
            (None, None) => Next::Try(self.first.min(self.most)),
            (None, Some(failed)) => match failed <= self.first.min(self.most) / f64::from(1_u32 << HALVINGS) {
                true => Next::Done(None),
                false => Next::Try(failed / 2.0),
            },
            (Some(best), None) if best >= self.most => Next::Done(Some(best)),
            (Some(best), None) => Next::Try((best * 2.0).min(self.most)),
            (Some(best), Some(failed)) if failed <= best * (1.0 + self.precision) => {
                match tried.last().is_some_and(|last| last.rate == failed) {
                    true => Next::Done(Some(best)),
                    false => Next::Try(failed),
                }
            }
            (Some(best), Some(failed)) => Next::Try((best + failed) / 2.0),
        }
    }
}

fn higher(one: Option<f64>, other: f64) -> Option<f64> {
    Some(one.map_or(other, |one| one.max(other)))
}

fn lower(one: Option<f64>, other: f64) -> Option<f64> {
    Some(one.map_or(other, |one| one.min(other)))
}

#[cfg(test)]
mod tests {
    use super::*;

    const SEARCH: Search = Search { first: 1_000.0, most: 1_000_000.0, precision: 0.05 };

    /// Runs a search. `meets` gets the number of the step and its rate.
    fn search(search: Search, meets: impl Fn(usize, f64) -> bool) -> (Option<f64>, Vec<Tried>) {
        let mut tried = Vec::new();
        loop {
            match search.next(&tried) {
                Next::Try(rate) => tried.push(Tried { rate, met: meets(tried.len(), rate) }),
                Next::Done(best) => return (best, tried),
            }
            assert!(tried.len() < 60, "promise 3: {tried:?}");
        }
    }

    #[test]
    fn the_limit_is_found_with_the_precision() {
        for limit in [1.0, 3.7, 999.0, 1_000.0, 1_001.0, 7_777.0, 123_456.0, 999_999.0] {
            let (best, tried) = search(SEARCH, |_, rate| rate <= limit);
            let best = best.unwrap_or_else(|| panic!("{limit}: {tried:?}"));
            assert!(best <= limit && limit <= best * 1.05, "promise 2: {best} for {limit}");
        }
    }

    #[test]
    fn the_rate_doubles_first_and_a_failure_is_repeated() {
        let (best, tried) = search(SEARCH, |_, rate| rate <= 5_000.0);
        let rates: Vec<f64> = tried.iter().map(|tried| tried.rate).collect();
        assert_eq!(rates[..7], [1_000.0, 2_000.0, 4_000.0, 8_000.0, 8_000.0, 6_000.0, 6_000.0]);
        assert_eq!(best, Some(5_000.0));
    }

    #[test]
    fn one_bad_step_decides_nothing() {
        for bad in 0..10 {
            let (best, tried) = search(SEARCH, |step, rate| step != bad && rate <= 50_000.0);
            assert!(best.is_some_and(|best| (47_600.0..=50_000.0).contains(&best)), "{bad}: {tried:?}");
        }
    }

    #[test]
    fn a_bad_spell_before_the_end_decides_nothing() {
        for (first, length) in (0..5).flat_map(|first| [(first, 2), (first, 4)]) {
            let (best, tried) =
                search(SEARCH, |step, rate| !(first..first + length).contains(&step) && rate <= 50_000.0);
            assert!(best.is_some_and(|best| (47_600.0..=50_000.0).contains(&best)), "{first}: {tried:?}");
        }
    }

    #[test]
    fn the_search_stops_at_its_limits() {
        assert_eq!(search(SEARCH, |_, _| true).0, Some(1_000_000.0));
        let (best, tried) = search(SEARCH, |_, _| false);
        assert_eq!(best, None);
        assert_eq!(tried.len(), 2 * (HALVINGS as usize + 1));
        let low = Search { most: 600.0, ..SEARCH };
        assert_eq!(search(low, |_, _| true), (Some(600.0), vec![Tried { rate: 600.0, met: true }]));
    }
}
