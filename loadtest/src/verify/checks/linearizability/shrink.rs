//! Shrinks a history without an order to the few operations that show the violation.
//!
//! First the history is cut after the earliest answer that makes it impossible: every longer part is impossible, too.
//! Then certain operations become uncertain, many at once and then ever fewer, as long as there is still no order. An
//! uncertain operation may have taken effect or not, so it demands less. The operations that must stay certain show
//! the violation.

use super::{
    At, History, Model, Op,
    search::{Found, search},
};

/// The number of configurations for each smaller history. A larger number only shortens the result.
const BUDGET: usize = 3_000;
/// The number of smaller histories that are tried.
const TRIES: usize = 500;

/// Returns a small history without an order, given a history without an order.
pub(super) fn smallest<W: Model>(history: &History<W>, budget: usize) -> History<W> {
    let cut = first_impossible(history, budget);
    // Start with the reads: the fewer are left, the fewer orders of the other operations there are.
    let cut = fewest(cut, budget, |op| !op.what.may_change());
    let cut = fewest(cut, budget, |op| op.what.may_change());
    only_relevant(cut)
}

/// Makes as many of the selected operations uncertain as possible.
fn fewest<W: Model>(mut cut: History<W>, budget: usize, of: impl Fn(&Op<W>) -> bool) -> History<W> {
    let mut left: Vec<usize> = (0..cut.ops.len()).filter(|n| cut.ops[*n].is_certain() && of(&cut.ops[*n])).collect();
    let (mut size, mut tries) = (left.len(), 0);
    while size > 0 && tries < TRIES {
        let mut from = 0;
        while from < left.len() && tries < TRIES {
            let until = (from + size).min(left.len());
            let mut fewer = cut.clone();
            left[from..until].iter().for_each(|n| fewer.ops[*n].returned = None);
            tries += 1;
            if search(&fewer, BUDGET.min(budget)) == Found::None {
                cut = fewer;
                left.drain(from..until);
            } else {
                from = until;
            }
        }
        size /= 2;
    }
    cut
}

/// Returns the history up to the earliest answer that makes it impossible.
fn first_impossible<W: Model>(history: &History<W>, budget: usize) -> History<W> {
    let mut answers: Vec<At> = history.ops.iter().filter(|op| op.is_certain()).filter_map(|op| op.returned).collect();
    answers.sort_unstable();
    // Binary search: with no answers the history is possible, with all of them it is not.
    let (mut possible, mut impossible) = (0, answers.len());
    while impossible - possible > 1 {
        let middle = possible.midpoint(impossible);
        match search(&until(history, answers[middle - 1]), budget) {
            Found::None => impossible = middle,
            Found::Order | Found::TooMuch => possible = middle,
        }
    }
    match impossible.checked_sub(1).and_then(|last| answers.get(last)) {
        Some(last) => until(history, *last),
        None => history.clone(),
    }
}

/// Returns the history as it was known at this time.
fn until<W: Model>(history: &History<W>, moment: At) -> History<W> {
    let mut cut = history.clone();
    cut.ops.retain(|op| op.invoked <= moment);
    for op in &mut cut.ops {
        op.returned = op.returned.filter(|at| *at <= moment);
    }
    cut
}

/// Keeps the certain operations, and the uncertain changes of the same tokens or versions.
fn only_relevant<W: Model>(mut history: History<W>) -> History<W> {
    let refers_to: Vec<_> =
        history.ops.iter().filter(|op| op.is_certain()).filter_map(|op| op.what.refers_to()).collect();
    history.ops.retain(|op| {
        op.is_certain() || (op.what.may_change() && op.what.refers_to().is_some_and(|token| refers_to.contains(&token)))
    });
    history.ops.sort_by_key(|op| (op.invoked, op.returned));
    history
}
