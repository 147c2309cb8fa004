"""Reads rustdoc's JSON, and finds every path by which a program can name an item, through re-exports between crates."""

import json
import sys
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

Json = Any

FORMAT_VERSION = 57


def tagged(value: Json) -> tuple[str, Json]:
    """The variant and the content of a serialized Rust enum."""
    return (value, None) if isinstance(value, str) else next(iter(value.items()))


@dataclass(eq=False)
class Item:
    """An item, whose `crate` gives meaning to the ids in it. Of another project's item, only the name and kind are known."""

    crate: str
    name: str
    kind: str
    inner: Json = None
    is_non_exhaustive: bool = False


class Exports:
    def __init__(self, files: list[Path]) -> None:
        crates = {file.stem: json.loads(file.read_bytes()) for file in files}
        self.items: dict[tuple[str, int], Item] = {}
        defined: dict[tuple[str, ...], Item] = {}
        for name, crate in crates.items():
            if crate["format_version"] != FORMAT_VERSION:
                sys.exit(f"rustdoc writes format {crate['format_version']}, not {FORMAT_VERSION}: see .ci/lib/toolchain.sh")
            for key, raw in crate["index"].items():
                if raw["crate_id"] == 0:
                    item = Item(name, raw["name"], *tagged(raw["inner"]), "non_exhaustive" in raw["attrs"])
                    self.items[name, int(key)] = item
                    if summary := crate["paths"].get(key):
                        defined[summary["kind"], *summary["path"]] = item
        for name, crate in crates.items():
            for key, summary in crate["paths"].items():
                kind, path = summary["kind"], summary["path"]
                foreign = Item("std" if path[0] in ("core", "alloc") else path[0], path[-1], kind)
                self.items.setdefault((name, int(key)), defined.setdefault((kind, *path), foreign))

        self.paths: dict[Item, list[str]] = defaultdict(list)
        self.internal: set[Item] = set()
        for name, crate in crates.items():
            self.visit(self.items[name, crate["root"]], name, ())
        self.internal -= self.paths.keys()

    def children(self, parent: Item, ids: list[int]) -> Iterator[Item]:
        return (self.items[parent.crate, key] for key in ids if (parent.crate, key) in self.items)

    def resolve(self, crate: str, key: int) -> Item:
        """The item with an id, or the type that it merely renames."""
        item = self.items[crate, key]
        if item.kind == "type_alias" and item.inner and (target := item.inner["type"].get("resolved_path")):
            arguments = target["args"]["angle_bracketed"]["args"] if target["args"] else []
            passed = [argument.get("lifetime") or argument.get("type", {}).get("generic") for argument in arguments]
            if passed == [parameter["name"] for parameter in item.inner["generics"]["params"]]:
                return self.resolve(item.crate, target["id"])
        return item

    def names(self, module: Item, importers: tuple[Item, ...] = ()) -> dict[tuple[str, bool], Item]:
        """What a module exports, by name and namespace. An explicit name shadows one from a glob."""
        explicit, globbed = {}, {}
        for key in module.inner["variants" if module.kind == "enum" else "items"]:
            item = self.items[module.crate, key]
            name = item.name
            if item.kind == "use":
                name, key = item.inner["name"], item.inner["id"]
            elif item.kind == "module" and item.inner["is_stripped"]:
                continue
            target = self.resolve(module.crate, key)
            if item.kind != "use" or not item.inner["is_glob"]:
                explicit[name, target.kind in ("function", "constant", "static")] = target
            elif target not in importers:
                globbed.update(self.names(target, (*importers, module)))
        return globbed | explicit

    def visit(self, item: Item, path: str, parents: tuple[Item, ...]) -> None:
        self.paths[item].append(path)
        if item.kind == "module" and item.inner and item not in parents:
            for (name, _), child in self.names(item).items():
                # Such a module can change in any release, as can the macros that it exports: they must be in the root.
                if (child.kind, name) == ("module", "internal"):
                    self.internal.update(self.names(child).values())
                elif child.kind != "macro" or not name.startswith("__"):
                    self.visit(child, f"{path}::{name}", (*parents, item))
