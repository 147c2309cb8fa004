//! The order of the modules in `src/lib.rs` and `src/locks.rs`: each uses only those before it, so that a reader can start at the top.

#![allow(clippy::disallowed_methods, reason = "the test reads the sources; the machine reads no file")]

use std::{fs, path::Path};

/// The paths in the tree at the start of `code`, such as `a::b` and `a::c` in `a::{b, c}; …`.
fn paths(code: &str) -> Vec<String> {
    let (mut paths, mut prefixes, mut path) = (Vec::new(), Vec::new(), String::new());
    for c in code.chars() {
        match c {
            '{' if path.is_empty() || path.ends_with(':') => prefixes.push(path.clone()),
            c if c.is_alphanumeric() || "_:*".contains(c) => path.push(c),
            _ if prefixes.is_empty() => break,
            ',' | '}' => {
                paths.push(path);
                if c == '}' {
                    prefixes.pop();
                }
                path = prefixes.last().cloned().unwrap_or_default();
            }
            _ => {}
        }
    }
    paths.push(path);
    paths
}

fn check(path: &Path, prefix: &str, module: &str, order: &[&str]) {
    if path.is_dir() {
        for entry in fs::read_dir(path).expect("a directory of sources") {
            check(&entry.expect("a source file").path(), prefix, module, order);
        }
        return;
    }
    let text = fs::read_to_string(path).expect("a source file");
    let code = text.split("#[cfg(test)]").next().unwrap_or_default();
    let code: String = code.lines().filter(|line| !line.trim_start().starts_with("//")).collect();
    let own = order.iter().position(|name| *name == module).expect("it is in the list");
    for used in code.split("crate::").skip(1).flat_map(paths) {
        let name = used.strip_prefix(prefix).and_then(|rest| rest.split("::").next()).unwrap_or_default();
        let later = order[own + 1..].contains(&name);
        assert!(!later, "{} uses `{name}`, which comes after `{module}`", path.display());
    }
}

/// Checks the modules of a folder against the list in the file that declares them.
fn check_folder(parent: &str, folder: &str, prefix: &str) {
    let list = parent
        .lines()
        .skip_while(|line| !line.starts_with("//! Each module uses only"))
        .filter(|line| line.starts_with("//! - "));
    let order: Vec<&str> = list.flat_map(|line| line.split('`').skip(1).step_by(2)).collect();
    let declared = parent
        .lines()
        .filter_map(|line| line.trim_start_matches("pub(crate) ").strip_prefix("mod ")?.strip_suffix(';'));
    let mut declared: Vec<&str> = declared.collect();
    let mut listed = order.clone();
    declared.sort_unstable();
    listed.sort_unstable();
    assert_eq!(listed, declared, "the list has every module once");
    let src = Path::new(env!("CARGO_MANIFEST_DIR")).join(folder);
    for module in &order {
        for path in [src.join(format!("{module}.rs")), src.join(module)] {
            if path.exists() {
                check(&path, prefix, module, &order);
            }
        }
    }
}

#[test]
fn each_module_uses_only_those_before_it() {
    check_folder(include_str!("../../src/lib.rs"), "src", "");
    check_folder(include_str!("../../src/locks.rs"), "src/locks", "locks::");
}
