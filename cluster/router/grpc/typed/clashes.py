"""The warnings about names that do not work in the stubs of stock generators, or that depend on the order of declarations.

Such names are never changed automatically, because JSON callers and the stubs of other languages depend on them.
tests/router/grpc/typed/test_stubs.py checks these tables with the generators and compilers, except those for C#.
"""

from __future__ import annotations

import re
import unicodedata
from collections.abc import Callable, Iterator
from typing import Final, NamedTuple

from cluster.documents.deploy.warnings.notices import Harmless, Notice
from cluster.router.grpc.typed.api import Api
from cluster.router.grpc.typed.shapes import BYTES, Composite, Field


class Clash(NamedTuple):
    """A name in the author's code that does not work in the typed service.

    language: the language whose stubs are affected, or an empty string for all.
    """

    name: str
    language: str
    problem: str


def _by_language(**names: str) -> dict[str, frozenset[str]]:
    spelling = {"cpp": "C++", "csharp": "C#", "java": "Java", "js": "grpc-js", "python": "Python"}
    return {spelling[language]: frozenset(text.split()) for language, text in names.items()}


# The names that generated code, its runtime or its language already uses.
_FIELDS: Final = _by_language(
    cpp="descriptor default_instance internal_default_instance unknown_fields mutable_unknown_fields "
    "assert errno linux unix typeof",
    csharp="calculate_size clone equals get_hash_code merge_from on_construction parser to_string write_to",
    java="descriptor default_instance parent_for_children",
    js="constructor has_own_property is_prototype_of property_is_enumerable to_locale_string to_string value_of",
)
_METHODS: Final = _by_language(
    cpp="Service Stub StubInterface",
    js="Close GetChannel WaitForReady MakeUnaryRequest MakeServerStreamRequest CheckMetadataAndOptions "
    "CheckOptionalUnaryResponseArguments",
    python="False None True",
)
_MESSAGES: Final = _by_language(
    cpp="Clear CopyFrom MergeFrom New Swap IsInitialized",
    java="String",
)
_PACKAGES: Final = _by_language(
    cpp="and auto bool break case catch char class const continue default delete do double else enum explicit export extern "
    "false float for friend goto if inline int long mutable namespace new not operator or private protected public register "
    "return short signed static struct switch template this throw true try typedef union unsigned using virtual void "
    "volatile while xor linux unix",
    js="constructor prototype",
)
_C_FUNCTIONS: Final = _by_language(
    cpp="access alarm clock exit index link log pause random read remove rename round select signal sleep sync "
    "system time write"
)
"""Those that are likely names of spaces. The first part of a package is a global name in C++."""


def _is_message(field: Field) -> bool:
    return isinstance(field.shape, Composite)


def _is_text(field: Field) -> bool:
    return field.shape.name == "string"


def _is_allocated(field: Field) -> bool:
    return _is_message(field) or _is_text(field) or field.shape is BYTES


def _is_optional(field: Field) -> bool:
    return field.label == "optional"


_ACCESSORS: Final[tuple[tuple[str, str, Callable[[Field], bool]], ...]] = (
    ("C++", "has_{}", lambda field: _is_optional(field) or _is_message(field)),
    ("C++", "clear_{}", lambda field: True),
    ("C++", "mutable_{}", _is_allocated),
    ("C++", "release_{}", _is_allocated),
    ("C#", "has_{}", _is_optional),
    ("C#", "clear_{}", _is_optional),
    ("C#", "{}_field_number", lambda field: True),
    ("Java", "{}_bytes", _is_text),
    ("Java", "{}_builder", _is_message),
    ("Java", "{}_or_builder", _is_message),
    ("Java", "{}_field_builder", _is_message),
)
"""The further names that a generator derives from a field, and the fields for which it does so."""


def name_warnings(api: Api) -> list[Notice]:
    """Return the warnings about the names of a space, each with its remedy."""
    found: dict[tuple[str, str], list[str]] = {}
    for name, language, problem in dict.fromkeys(clashes(api)):
        found.setdefault((name, problem), []).append(language)

    warnings = [f"grpc: `{name}` {problem.format(' and '.join(languages))}" for (name, problem), languages in found.items()]
    if found:
        example, _ = next(iter(found))
        warnings.append(
            "grpc: if you have typed gRPC clients, choose other names for them: "
            f'grpc_names={{"{example}": "..."}} on the class, or grpcNames in TypeScript'
        )
    warnings += [f"grpc: grpc_names has `{name}`, which the typed service lacks" for name in api.chosen if name not in api.used]
    warnings += [f"grpc: the typed service lacks {part}: {why}" for part, why in api.omitted.items()]
    for language in package_clashes(api):
        warnings.append(f"grpc: the package {api.package} does not work in {language} stubs, unless you rename the space")
    return [Notice(Harmless.STUB_NAME, each) for each in warnings]


def package_clashes(api: Api) -> list[str]:
    """Return the languages in which the package does not work."""
    parts = api.package.split(".")
    nested = {language for language, taken in _PACKAGES.items() if not taken.isdisjoint(parts)}
    outermost = {language for language, taken in _C_FUNCTIONS.items() if parts[0] in taken}
    return sorted(nested | outermost)


def clashes(api: Api) -> Iterator[Clash]:
    """Yield the names that need an entry in `grpc_names`. A problem has a placeholder for its languages."""
    unspelled = [name for name in api.used if not _has_ascii_letter(api.chosen.get(name, name))]
    for name in unspelled:
        yield Clash(name, "", "has no Latin letters, so its name in the typed service depends on the order of declarations")
    for name in api.left_out:
        yield Clash(name, "", f"has no typed method, because another handler also maps to {api.method_names[name]}")

    for method, rpc in api.methods.items():
        yield from _reserved(rpc.channel, method, _METHODS)
    for message, name in api.classes.items():
        yield from _reserved(name, message, _MESSAGES)
        other = message.removesuffix("OrBuilder")
        if other != message and other in api.messages:
            yield Clash(name, "Java", f"clashes with the message {other} in {{}} stubs")
    for each in api.messages.values():
        yield from (clash for clash in _field_clashes(api, each) if clash.name not in unspelled)


def _has_ascii_letter(name: str) -> bool:
    return re.search("[A-Za-z]", unicodedata.normalize("NFKD", name)) is not None


def _reserved(name: str, derived: str, table: dict[str, frozenset[str]]) -> Iterator[Clash]:
    for language, taken in table.items():
        if derived in taken:
            yield Clash(name, language, "is a name that {} stubs already use")


def _field_clashes(api: Api, message: Composite) -> Iterator[Clash]:
    names = [field.name for field in message.fields]
    origins = {name: api.origins[message.name, name] for name in names if (message.name, name) in api.origins}
    fixed = set(names) - origins.keys()

    for field, origin in origins.items():
        yield from _reserved(origin.name, field, _FIELDS)
        # A fixed field, such as `key`, always comes first, so it displaces a member in the same way in every deployment.
        expected = origin.wanted
        if expected in fixed:
            expected += "_field"
        if field != expected:
            yield Clash(origin.name, "", f"has the field {field}, because an earlier member took {origin.wanted}")

    for each in message.fields:
        for language, pattern, applies in _ACCESSORS:
            other = origins.get(pattern.format(each.name))
            if other is not None and applies(each):
                yield Clash(other.name, language, f"clashes with the field {each.name} in {{}} stubs")
