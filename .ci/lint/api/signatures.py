"""Prints types and signatures, without the names of arguments and without lifetimes other than `'static`."""

from collections.abc import Callable, Iterable
from dataclasses import dataclass

from exports import Json, tagged


def listed(opening: str, parts: Iterable[str], closing: str = "") -> str:
    text = ", ".join(filter(None, parts))
    return text and opening + text + closing


def lifetime(name: str | None) -> str:
    return "'static" if name == "'static" else ""


@dataclass
class Printer:
    name_of: Callable[[int], str]
    self_type: str = "Self"

    def type(self, value: Json) -> str:
        kind, inner = tagged(value or {"tuple": []})
        match kind:
            case "resolved_path":
                return self.path(inner)
            case "generic" | "primitive":
                return self.self_type if inner == "Self" else str(inner)
            case "tuple":
                return f"({', '.join(map(self.type, inner))})"
            case "slice":
                return f"[{self.type(inner)}]"
            case "array":
                return f"[{self.type(inner['type'])}; {inner['len']}]"
            case "borrowed_ref" | "raw_pointer":
                words = [lifetime(inner.get("lifetime")), "mut" * inner["is_mutable"], self.type(inner["type"])]
                return ("&" if kind == "borrowed_ref" else "*") + " ".join(filter(None, words))
            case "impl_trait":
                return f"impl {' + '.join(self.bounds(inner))}"
            case "dyn_trait":
                return f"dyn {' + '.join(sorted(self.path(bound['trait']) for bound in inner['traits']))}"
            case "function_pointer":
                return f"fn{self.inputs(inner)} -> {self.type(inner['sig']['output'])}"
            case "qualified_path":
                return f"{self.type(inner['self_type'])}::{inner['name']}{self.arguments(inner['args'])}"
            # The remaining cases are generic arguments and their constraints.
            case "type" | "equality":
                return self.type(inner)
            case "lifetime":
                return lifetime(inner)
            case "const" | "constant":
                return str(inner["expr"])
            case "constraint":
                return self.type({"impl_trait": inner})
        raise ValueError(f"unknown kind of type: {value}")

    def path(self, path: Json) -> str:
        return self.name_of(path["id"]) + self.arguments(path["args"])

    def arguments(self, arguments: Json) -> str:
        if not arguments:
            return ""
        kind, inner = tagged(arguments)
        if kind == "parenthesized":
            return f"{self.type({'tuple': inner['inputs']})} -> {self.type(inner['output'])}"
        constraints = (f"{one['name']} = {self.type(one['binding'])}" for one in inner["constraints"])
        return listed("<", [*map(self.type, inner["args"]), *constraints], ">")

    def bounds(self, bounds: list[Json]) -> list[str]:
        texts = []
        for kind, inner in map(tagged, bounds):
            if kind == "trait_bound":
                texts.append("?" * (inner["modifier"] == "maybe") + self.path(inner["trait"]))
            elif kind == "outlives":
                texts.append(lifetime(inner))
            else:
                texts.append(f"use<{', '.join(capture.get('param', '_') for capture in inner)}>")
        return sorted(filter(None, texts))

    def generics(self, generics: Json) -> str:
        """The parameters and their bounds, whether those stand beside them or in a `where` clause."""
        names, bounded = [], []
        for parameter in generics["params"]:
            kind, inner = tagged(parameter["kind"])
            if kind != "lifetime" and not inner.get("is_synthetic"):
                names.append(parameter["name"])
                bounded.append((parameter["name"], inner.get("bounds", [])))
        for kind, inner in map(tagged, generics["where_predicates"]):
            if kind == "bound_predicate":
                bounded.append((self.type(inner["type"]), inner["bounds"]))
        clauses = {f"{name}: {bound}" for name, bounds in bounded for bound in self.bounds(bounds)}
        return listed(" for<", names, ">") + listed(" where ", sorted(clauses))

    def inputs(self, function: Json) -> str:
        return f"({', '.join('self: ' * (name == 'self') + self.type(value) for name, value in function['sig']['inputs'])})"

    def awaited(self, value: Json) -> str | None:
        """The output of a future that can replace that of an `async fn`: an `impl Future`, or a boxed one that is `Send`."""
        kind, inner = tagged(value or "unit")
        traits = []
        if kind == "resolved_path":
            name = self.name_of(inner["id"])
            if name in ("std::Pin", "std::Box", "futures_core::BoxFuture"):
                content = inner["args"]["angle_bracketed"]["args"][-1]["type"]
                return self.awaited(content) if name.startswith("std::") else self.type(content)
        elif kind == "impl_trait":
            traits = self.bounds(inner)
        elif kind == "dyn_trait":
            traits = [self.path(bound["trait"]) for bound in inner["traits"]]
            if "std::Send" not in traits:
                return None
        prefix = "std::Future<Output = "
        return next((trait[len(prefix) : -1] for trait in traits if trait.startswith(prefix)), None)
