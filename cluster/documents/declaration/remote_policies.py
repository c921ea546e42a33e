"""Reads the policies that a class takes from other documents with `read.policy_of`, and finds who decides for it."""

from __future__ import annotations

from collections.abc import Callable, Iterator

from cluster.documents.api.document import spaces_sharing
from cluster.documents.api.policies import Mistake
from cluster.documents.api.remote_policies import REMOTE_POLICIES_MAX, RemotePolicy, remote_policy_of
from cluster.documents.declaration.class_source import ClassSource
from cluster.documents.declaration.declaration import Declaration
from cluster.documents.declaration.link_uses import policy_links
from cluster.documents.declaration.scopes import CLOSED, resolve_scope
from cluster.documents.state.values.scalars import StrType


class _Unusable(Exception):
    """Raised with the reason why a remote policy cannot be used, and a fix."""


def read_remote_policies(
    declaration: Declaration, source_of: Callable[[type], ClassSource], refuse: Callable[[object, str, str, str], None]
) -> tuple[RemotePolicy, ...]:
    """Return the remote policies of a class whose fields have been read. `refuse` is called for each error."""
    found: dict[RemotePolicy, None] = {}
    for owner in reversed(declaration.cls.__mro__):
        for name, member in vars(owner).items():
            remote = remote_policy_of(member)
            if remote is None or remote in found:
                continue
            try:
                remote.prefix = _prefix_of(remote, source_of(owner).allows.get(name, ""), declaration, (owner, name))
                remote.name = name
                found[remote] = None
            except _Unusable as error:
                reason, instead = error.args
                refuse((owner, name), "policy-of", f"{name}: {reason}", instead)

    if len(found) > REMOTE_POLICIES_MAX:
        refuse(
            declaration.cls,
            "policy-of",
            f"the class uses more than {REMOTE_POLICIES_MAX} policies of other documents",
            "combine some",
        )
    return tuple(found)


def _prefix_of(remote: RemotePolicy, written: str, declaration: Declaration, where: tuple[type, str]) -> str:
    """Return `space.policy`. `written` is the source text that names the policy. Raises _Unusable."""
    cls = declaration.cls
    name = written or remote.policy.__name__
    if remote_policy_of(remote.policy) is not None:
        raise _Unusable(f"{name} is itself another document's policy", "name the policy of that document")
    try:
        scope, doubt = resolve_scope(remote.policy, written, cls, cls)
    except ValueError:
        reason = f"{name} is not a document's @read.policy that takes (self, who: Principal)"
        raise _Unusable(reason, "name such a policy, as in Organization.is_agent") from None

    prefix = f"{scope.space}.{scope.policy}"
    if scope is CLOSED or remote.prefix not in ("", prefix):
        raise _Unusable(f"{name} could belong to several spaces", "name it through a class that declares its space")
    if scope.space and not spaces_sharing(remote.policy):
        raise _Unusable(f"{name} is not shared", f'declare it with @read.policy(shared_with="{cls._moot_space}")')
    spec = declaration.fields.get(remote.key)
    if spec is None or not isinstance(spec.type.without_none, StrType):
        raise _Unusable(f"key={remote.key!r} is not a field that holds a string", "name such a field")
    if doubt is not None:
        reason, instead = doubt
        declaration.mistakes.append(Mistake(where, "wrong-space", reason.removeprefix("allow="), instead))
    return prefix


def policies_asked(declaration: Declaration) -> Iterator[tuple[str, str]]:
    """Yield the space and the name of each remote policy, and of each scope's policy. An empty space means the class's own."""
    for remote in declaration.remote_policies:
        space, _, policy = remote.prefix.partition(".")
        yield space, policy
    for aggregate in declaration.aggregates.values():
        yield from (index.scope[:2] for index in aggregate.indexes.values() if index.scope)
        yield from (measure.scope[:2] for measure in aggregate.scoped.values())


def deciding_spaces(declaration: Declaration) -> frozenset[str]:
    """See runtime.Program."""
    asked = [space for space, _ in policies_asked(declaration)]
    linked = [prefix.partition(".")[0] for prefix in policy_links(declaration)]
    return frozenset(asked + linked)
