//! The waiting calls of one connection, with their deadlines.
//!
//! Each call has a slot in a table. Its id on the wire is the number of the slot and a count of its uses, so a reply
//! finds the slot without a search. The slot holds the waker and the deadline of the call. No call has a timer: one
//! task checks all deadlines of the table when the earliest may have come, at most once in [`GRAIN`]. Deadlines are
//! much later than answers, so the task runs about once per timeout, however many calls are answered meanwhile. It ends
//! when there are no deadlines. A call takes the table's lock three times, briefly, and allocates nothing.
//!
//! # Promises
//! 1. Every entered call is completed: by its reply, or with [`CallError::Lost`] when the connection ends.
//! 2. After the end no call can be entered, so none waits forever.
//! 3. A call whose future is dropped frees its slot at once. The table is bounded.
//! 4. A late reply to a call that no longer waits is dropped, even if another call has its slot.
//! 5. A wait ends at its deadline, or later by at most [`GRAIN`] and the granularity of timers. The call stays
//!    entered, so its caller can wait again.

use std::{
    cell::OnceCell,
    mem,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll},
    time::Duration,
};

use parking_lot::Mutex;
use tokio::{
    runtime::Handle,
    sync::Notify,
    time::{Instant, timeout_at},
};
use wardlock_wire::CommitTiming;

use crate::{CallError, CallResult, prefetch::CacheLines, requests::trace, wakeups::TaskWaker};

/// The most waiting calls of one connection.
const CALLS: usize = 1 << SLOT_BITS;
/// The low bits of a call's id are the number of its slot, the others count the uses of the slot.
const SLOT_BITS: u32 = 18;
/// The longest delay between a deadline and the end of the wait.
const GRAIN: Duration = Duration::from_millis(10);

thread_local! {
    static RUNTIME: OnceCell<Handle> = const { OnceCell::new() };
}

/// Makes the tables that this thread creates check their deadlines on its runtime, which must never end. Other tables use
/// the runtime of any caller, and that may be blocked while another caller waits.
pub fn check_deadlines_on_this_runtime() {
    RUNTIME.with(|runtime| drop(runtime.set(Handle::current())));
}

/// The table of waiting calls.
pub struct Pending {
    /// Changes only while the table is locked.
    open: AtomicBool,
    table: Mutex<Table>,
    /// Wakes the deadline task for an earlier deadline.
    earlier: Notify,
    runtime: Option<Handle>,
}

#[derive(Default)]
struct Table {
    slots: Vec<Slot>,
    free: Vec<u32>,
    /// The earliest deadline, or an earlier time.
    next: Option<Instant>,
    /// Whether the deadline task runs.
    watched: bool,
}

#[derive(Default)]
struct Slot {
    turn: u64,
    /// The slot that the next call has probably taken. It is prefetched, because most calls are answered in their order.
    next: u32,
    /// Whether the call has joined the queue of a lock since its caller last polled.
    has_queued: bool,
    state: SlotState,
    /// Only a slow call has this.
    timing: Option<Box<CommitTiming>>,
}

#[derive(Default)]
#[allow(
    clippy::large_enum_variant,
    reason = "a box would be allocated on one thread and freed on another, which is slow"
)]
enum SlotState {
    #[default]
    Free,
    Waiting {
        waker: Option<TaskWaker>,
        until: Option<Instant>,
    },
    /// The deadline has passed, and the caller has not polled since.
    Overdue,
    Answered(CallResult),
}

impl Table {
    /// Returns the slot of a call, unless the call is over.
    fn slot(&mut self, id: u64) -> Option<&mut Slot> {
        let slot = self.slots.get_mut(id as usize % CALLS)?;
        (slot.turn == id >> SLOT_BITS).then_some(slot)
    }

    /// Ends a call. The caller drops the returned state after unlocking the table, because dropping a waker can run any
    /// code.
    fn leave(&mut self, id: u64) -> SlotState {
        let Some(slot) = self.slot(id) else { return SlotState::Free };
        slot.turn += 1;
        (slot.timing, slot.has_queued) = (None, false);
        let (left, next) = (mem::take(&mut slot.state), slot.next);
        self.prefetch(next);
        self.free.push((id as usize % CALLS) as u32);
        left
    }

    fn prefetch(&self, slot: u32) {
        if let Some(slot) = self.slots.get(slot as usize) {
            CacheLines::of(slot).prefetch();
        }
    }
}

impl Pending {
    /// Creates an empty table.
    pub fn new() -> Arc<Pending> {
        let runtime = RUNTIME.with(|runtime| runtime.get().cloned());
        Arc::new(Pending { open: AtomicBool::new(true), table: Mutex::default(), earlier: Notify::new(), runtime })
    }

    /// Enters a call.
    pub fn enter(self: &Arc<Self>) -> Result<PendingCall, CallError> {
        let mut table = self.table.lock();
        if !self.is_open() {
            return Err(CallError::NotSent("the connection is closing".into()));
        }
        let slot = match table.free.pop() {
            Some(slot) => slot,
            None if table.slots.len() < CALLS => {
                table.slots.push(Slot::default());
                (table.slots.len() - 1) as u32
            }
            None => return Err(CallError::NotSent("too many calls wait for this node".into())),
        };
        let next = table.free.last().map_or(slot + 1, |free| *free);
        table.prefetch(next);
        let entry = &mut table.slots[slot as usize];
        entry.next = next;
        entry.state = SlotState::Waiting { waker: None, until: None };
        let id = entry.turn << SLOT_BITS | u64::from(slot);
        drop(table);
        Ok(PendingCall { pending: self.clone(), id, over: false, has_queued: false })
    }

    /// Completes a call with its reply (promise 4).
    pub fn complete(&self, id: u64, answered: CallResult) {
        let mut table = self.table.lock();
        let Some(slot) = table.slot(id) else { return };
        if !matches!(slot.state, SlotState::Waiting { .. } | SlotState::Overdue) {
            return;
        }
        let (before, next) = (mem::replace(&mut slot.state, SlotState::Answered(answered)), slot.next);
        table.prefetch(next);
        drop(table);
        if let SlotState::Waiting { waker: Some(waker), .. } = before {
            waker.send();
        }
    }

    /// Keeps the timing of a call for its reply, which follows.
    pub(crate) fn set_timing(&self, id: u64, timing: CommitTiming) {
        if let Some(slot) = self.table.lock().slot(id) {
            slot.timing = Some(Box::new(timing));
        }
    }

    /// Notes that a call waits in the queue of a lock, and wakes its caller, whose measurement then leaves the wait out.
    pub(crate) fn set_queued(&self, id: u64) {
        let mut table = self.table.lock();
        let Some(slot) = table.slot(id) else { return };
        slot.has_queued = true;
        let SlotState::Waiting { waker, .. } = &mut slot.state else { return };
        let waker = waker.take();
        drop(table);
        waker.into_iter().for_each(TaskWaker::send);
    }

    /// Refuses new calls. Those that wait go on.
    pub(crate) fn retire(&self) {
        let _table = self.table.lock();
        self.open.store(false, Ordering::Release);
    }

    /// Ends the connection: every waiting call is lost.
    pub(crate) fn end(&self) {
        let mut table = self.table.lock();
        self.open.store(false, Ordering::Release);
        let mut wakers = Vec::new();
        for slot in &mut table.slots {
            match &mut slot.state {
                SlotState::Waiting { waker, .. } => wakers.extend(waker.take()),
                SlotState::Overdue => {}
                SlotState::Free | SlotState::Answered(_) => continue,
            }
            slot.state = SlotState::Answered(Err(CallError::Lost));
        }
        // There are no deadlines left, so the deadline task ends.
        table.next = None;
        drop(table);
        self.earlier.notify_one();
        wakers.into_iter().for_each(TaskWaker::send);
    }

    pub(crate) fn is_open(&self) -> bool {
        self.open.load(Ordering::Acquire)
    }

    /// Polls a call. The result is `None` if its deadline has passed.
    fn poll(
        self: &Arc<Self>,
        id: u64,
        has_queued: &mut bool,
        context: &Context<'_>,
        deadline: Option<Instant>,
    ) -> Poll<Option<CallResult>> {
        let mut table = self.table.lock();
        let Some(slot) = table.slot(id) else { return Poll::Ready(Some(Err(CallError::Lost))) };
        if mem::take(&mut slot.has_queued) {
            *has_queued = true;
            trace::begin_wait();
        }
        if matches!(slot.state, SlotState::Overdue) {
            slot.state = SlotState::Waiting { waker: None, until: None };
            return Poll::Ready(None);
        }
        let SlotState::Waiting { waker, until } = &mut slot.state else {
            if let Some(timing) = &slot.timing {
                trace::slow_commit(**timing);
            }
            let left = table.leave(id);
            drop(table);
            return Poll::Ready(match left {
                SlotState::Answered(answered) => Some(answered),
                _ => None,
            });
        };
        let replaced = match waker {
            Some(waker) if waker.will_wake(context.waker()) => None,
            waker => waker.replace(TaskWaker::new(context.waker())),
        };
        *until = deadline;
        let earlier = deadline.is_some_and(|deadline| table.next.is_none_or(|next| deadline < next));
        let mut watched = true;
        if earlier {
            table.next = deadline;
            watched = mem::replace(&mut table.watched, true);
        }
        drop(table);
        drop(replaced);
        if !watched {
            // Spawn with the table unlocked: a runtime that is shutting down drops the task at once, and its drop locks
            // the table.
            self.runtime.clone().unwrap_or_else(Handle::current).spawn(DeadlineTask(Some(self.clone())).run());
        } else if earlier {
            self.earlier.notify_one();
        }
        Poll::Pending
    }

    /// Ends the waits whose deadline is not after `now`. Returns the earliest other deadline; if there is none, the
    /// deadline task ends.
    fn sweep(&self, now: Instant) -> Option<Instant> {
        let mut wakers = Vec::new();
        let mut table = self.table.lock();
        let mut next: Option<Instant> = None;
        for slot in &mut table.slots {
            let SlotState::Waiting { waker, until: Some(until) } = &mut slot.state else { continue };
            if *until <= now {
                wakers.extend(waker.take());
                slot.state = SlotState::Overdue;
            } else {
                next = Some(next.map_or(*until, |next| next.min(*until)));
            }
        }
        table.next = next;
        table.watched = next.is_some();
        drop(table);
        wakers.into_iter().for_each(TaskWaker::send);
        next
    }
}

/// The task that checks the deadlines. If its runtime shuts down first, it wakes the waiting callers, and one of them
/// starts another task.
struct DeadlineTask(Option<Arc<Pending>>);

impl DeadlineTask {
    async fn run(mut self) {
        let Some(pending) = self.0.clone() else { return };
        let mut swept = None;
        loop {
            let next = pending.table.lock().next;
            let now = Instant::now();
            // Limit how often the table is scanned, because calls need its lock.
            let wake = next.unwrap_or(now).max(swept.map_or(now, |swept| swept + GRAIN));
            if wake > now {
                let _ = timeout_at(wake, pending.earlier.notified()).await;
                if Instant::now() < wake {
                    continue;
                }
            }
            swept = Some(Instant::now());
            if pending.sweep(Instant::now()).is_none() {
                self.0 = None;
                return;
            }
        }
    }
}

impl Drop for DeadlineTask {
    fn drop(&mut self) {
        let Some(pending) = self.0.take() else { return };
        let mut table = pending.table.lock();
        (table.watched, table.next) = (false, None);
        let waiting = table.slots.iter_mut().filter_map(|slot| match &mut slot.state {
            SlotState::Waiting { waker, until: Some(_) } => waker.take(),
            _ => None,
        });
        let wakers: Vec<TaskWaker> = waiting.collect();
        drop(table);
        wakers.into_iter().for_each(TaskWaker::send);
    }
}

/// A waiting call. Dropping it frees its slot.
pub struct PendingCall {
    pending: Arc<Pending>,
    id: u64,
    over: bool,
    pub(crate) has_queued: bool,
}

impl PendingCall {
    /// Returns the id that the reply must have.
    pub fn id(&self) -> u64 {
        self.id
    }

    /// Returns the answer, or `None` if the deadline has passed.
    pub(crate) fn poll(&mut self, context: &Context<'_>, deadline: Option<Instant>) -> Poll<Option<CallResult>> {
        let polled = self.pending.poll(self.id, &mut self.has_queued, context, deadline);
        self.over |= matches!(polled, Poll::Ready(Some(_)));
        polled
    }
}

impl Drop for PendingCall {
    fn drop(&mut self) {
        if !self.over {
            let left = self.pending.table.lock().leave(self.id);
            drop(left);
        }
    }
}

#[cfg(test)]
mod tests;
