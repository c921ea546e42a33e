"""Generates a Python module for a document type: a class with one method per channel, and types for records, views and
refusals.

Invariant: the generated module passes mypy in strict mode, regardless of the names that the author has chosen.
"""

from __future__ import annotations

import json
import keyword
import re
from typing import Final

from cluster.documents.state.values.scalars import SCALARS
from cluster.tools.stubs.names import (
    Enums,
    Names,
    Schema,
    arguments_of,
    giving_way,
    is_blob,
    is_integer,
    is_integer_text,
    optional,
    pascal,
    view_members,
    window_members,
)
from cluster.tools.stubs.records import Records, used_part

FORMATS: Final = {name: each for each, kind in SCALARS.items() if (name := kind.json_schema({}).get("format"))}
"""The Python class for each `format` in a schema."""
_STANDARD: Final = {
    "collections.abc": ("Mapping", "Sequence"),
    "types": ("EllipsisType",),
    "typing": ("Any", "Final", "Literal", "NamedTuple", "NotRequired", "TypeAlias", "TypedDict"),
} | {
    module: tuple(sorted(each.__name__ for each in FORMATS.values() if each.__module__ == module))
    for module in {each.__module__ for each in FORMATS.values()}
}
IMPORTS: Final = {
    **dict(sorted(_STANDARD.items())),
    "moot.client": ("Blob", "BlobReference", "Handle", "HandleWithArguments", "TypedRefusal", "TypedWatch"),
    "moot.ids": ("Position",),
}
"""The names that a generated module may import, by module."""
IMPORTED: Final = tuple(name for names in IMPORTS.values() for name in names)
BUILT_IN: Final = (
    "annotations",
    "REFUSALS",
    "Exception",
    "super",
    "type",
    "tuple",
    "int",
    "str",
    "bool",
    "float",
    "bytes",
    "list",
    "dict",
    *keyword.kwlist,
)
USED: Final = (*BUILT_IN, *(name for name in IMPORTED if name != "date"))
"""The reserved names in a generated module. `date` is a common field name, so it is reserved only where it would conflict."""
METHODS: Final = (
    "blob",
    "document",
    "create",
    "read",
    "watch",
    "events",
    "delete",
    "view_type",
    "result_types",
    "event_types",
    "answer_types",
)
"""The members of every generated class. A channel with one of these names gets a trailing underscore."""
WIDTH: Final = 120
_ENDS_DOCSTRING: Final = re.compile(r'\\|"(?=""|"?\Z)')
"""Matches each backslash, and each quote that would close a docstring or touch its closing quotes."""
_NOT_IN_SOURCE: Final = re.compile(r"[\0-\x08\x0e-\x1b\x7f\ud800-\udfff]")
"""Matches control characters and lone surrogates, some of which a source file cannot hold."""


def python_stub(schema: Schema, space: str, *, blocking: bool = False) -> str:
    """Generate the client module for a space. With `blocking`, the module uses the synchronous client, `moot.sync`."""
    return _Writer(used_part(schema), space, blocking).text()


class _Writer:
    """A generator of the Python client module for one schema."""

    def __init__(self, schema: Schema, space: str, blocking: bool) -> None:
        self.client = "moot.sync" if blocking else "moot.client"
        self.function, self.wait = ("def", "") if blocking else ("async def", "await ")
        self.schema = schema
        self.space = space

        self.imported = giving_way(IMPORTED, schema, _members_of(schema))
        self.names = Names({*BUILT_IN, *self.imported.values()})
        self.handle = self.names.take(schema["document"])
        self.records = Records(schema, self.names)
        self.refusals = {name: self.names.take(name) for name in schema["refusals"]}
        self.view = self.names.take(f"{schema['document']}View")
        self.events = {name: self.names.take(f"{name}Event") for name in schema["events"]}
        self.event = self.names.take(f"{schema['document']}Event") if self.events else ""
        self.arguments = self.names.take(f"{schema['document']}Arguments") if arguments_of(schema) else ""
        self.enums = Enums(self.names)

        self.windows: list[str] = []
        self.uses: set[str] = set()
        self.sending = False
        """Whether an input type is being generated, in which blobs carry bytes rather than a hash and fields may be optional.
        """

    def text(self) -> str:
        """Return the source code of the module."""
        records = [line for form in self.records.forms() for line in self._record(*form)]
        refusals = [part for name, refusal in self.schema["refusals"].items() for part in self._refusal(name, refusal)]
        view = self._typed_dict(self.view, self._view_members(), f"One viewer's view of {self.handle}.")
        arguments = self._arguments()
        handle = self._handle()

        names = list(self.refusals.values())
        comma = "," if len(names) == 1 else ""
        listed = f"({', '.join(names)}{comma})"
        events = self._events()

        every = [*self._enums(), *records, *self.windows, *view, *arguments, *refusals, *events, ""]
        if names:
            every.append("")
        every.append(f"REFUSALS: {self._use_import('Final')}[tuple[type[Exception], ...]] = {listed}")
        every += ['"""The refusal classes, to pass as `connect(refusals=REFUSALS)`."""', ""]
        return "\n".join([*self._head(), *every, *handle]) + "\n"

    def _head(self) -> list[str]:
        lines = [
            f'"""Typed client for the space {self.space}, generated from its schema, version {self.schema["version"]}. '
            'Do not edit; regenerate it instead."""',
            "",
            "from __future__ import annotations",
            "",
        ]
        for module, names in IMPORTS.items():
            known = {name: self.imported[name] for name in names if name in self.uses}
            parts = [name if name == own else f"{name} as {own}" for name, own in known.items()]
            lines += [""] if module == "moot.client" else []
            module = self.client if module == "moot.client" else module
            lines += [f"from {module} import {', '.join(parts)}"] if parts else []
        return lines

    def _enums(self) -> list[str]:
        lines = []
        for name, values in self.enums.values():
            lines += ["", f"{name} = {self._use_import('Literal')}[{', '.join(map(_literal, values))}]"]
        return lines

    # types

    def _type(self, schema: Schema, member: str) -> str:
        """Return the annotation for a schema. `member` is the enclosing field, whose name is used for anonymous enums."""
        inner = optional(schema)
        if inner is not None:
            return f"{self._type(inner, member)} | None"
        if "$ref" in schema:
            return self._record_type(schema["$ref"].rpartition("/")[2])
        if "enum" in schema:
            return self.enums.name_of(schema, member)
        if is_integer(schema):
            return "int"

        kind = schema.get("type")
        if "prefixItems" in schema:
            return f"tuple[{', '.join(self._type(each, member) for each in schema['prefixItems'])}]"
        if kind == "array":
            many = self._use_import("Sequence") if self._takes_two(schema) else "list"
            return f"{many}[{self._type(schema.get('items', {}), member)}]"
        if is_blob(schema):
            return self._use_import("Blob" if self.sending else "BlobReference")
        if kind == "object":
            return self._object(schema, member)
        if kind == "string":
            return self._string(schema)
        scalar = {"null": "None", "boolean": "bool", "number": "float"}.get(str(kind))
        return scalar or self._use_import("Any")

    def _string(self, schema: Schema) -> str:
        if schema.get("contentEncoding") == "base64":
            return "bytes"
        known = FORMATS.get(schema.get("format", ""))
        return self._use_import(known.__name__) if known else "str"

    def _object(self, schema: Schema, member: str) -> str:
        if "properties" not in schema:
            key = schema.get("propertyNames", {})
            name = "int" if is_integer_text(key) else self._type(key, f"{member}_key") if "enum" in key else "str"
            many = self._use_import("Mapping") if self._takes_two(schema) else "dict"
            return f"{many}[{name}, {self._type(schema['additionalProperties'], member)}]"
        window = self.names.take(f"{self.handle}{member[:1].upper()}{member[1:]}Window")
        members = {name: (self._type(each, member), required) for name, (each, required) in window_members(schema).items()}
        self.windows += self._typed_dict(window, members, "The visible rows of a table, and its total row count.")
        return window

    def _record_type(self, name: str) -> str:
        seen = self.records.seen[name]
        sent = self.records.sent[name]
        if not self.sending:
            return seen
        return f"{seen} | {sent}" if name in self.records.returned else sent

    def _takes_two(self, schema: Schema) -> bool:
        """Whether a parameter accepts both forms of a record, which requires a covariant container rather than `list` or
        `dict`.
        """
        return self.sending and self.records.have_two_types(schema)

    def _sent_type(self, schema: Schema, member: str) -> str:
        """Return the annotation for a parameter."""
        self.sending = True
        kind = self._type(schema, member)
        self.sending = False
        return kind

    def _use_import(self, name: str) -> str:
        """Mark an import as used, and return its local name."""
        self.uses.add(name)
        return self.imported[name]

    # declarations

    def _typed_dict(self, name: str, members: dict[str, tuple[str, bool]], description: str) -> list[str]:
        """Generate a TypedDict. `members` maps each name to its type and whether it is required."""
        types = {}
        for each, (kind, required) in members.items():
            if required:
                types[each] = kind
            else:
                types[each] = f"{self._use_import('NotRequired')}[{kind}]"

        used = {*USED, *self.records.names()}
        base = self._use_import("TypedDict")
        if any("date" in kind.replace("datetime", "") for kind in types.values()):
            used.add("date")
        # In a class body, these names would be invalid, or shadow types that later members use.
        if any(each in used or each.startswith("__") or not each.isidentifier() for each in members):
            parts = "".join(f"\n    {_literal(each)}: {_literal(kind)}," for each, kind in types.items())
            return ["", "", f"{name} = {base}({_literal(name)}, {{{parts}\n}})", _docstring(description, 0)]
        return ["", "", f"class {name}({base}):", _docstring(description), *self._members(types)]

    def _members(self, types: dict[str, str]) -> list[str]:
        return ["", *(f"    {name}: {kind}" for name, kind in types.items())] if types else []

    def _record(self, name: str, sent: bool, members: dict[str, tuple[Schema, bool]]) -> list[str]:
        typed = self._sent_type if sent else self._type
        types = {each: (typed(kind, each), present) for each, (kind, present) in members.items()}
        use = "" if name in self.records.seen.values() else ", in its input form"
        return self._typed_dict(name, types, f"A record of {self.handle}{use}.")

    def _view_members(self) -> dict[str, tuple[str, bool]]:
        return {name: (self._type(kind, name), required) for name, (kind, required) in view_members(self.schema).items()}

    def _arguments(self) -> list[str]:
        """Generate an arguments type for each view and window, and one that combines them."""
        lines: list[str] = []
        members = {}
        for name, given in arguments_of(self.schema).items():
            kind = self.names.take(f"{self.handle}{pascal(name)}Arguments")
            parts = {
                each: (self._sent_type(part, each), each in given["required"]) for each, part in given["properties"].items()
            }
            lines += self._typed_dict(kind, parts, f"The arguments of {name}.")
            members[name] = (kind, False)
        if members:
            lines += self._typed_dict(self.arguments, members, f"The arguments for the views and windows of {self.handle}.")
        return lines

    def _events(self) -> list[str]:
        """Generate a type for each event, and their union."""
        if not self.events:
            return []

        lines = []
        for name, schema in self.schema["events"].items():
            lines += [
                "",
                "",
                f"class {self.events[name]}({self._use_import('NamedTuple')}):",
                _docstring(f"An emitted {name} event."),
                "",
            ]
            lines += [
                f"    name: {self._use_import('Literal')}[{_literal(name)}]",
                f"    value: {self._type(schema, name)}",
                f"    position: {self._use_import('Position')}",
            ]
        return [*lines, "", "", f"{self.event}: {self._use_import('TypeAlias')} = {' | '.join(self.events.values())}"]

    def _refusal(self, name: str, refusal: Schema) -> list[str]:
        lines = [
            "",
            "",
            f"class {self.refusals[name]}({self._use_import('TypedRefusal')}):",
            _docstring(refusal["description"] or name),
        ]

        given = refusal["arguments"].get("prefixItems")
        if not given:
            return lines

        required = refusal["arguments"].get("minItems", 0)
        names = Names(("self", "argument_types", *USED))
        members = [(names.take(argument["title"]), self._type(argument, argument["title"])) for argument in given]
        parameters = [
            f"{each}: {kind}" if index < required else f"{each}: {kind} | None = None"
            for index, (each, kind) in enumerate(members)
        ]
        kinds = ", ".join(kind for _, kind in members)

        lines += ["", f"    argument_types = ({kinds},)"]
        lines += ["", *_signature("__init__", ["self", *parameters], "None", "    ", "def")]
        lines.append(f"        super().__init__({', '.join(each for each, _ in members)})")
        return lines + [f"        self.{each} = {each}" for each, _ in members if each != "args"]

    def _handle(self) -> list[str]:
        text = self.schema["description"] or f"A document of the type {self.schema['document']}."
        base = self._use_import("HandleWithArguments" if self.arguments else "Handle")
        shown = f"{self.view}, {self.arguments}" if self.arguments else self.view
        lines = ["", f"class {self.handle}({base}[{shown}]):", _docstring(text), ""]

        channels = {"": self.schema["construct"], **self.schema["channels"]}
        results = {name: self._type(each["result"], name or "created") for name, each in channels.items()}
        answers = {name: self._type(each["result"], name) for name, each in self.schema["answers"].items()}
        pairs = ", ".join(f"{_literal(name)}: {kind}" for name, kind in results.items() if kind != "None")
        lines += [f"    view_type = {self.view}", *([f"    result_types = {{{pairs}}}"] if pairs else [])]
        pairs = ", ".join(f"{_literal(name)}: {kind}" for name, kind in answers.items() if kind != "None")
        lines += [f"    answer_types = {{{pairs}}}"] if pairs else []

        if self.events:
            kinds = {name: self._type(schema, name) for name, schema in self.schema["events"].items()}
            known = ", ".join(f"{_literal(name)}: ({self.events[name]}, {kind})" for name, kind in kinds.items())
            lines += [f"    event_types = {{{known}}}", ""]
            lines += _signature(
                "events",
                ["self", f"watch: {self._use_import('TypedWatch')}[{self.view}]"],
                f"list[{self.event}]",
                "    ",
                "def",
            )
            lines += [
                _docstring("Return the events of the watch's last consumed change.", 8),
                "        return self._events(watch)",
            ]

        lines += self._method("create", "", self.schema["construct"], "_create")
        methods = Names((*METHODS, *USED, *self.records.names(), *(name for name, _ in self.enums.values())))
        for channel, description in self.schema["channels"].items():
            name = f"{channel}_" if channel in METHODS or channel in keyword.kwlist else channel
            lines += self._method(methods.take(name), channel, description, "_send")
        for handler, description in self.schema["answers"].items():
            name = re.sub(r"\W", "_", handler)  # a flow's handler name contains a dot, as in "checkout.receipt"
            lines += self._answer(methods.take(f"answer_{name}"), handler, description)
        return lines

    def _answer(self, name: str, handler: str, description: Schema) -> list[str]:
        """Generate the method that answers asks for this handler."""
        ((given, schema),) = description["parameters"]["properties"].items()
        given = Names(("self", "ask", "answer")).take(given)
        result = self._type(description["result"], handler)

        lines = [
            "",
            *_signature(
                name, ["self", "ask: str", "*", f"{given}: {self._sent_type(schema, given)}"], result, "    ", self.function
            ),
        ]
        text = description.get("description") or f"Answer the ask with the ID `ask`, which `{handler}` handles."
        lines += [_docstring(text, 8)]

        call = f"{self.wait}self._answer(ask, {_literal(handler)}, {given})"
        if result == "None":
            return [*lines, f"        {call}"]
        return [*lines, f"        answer: {result} = {call}", "        return answer"]

    def _method(self, name: str, channel: str, description: Schema, how: str) -> list[str]:
        parameters = description["parameters"]["properties"]
        required = set(description["parameters"]["required"])
        result = self._type(description["result"], channel or "created")

        ordered = sorted(parameters, key=lambda each: each not in required)
        free = Names(ordered)
        called = {each: free.take(f"{each}_") if keyword.iskeyword(each) else each for each in ordered}
        given = [self._parameter(called[each], parameters[each], each in required) for each in ordered]
        lines = ["", *_signature(name, ["self", *(["*"] if given else []), *given], result, "    ", self.function)]
        lines += [_docstring(description["description"], 8)] if description.get("description") else []

        pairs = ", ".join(f"{_literal(each)}: {called[each]}" for each in ordered)
        arguments = [_literal(channel)] if channel else []
        omitted = ", ".join(_literal(each) for each in ordered if each not in required and _left_out(parameters[each]))
        arguments += [f"{{{pairs}}}"] if pairs else ["{}"]
        arguments += [f"omitted=({omitted},)"] if omitted else []

        if result == "None":
            return [*lines, f"        {self.wait}self.{how}({', '.join(arguments)})"]
        answer = Names(ordered).take("answer")
        call = f"{self.wait}self.{how}({', '.join(arguments)})"
        return [*lines, f"        {answer}: {result} = {call}", f"        return {answer}"]

    def _parameter(self, name: str, schema: Schema, required: bool) -> str:
        kind = self._sent_type(schema, name)
        if required:
            return f"{name}: {kind}"
        if _left_out(schema):
            return f"{name}: {kind if kind.endswith(' | None') else f'{kind} | None'} = None"
        return f"{name}: {kind} | {self._use_import('EllipsisType')} = ..."


def _members_of(schema: Schema) -> set[str]:
    """Return the names of all methods and parameters, which could shadow imported types."""
    calls = (schema["construct"], *schema["channels"].values(), *schema["answers"].values())
    return {*schema["channels"], *(name for call in calls for name in call["parameters"]["properties"])}


def _literal(value: object) -> str:
    """Format a string, number or bool as a Python literal."""
    return json.dumps(value, ensure_ascii=False) if isinstance(value, str) else repr(value)


def _left_out(schema: Schema) -> bool:
    """Whether None stands for the handler's default, in which case the parameter is not sent. Otherwise `...` does."""
    return optional(schema) is None or schema.get("default") is None


def _signature(name: str, parameters: list[str], result: str, indent: str, how: str) -> list[str]:
    line = f"{indent}{how} {name}({', '.join(parameters)}) -> {result}:"
    if len(line) <= WIDTH:
        return [line]
    return [f"{indent}{how} {name}(", *(f"{indent}    {each}," for each in parameters), f"{indent}) -> {result}:"]


def _docstring(text: str, indent: int = 4) -> str:
    """Format the author's text as a docstring, escaping anything that would terminate it."""
    escaped = _ENDS_DOCSTRING.sub(r"\\\g<0>", text.strip())
    lines = _NOT_IN_SOURCE.sub(lambda found: ascii(found[0])[1:-1], escaped).splitlines() or [""]
    margin = " " * indent
    body = f"\n{margin}".join(line.rstrip() for line in lines)
    body = "\n".join(line.rstrip() for line in body.split("\n"))
    return f'{margin}"""{body}"""' if len(lines) == 1 else f'{margin}"""{body}\n{margin}"""'
