"""Reads the public API of a crate from rustdoc's JSON, following re-exports into other crates."""

import json
from collections.abc import Container, Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

Json = Any
# Each public path, without the crate's name, with what a program may rely on: its signature and,
# for a type, the traits that it implements.
Api = dict[str, set[str]]

VALUE_KINDS = {"function", "constant", "static"}
# The compiler implements these, and which of them exist depends on its version.
IGNORED_TRAITS = {
    "Freeze", "RefUnwindSafe", "StructuralPartialEq", "TrivialClone", "Unpin", "UnsafeUnpin",
    "UnwindSafe",
}  # fmt: skip


class Crate:
    """The JSON of one crate."""

    def __init__(self, file: Path) -> None:
        document = json.loads(file.read_text())
        self.root: int = document["root"]
        self.index: dict[str, Json] = document["index"]
        self.paths: dict[str, Json] = document["paths"]
        self.definitions = {
            (*entry["path"], entry["kind"]): int(number)
            for number, entry in self.paths.items()
            if entry["crate_id"] == 0 and number in self.index
        }


@dataclass(frozen=True)
class Item:
    """A definition in one of the crates."""

    crate: Crate
    number: int

    @property
    def json(self) -> Json:
        return self.crate.index[str(self.number)]

    @property
    def name(self) -> str:
        return str(self.json["name"])

    @property
    def kind(self) -> str:
        return str(next(iter(self.json["inner"])))

    @property
    def inner(self) -> Json:
        return self.json["inner"][self.kind]

    def children(self, numbers: Iterable[int | None]) -> list["Item"]:
        """The items with these numbers, except private ones, which the JSON omits."""
        known = (n for n in numbers if n is not None and str(n) in self.crate.index)
        return [Item(self.crate, number) for number in known]


class Workspace:
    """The crates whose JSON is in a directory, as seen through the public paths of one of them."""

    def __init__(self, directory: Path, root: str) -> None:
        self.crates = {file.stem: Crate(file) for file in directory.glob("*.json")}
        self.items = list(self.walk(Item(self.crates[root], self.crates[root].root), ""))

    def resolve(self, crate: Crate, number: int) -> Item | str:
        """The definition that `crate` refers to, or its name if it is a library's."""
        if str(number) in crate.index:
            return Item(crate, number)
        entry = crate.paths.get(str(number))
        if entry is None:
            return "(private)"
        owner, name = entry["path"][0], str(entry["path"][-1])
        if other := self.crates.get(owner):
            found = other.definitions.get((*entry["path"], entry["kind"]))
            return name if found is None else Item(other, found)
        # Libraries move their definitions between private modules, so only the name counts.
        return name if owner in ("std", "core", "alloc") else f"{owner}::{name}"

    def follow_alias(self, item: Item | str) -> Item | str:
        """The type behind `type Old = New`, which is how a renamed type keeps its old name."""
        if isinstance(item, str) or item.kind != "type_alias":
            return item
        path = item.inner["type"].get("resolved_path")
        if path is None:
            return item
        args = (path["args"] or {}).get("angle_bracketed", {}).get("args", [])
        passed = [arg.get("lifetime") or arg.get("type", {}).get("generic") for arg in args]
        target = self.resolve(item.crate, path["id"])
        declared = [parameter["name"] for parameter in item.inner["generics"]["params"]]
        if isinstance(target, str) or passed != declared:
            return item
        return self.follow_alias(target)

    def exports(self, module: Item) -> dict[tuple[str, bool], Item | str]:
        """The names in a module. A value and a type may share one, so the key says which it is."""
        named: list[tuple[str, Item | str]] = []
        exports: dict[tuple[str, bool], Item | str] = {}
        for child in module.children(module.inner["items"]):
            if child.kind != "use":
                named.append((child.name, child))
                continue
            target = self.resolve(child.crate, child.inner["id"])
            if not child.inner["is_glob"]:
                named.append((child.inner["name"], target))
            elif isinstance(target, Item) and target.kind == "module":
                exports |= self.exports(target)
            else:
                named.append(("*", child.inner["source"]))
        # Names shadow glob imports.
        for name, target in named:
            exports[name, isinstance(target, Item) and target.kind in VALUE_KINDS] = target
        return exports

    def walk(self, module: Item, prefix: str) -> Iterator[tuple[str, Item | str]]:
        for (name, _), item in self.exports(module).items():
            yield prefix + name, self.follow_alias(item)
            if isinstance(item, Item) and item.kind == "module":
                yield from self.walk(item, f"{prefix}{name}::")

    def api(self, baseline: Container[str] | None = None) -> Api:
        """Describes each public path.

        Signatures name a type by its shortest path in `baseline`. They therefore stay the same when
        the type is moved or renamed and the old path still leads to it.
        """
        names: dict[Item, str] = {}
        for path, item in sorted(self.items, key=lambda pair: (len(pair[0]), pair[0])):
            if isinstance(item, Item) and (baseline is None or path in baseline):
                names.setdefault(item, path)
        api: Api = {}
        for path, item in self.items:
            if isinstance(item, str):
                api.setdefault(path, set()).add(f"use {item}")
                continue
            for member, fact in Printer(self, names, item.crate, {}).facts(item, path):
                api.setdefault(member, set()).add(fact)
        return api


@dataclass(frozen=True)
class Printer:
    """Writes signatures without what callers cannot see: names of parameters and of lifetimes."""

    workspace: Workspace
    names: dict[Item, str]
    crate: Crate
    # The types that `Self` and the parameters of a type alias stand for.
    bindings: dict[str, str]

    def facts(self, item: Item, path: str) -> Iterator[tuple[str, str]]:
        """The signatures of an item and of its members, each with its path."""
        inner = item.inner
        match item.kind:
            case "function":
                yield path, self.function(inner)
            case "constant" | "assoc_const":
                yield path, f"const {self.type(inner['type'])}"
            case "static":
                yield path, f"static {self.type(inner['type'])}"
            case "type_alias":
                yield path, f"type{self.generics(inner['generics'])} {self.type(inner['type'])}"
            case "struct_field":
                yield path, f"field {self.type(inner)}"
            case "variant":
                yield path, f"variant{self.variant(item)}"
            case "struct" | "enum":
                yield from self.data_type(item, path)
            case "trait":
                members = item.children(inner["items"])
                required = sorted(m.name for m in members if is_required(m))
                bounds = f": {self.bounds(inner['bounds'])}" if inner["bounds"] else ""
                yield path, f"trait{self.generics(inner['generics'])}{bounds}{braces(required)}"
                for member in members:
                    yield from self.facts(member, f"{path}::{member.name}")
            case kind:
                yield path, kind

    def data_type(self, item: Item, path: str) -> Iterator[tuple[str, str]]:
        inner = item.inner
        if item.kind == "enum":
            numbers, is_open = inner["variants"], inner["has_stripped_variants"]
        elif inner["kind"] == "unit":
            numbers, is_open = [], False
        elif "tuple" in inner["kind"]:
            numbers, is_open = inner["kind"]["tuple"], None in inner["kind"]["tuple"]
        else:
            plain = inner["kind"]["plain"]
            numbers, is_open = plain["fields"], plain["has_stripped_fields"]
        members = item.children(numbers)
        yield path, item.kind + self.generics(inner["generics"])
        # A new member breaks the programs that construct the struct or match the enum.
        if not is_open and "non_exhaustive" not in item.json["attrs"]:
            yield path, "exactly" + braces(sorted(member.name for member in members))
        printer = self.bind({"Self": self.names.get(item, item.name)})
        for member in members:
            yield from printer.facts(member, f"{path}::{member.name}")
        for block in item.children(inner["impls"]):
            yield from self.impl(block, path, item)

    def impl(self, block: Item, path: str, owner: Item) -> Iterator[tuple[str, str]]:
        inner = block.inner
        if inner["blanket_impl"] or inner["is_negative"]:
            return
        implementor = self.type(inner["for"])
        printer = self.bind({"Self": implementor})
        if inner["trait"] is None:
            for member in block.children(inner["items"]):
                yield from printer.facts(member, f"{path}::{member.name}")
        elif (trait := printer.path(inner["trait"])) not in IGNORED_TRAITS:
            is_for_owner = implementor.split("<")[0] == self.names.get(owner, owner.name)
            types = [m for m in block.children(inner["items"]) if m.kind == "assoc_type"]
            chosen = sorted(f"{m.name} = {printer.type(m.inner['type'])}" for m in types)
            suffix = "" if is_for_owner else f" for {implementor}"
            yield path, f"impl {trait}{suffix}{braces(chosen) if chosen else ''}"

    def bind(self, bindings: dict[str, str], crate: Crate | None = None) -> "Printer":
        return Printer(self.workspace, self.names, crate or self.crate, bindings)

    def variant(self, item: Item) -> str:
        kind = item.inner["kind"]
        if kind == "plain":
            return ""
        if "tuple" in kind:
            return f"({self.types(field.inner for field in item.children(kind['tuple']))})"
        fields = item.children(kind["struct"]["fields"])
        return braces(sorted(f"{field.name}: {self.type(field.inner)}" for field in fields))

    def function(self, inner: Json) -> str:
        qualifiers = [word for word in ("const", "async") if inner["header"][f"is_{word}"]]
        generics = self.generics(inner["generics"]) if "generics" in inner else ""
        inputs = [
            self.bind({}).type(ty).replace("Self", "self") if name == "self" else self.type(ty)
            for name, ty in inner["sig"]["inputs"]
        ]
        head = " ".join([*qualifiers, "fn"])
        return f"{head}{generics}({', '.join(inputs)}){self.output(inner['sig']['output'])}"

    def output(self, ty: Json) -> str:
        return "" if ty is None else f" -> {self.type(ty)}"

    def generics(self, generics: Json) -> str:
        """The type parameters and the `where` clause, in one list."""
        bounds: dict[str, list[Json]] = {}
        for parameter in generics["params"]:
            kind = parameter["kind"]
            if "const" in kind or ("type" in kind and not kind["type"]["is_synthetic"]):
                bounds[parameter["name"]] = list(kind.get("type", {}).get("bounds", []))
        for predicate in generics["where_predicates"]:
            if bound := predicate.get("bound_predicate"):
                bounds.setdefault(self.type(bound["type"]), []).extend(bound["bounds"])
        return angles([f"{ty}: {self.bounds(of)}" if of else ty for ty, of in bounds.items()])

    def bounds(self, bounds: list[Json]) -> str:
        words = []
        for bound in bounds:
            if trait := bound.get("trait_bound"):
                words.append("?" * (trait["modifier"] == "maybe") + self.path(trait["trait"]))
            elif bound.get("outlives") == "'static":
                words.append("'static")
        return " + ".join(sorted(words))

    def path(self, path: Json) -> str:
        target = self.workspace.resolve(self.crate, path["id"])
        args = path["args"] or {"angle_bracketed": {"args": [], "constraints": []}}
        name = target if isinstance(target, str) else self.names.get(target, target.name)
        if call := args.get("parenthesized"):
            return f"{name}({self.types(call['inputs'])}){self.output(call['output'])}"
        words = [
            self.type(arg["type"]) if "type" in arg else arg["const"]["expr"]
            for arg in args["angle_bracketed"]["args"]
            if "lifetime" not in arg
        ]
        if isinstance(target, Item) and target.kind == "type_alias":
            return self.expand_alias(target, words)
        for constraint in args["angle_bracketed"]["constraints"]:
            binding = constraint["binding"]
            if "equality" in binding:
                words.append(f"{constraint['name']} = {self.type(binding['equality']['type'])}")
            else:
                words.append(f"{constraint['name']}: {self.bounds(binding['constraint'])}")
        return name + angles(words)

    def expand_alias(self, alias: Item, args: list[str]) -> str:
        parameters = [p for p in alias.inner["generics"]["params"] if "lifetime" not in p["kind"]]
        printer = self.bind({p["name"]: arg for p, arg in zip(parameters, args)}, alias.crate)
        for omitted in parameters[len(args) :]:
            printer.bindings[omitted["name"]] = printer.type(omitted["kind"]["type"]["default"])
        return printer.type(alias.inner["type"])

    def types(self, types: Iterable[Json]) -> str:
        return ", ".join(self.type(ty) for ty in types)

    def type(self, ty: Json) -> str:
        ((kind, inner),) = ty.items()
        match kind:
            case "resolved_path":
                return self.path(inner)
            case "generic":
                return self.bindings.get(inner, str(inner))
            case "primitive":
                return str(inner)
            case "tuple":
                return f"({self.types(inner)})"
            case "slice":
                return f"[{self.type(inner)}]"
            case "array":
                return f"[{self.type(inner['type'])}; {inner['len']}]"
            case "borrowed_ref":
                lifetime = "'static " if inner["lifetime"] == "'static" else ""
                mutable = "mut " if inner["is_mutable"] else ""
                return f"&{lifetime}{mutable}{self.type(inner['type'])}"
            case "impl_trait":
                return f"impl {self.bounds(inner)}"
            case "dyn_trait":
                return "dyn " + " + ".join(sorted(self.path(t["trait"]) for t in inner["traits"]))
            case "function_pointer":
                return self.function(inner)
            case "qualified_path":
                return f"{self.type(inner['self_type'])}::{inner['name']}"
        raise ValueError(f"unknown kind of type in rustdoc's JSON: {kind}")


def is_required(member: Item) -> bool:
    """Whether an implementation of the trait must define this member."""
    default = {"function": "has_body", "assoc_const": "value", "assoc_type": "type"}[member.kind]
    return not member.inner[default]


def braces(words: list[str]) -> str:
    return f" {{{', '.join(words)}}}"


def angles(words: list[str]) -> str:
    return f"<{', '.join(words)}>" if words else ""
