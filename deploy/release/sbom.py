"""Lists the crates that the shipped binaries are built from on this platform, with their licenses."""

import argparse
import json
import subprocess
import sys
import tomllib
from collections import defaultdict
from pathlib import Path
from typing import Any

from cyclonedx.model import HashAlgorithm, HashType
from cyclonedx.model.bom import Bom
from cyclonedx.model.component import Component, ComponentScope, ComponentType
from cyclonedx.model.license import LicenseExpression
from cyclonedx.output.json import JsonV1Dot6
from cyclonedx.schema import SchemaVersion
from cyclonedx.spdx import is_expression
from cyclonedx.validation.json import JsonStrictValidator
from packageurl import PackageURL

ROOT = Path(__file__).resolve().parents[2]
BINARIES = ("wardlock", "wardlock-loadtest")
LICENSE_FILES = ("LICENSE", "LICENCE", "COPYING", "COPYRIGHT", "NOTICE", "UNLICENSE")

# A name and a version.
Crate = tuple[str, str]
Package = dict[str, Any]


def cargo(*arguments: str) -> str:
    return subprocess.check_output(["cargo", *arguments, "--locked"], cwd=ROOT, encoding="utf-8")


def dependencies(edges: str) -> dict[Crate, set[Crate]]:
    """Asks `cargo tree`, because `cargo metadata` adds what the features of tests and of other binaries need."""
    graph: dict[Crate, set[Crate]] = {}
    path: list[Crate] = []
    tree = cargo("tree", *(f"--package={name}" for name in BINARIES), "--edges", edges, "--prefix=depth", "--format= {p}")
    for depth, name, version, *_ in map(str.split, filter(None, tree.splitlines())):
        crate = (name, version.removeprefix("v"))
        path[int(depth) :] = [crate]
        graph.setdefault(crate, set())
        if len(path) > 1:
            graph[path[-2]].add(crate)
    return graph


def component(package: Package, is_linked: bool) -> Component:
    name, version = package["name"], package["version"]
    # Older crates write alternatives with a slash.
    expression = " OR ".join(part.strip() for part in (package["license"] or "").split("/"))
    if not expression or not is_expression(expression):
        sys.exit(f"{name} {version} has no valid SPDX license: {package['license']!r}")
    return Component(
        type=ComponentType.APPLICATION if name in BINARIES else ComponentType.LIBRARY,
        name=name,
        version=version,
        bom_ref=f"{name}@{version}",
        description=package["description"],
        scope=ComponentScope.REQUIRED if is_linked else ComponentScope.EXCLUDED,
        licenses=[LicenseExpression(expression)],
        # A scanner would take one of our crates or stubs for the registry's crate of that name.
        purl=PackageURL("cargo", None, name, version) if package["source"] else None,
        hashes=[HashType(alg=HashAlgorithm.SHA_256, content=package["checksum"])] if "checksum" in package else [],
    )


def bill(packages: dict[Crate, Package], linked: set[Crate]) -> str:
    graph = dependencies("normal,build")
    components = {crate: component(packages[crate], crate in linked) for crate in graph}
    binary, *libraries = components.values()
    bom = Bom(components=libraries)
    bom.metadata.component = binary
    for crate, needs in graph.items():
        bom.register_dependency(components[crate], [components[need] for need in needs])
    document = JsonV1Dot6(bom).output_as_string(indent=2)
    if error := JsonStrictValidator(SchemaVersion.V1_6).validate_str(document):
        sys.exit(f"the document is not valid CycloneDX: {error}")
    return document


def license_texts(packages: list[Package]) -> str:
    """Each text once, below the crates that have it. Subdirectories count, because some crates bundle C code."""
    users: dict[str, set[str]] = defaultdict(set)
    for package in packages:
        paths = sorted(Path(package["manifest_path"]).parent.rglob("*"))
        files = [path for path in paths if path.name.upper().startswith(LICENSE_FILES) and path.is_file()]
        texts = [file.read_text("utf-8", "replace").strip() for file in files if file.suffix != ".rs"]
        for text in texts or [f"Licensed under {package['license']}. The crate has no license file."]:
            users[text].add(f"== {package['name']} {package['version']}\n")
    return "".join(f"{''.join(sorted(crates))}\n{text}\n\n" for text, crates in users.items())


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("sbom", type=Path, help="the CycloneDX document to write")
    parser.add_argument("licenses", type=Path, help="the file to write the license texts to")
    options = parser.parse_args()
    metadata = json.loads(cargo("metadata", "--format-version", "1"))
    packages = {(package["name"], package["version"]): package for package in metadata["packages"]}
    for locked in tomllib.loads((ROOT / "Cargo.lock").read_text("utf-8"))["package"]:
        packages.get((locked["name"], locked["version"]), {}).update(locked)
    linked = set(dependencies("normal,no-proc-macro"))
    options.sbom.write_text(bill(packages, linked), "utf-8")
    others = [packages[crate] for crate in sorted(linked) if packages[crate]["source"]]
    options.licenses.write_text(license_texts(others), "utf-8")


if __name__ == "__main__":
    main()
