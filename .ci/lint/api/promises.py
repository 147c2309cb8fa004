"""Lists what an API promises, one line each, so that a compatible change only adds lines.

A closed set, such as the variants of an exhaustive enum or the required items of a trait, is one line.

Not seen: behavior, the values of constants, how lifetimes relate, whether the future of an `async fn` is `Send`, and that a
type alias cannot stand in for a tuple struct's constructor. A dependency's type is known by its crate and name alone. Any other
change to a signature counts as a break, even a looser bound.
"""

from collections.abc import Iterator, Set

from exports import Exports, Item, Json, tagged
from signatures import Printer, listed

# Stands for a type that only an `internal` module exports. An item with one in its signature promises nothing.
INTERNAL = "<internal>"
TYPE_KINDS = ("struct", "enum", "trait", "type_alias")
# No program can name the unstable ones, and unwind safety changes with almost any private field.
IGNORED_TRAITS = {"Freeze", "UnsafeUnpin", "StructuralPartialEq", "TrivialClone", "UnwindSafe", "RefUnwindSafe"}


def promises(exports: Exports, released: Set[str] = frozenset()) -> set[str]:
    """A type goes by the path that it has in `released`, if that still leads to it. So it can move or get a new name."""
    lines = Lister(exports, {line.split()[-1] for line in released if " names " in line}).all()
    return {line for line in lines if INTERNAL not in line}


class Lister:
    def __init__(self, exports: Exports, preferred: set[str]) -> None:
        self.exports, self.preferred = exports, preferred
        self.names: dict[Item, str] = {}
        self.unlisted: list[Item] = []

    def all(self) -> Iterator[str]:
        for item, paths in self.exports.paths.items():
            for path in paths:
                if item.kind in TYPE_KINDS or item.inner is None:
                    yield f"{path} names {self.name(item)}"
                else:
                    yield from self.member(path, item, self.printer(item))
        # This includes the types that have no public path, but appear in a signature.
        while self.unlisted:
            yield from self.definition(self.unlisted.pop())

    def name(self, item: Item) -> str:
        def rank(path: str) -> tuple[bool, bool, bool, int, str]:
            parts = path.split("::")
            return path not in self.preferred, parts[0] != item.crate, parts[-1] != item.name, len(parts), path

        if item.inner is None:
            return f"{item.crate}::{item.name}"
        if item in self.exports.internal:
            return INTERNAL
        if item not in self.names:
            unexported = f"{item.crate}::_::{item.name}"
            self.names[item] = min(self.exports.paths.get(item, [unexported]), key=rank)
            self.unlisted.append(item)
        return self.names[item]

    def printer(self, item: Item) -> Printer:
        return Printer(lambda key: self.name(self.exports.resolve(item.crate, key)))

    def definition(self, item: Item) -> Iterator[str]:
        path, printer, inner = self.name(item), self.printer(item), item.inner
        parameters = [tagged(parameter["kind"]) for parameter in inner["generics"]["params"]]
        lifetimes = listed("<", ("'_" for kind, _ in parameters if kind == "lifetime"), ">")
        yield f"{path} is {item.kind}{lifetimes}{printer.generics(inner['generics'])}"
        for position, (kind, parameter) in enumerate(parameters):
            if kind == "type" and parameter["default"]:
                yield f"{path} defaults parameter {position} to {printer.type(parameter['default'])}"
        match item.kind:
            case "type_alias":
                yield f"{path} = {printer.type(inner['type'])}"
            case "struct":
                yield from self.fields(path, item)
            case "enum":
                variants = list(self.exports.children(item, inner["variants"]))
                if not item.is_non_exhaustive:
                    yield f"{path} has exactly the variants [{', '.join(variant.name for variant in variants)}]"
                for variant in variants:
                    yield f"{path}::{variant.name} is variant"
                    yield from self.fields(f"{path}::{variant.name}", variant)
            case "trait":
                yield from self.trait(path, item)
        for block in self.exports.children(item, inner.get("impls", inner.get("implementations", []))):
            yield from self.impl(path, block)

    def fields(self, path: str, item: Item) -> Iterator[str]:
        kind, inner = tagged(item.inner["kind"])
        if kind == "tuple":
            ids, has_private = inner, None in inner
        else:
            ids, has_private = (inner["fields"], inner["has_stripped_fields"]) if inner else ([], False)
        fields = list(self.exports.children(item, ids))
        if not has_private and not item.is_non_exhaustive:
            names = ", ".join(sorted(field.name for field in fields))
            yield f"{path} is a unit" if inner is None else f"{path} has exactly the fields [{names}]"
        for field in fields:
            yield f"{path}.{field.name} is {self.printer(item).type(field.inner)}"

    def trait(self, path: str, item: Item) -> Iterator[str]:
        printer, required = self.printer(item), []
        for member in self.exports.children(item, item.inner["items"]):
            yield from self.member(f"{path}::{member.name}", member, printer, is_in_trait=True)
            if not member.inner[{"function": "has_body", "assoc_const": "value", "assoc_type": "type"}[member.kind]]:
                required.append(member.name)
        yield f"{path} requires exactly [{', '.join(printer.bounds(item.inner['bounds']) + sorted(required))}]"
        if item.inner["is_dyn_compatible"]:
            yield f"{path} is dyn compatible"

    def impl(self, path: str, block: Item) -> Iterator[str]:
        inner, printer = block.inner, self.printer(block)
        trait = inner["trait"]
        if inner["blanket_impl"] or inner["is_negative"] or (trait and trait["path"] in IGNORED_TRAITS):
            return
        printer.self_type = printer.type(inner["for"])
        generics = printer.generics(inner["generics"])
        members = self.exports.children(block, inner["items"])
        if trait:
            types = sorted(f"{one.name} = {printer.type(one.inner['type'])}" for one in members if one.kind == "assoc_type")
            yield f"{printer.self_type} implements {printer.path(trait)}{generics}{listed(' with ', types)}"
        else:
            context = "" if printer.self_type == path else f" in impl {printer.self_type}{generics}"
            yield from (line + context for one in members for line in self.member(f"{path}::{one.name}", one, printer))

    def member(self, path: str, item: Item, printer: Printer, is_in_trait: bool = False) -> Iterator[str]:
        inner: Json = item.inner
        match item.kind:
            case "function":
                header, output, generics = inner["header"], inner["sig"]["output"], printer.generics(inner["generics"])
                call = f"{'unsafe ' * header['is_unsafe']}fn{printer.inputs(inner)}"
                yield f"{path} is {'async ' * header['is_async']}{call} -> {printer.type(output)}{generics}"
                if header["is_const"]:
                    yield f"{path} is const"
                # A caller awaits either form, but an implementation of a trait must repeat the exact one.
                if not is_in_trait and not header["is_async"] and (awaited := printer.awaited(output)):
                    yield f"{path} is async {call} -> {awaited}{generics}"
            case "constant" | "static" | "assoc_const":
                yield f"{path} is {item.kind} {printer.type(inner['type'])}"
            case "assoc_type":
                yield f"{path} is assoc_type{listed(': ', printer.bounds(inner['bounds']))}"
            case _:
                yield f"{path} is {item.kind}"
