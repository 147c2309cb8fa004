//! Recognizes the Lua scripts of lock libraries, without running Lua.
//!
//! A script is known by its fingerprint: the SHA-1 of its tokens, each followed by a space. Comments and semicolons are
//! left out, and strings are put in double quotes and lower case. The strings of all known scripts are commands and
//! options, whose case does not matter. The error for an unknown script shows its fingerprint, for a new row of [`KNOWN`].

use std::sync::{Mutex, PoisonError};

use bytes::Bytes;
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};

use super::{
    action::{Action, Format, LockCommand},
    command::{expire, integer, lease, unsupported, value},
    resp::Reply,
};
use crate::random;

/// Maximum number of spellings of known scripts that a gateway remembers.
const LOADED: usize = 1_024;

/// The meaning of a script. `ARGV[1]` is the caller's value, and `ARGV[2]` a time in milliseconds.
#[derive(Clone, Copy, Debug)]
pub(super) enum Script {
    /// Deletes the key if it has the value.
    Release(Format),
    /// Sets the expiry if the key has the value.
    Renew(Format),
    /// The same, but a time that is not positive changes nothing.
    RenewIfPositive,
    /// Adds to the expiry, or replaces it unless `ARGV[3]` is 0. A key without an expiry stays without one.
    /// The older script deletes the key if the result is not positive, so it is refused unless its time is positive.
    Extend { is_older: bool },
    /// Replaces the expiry with a time in seconds, if the key has the value and an expiry. Returns an error code.
    RenewSeconds,
    /// Returns the rest of the expiry if the key has the value. The result is never less than `otherwise`.
    Ttl { otherwise: i64 },
    /// Sets all keys if all are free.
    Acquire(Format),
    /// Sets the key if it is free, or its expiry if it has the value.
    AcquireOrRenew(Format),
    /// Sets the expiry of all keys if all have the value.
    RenewAll,
    /// Deletes each key that has the value.
    ReleaseEach,
}

/// The fingerprint of each known script, its meaning, and the SHA-1s of its spellings in the libraries. These need no
/// `SCRIPT LOAD`, which a load balancer could send to another gateway than the `EVALSHA` after it.
#[rustfmt::skip]
const KNOWN: &[(&str, Script, &[&str])] = &[
    // The documentation of Redis, redsync before 4.12, node-redlock 3 and ShedLock.
    ("2ef754ffeeb31596df704e628f2802d8da174b65", Script::Release(Format::Count),
        &["00583931c4e4d483f6233879c133c71ed5393f9d", "cf0e94b2e9ffc7e04395cf88f7583fc309985910",
          "194f3902b2dd08557818d09fc2e7682d91480e53", "647c65a442733a1aa440f99908d249d13b4d6c4a",
          "b70c2384248f88e6b75b9f89241a180f856ad852"]),
    ("7c388415956e34d8c2742730b4e43d18b8498a24", Script::Renew(Format::Count),
        &["d75bb8b5bd13532ddedd17762e772346e39b321e", "a7aba3bc5d6e99b3003da8b9d80a63b9f4092ecf",
          "67256370c2d1c87e2250898075542b1a7fa5b917"]),
    // The same with parentheses around the condition, and without `else`.
    ("6f2b2539dbc710db16739fb4a43bc8e2d6588ef3", Script::Release(Format::Count), &[]),
    ("91f9f41c16b20ff7a8224676905f043b1b65c2a2", Script::Release(Format::Count), &[]),
    ("dbd7b3e7e9989ef0bf08e8068bd34746cefdeac0", Script::Release(Format::Count), &[]),
    ("db760eebf70a009d29595131a764d7c2c1867b2f", Script::Renew(Format::Count), &[]),
    ("62fa51931c7089020e168d0219e2ae1754dfa7df", Script::Renew(Format::Count), &[]),
    ("ac0a8c291376e8ad58a155161b3c2b86a736568d", Script::Renew(Format::Count), &[]),
    // redis-py.
    ("98acd4789ea1dc5337a7e5195ff7278e4632e002", Script::Release(Format::Count),
        &["c3f8721cbb97f72bc19e972846bd7aaf91901658"]),
    ("88ceb7a0abff8883fbc5a7197c401e15f9891838", Script::Extend { is_older: true },
        &["a4e8783852e6b949f9ef3a97212805108459a890"]),
    ("97f1f18f8f2ccce5ad0863151d7f1faa55a476be", Script::Extend { is_older: false },
        &["f335028e570b0f7f958d558097d9857b8dd9b09b"]),
    ("c7520133598f3822cbee597d0c465e9be8a464c1", Script::Renew(Format::Count),
        &["1cac51482acf5858da00f6d685d68f886cd6b6b2"]),
    ("ed2c3cb3d05f7fbcd533d3f4b42bf4b3b9443d95", Script::RenewIfPositive,
        &["86adac77e1e4eac7090cbbe12386ad98a2b4124c"]),
    // redsync.
    ("26678605f946a1b807664a0bf0ec42203bdec23a", Script::Release(Format::CountOrFree),
        &["e950836ed1e694540c503ef9972b8de518044d3b"]),
    ("bfbd886bf66fc6510774bf6e3d38affe90d7273b", Script::AcquireOrRenew(Format::Count),
        &["b6b55c439e02c6f52ffb8be7ec8c0d0ac816ea79"]),
    // node-redlock.
    ("2f67b2143b6dea10da53d0a624aaffde3a3c6db3", Script::Acquire(Format::Status),
        &["862f31bf38e9b63ce28d6e9e5143551bb34ef981"]),
    ("0aa591fefbab7bfcca47a7550287d7895f93f1ea", Script::Acquire(Format::Count),
        &["e5a322e2634ef59a516e8ea150cb085afafee684", "96da70f7716f27d278a5218544df37fd8b0a5e4c"]),
    ("ca7113de92b95e40329b1e41c3fec60e580f567a", Script::RenewAll,
        &["ce46f80993d5dac20dd066eb301a4e37994bdbed", "aed6f382e410db8ba7926d4e5e9aab410bf2a78a"]),
    ("0f0e56a413a5876df0cb55a927812291b1b1fb5e", Script::ReleaseEach,
        &["0f0f23b9048b36752b5be114f357ba083449f908", "e4612211c9f8f51c257e26e056b0a654b3187242"]),
    // The spin lock of Spring Integration.
    ("78118334be0232614c21a5bf2904f20e2128736d", Script::AcquireOrRenew(Format::Boolean),
        &["175897a4e379e99e79a54937be09226f76cdcfe5"]),
    ("f0a8990df8f9d7c12deb70eeae58118d95e286b5", Script::Renew(Format::Boolean),
        &["879e0f7b8d83c3266d4e996627438c05dbda0b89"]),
    ("2ba862b6eeebb6c26952fb9bebffbb0d25bd78b2", Script::Release(Format::Boolean),
        &["f0f9038aa2b6d6c3436c72d147573ea2a58f0ef2"]),
    ("47a0651d34b521defa5c00cc210d8860633aa2ac", Script::Release(Format::Boolean),
        &["356d97191f2b63031781ccc0e8e82f02e1995a90"]),
    // redis-semaphore.
    ("60f3e9f1361c2676028697e8f3d52c74f07801a2", Script::Renew(Format::Count),
        &["594683e49a64ebaf975caf5f8079a1d097c438f1"]),
    ("19a56b1ed0dae42bf092ea0d8378eae60aea1ed8", Script::AcquireOrRenew(Format::Count),
        &["15c8f9866a66624fdde522d8ee86a463c6a7b821"]),
    ("59fc40c2430dadce9e370e8dfef3ec570358c663", Script::Release(Format::Count),
        &["7157921a7cc7cfba979acf6d63f073151df17d12"]),
    // python-redis-lock.
    ("713fe64c4d2647b7b38d0b281725d8160c69aad8", Script::Release(Format::ErrorCode),
        &["90da91872223f85eb1376a17e3c4df21ace8c54b"]),
    ("1c87c6347ad689ea66b674516b09f90ef37ef15b", Script::RenewSeconds,
        &["fed16109024d968d9496e4140fe1355bac05ebff"]),
    // pottery.
    ("3c1b57984c3b36aae6025091f273540f1be3767f", Script::Ttl { otherwise: 0 },
        &["f5f7bd3a3aa4a63c507c1155c5ea1219b350d992"]),
    // bsm/redislock before 0.9.
    ("be5bfdce0a8fff90369347691707cb388c316070", Script::Ttl { otherwise: -3 },
        &["6484da7d58920897fdc22b7f9afd1a3d47524ea8"]),
    // rslock.
    ("f0cfe2368cf2f393b1ad4d1c736ebad2309e2f12", Script::Renew(Format::Count),
        &["17a49af0c4b1a9034503fa84f3570f5ca76c4cbf"]),
    // go-zero.
    ("e1699fa3fd58a671322f225f68644b302540b7ba", Script::AcquireOrRenew(Format::Status),
        &["dbecad63894903ddf755d05d73a3eb7432ef75c0"]),
];

/// The scripts that clients have loaded, by their SHA-1.
#[derive(Default)]
pub(super) struct Scripts(Mutex<random::Map<String, Script>>);

impl Scripts {
    /// Recognizes a script and remembers its SHA-1, which it returns.
    pub(super) fn load(&self, source: &[u8]) -> Result<(String, Script), Reply> {
        let (sha, fingerprint) = (sha1(source), sha1(&normalize(source)));
        let Some((_, script, _)) = KNOWN.iter().find(|(known, ..)| *known == fingerprint) else {
            return Err(unsupported(&format!(
                "unknown script {sha} with fingerprint {fingerprint}, and Lua is not run"
            )));
        };
        let mut loaded = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if loaded.len() >= LOADED {
            // Clients load a script again when they get NOSCRIPT.
            loaded.clear();
        }
        loaded.insert(sha.clone(), *script);
        Ok((sha, *script))
    }

    /// The script with this SHA-1.
    pub(super) fn find(&self, sha: &[u8]) -> Result<Script, Reply> {
        let sha = String::from_utf8_lossy(sha).to_ascii_lowercase();
        let built_in = KNOWN.iter().find(|(.., spellings)| spellings.contains(&sha.as_str())).map(|row| row.1);
        let found = built_in.or_else(|| self.0.lock().unwrap_or_else(PoisonError::into_inner).get(&sha).copied());
        // Some clients compare the whole message.
        found.ok_or_else(|| Reply::Error("NOSCRIPT No matching script. Please use EVAL.".into()))
    }
}

impl Script {
    /// The command that does what the script would do with these `KEYS` and `ARGV`.
    pub(super) fn call(self, keys: &[&[u8]], argv: &[&[u8]]) -> Result<LockCommand, Reply> {
        let argument = |at: usize| argv.get(at).copied().ok_or_else(|| Reply::error("the script lacks an argument"));
        let (own, millis) = (argument(0)?, || integer(argument(1)?));
        let expected = || Some(Bytes::copy_from_slice(own));
        let lease = || lease(millis()?).map_err(Reply::error);
        let (action, format) = match self {
            Script::Release(format) => (Action::Release(expected()), format),
            Script::ReleaseEach => (Action::Release(expected()), Format::Count),
            Script::Renew(format) => (expire(expected(), millis()?)?, format),
            Script::RenewIfPositive if millis()? <= 0 => (Action::Exists(expected()), Format::Count),
            Script::RenewIfPositive | Script::RenewAll => (Action::Renew(expected(), lease()?), Format::Count),
            Script::Extend { is_older } => {
                let millis = if is_older { lease().and(millis())? } else { millis()? };
                let adds = argv.get(2).is_some_and(|replaces| *replaces == b"0");
                (Action::Extend { value: value(own)?, millis, adds }, Format::Count)
            }
            Script::RenewSeconds => {
                let millis = lease().and(millis())?.saturating_mul(1_000);
                (Action::Extend { value: value(own)?, millis, adds: false }, Format::ErrorCode)
            }
            Script::Ttl { otherwise } => (Action::TtlIfEqual { value: value(own)?, otherwise }, Format::Count),
            Script::Acquire(format) => (Action::Acquire(value(own)?, Some(lease()?)), format),
            Script::AcquireOrRenew(format) => (Action::AcquireOrRenew(value(own)?, lease()?), format),
        };
        let uses_all_keys = matches!(self, Script::Acquire(Format::Count) | Script::RenewAll | Script::ReleaseEach);
        LockCommand::new(if uses_all_keys { keys } else { &keys[..keys.len().min(1)] }, action, format)
    }
}

/// The text from which the fingerprint is made.
fn normalize(mut source: &[u8]) -> Vec<u8> {
    let is_word = |byte: &u8| byte.is_ascii_alphanumeric() || *byte == b'_';
    let mut tokens = Vec::with_capacity(source.len());
    while let [first, rest @ ..] = source {
        let until = |is_end: &dyn Fn(&u8) -> bool| 1 + rest.iter().position(is_end).unwrap_or(rest.len());
        let length = match (first, rest) {
            (b'-', [b'-', comment @ ..]) => match comment_length(comment) {
                Some(length) => 2 + length,
                // Lua refuses a block comment without an end. It stays, so the script is unknown.
                None => return source.to_vec(),
            },
            (b'"' | b'\'', _) => source.len().min(until(&|byte| byte == first) + 1),
            (b'=' | b'~' | b'<' | b'>', [b'=', ..]) => 2,
            _ if is_word(first) => until(&|byte| !is_word(byte)),
            _ => 1,
        };
        let token;
        (token, source) = source.split_at(length);
        match token {
            [b'-', b'-', ..] => continue,
            [byte] if byte.is_ascii_whitespace() || *byte == b';' => continue,
            [b'"' | b'\'', text @ .., _] => tokens.extend([b"\"", &text.to_ascii_lowercase()[..], b"\""].concat()),
            _ => tokens.extend(token),
        }
        tokens.push(b' ');
    }
    tokens
}

/// The length of the comment after a `--`: a block such as `[[…]]` or `[==[…]==]`, or else the rest of the line.
fn comment_length(text: &[u8]) -> Option<usize> {
    let level = text.iter().skip(1).take_while(|byte| **byte == b'=').count();
    if text.first() != Some(&b'[') || text.get(level + 1) != Some(&b'[') {
        return Some(text.iter().position(|byte| b"\r\n".contains(byte)).unwrap_or(text.len()));
    }
    let end = [b"]", &text[1..=level], b"]"].concat();
    text.windows(end.len()).position(|window| window == end).map(|at| at + end.len())
}

pub(super) fn sha1(bytes: &[u8]) -> String {
    let digits = digest(&SHA1_FOR_LEGACY_USE_ONLY, bytes);
    let digits = digits.as_ref().iter().flat_map(|byte| [byte >> 4, byte & 15]);
    digits.filter_map(|digit| char::from_digit(digit.into(), 16)).collect()
}
