//! Runs every target with its seeds, with mutated seeds, and with each input that once failed.

use std::{collections::BTreeSet, env, fs, path::Path};

use wardlock_fuzz::{TARGETS, Target, random::Random};

/// The number of mutated seeds for each target. `WARDLOCK_FUZZ_TRIES` replaces it.
const TRIES: usize = 1_500;

fn regressions() -> &'static Path {
    Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/regressions"))
}

#[test]
fn every_seed_passes() {
    for target in TARGETS {
        let seeds = (target.seeds)();
        assert!(!seeds.is_empty(), "{} has no seed", target.name);
        for seed in seeds {
            (target.run)(&seed);
        }
        (target.run)(&[]);
    }
}

#[test]
fn every_regression_passes() {
    let mut count = 0;
    for target in TARGETS {
        let Ok(dir) = fs::read_dir(regressions().join(target.name)) else { continue };
        for file in dir {
            let path = file.unwrap().path();
            println!("{}", path.display());
            (target.run)(&fs::read(path).unwrap());
            count += 1;
        }
    }
    assert!(count > 0, "there are regressions, and they are found");
}

#[test]
fn each_regression_is_of_a_target_and_each_target_has_a_binary() {
    let names: BTreeSet<&str> = TARGETS.iter().map(|target| target.name).collect();
    let listed = |path: &Path| -> BTreeSet<String> {
        let entries = fs::read_dir(path).unwrap().map(|entry| entry.unwrap().path());
        entries.map(|path| path.file_stem().unwrap().to_string_lossy().into_owned()).collect()
    };
    assert!(listed(regressions()).iter().all(|name| names.contains(name.as_str())));
    let binaries = listed(Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/fuzz_targets")));
    assert_eq!(binaries.iter().map(String::as_str).collect::<BTreeSet<_>>(), names);
}

/// A failure prints the target and the bytes.
#[test]
fn mutated_seeds_pass() {
    let tries = env::var("WARDLOCK_FUZZ_TRIES").ok().and_then(|tries| tries.parse().ok()).unwrap_or(TRIES);
    std::thread::scope(|scope| {
        for target in TARGETS {
            scope.spawn(move || run_mutated_seeds(target, tries));
        }
    });
}

fn run_mutated_seeds(target: &Target, tries: usize) {
    let seeds = (target.seeds)();
    // Targets that open whole files take a hundred times as long.
    let tries = if target.name.starts_with("log_i") || target.name == "log_replay" { tries / 20 } else { tries };
    for number in 0..tries {
        let mut random = Random::new(number as u64);
        let mut bytes = seeds[random.below(seeds.len())].clone();
        random.mutate(&mut bytes);
        let shown = Shown(target.name, &bytes);
        (target.run)(&bytes);
        drop(shown);
    }
}

/// Prints the input when a panic drops it.
struct Shown<'a>(&'a str, &'a [u8]);

impl Drop for Shown<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{} failed with {:?}", self.0, self.1);
        }
    }
}
