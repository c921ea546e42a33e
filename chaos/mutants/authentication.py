"""Mutants in authentication: token revocation, issuer keys, guests and webhooks."""

from __future__ import annotations

import msgspec

from chaos.mutants.mutant import Patch, collector
from chaos.mutants.seed_filters import GUESTS, WEBHOOKS
from chaos.sim.webhooks import NAME
from cluster.documents.execution.instance import DocumentInstance
from cluster.documents.http import webhooks
from cluster.foundation.access import Access
from cluster.shard.system import access
from cluster.shard.system.access import ReplaceKeys, RevokeTokens

MUTANTS, mutant = collector()


@mutant("a document relies on the gateway to reject the commands of guests", GUESTS)
def guest_commands_unchecked(patch: Patch) -> None:
    patch.set(DocumentInstance, "_excludes_sender", lambda instance, invocation, trigger: False)


@mutant("a redelivered webhook runs again", WEBHOOKS)
def redelivery_runs_again(patch: Patch) -> None:
    patch.set(webhooks, "has_run", lambda root, name, id: False)


@mutant("a document assumes that the gateway has verified every request for a webhook's path", WEBHOOKS)
def webhook_sender_unchecked(patch: Patch) -> None:
    patch.set(webhooks, "webhook_of", lambda principal: NAME)


@mutant("a token revocation overwrites the previous one")
def revocation_forgets_others(patch: Patch) -> None:
    def without_tokens(request: RevokeTokens, before: Access, *rest: object) -> Access:
        return original(request, msgspec.structs.replace(before, revocations=()), *rest)  # type: ignore[no-any-return]

    original = patch.set(access, "_without_tokens", without_tokens)


@mutant("keys that a node fetched from an issuer replace those that an operator has set since")
def late_keys_replace_given_ones(patch: Patch) -> None:
    def with_keys(request: ReplaceKeys, before: Access) -> Access:
        known = before.authority(request.name)
        assert known is not None
        assert known.issuer is not None
        changed = msgspec.structs.replace(known.issuer, keys=request.keys)
        return access._with_authority(before, msgspec.structs.replace(known, issuer=changed))

    patch.set(access, "_with_keys", with_keys)
