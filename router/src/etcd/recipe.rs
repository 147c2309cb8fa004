//! Recognizes the reads and transactions of the lock recipes, and refuses all others.
//!
//! An unknown recipe may take an empty list of keys as proof that it holds its lock. So no range is answered except those
//! whose meaning is known.

use bytes::Bytes;
use wardlock_protocol::{Key, Kind};

use super::{
    keys::{self, Entry, Lease, Role, Target},
    messages::*,
    status::{Code, NO_KEY, NO_LEASE, Status, unsupported},
};

/// Maximum size of a value, which must fit the metadata of a grant beside its key.
const VALUE_BYTES: usize = 1_024;
/// Maximum number of comparisons, and of operations in a branch.
const STEPS: usize = 4;

/// The meaning of a range request.
pub(super) enum Read {
    One(Target),
    /// The last key with the prefix that was created before this revision, which is the caller's own.
    Ahead(String, i64),
}

/// A key to create.
pub(super) struct Claim {
    pub(super) object: Key,
    pub(super) key: String,
    pub(super) lease: Lease,
    pub(super) value: Bytes,
}

/// The meaning of a transaction, all of whose steps are about one key.
pub(super) enum Recipe {
    /// Takes the lock with the key's name if it is free.
    TryLock(Claim),
    /// Takes a lock or joins its queue, and asks for the holder.
    Mutex(Claim),
    /// Campaigns in an election.
    Campaign(Claim),
    /// Compares the key, and then reads it, deletes it or sets its value.
    Guarded(Target),
}

impl Claim {
    pub(super) fn new(object: Key, key: &str, lease: i64, value: &Bytes) -> Result<Claim, Status> {
        if value.len() > VALUE_BYTES {
            return Err(Code::InvalidArgument.because(format_args!("a value may have at most {VALUE_BYTES} bytes")));
        }
        Ok(Claim { object, key: key.to_owned(), lease: Lease::of(lease).ok_or(NO_LEASE)?, value: value.clone() })
    }
}

/// Refuses an operation, and names the beginning of its key, by which an operator finds the program.
pub(super) fn refuse(what: &str, key: &[u8]) -> Status {
    unsupported(format_args!("{what} at {:?}", String::from_utf8_lossy(&key[..key.len().min(80)])))
}

/// Makes the checks that etcd makes before it looks at any key, even for a branch that does not run.
pub(super) fn check_put(put: &PutRequest) -> Result<(), Status> {
    if put.key.is_empty() {
        return Err(NO_KEY);
    }
    if put.ignore_value && !put.value.is_empty() {
        return Err(Code::InvalidArgument.with("etcdserver: value is provided"));
    }
    if put.ignore_lease && put.lease != 0 {
        return Err(Code::InvalidArgument.with("etcdserver: lease is provided"));
    }
    Ok(())
}

/// Whether a `Put` would store a key without a lease, whatever the key's state. No lock recipe does that.
pub(super) fn is_plain(put: &PutRequest) -> bool {
    put.lease == 0 && !put.ignore_lease && !put.ignore_value
}

/// The first key of a range. npm's `etcd3` begins the range of a whole namespace with a NUL after its prefix.
pub(super) fn start<'a>(key: &'a [u8], end: &[u8]) -> Result<&'a str, Status> {
    keys::text(key.strip_suffix(b"\0").filter(|prefix| is_prefix(prefix, end)).unwrap_or(key))
}

/// Whether a range has exactly the keys that start with `key`.
pub(super) fn is_prefix(key: &[u8], end: &[u8]) -> bool {
    let both = key.split_last().zip(end.split_last());
    both.is_some_and(|((last, stem), (next, same))| stem == same && last.checked_add(1) == Some(*next))
}

pub(super) fn read(range: &RangeRequest) -> Result<Read, Status> {
    let key = start(&range.key, &range.range_end)?.to_owned();
    if range.revision > 0 || [range.min_mod_revision, range.max_mod_revision, range.min_create_revision] != [0; 3] {
        return Err(refuse("a read by revision", &range.key));
    }
    let is_edge = is_prefix(key.as_bytes(), &range.range_end)
        && range.limit == 1
        && range.sort_target == BY_CREATE
        && !range.count_only;
    match (range.sort_order, range.max_create_revision) {
        (_, 0) if range.range_end.is_empty() => Ok(Read::One(Target::Key(key))),
        (ASCEND, 0) if is_edge => Ok(Read::One(Target::First(key))),
        (DESCEND, before) if is_edge => Ok(Read::Ahead(key, before.saturating_add(1))),
        _ => Err(refuse("listing the keys", &range.key)),
    }
}

pub(super) fn txn(txn: &TxnRequest) -> Result<Recipe, Status> {
    txn.success.iter().chain(&txn.failure).filter_map(|step| step.put.as_ref()).try_for_each(check_put)?;
    let first = txn.compare.first().ok_or_else(|| unsupported("a transaction without a comparison"))?;
    let (key, refused) = (keys::text(&first.key)?, || refuse("this transaction", &first.key));
    let is_known = |it: &Compare| (EQUAL..=NOT_EQUAL).contains(&it.result) && (VERSION..=LEASE).contains(&it.target);
    if txn.compare.len().max(txn.success.len()).max(txn.failure.len()) > STEPS
        || !txn.compare.iter().all(|it| is_known(it) && it.key == key && it.range_end.is_empty())
    {
        return Err(refused());
    }
    // Only the first step of the success branch may write.
    let (put, reads) = match &txn.success[..] {
        [RequestOp { put: Some(put), range: None, delete: None }, reads @ ..] if put.key == key && !is_plain(put) => {
            (Some(put), reads)
        }
        [RequestOp { delete: Some(it), range: None, put: None }] if it.key == key && it.range_end.is_empty() => {
            (None, &[][..])
        }
        reads => (None, reads),
    };
    let is_absent = first.result == EQUAL && first.target <= MOD && operand(first) == 0;
    let create = put.filter(|put| is_absent && txn.compare.len() == 1 && !put.ignore_value && !put.ignore_lease);
    // The lease may be invalid, and must then get the error for that.
    let queue = create.and_then(|put| {
        let (name, id) = key.rsplit_once('/')?;
        (i64::from_str_radix(id, 16) == Ok(put.lease) || id.parse() == Ok(put.lease)).then_some(name)
    });
    let mut asks_for_holder = false;
    for step in reads.iter().chain(&txn.failure) {
        let RequestOp { range: Some(range), put: None, delete: None } = step else { return Err(refused()) };
        match read(range)? {
            Read::One(Target::Key(read)) if read == key => {}
            Read::One(Target::First(prefix)) if queue == Some(keys::name_of(&prefix)) => asks_for_holder = true,
            _ => return Err(refused()),
        }
    }
    let Some(put) = create else { return Ok(Recipe::Guarded(Target::Key(key.to_owned()))) };
    let claim = |object| Claim::new(object, key, put.lease, &put.value);
    match queue {
        Some(name) if asks_for_holder => claim(keys::lock(name)?).map(Recipe::Mutex),
        Some(name) => claim(keys::election(name)?).map(Recipe::Campaign),
        None => claim(keys::lock(key)?).map(Recipe::TryLock),
    }
}

/// Evaluates a comparison. Programs prove ownership in this way, so only the key of a holder or a candidate equals anything.
pub(super) fn holds(compare: &Compare, entry: Option<&Entry>) -> bool {
    let operand = operand(compare);
    let order = match (entry, compare.target) {
        (None, VALUE) => return false,
        (None, _) => 0.cmp(&operand),
        (Some(entry), _)
            if compare.result == EQUAL
                && !matches!(
                    (entry.role, entry.object.kind),
                    (Role::Holder(_), _) | (Role::Waiter(_), Kind::Election)
                ) =>
        {
            return false;
        }
        (Some(entry), VALUE) => entry.kv.value.cmp(&compare.value),
        (Some(entry), VERSION) => entry.kv.version.cmp(&operand),
        (Some(entry), LEASE) => entry.kv.lease.cmp(&operand),
        (Some(entry), MOD) if entry.kv.version > 1 || !entry.was_created_at(operand) => {
            entry.kv.mod_revision.cmp(&operand)
        }
        (Some(entry), _) if entry.was_created_at(operand) => std::cmp::Ordering::Equal,
        (Some(entry), _) => entry.kv.create_revision.cmp(&operand),
    };
    match compare.result {
        EQUAL => order.is_eq(),
        GREATER => order.is_gt(),
        LESS => order.is_lt(),
        _ => order.is_ne(),
    }
}

fn operand(compare: &Compare) -> i64 {
    match compare.target {
        VERSION => compare.version,
        CREATE => compare.create_revision,
        MOD => compare.mod_revision,
        _ => compare.lease,
    }
}
