//! The rules by which the client and the CLI read their settings.

use std::{env, ffi::OsString};

/// Reads an environment variable without the white space around it. An empty one counts as unset.
pub fn variable(name: &str) -> Option<OsString> {
    let value = env::var_os(name)?.into_string().map_or_else(|bytes| bytes, |text| text.trim().into());
    Some(value).filter(|value| !value.is_empty())
}

/// Like [`variable`], for a value that is text.
pub(crate) fn text_variable(name: &str) -> Option<String> {
    variable(name).map(|value| value.to_string_lossy().into_owned())
}

/// Splits a list of addresses at its commas, and skips the empty items.
pub fn list_items(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim).filter(|item| !item.is_empty())
}
