"""Documents the published crates, and compares their API with each release's `VERSION.txt.gz` in this folder."""

import argparse
import gzip
import json
import os
import subprocess
import sys
from pathlib import Path

from exports import Exports, Json
from promises import promises

HERE = Path(__file__).resolve().parent
UNRELEASED = HERE / "unreleased.txt"
# openraft 0.10.2 gave this trait more associated types, so the line of a release that has an alpha of it cannot hold.
CHANGED_BY_DEPENDENCY = "wardlock_node::raft::types::Types implements openraft::RaftTypeConfig with "


def document(metadata: Json, published: list[Json], libraries: list[str]) -> Path:
    folder = Path(metadata["target_directory"], "doc")
    for name in libraries:
        (folder / f"{name}.json").unlink(missing_ok=True)
        # Cargo runs rustdoc only if this page is missing or out of date.
        (folder / name / "index.html").unlink(missing_ok=True)
    # With the packages and features of Clippy's step in CI, the dependencies are checked only once.
    skipped = " ".join(package["name"] for package in metadata["packages"] if package not in published)
    environment = os.environ | {"RUSTDOC": str(HERE / "rustdoc"), "SKIPPED_PACKAGES": skipped}
    command = ["cargo", "doc", "--workspace", "--no-deps", "--features", "wardlock-loadtest/peers", "--quiet"]
    subprocess.run(command, env=environment, check=True)
    return folder


def check_additions(added: set[str], accept: bool) -> None:
    """The next release freezes each addition, so a review must see it."""
    if accept:
        UNRELEASED.write_text("".join(f"{line}\n" for line in sorted(added)))
    if differences := added ^ set(UNRELEASED.read_text().splitlines()):
        for line in sorted(differences):
            print("+" if line in added else "-", line)
        sys.exit(f"{UNRELEASED.name} differs: make new items private or `internal`, or rerun with --accept if users need them")


def main() -> None:
    parser = argparse.ArgumentParser(prog=".ci/lint/api/run")
    parser.add_argument("--record", action="store_true", help="save the API of this checkout as that of its version")
    parser.add_argument("--accept", action="store_true", help=f"list the additions since the last release in {UNRELEASED.name}")
    arguments = parser.parse_args()
    record = arguments.record
    metadata = json.loads(subprocess.check_output(["cargo", "metadata", "--no-deps", "--format-version", "1"]))
    published = [package for package in metadata["packages"] if package["publish"] != []]
    features = {f"{package['name']} has the feature {name}" for package in published for name in package["features"]}
    own = HERE / f"{published[0]['version']}.txt.gz"
    if record and own.exists():
        sys.exit(f"{own} exists, and the API of a release does not change")
    libraries = [target["name"] for package in published for target in package["targets"] if "lib" in target["kind"]]
    folder = document(metadata, published, libraries)
    exports = Exports([folder / f"{name}.json" for name in libraries])
    if record:
        own.write_bytes(gzip.compress("".join(f"{line}\n" for line in sorted(promises(exports) | features)).encode(), mtime=0))

    releases = sorted(HERE.glob("*.txt.gz"), key=lambda file: [int(part) for part in file.name.split(".")[:3]])
    if not releases:
        sys.exit(f"{HERE} has no recorded release")
    for file in releases:
        version = file.name.removesuffix(".txt.gz")
        released = set(gzip.decompress(file.read_bytes()).decode().splitlines())
        released = {line for line in released if not line.startswith(CHANGED_BY_DEPENDENCY) or "Membership = " in line}
        current = promises(exports, released) | features
        if broken := released - current:
            subjects = {line.split()[0] for line in broken}
            instead = {line for line in current - released if line.split()[0] in subjects}
            for line in sorted(broken | instead):
                print("-" if line in broken else "+", line)
            sys.exit(f'this breaks programs written for {version}: see "Keep releases compatible" in .github/CONTRIBUTING.md')
        print(f"public API: all {len(released)} promises of {version} hold")
    check_additions(current - released, arguments.accept or record)


if __name__ == "__main__":
    main()
