//! Limits the large answers that a gateway fetches and holds at once.
//!
//! The size of an answer is unknown until it arrives, so a read counts as much as the recent answers of its class. It
//! waits for room in the window of that class, and on a socket also in the socket's own. A large answer then stays
//! charged to its socket and to the gateway until it is written. Changes, keep-alives and the reads of other classes
//! never wait here.

use std::{
    pin::pin,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use futures_util::{FutureExt, future::BoxFuture};
use tokio::{
    sync::{Mutex, OwnedSemaphorePermit, Semaphore},
    time::{Instant, sleep, timeout},
};
use wardlock_link::requests::trace;
use wardlock_wire::LARGE_BYTES;

use super::{Call, CallResult, Code, Problem, Reply, Route, handlers::locks::NO_FORECAST};
use crate::memory::{
    GatewayMemory,
    slow_readers::{Charge, Unread},
};

/// An answer of up to this size is not charged.
const SMALL_BYTES: usize = 64 << 10;
/// The size of a window, and the most that one read takes of it.
const WINDOW_BYTES: usize = 8 << 20;
const READ_BYTES_MAX: usize = WINDOW_BYTES / 2;
/// With this many unread bytes, or the gateway's share for them, large reads are delayed. With twice as many, they are
/// refused.
const UNREAD_BYTES: usize = 128 << 20;
/// The longest such delay, and the interval at which it is checked. It must end, because the next answer may be small.
const DELAY: Duration = Duration::from_secs(1);
const DELAY_STEP: Duration = Duration::from_millis(10);
/// The longest wait in a queue that keeps moving.
const WAIT_MAX: Duration = Duration::from_secs(60);
/// The longest wait while no answer is large. The reads in the window may be waiting for a shard without a leader, which
/// must not stop the reads of other shards.
const SMALL_WAIT_MAX: Duration = Duration::from_millis(200);

/// Reads whose answers are alike.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Class {
    Value,
    Txn,
    /// A page that is merged from the pages of all shards.
    List,
    /// One lock, election or service. These reads are frequent and mostly small, and then need no window.
    Object,
}

const CLASSES: [Class; 4] = [Class::Value, Class::Txn, Class::List, Class::Object];

impl Class {
    fn of(route: &Route) -> Option<Class> {
        use Route::{
            Config, Configs, DeadLetters, Elections, Leader, Lock, Locks, Service, Services, Sessions, Tree, Txn,
            Webhooks,
        };
        match route {
            Config(_) => Some(Class::Value),
            Txn => Some(Class::Txn),
            Locks | Elections | Sessions | Configs | Services | Webhooks => Some(Class::List),
            Lock(_) | Leader(_) | Service(_) | Tree | DeadLetters(_) => Some(Class::Object),
            _ => None,
        }
    }

    /// The room that a read takes if recent answers had this size. The minimum bounds a sudden burst of large answers.
    fn cost(self, recent: usize) -> usize {
        let cost = match self {
            Class::Value | Class::Txn => recent.max(WINDOW_BYTES / 48),
            Class::List => (4 * recent).max(WINDOW_BYTES / 16),
            Class::Object => recent,
        };
        cost.min(READ_BYTES_MAX)
    }
}

/// Room for reads, which they get in the order of their arrival.
#[derive(Debug)]
struct Window {
    /// Only the first read in the queue computes its cost, which is then up to date.
    first: Mutex<()>,
    room: Arc<Semaphore>,
}

impl Default for Window {
    fn default() -> Window {
        Window { first: Mutex::new(()), room: Arc::new(Semaphore::new(WINDOW_BYTES)) }
    }
}

impl Window {
    async fn enter(&self, cost: impl Future<Output = usize>) -> OwnedSemaphorePermit {
        let _first = self.first.lock().await;
        let cost = cost.await as u32;
        Arc::clone(&self.room).acquire_many_owned(cost).await.expect("the semaphore is never closed")
    }
}

/// The windows of one socket, which are made when it first needs one.
#[derive(Default)]
pub(super) struct SocketWindows(OnceLock<Box<[[Window; 2]; CLASSES.len()]>>);

/// The reads of one class and consistency.
#[derive(Debug)]
struct Reads {
    class: Class,
    is_stale: bool,
    window: Window,
    /// The size of the last large answer, halved by each smaller one since.
    recent: AtomicUsize,
    /// The number of large answers so far.
    answered: AtomicUsize,
}

/// The windows of a gateway.
#[derive(Debug)]
pub(super) struct ReadWindows {
    /// Stale reads have their own, because they go on while the others wait for a leader.
    reads: [[Reads; 2]; CLASSES.len()],
    pub(super) unread: Arc<Unread>,
}

impl ReadWindows {
    pub(super) fn new(memory: &GatewayMemory) -> ReadWindows {
        let reads = |class, is_stale| Reads {
            class,
            is_stale,
            window: Window::default(),
            recent: 0.into(),
            answered: 0.into(),
        };
        ReadWindows {
            reads: CLASSES.map(|class| [reads(class, false), reads(class, true)]),
            unread: Unread::within(memory),
        }
    }

    /// Begins any call. Those that read nothing large pass freely.
    pub(super) fn begin(&self, route: &Route, call: &Call<'_>) -> Read<'_> {
        let is_stale = || {
            call.query != NO_FORECAST && (call.query.contains("consistency=stale") || call.query.contains("maxAge="))
        };
        let reads = Class::of(route).map(|class| &self.reads[class as usize][usize::from(is_stale())]);
        let may_refuse =
            reads.is_some_and(|reads| reads.class != Class::Txn) || matches!(route, Route::Watch | Route::Snapshot);
        Read { unread: &self.unread, reads, may_refuse, room: None }
    }
}

/// A call on its way through the windows.
pub(super) struct Read<'a> {
    unread: &'a Arc<Unread>,
    reads: Option<&'a Reads>,
    /// Whether the answer may be dropped, because the call can run again.
    may_refuse: bool,
    /// The room in the gateway's window, and in the socket's.
    room: Option<Box<(OwnedSemaphorePermit, Option<OwnedSemaphorePermit>)>>,
}

impl Read<'_> {
    /// The wait for room, if the call needs any. Unless the caller has set a timeout, it lasts as long as large answers
    /// keep arriving, and the call's time starts again with each of those periods.
    pub(super) fn wait<'a>(&'a mut self, call: &'a mut Call<'_>) -> Option<BoxFuture<'a, Result<(), Problem>>> {
        let reads = self.reads.filter(|reads| reads.class != Class::Object || reads.is_large())?;
        let (unread, room, socket) = (self.unread, &mut self.room, call.socket_windows);
        let waiting = async move {
            let (arrived, mut entered) = (call.began, pin!(reads.enter(socket, unread)));
            match timeout(SMALL_WAIT_MAX.min(call.left_to_begin()), &mut entered).await {
                Ok(entered) => {
                    *room = Some(Box::new(entered));
                    return Ok(());
                }
                Err(_) if !reads.is_large() && unread.bytes() == 0 => return Ok(()),
                Err(_) => {}
            }
            loop {
                let answered = reads.answered.load(Relaxed);
                if let Ok(entered) = timeout(call.left_to_begin(), &mut entered).await {
                    *room = Some(Box::new(entered));
                    return Ok(());
                }
                if call.has_own_timeout || reads.answered.load(Relaxed) == answered || arrived.elapsed() >= WAIT_MAX {
                    return Err(overloaded());
                }
                call.began = Instant::now();
            }
        };
        Some(waiting.boxed())
    }

    /// Notes the size of the answer, and charges a large one until it is dropped.
    pub(super) fn finish(self, result: CallResult) -> CallResult {
        // A failure of the cluster says nothing about the size of answers.
        if result.as_ref().is_err_and(|problem| problem.status().is_server_error()) {
            return result;
        }
        let bytes = result.as_ref().map_or(0, Reply::bytes);
        if bytes > LARGE_BYTES {
            trace::large();
        }
        if bytes <= SMALL_BYTES {
            if let Some(reads) = self.reads.filter(|reads| reads.is_large()) {
                reads.recent.store(reads.recent.load(Relaxed) / 2, Relaxed);
            }
            return result;
        }
        if let Some(reads) = self.reads {
            reads.recent.store(bytes.max(reads.recent.load(Relaxed) / 2), Relaxed);
        }
        if self.may_refuse && self.unread.bytes() >= 2 * unread_limit(self.unread) {
            return Err(overloaded());
        }
        if let Some(reads) = self.reads {
            reads.answered.fetch_add(1, Relaxed);
        }
        let unsent = Unsent { _charge: self.unread.charge(bytes), _socket: self.room.and_then(|room| room.1) };
        result.map(|reply| Reply { unsent: Some(Box::new(unsent)), ..reply })
    }
}

impl Reads {
    fn is_large(&self) -> bool {
        self.recent.load(Relaxed) > SMALL_BYTES
    }

    async fn enter(
        &self,
        socket: Option<&SocketWindows>,
        unread: &Unread,
    ) -> (OwnedSemaphorePermit, Option<OwnedSemaphorePermit>) {
        let cost = || self.class.cost(self.recent.load(Relaxed));
        let of_socket = match socket {
            Some(SocketWindows(windows)) => {
                let window = &windows.get_or_init(Box::default)[self.class as usize][usize::from(self.is_stale)];
                Some(window.enter(async { cost() }).await)
            }
            None => None,
        };
        let delayed = async {
            let began = Instant::now();
            while self.is_large() && unread.bytes() >= unread_limit(unread) && began.elapsed() < DELAY {
                sleep(DELAY_STEP).await;
            }
            cost()
        };
        (self.window.enter(delayed).await, of_socket)
    }
}

/// The charge for a large answer. A front keeps it until the answer is written.
pub(crate) struct Unsent {
    _charge: Charge,
    _socket: Option<OwnedSemaphorePermit>,
}

fn unread_limit(unread: &Unread) -> usize {
    UNREAD_BYTES.min(unread.memory.share())
}

fn overloaded() -> Problem {
    Code::Overloaded
        .because("too many reads are in flight, or their answers are unread; retry later, or use another gateway")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn unanswered_reads_stop_others_only_while_answers_are_large() {
        let (windows, mut unanswered) = (ReadWindows::new(&GatewayMemory::default()), Vec::new());
        let enter = async || {
            let mut call = Call::new("", &[]);
            let mut read = windows.begin(&Route::Locks, &call);
            let entered = read.wait(&mut call).unwrap().await;
            entered.ok().map(|()| read)
        };
        for _ in 0..100 {
            unanswered.push(enter().await.unwrap());
        }
        unanswered[0].reads.unwrap().recent.store(1 << 20, Relaxed);
        assert!(enter().await.is_none());
    }
}
