//! Logs each lock that an operator breaks, once, on the node that leads the shard, whichever way the command came.
//!
//! The log escapes names, reasons and holders, which people choose, so that one break is one line.

use wardlock_protocol::{Command, Key, Outcome, limits};

/// A break in an entry that is in flight.
pub(super) struct Break {
    /// The index of its command in the entry.
    at: usize,
    key: Key,
    reason: String,
}

/// The breaks among an entry's commands. Most entries have none.
pub(super) fn find(commands: &[Command]) -> Vec<Break> {
    let breaks = commands.iter().enumerate().filter_map(|(at, command)| match command {
        Command::Break { key, reason }
        | Command::BreakGrant { key, reason, .. }
        | Command::EndLockDelay { key, reason } => Some(Break { at, key: key.clone(), reason: reason.clone() }),
        _ => None,
    });
    breaks.collect()
}

/// Logs the breaks that have changed something.
pub(super) fn log(breaks: &[Break], outcomes: &[Outcome]) {
    for Break { at, key, reason } in breaks {
        if outcomes.get(*at) == Some(&Outcome::Cleared) {
            let (name, reason) = (key.name.as_str(), reason.as_str());
            tracing::warn!(name, reason, "an operator has ended a lock delay or reset a job");
        }
        let Some(Outcome::Broken(grants)) = outcomes.get(*at) else { continue };
        let Some(first) = grants.first() else { continue };
        let holders: Vec<&str> = grants.iter().take(limits::SHOWN).map(|grant| grant.holder.as_str()).collect();
        tracing::warn!(
            kind = key.kind.name(),
            name = key.name.as_str(),
            reason = reason.as_str(),
            ?holders,
            grants = grants.len(),
            lock_id = %first.lock_id,
            "an operator has broken a lock"
        );
    }
}

#[cfg(test)]
mod tests {
    use std::{io, sync::Arc};

    use parking_lot::Mutex;
    use wardlock_protocol::{
        Grant, Incarnation, LockId, Metadata, Millis, Mode, Name, Revision, SessionId, Token, WallMs,
    };

    use super::*;

    #[derive(Clone, Default)]
    struct Written(Arc<Mutex<Vec<u8>>>);

    impl io::Write for Written {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.lock().extend(bytes);
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn a_break_is_one_line_whatever_the_names_hold() {
        let key = Key::lock(Name::new("a\nFAKED row").expect("a name"));
        let grant = Grant {
            lock_id: LockId::new(SessionId::new(Incarnation(1), 1), Token(1), &key),
            holder: "w\r\n\u{202e}7".to_owned(),
            mode: Mode::Exclusive,
            lease: None,
            session_ttl: Millis(0),
            acquired: WallMs(0),
            expires: None,
            waited: Millis(0),
            value: None,
            metadata: Metadata::new(),
            revision: Revision(1),
        };
        let broken = |reason: &str| Command::Break { key: key.clone(), reason: reason.to_owned() };
        let commands = [Command::Tick, broken("it\nhangs"), broken("it was free")];
        let outcomes = [Outcome::Done, Outcome::Broken(vec![grant]), Outcome::Broken(Vec::new())];
        let written = Written::default();
        let writer = written.clone();
        let subscriber = tracing_subscriber::fmt().with_ansi(false).with_writer(move || writer.clone()).finish();
        tracing::subscriber::with_default(subscriber, || log(&find(&commands), &outcomes));
        let text = String::from_utf8(written.0.lock().clone()).expect("a text");
        assert_eq!(text.lines().count(), 1, "{text}");
        for part in [r#"name="a\nFAKED row""#, r#"reason="it\nhangs""#, r#"w\r\n\u{202e}7"#] {
            assert!(text.contains(part), "{part} is missing: {text}");
        }
    }
}
