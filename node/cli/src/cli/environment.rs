//! Applies the clients' rule for environment variables to the flags: a value is trimmed, and an empty one is unset.
//!
//! Nodes and routers read their variables as they are, because there an empty one overrides the configuration file.

use std::env;

use clap::{Arg, Command};
use wardlock_client::internal::variable;

/// Makes the flags of the client commands follow that rule.
pub(super) fn trim_variables(root: Command) -> Command {
    root.mut_subcommands(|command| match command.get_name() {
        "node" | "router" => command,
        _ => trim_variables(command.mut_args(trim_variable)),
    })
}

fn trim_variable(flag: Arg) -> Arg {
    // A secret counts byte for byte, and the help would show it as a default.
    let name = flag.get_env().and_then(|name| name.to_str()).filter(|_| !flag.is_hide_env_values_set());
    let Some(name) = name.filter(|name| variable(name) != env::var_os(name)) else { return flag };
    // clap cannot change the value of a variable, so the trimmed one becomes the flag's default.
    match variable(name) {
        Some(trimmed) => flag.env(None).default_value(&*trimmed.leak()),
        None => flag.env(None),
    }
}
