"""Generates a TypeScript module for a document type: types for views, messages and refusals, and a wrapper for any transport.

The module has no dependencies, and its types describe the protocol's JSON.
"""

from __future__ import annotations

import json
import re
from typing import Final

from cluster.tools.stubs.names import (
    Enums,
    Names,
    Schema,
    arguments_of,
    giving_way,
    is_blob,
    is_integer,
    optional,
    view_members,
    window_members,
)
from cluster.tools.stubs.records import Records, used_part

OWN: Final = ("Int", "BlobReference", "NewBlob", "UploadedBlob", "Transport")
"""The names that a generated module defines for its own use."""
USED: Final = (
    "Promise",
    "Record",
    "Array",
    "Partial",
    "Readonly",
    "Error",
    "string",
    "number",
    "boolean",
    "null",
    "undefined",
    "unknown",
    "any",
    "never",
    "void",
    "object",
    "bigint",
    "symbol",
)
OWN_METHODS: Final = ("create", "read", "delete")
_PLAIN = re.compile(r"[A-Za-z_$][A-Za-z0-9_$]*\Z")

BLOBS: Final = """\
/** A file as it appears in a view: its hexadecimal SHA-256 hash, size in bytes and media type. */
export interface BlobReference { hash: string; size: number; media_type: string }

/** A file that is sent inline, with its bytes in base64. */
export interface NewBlob { data: string; media_type?: string }

/** A reference to an uploaded file, as returned by the upload. */
export interface UploadedBlob { hash: string; size: number; media_type: string; upload: string }"""

TRANSPORT: Final = """\
/** A transport to one document. Bodies are JSON. The implementation decides what to throw for a refusal. */
export interface Transport {
  create(body: string): Promise<string>;
  send(channel: string, body: string): Promise<string>;
  read(): Promise<string>;
  delete(): Promise<void>;
}"""
ENCODE: Final = """\
  // The types allow NaN and Infinity, which JSON would turn into null.
  const encode = (body: object): string =>
    JSON.stringify(body, (name, value: unknown) => {
      if (typeof value === "number" && !isFinite(value)) throw new TypeError(`${name}: ${value} cannot be sent`);
      return value;
    });"""
READ: Final = "  read(): Promise<string>;"
READ_WITH_ARGUMENTS: Final = "  /** args: the arguments for views and windows. */\n  read(args?: string): Promise<string>;"


def typescript_stub(schema: Schema, space: str) -> str:
    """Generate the client module for a space."""
    return _Writer(used_part(schema), space).text()


class _Writer:
    """A generator of the TypeScript client module for one schema."""

    def __init__(self, schema: Schema, space: str) -> None:
        self.schema = schema
        self.space = space

        self.own = giving_way(OWN, schema)
        names = Names({*USED, *self.own.values()})
        document = schema["document"]
        self.document = names.take(document)
        self.records = Records(schema, names)
        self.view = names.take(f"{document}View")
        self.messages = names.take(f"{document}Messages")
        self.refusals = names.take(f"{document}Refusals")
        self.events = names.take(f"{document}Events")
        self.answers = names.take(f"{document}Answers")
        self.bind = names.take(f"bind{document}")
        self.arguments = names.take(f"{document}Arguments") if arguments_of(schema) else ""
        self.names = names
        self.enums = Enums(names)

        self.sending = False
        """Whether an input type is being generated, in which blobs carry bytes rather than a hash and fields may be optional.
        """
        self.has_blobs = False

    def text(self) -> str:
        """Return the source code of the module."""
        records = [line for form in self.records.forms() for line in self._record(*form)]
        parts = [
            *records,
            *self._view(),
            *self._arguments(),
            *self._messages(),
            *self._refusals(),
            *self._passing(),
            *self._document(),
            *self._binding(),
            *self._creation(),
        ]

        version = self.schema["version"]
        head = [
            f"// Typed client for the space {self.space}, generated from its schema, version {version}.",
            "// Do not edit; regenerate it instead.",
            "",
            "/** A 64-bit integer: a number, or a decimal string beyond 2^53. */",
            f"export type {self.own['Int']} = number | string;",
        ]
        for name, values in self.enums.values():
            head += ["", f"export type {name} = {' | '.join(json.dumps(value) for value in values)};"]

        transport = TRANSPORT.replace(READ, READ_WITH_ARGUMENTS) if self.arguments else TRANSPORT
        common = "\n".join([*([BLOBS, ""] if self.has_blobs else []), transport])
        for name, known_as in self.own.items():
            common = common.replace(f"interface {name} ", f"interface {known_as} ")
        return "\n".join([*head, "", common, *parts]) + "\n"

    def _type(self, schema: Schema, member: str) -> str:
        inner = optional(schema)
        if inner is not None:
            return f"{self._type(inner, member)} | null"
        if "$ref" in schema:
            names = self.records.sent if self.sending else self.records.seen
            return names[schema["$ref"].rpartition("/")[2]]
        if "enum" in schema:
            return self.enums.name_of(schema, member)
        if is_integer(schema):
            return self.own["Int"]
        if is_blob(schema):
            self.has_blobs = True
            if self.sending:
                return f"{self.own['NewBlob']} | {self.own['UploadedBlob']}"
            return self.own["BlobReference"]

        kind = schema.get("type")
        if "prefixItems" in schema:
            return f"[{', '.join(self._type(each, member) for each in schema['prefixItems'])}]"
        if kind == "array":
            return f"Array<{self._type(schema.get('items', {}), member)}>"
        if kind == "object" and "properties" in schema:
            members = (
                f"{_key(name)}{'' if required else '?'}: {self._type(each, member)}"
                for name, (each, required) in window_members(schema).items()
            )
            return f"{{ {'; '.join(members)} }}"
        if kind == "object":
            return f"Record<string, {self._type(schema['additionalProperties'], member)}>"
        scalars = {"null": "null", "boolean": "boolean", "number": "number", "string": "string"}
        return scalars.get(str(kind), "unknown")

    def _sent_type(self, schema: Schema, member: str) -> str:
        """Return the type of a parameter."""
        self.sending = True
        kind = self._type(schema, member)
        self.sending = False
        return kind

    def _record(self, name: str, sent: bool, members: dict[str, tuple[Schema, bool]]) -> list[str]:
        typed = self._sent_type if sent else self._type
        lines = [f"  {_key(each)}{'' if present else '?'}: {typed(kind, each)};" for each, (kind, present) in members.items()]
        return ["", f"export interface {name} {{", *lines, "}"]

    def _view(self) -> list[str]:
        lines = ["", f"/** One viewer's view of {self.document}. */", f"export interface {self.view} {{"]
        for name, (kind, required) in view_members(self.schema).items():
            lines += _comment(kind.get("description", ""), "  ")
            lines.append(f"  {_key(name)}{'' if required else '?'}: {self._type(kind, name)};")
        return [*lines, "}"]

    def _arguments(self) -> list[str]:
        """Generate the arguments type, if the document type has parameterized views or windows."""
        if not self.arguments:
            return []
        lines = ["", f"/** The view and window arguments of {self.document}. */", f"export interface {self.arguments} {{"]
        for name, given in arguments_of(self.schema).items():
            lines.append(f"  {_key(name)}?: {self._parameters({'parameters': given})};")
        return [*lines, "}"]

    def _messages(self) -> list[str]:
        lines = ["", f"/** Each {self.document} channel's parameters and result. */", f"export interface {self.messages} {{"]
        for channel, description in self.schema["channels"].items():
            result = self._type(description["result"], channel)
            lines.append(f"  {channel}: {{ parameters: {self._parameters(description)}; result: {result} }};")
        return [*lines, "}"]

    def _creation(self) -> list[str]:
        """Generate the type of the creation parameters. Its name is allocated last, so that the author's types keep theirs."""
        parameters = self._parameters(self.schema["construct"])
        name = self.names.take(f"{self.document}Creation")
        return ["", f"/** The creation parameters of {self.document}. */", f"export type {name} = {parameters};"]

    def _parameters(self, description: Schema) -> str:
        parameters = description["parameters"]
        members = [
            f"{_key(name)}{'' if name in parameters['required'] else '?'}: {self._sent_type(kind, name)}"
            for name, kind in parameters["properties"].items()
        ]
        return f"{{ {'; '.join(members)} }}" if members else "Record<string, never>"

    def _refusals(self) -> list[str]:
        lines = ["", "/** The arguments of each declared refusal. */", f"export interface {self.refusals} {{"]
        for name, refusal in self.schema["refusals"].items():
            items = refusal["arguments"].get("prefixItems")
            kind = "unknown[]" if items is None else f"[{', '.join(self._type(one, one['title']) for one in items)}]"
            lines += [*_comment(refusal["description"], "  "), f"  {_key(name)}: {kind};"]
        return [*lines, "}"]

    def _passing(self) -> list[str]:
        """Generate the types of events and of answers to asks, if the document type has any."""
        lines = []
        if events := self.schema["events"]:
            lines += ["", f"/** The events that {self.document} emits, by name. */", f"export interface {self.events} {{"]
            lines += [*(f"  {_key(name)}: {self._type(kind, name)};" for name, kind in events.items()), "}"]
        if answers := self.schema["answers"]:
            lines += ["", "/** The value that each answer handler receives from a worker, and its result. */"]
            lines.append(f"export interface {self.answers} {{")
            for handler, description in answers.items():
                (value,) = description["parameters"]["properties"].values()
                result = self._type(description["result"], handler)
                lines.append(f"  {_key(handler)}: {{ value: {self._sent_type(value, handler)}; result: {result} }};")
            lines.append("}")
        return lines

    def _document(self) -> list[str]:
        lines = ["", *_comment(self.schema["description"], ""), f"export interface {self.document} {{"]
        lines.append(f"  create({self._render_params(self.schema['construct'])}): Promise<void>;")
        lines.append(f"  read({f'args?: {self.arguments}' if self.arguments else ''}): Promise<{self.view}>;")
        lines.append("  delete(): Promise<void>;")
        for channel, description in self.schema["channels"].items():
            lines += _comment(description.get("description", ""), "  ")
            lines.append(
                f'  {_method(channel)}({self._render_params(description)}): Promise<{self.messages}["{channel}"]["result"]>;'
            )
        return [*lines, "}"]

    def _render_params(self, description: Schema) -> str:
        if not description["parameters"]["properties"]:
            return ""
        mark = "" if description["parameters"]["required"] else "?"
        return f"parameters{mark}: {self._parameters(description)}"

    def _binding(self) -> list[str]:
        lines = ["", f"/** Create a {self.document} client that uses a transport. */"]
        lines.append(f"export function {self.bind}(transport: {self.own['Transport']}): {self.document} {{")
        lines.append(ENCODE)
        lines.append("  const sent = async <T>(channel: string, parameters: object): Promise<T> =>")
        lines.append('    JSON.parse((await transport.send(channel, encode(parameters))) || "null") as T;')
        lines.append("  return {")

        given = "parameters" if self.schema["construct"]["parameters"]["properties"] else ""
        body = "parameters ?? {}" if given else "{}"
        lines.append(f"    create: async ({given}) => void (await transport.create(encode({body}))),")
        given, passed = ("args", "args && encode(args)") if self.arguments else ("", "")
        lines.append(f"    read: async ({given}) => JSON.parse(await transport.read({passed})) as {self.view},")
        lines.append("    delete: () => transport.delete(),")

        for channel, description in self.schema["channels"].items():
            given = "parameters" if description["parameters"]["properties"] else ""
            body = "parameters ?? {}" if given else "{}"
            lines.append(f'    {_method(channel)}: ({given}) => sent("{channel}", {body}),')
        return [*lines, "  };", "}"]


def _method(channel: str) -> str:
    return f"{channel}_" if channel in OWN_METHODS else channel


def _key(name: str) -> str:
    return name if _PLAIN.match(name) else json.dumps(name)


def _comment(text: str, indent: str) -> list[str]:
    """Format the author's text as a comment, escaping anything that would terminate it."""
    lines = text.replace("*/", "* /").strip().splitlines()
    if not lines:
        return []
    if len(lines) == 1:
        return [f"{indent}/** {lines[0]} */"]
    return [f"{indent}/**", *(f"{indent} * {line}".rstrip() for line in lines), f"{indent} */"]
