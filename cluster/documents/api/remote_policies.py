"""Remote policies, which a class takes from other documents with `read.policy_of` (see `cluster.documents.verdicts`).

Invariant: code gets no further with an abstention or a missing verdict than with either value. A gate or policy must admit
under both values of an abstention. Any other use ends the run, even if the code catches the error.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable
from contextlib import suppress
from typing import TYPE_CHECKING, Final, NoReturn

from cluster.documents.meter import METER, charge
from cluster.documents.stored_formats.rules import ABSTENTIONS
from cluster.documents.verdicts import ABSTAINED, Abstention, NoVerdict
from cluster.errors import InvalidName
from cluster.ids import Principal, check_key

if TYPE_CHECKING:
    from cluster.documents.api.document import Document

REMOTE_POLICIES_MAX: Final = 8
"""The maximum number of remote policies per class, and of a principal's verdicts in a command."""
_REMOTE_POLICY: Final = "_moot_remote_policy"
_STEPS: Final = 4


class RemotePolicy:
    """Another document's policy.

    key: the field that holds that document's key.
    name, prefix: its name in the class, and `space.policy`. They are set when the class is read.
    """

    __slots__ = ("key", "name", "policy", "prefix")

    def __init__(self, policy: Callable[..., bool], key: str) -> None:
        self.policy = policy
        self.key = key
        self.name = policy.__name__
        self.prefix = ""

    def source(self, document: Document) -> str:
        """Return the source that decides for a document, or "" if the field holds no valid key."""
        return self.source_at(document._moot_root.get(self.key))

    def source_at(self, key: str | None) -> str:
        """Return the source with this key, or "" if the key is invalid."""
        with suppress(InvalidName):
            check_key(key or "")
            return f"{self.prefix}/{key}"
        return ""

    def admits(self, document: Document, who: Principal) -> bool:
        """Return a principal's verdict. Raises NoVerdict, or a plain LookupError in a command of format 8."""
        charge(_STEPS)
        return self.verdict(document, who, self.source(document))

    def verdict(self, document: Document, who: Principal, source: str) -> bool:
        """Like `admits`, for a given source."""
        caller = document._moot_caller
        has_old_rules = METER.semantics < ABSTENTIONS and not caller.is_viewer
        if has_old_rules and not source:
            return False

        verdict = caller.verdict_of(
            who, source or f"{self.prefix}/"
        )  # a probe must see the use of a remote policy without a key too
        if not source or verdict == ABSTAINED:
            if caller.assumed is None:
                _end_run(Abstention(f"{self.policy.__name__} is another document's policy, and it abstains for {who}"))
            return caller.assumed.setdefault((self, who, source), False)
        if verdict is not None:
            return verdict is True

        why = f"{self.policy.__name__} is another document's policy, and its result for {who} is not known here"
        if has_old_rules:
            raise LookupError(why)
        missing = NoVerdict(why)
        missing.who = who
        _end_run(missing)


def _end_run(error: NoVerdict) -> NoReturn:
    METER.refusal = METER.refusal or error
    raise error


def either_way(policy: Callable[..., bool]) -> Callable[..., bool]:
    """Return a gate or policy that admits only if `policy` does under both values of each abstention that it reads.

    All of its runs share one budget.
    """

    def decide(document: Document, *arguments: object) -> bool:
        caller = document._moot_caller
        assumed: dict[Hashable, bool] = {}
        document._moot_caller = caller._replace(assumed=assumed)
        try:
            while True:
                admitted = policy(document, *arguments)
                if assumed:
                    METER.kept = {}  # a cached result may rest on an assumption
                if admitted is not True or not _assume_next(assumed):
                    return admitted
        finally:
            document._moot_caller = caller

    return decide


def _assume_next(assumed: dict[Hashable, bool]) -> bool:
    """Change the last false assumption to true, and drop those that were made after it. Return False if there is none."""
    while assumed:
        abstention, value = assumed.popitem()
        if not value:
            assumed[abstention] = True
            return True
    return False


def policy_for(remote: RemotePolicy) -> Callable[[Document, Principal], bool]:
    """Return the function that stands for a remote policy in its class."""

    def policy(self: Document, who: Principal) -> bool:
        return remote.admits(self, who)

    policy.__name__ = remote.policy.__name__
    del policy.__annotations__["self"]  # those of a gate are resolved, and `Document` cannot be imported here
    setattr(policy, _REMOTE_POLICY, remote)
    return policy


def remote_policy_of(member: object) -> RemotePolicy | None:
    """Return the remote policy that a member of a class stands for, if any."""
    if not callable(member):
        return None
    remote = getattr(member, _REMOTE_POLICY, None)
    return remote if isinstance(remote, RemotePolicy) else None
