"""Prints docs/grpc-reference.md: the services that clients and operators call, with the comments of their proto files.

    python -m proto.reference > docs/grpc-reference.md

The generated Python modules contain no comments, so this module runs the compiler. A test compares the file with its output.
"""

from __future__ import annotations

import re
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from google.protobuf.descriptor_pb2 import (
    DescriptorProto,
    EnumDescriptorProto,
    FieldDescriptorProto,
    FileDescriptorProto,
    FileDescriptorSet,
    ServiceDescriptorProto,
)
from grpc_tools import protoc  # type: ignore[import-untyped]

from cluster.cli.markdown import document, inline, table

SOURCE: Final = Path(__file__).resolve().parent
FILES: Final = ("cluster/v1/documents.proto", "cluster/v1/admin.proto")
_HEAD: Final = """\
# gRPC reference

This page lists the methods, messages and enums of the package `cluster.v1`: [DocumentService](#documentservice) for clients
and [AdminService](#adminservice) for operators. `make pages` generates it from the proto files.
For example calls, see [gRPC](grpc.md).
"""
_Comments = dict[tuple[int, ...], str]
"""Comments by the path of their declaration, as `SourceCodeInfo` defines it: alternating field numbers and indexes."""


def page() -> str:
    """Return docs/grpc-reference.md as Markdown."""
    return document([_HEAD, *(block for file in _compiled() for block in _file(file))])


def _compiled() -> list[FileDescriptorProto]:
    with tempfile.TemporaryDirectory() as folder:
        output = Path(folder) / "descriptors"
        if status := protoc.main(["protoc", f"-I{SOURCE}", "--include_source_info", f"--descriptor_set_out={output}", *FILES]):
            raise SystemExit(status)
        return list(FileDescriptorSet.FromString(output.read_bytes()).file)


def _file(file: FileDescriptorProto) -> Iterator[str]:
    comments = {tuple(each.path): each.leading_comments + each.trailing_comments for each in file.source_code_info.location}
    (service,) = file.service
    path = (file.SERVICE_FIELD_NUMBER, 0)
    yield f"## {service.name}"
    yield f"{inline(comments[path])} Source: [{Path(file.name).name}](../proto/{file.name})."
    yield from _paragraphs(comments[(file.SYNTAX_FIELD_NUMBER,)])
    yield _methods(service, path, comments)
    yield f"## Types of {service.name}"
    for index, message in enumerate(file.message_type):
        yield from _message(message, (file.MESSAGE_TYPE_FIELD_NUMBER, index), comments)
    for index, enum in enumerate(file.enum_type):
        yield from _enum(enum, (file.ENUM_TYPE_FIELD_NUMBER, index), comments)


def _paragraphs(comment: str) -> Iterator[str]:
    """Yield the paragraphs of a comment. An indented line becomes a list item."""
    for paragraph in comment.split("\n\n"):
        for part in re.split(r"^(  .*)$", paragraph, flags=re.MULTILINE):
            yield f"- {inline(part)}" if part.startswith("  ") else inline(part)


def _methods(service: ServiceDescriptorProto, path: tuple[int, ...], comments: _Comments) -> str:
    rows = [
        (
            f"`{method.name}`",
            "stream " * method.client_streaming + _link(method.input_type),
            "stream " * method.server_streaming + _link(method.output_type),
            inline(comments[*path, service.METHOD_FIELD_NUMBER, index]),
        )
        for index, method in enumerate(service.method)
    ]
    return table(("Method", "Request", "Response", "Description"), rows)


def _message(message: DescriptorProto, path: tuple[int, ...], comments: _Comments) -> Iterator[str]:
    yield f"### {message.name}"
    yield from _paragraphs(comments[path])
    rows = []
    for index, field in enumerate(message.field):
        description = inline(comments[*path, message.FIELD_FIELD_NUMBER, index])
        rows.append((f"`{field.name}`", str(field.number), _declared_type(field, message), description))
    yield table(("Field", "Number", "Type", "Description"), rows)


def _enum(enum: EnumDescriptorProto, path: tuple[int, ...], comments: _Comments) -> Iterator[str]:
    yield f"### {enum.name}"
    yield from _paragraphs(comments[path])
    rows = [
        (f"`{value.name}`", str(value.number), inline(comments[*path, enum.VALUE_FIELD_NUMBER, index]))
        for index, value in enumerate(enum.value)
    ]
    yield table(("Value", "Number", "Description"), rows)


def _declared_type(field: FieldDescriptorProto, message: DescriptorProto) -> str:
    """Return the type of a field with its qualifier: map, repeated, optional or oneof."""
    for nested in message.nested_type:
        if nested.options.map_entry and field.type_name.endswith(f".{message.name}.{nested.name}"):
            return "map from {} to {}".format(*map(_type, nested.field))
    if field.label == field.LABEL_REPEATED:
        return f"repeated {_type(field)}"
    if field.proto3_optional:
        return f"optional {_type(field)}"
    if field.HasField("oneof_index"):
        return f"{_type(field)} (oneof `{message.oneof_decl[field.oneof_index].name}`)"
    return _type(field)


def _type(field: FieldDescriptorProto) -> str:
    return _link(field.type_name) if field.type_name else field.Type.Name(field.type).removeprefix("TYPE_").lower()


def _link(type_name: str) -> str:
    name = type_name.rpartition(".")[2]
    return f"[{name}](#{name.lower()})"


if __name__ == "__main__":
    print(page(), end="")
