//! The help of every command: its words, its examples, and the flags of earlier releases.

use clap::{Command, CommandFactory, Parser, error::ErrorKind};
use wardlock::cli::Cli;

/// Every command with its full name, such as `wardlock lock run`.
pub(crate) fn commands() -> Vec<(String, Command)> {
    fn add(command: &Command, path: String, all: &mut Vec<(String, Command)>) {
        for sub in command.get_subcommands().filter(|sub| sub.get_name() != "help") {
            add(sub, format!("{path} {}", sub.get_name()), all);
        }
        all.push((path, command.clone()));
    }
    let (mut root, mut all) = (Cli::command(), Vec::new());
    root.build();
    add(&root, "wardlock".to_owned(), &mut all);
    all
}

/// The long help on one line, in lowercase.
fn help(command: &mut Command) -> String {
    command.render_long_help().to_string().to_lowercase().split_whitespace().collect::<Vec<_>>().join(" ")
}

#[test]
fn help_uses_the_terms_that_users_search_for() {
    const TERMS: [(&str, &[&str]); 12] = [
        ("CA", &["authority", "authorities"]),
        ("CPU", &["processor", "processors"]),
        ("binary, process or client", &["program", "programs"]),
        ("bootstrap", &["found a cluster", "founds", "founded", "founder", "founders", "founding"]),
        ("retry", &["repeat the", "repeat it", "is repeated"]),
        ("in flight", &["under way"]),
        ("expires", &["it ends", "session ends", "lock ends", "lease ends", "outlives"]),
        ("cycle", &["circle"]),
        ("webhook, history", &["hook", "trail"]),
        ("disk id, cluster version, membership change", &["birth", "level", "the order is", "an order"]),
        ("unreachable, timeout", &["silence", "silent"]),
        ("maximum", &["the most of", "the longest such", "at the most"]),
    ];
    let mut wrong = Vec::new();
    for (path, mut command) in commands() {
        let help = help(&mut command);
        let words: Vec<&str> = help.split(' ').map(|word| word.trim_matches(['.', ',', ':', ';', '(', ')'])).collect();
        let text = format!(" {} ", words.join(" "));
        for (better, homemade) in TERMS {
            let used = homemade.iter().filter(|word| text.contains(&format!(" {word} ")));
            wrong.extend(used.map(|word| format!("{path}: {word:?} should be {better}")));
        }
        let is_vague = |pair: &&[&str]| {
            matches!(pair[1], "token" | "tokens") && !["fencing", "watch", "bearer", "access"].contains(&pair[0])
        };
        // `wardlock access` lists a command with the name `token`.
        let prose = words.windows(2).filter(is_vague).filter(|_| path != "wardlock access");
        wrong.extend(prose.map(|pair| format!("{path}: {:?} does not say which token", pair.join(" "))));
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn each_command_has_its_own_description_and_an_example_of_itself() {
    let mut described = std::collections::BTreeMap::new();
    for (path, command) in commands() {
        let about = command.get_about().unwrap_or_else(|| panic!("{path} has no description")).to_string();
        assert_eq!(described.insert(about, path.clone()), None, "{path} shares its description");
        for arg in command.get_arguments() {
            assert!(arg.get_help().is_some(), "{path}: {} has no help", arg.get_id());
        }
        let after = command.get_after_help().map(ToString::to_string).unwrap_or_default();
        let example = after.split_once("Example").map_or("", |(_, example)| example);
        assert!(command.has_subcommands() || example.contains(&path), "{path} has no example of itself");
    }
}

#[test]
fn shared_flags_have_their_own_heading() {
    for (path, command) in commands() {
        for arg in command.get_arguments() {
            let is_under_heading = arg.get_help_heading() == Some("Global options");
            assert_eq!(is_under_heading, arg.is_global_set(), "{path}: {}", arg.get_id());
        }
    }
}

#[test]
fn renamed_flags_keep_their_old_name_as_a_hidden_alias() {
    let lock_id = format!("{:032x}-1042-05f6a3c1", 1_u128 << 112 | 7);
    for (path, operands, old, new) in [
        ("node", "", "--found", "--bootstrap"),
        ("lock acquire", "a", "--timeout=5", "--lease=5"),
        ("lock renew", &format!("a {lock_id}"), "--timeout=5", "--lease=5"),
        ("session ls", "", "--tightest", "--near-expiry"),
        ("webhook dead", "id", "--forget", "--purge"),
    ] {
        let parse = |flags: &str| Cli::try_parse_from(format!("wardlock {path} {operands} {flags}").split_whitespace());
        let parsed = |flags: &str| format!("{:?}", parse(flags).unwrap_or_else(|error| panic!("{error}")));
        assert_eq!(parsed(old), parsed(new));
        assert_ne!(parsed(old), parsed(""));

        let both = parse(&format!("{old} {new}")).unwrap_err();
        let (old, new) = (old.trim_end_matches("=5"), new.trim_end_matches("=5"));
        assert_eq!(both.kind(), ErrorKind::ArgumentConflict);
        assert!(both.to_string().contains(new), "{both}");
        let help = parse("--help").unwrap_err().to_string();
        assert!(help.contains(new) && !help.contains(old), "{help}");
    }
}
