//! Recognizes the Lua scripts of lock libraries, without running Lua.
//!
//! A script is known by its fingerprint: the SHA-1 of its tokens, each followed by a space. Comments and semicolons are
//! left out, and strings are put in double quotes and lower case. Nearly all strings of the known scripts are commands
//! and options, whose case does not matter. The error for a script shows its fingerprint, for a new row of [`KNOWN`].

mod known;

use bytes::Bytes;
use parking_lot::Mutex;
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use wardlock_link::random;

use self::known::{KNOWN, Row};
use super::{
    action::{Action, Format, LockCommand, TtlFormat},
    command::{Command, database, expire, integer, lease, unsupported, value},
    redisson,
    resp::Reply,
};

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
    /// The same, but a time that is not positive removes the expiry.
    RenewOrPersist,
    /// Sets the expiry to `ARGV[3]` if the key has the value, and at least `ARGV[2]` of its expiry is left. Returns a code
    /// and that rest.
    RenewInTime,
    /// Adds to the expiry, or replaces it unless `ARGV[3]` is 0. A key without an expiry stays without one.
    /// The older script deletes the key if the result is not positive, so it is refused unless its time is positive.
    Extend {
        is_older: bool,
    },
    /// Replaces the expiry if the key has the value and an expiry. Returns an error code.
    RenewIfExpiring,
    /// Returns the rest of the expiry if the key has the value. The result is never less than `otherwise`.
    Ttl {
        otherwise: i64,
    },
    /// The same in seconds, and an error if the key does not have the value.
    SecondsOrError,
    /// Returns the shortest rest of an expiry, if all keys have the value.
    ShortestTtl,
    /// Returns the value and the rest of the expiry. It takes no arguments.
    GetWithTtl {
        is_null_if_free: bool,
    },
    /// Deletes the key, whatever its value.
    Delete,
    /// Sets the key if it is free.
    Acquire(Format),
    /// Sets all keys if all are free.
    AcquireAll,
    /// Sets the key if it is free, or its expiry if it has the value.
    AcquireOrRenew(Format),
    /// The same for all keys, with the time in `ARGV[3]`. The script would also replace a value with the same beginning.
    Obtain,
    /// Sets the expiry if the key has the value, or the key if it is free and `ARGV[3]` is `yes`.
    RenewOrAcquireIfAsked,
    /// Sets the expiry of all keys if all have the value.
    RenewAll(Format),
    /// Deletes each key that has the value; with [`Format::Status`], only if all have it.
    ReleaseAll(Format),
    /// The other script, with its time in seconds.
    InSeconds(&'static Script),
    /// The other script, with the time before the value.
    TimeFirst(&'static Script),
    /// The other script, with its arguments in `KEYS`, after the key.
    InKeys(&'static Script),
    /// The other script, with the number of a database before its arguments.
    AfterDatabase(&'static Script),
    Redisson(redisson::Script),
    /// Changes nothing and returns null. A client sends it when it connects, because Redis Cluster would reject its keys.
    Probe,
    /// Loads, and fails with this reason.
    Refused(&'static str),
}

/// The result of looking up a Lua script in the Redis front.
#[derive(Clone, Debug)]
pub struct ScriptInfo {
    /// The digest of the script without its spacing and comments, by which it is recognized.
    pub fingerprint: String,
    /// The library from which the script is known.
    pub library: Option<&'static str>,
    /// The reason why a call of the script fails. `None` if it is supported.
    pub refusal: Option<&'static str>,
}

impl ScriptInfo {
    /// Looks up a script, as `EVAL` does.
    pub fn of(source: &[u8]) -> ScriptInfo {
        let (fingerprint, known) = recognize(source);
        let refusal = match known {
            Some((_, Script::Refused(why))) => Some(why),
            Some(_) => None,
            None => Some("unknown script"),
        };
        ScriptInfo { fingerprint, library: known.map(|(library, _)| library), refusal }
    }
}

/// The fingerprint of a script, and its library and meaning.
fn recognize(source: &[u8]) -> (String, Option<(&'static str, Script)>) {
    let fingerprint = sha1(&normalize(source));
    let known = find_known(|(known, ..)| *known == fingerprint);
    (fingerprint, known)
}

fn find_known(fits: impl Fn(&Row) -> bool) -> Option<(&'static str, Script)> {
    KNOWN.iter().find_map(|(library, rows)| Some((*library, rows.iter().find(|row| fits(row))?.1)))
}

/// The scripts that clients have loaded, by their SHA-1.
#[derive(Default)]
pub(super) struct Scripts(Mutex<random::Map<String, Script>>);

impl Scripts {
    /// Recognizes a script and remembers its SHA-1, which it returns.
    pub(super) fn load(&self, source: &[u8]) -> Result<(String, Script), Reply> {
        let (sha, (fingerprint, known)) = (sha1(source), recognize(source));
        let Some((_, script)) = known else {
            return Err(unsupported(&format!(
                "unknown script {sha} with fingerprint {fingerprint}, and Lua is not run"
            )));
        };
        let mut loaded = self.0.lock();
        if loaded.len() >= LOADED {
            // Clients load a script again when they get NOSCRIPT.
            loaded.clear();
        }
        loaded.insert(sha.clone(), script);
        Ok((sha, script))
    }

    /// The script with this SHA-1.
    pub(super) fn find(&self, sha: &[u8]) -> Result<Script, Reply> {
        let sha = String::from_utf8_lossy(sha).to_ascii_lowercase();
        let built_in = find_known(|(.., spellings)| spellings.contains(&sha.as_str())).map(|(_, script)| script);
        let found = built_in.or_else(|| self.0.lock().get(&sha).copied());
        // Some clients compare the whole message.
        found.ok_or_else(|| Reply::Error("NOSCRIPT No matching script. Please use EVAL.".into()))
    }
}

impl Script {
    /// The command that does what the script would do with these `KEYS` and `ARGV`.
    pub(super) fn call(self, keys: &[&[u8]], argv: &[&[u8]]) -> Result<Command, Reply> {
        let argument = |at: usize| argv.get(at).copied().ok_or_else(|| Reply::refused("the script lacks an argument"));
        let (own, millis) = (|| value(argument(0)?), || integer(argument(1)?));
        let expected = || argument(0).map(|own| Some(Bytes::copy_from_slice(own)));
        let lease_at = |at| lease(integer(argument(at)?)?);
        let lease = || lease_at(1);
        let (first, others) = keys.split_at(keys.len().min(1));
        let one = |action, format| LockCommand::new(first, action, format).map(Command::Lock);
        let all = |action, format| LockCommand::new(keys, action, format).map(Command::Lock);
        match self {
            Script::Release(format) => one(Action::Release(expected()?), format),
            Script::ReleaseAll(format) => all(Action::Release(expected()?), format),
            Script::Delete => one(Action::Release(None), Format::Count),
            Script::Renew(format) => one(expire(expected()?, millis()?)?, format),
            Script::RenewIfPositive if millis()? <= 0 => one(Action::Exists(expected()?), Format::Count),
            Script::RenewOrPersist if millis()? <= 0 => one(Action::Persist(own()?), Format::Count),
            Script::RenewIfPositive | Script::RenewOrPersist => {
                one(Action::Renew(expected()?, lease()?), Format::Count)
            }
            Script::RenewInTime => {
                one(Action::RenewInTime { value: own()?, least: millis()?, lease: lease_at(2)? }, Format::Count)
            }
            Script::RenewAll(format) => all(Action::Renew(expected()?, lease()?), format),
            Script::Extend { is_older } => {
                let millis = if is_older { lease().and(millis())? } else { millis()? };
                let adds = argv.get(2).is_some_and(|replaces| *replaces == b"0");
                one(Action::Extend { value: own()?, millis, adds }, Format::Count)
            }
            Script::RenewIfExpiring => {
                one(Action::Extend { value: own()?, millis: lease().and(millis())?, adds: false }, Format::ErrorCode)
            }
            Script::Ttl { otherwise } => one(Action::TtlIfEqual(own()?, TtlFormat::AtLeast(otherwise)), Format::Count),
            Script::SecondsOrError => one(Action::TtlIfEqual(own()?, TtlFormat::SecondsOrError), Format::Count),
            Script::ShortestTtl => all(Action::TtlIfEqual(own()?, TtlFormat::MillisOrNull), Format::Count),
            Script::GetWithTtl { is_null_if_free } => one(Action::GetWithTtl { is_null_if_free }, Format::Count),
            Script::Acquire(format) => one(Action::Acquire(own()?, Some(lease()?)), format),
            Script::AcquireAll => all(Action::Acquire(own()?, Some(lease()?)), Format::Count),
            Script::AcquireOrRenew(format) => one(Action::AcquireOrRenew(own()?, lease()?), format),
            Script::Obtain => all(Action::AcquireOrRenew(own()?, lease_at(2)?), Format::Status),
            Script::RenewOrAcquireIfAsked => match argument(2) {
                Ok(b"yes") => one(Action::AcquireOrRenew(own()?, lease()?), Format::Status),
                _ => one(Action::Renew(expected()?, lease()?), Format::Status),
            },
            Script::InSeconds(script) => {
                let millis = integer(argument(1)?)?.saturating_mul(1_000).to_string();
                script.call(keys, &[argument(0)?, millis.as_bytes()])
            }
            Script::TimeFirst(script) => script.call(keys, &[argument(1)?, argument(0)?]),
            Script::InKeys(script) => script.call(first, others),
            Script::AfterDatabase(script) => database(argument(0)?).and_then(|()| script.call(keys, &argv[1..])),
            Script::Redisson(script) => script.call(keys, argv).map(Command::Lock),
            Script::Probe => Ok(Command::Reply(Reply::Null)),
            Script::Refused(why) => Err(unsupported(why)),
        }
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
            // Valkey has this second name for the same API.
            b"server" if source.trim_ascii_start().starts_with(b".") => tokens.extend(b"redis"),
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_script_may_call_valkeys_api_by_either_name() {
        let unlock = |first: &str, second: &str| {
            let source = format!(
                "if {first}.call('get',KEYS[1]) == ARGV[1] then return {second}.call('del',KEYS[1]) else return 0 end"
            );
            ScriptInfo::of(source.as_bytes()).refusal
        };
        assert_eq!([unlock("server", "server"), unlock("redis", "server ")], [None, None]);
        assert_eq!(unlock("myserver", "server"), Some("unknown script"));
    }
}
