"""Tests which code an import of rows uses, and what its dry run can tell."""

import io
from dataclasses import replace

import pytest

from cluster.documents.deploy.bundle import code_hash, from_source
from cluster.tools.transfer.calls import Report
from cluster.tools.transfer.row_import import RowOptions, import_rows
from cluster.tools.transfer.text_input import as_text
from cluster.v1 import admin_pb2

SOURCE = """
from moot import Command, Document, Principal, anyone, field, on, read

class Organization(Document, space="orgs"):
    gate = anyone

    @read.policy(shared_with="tickets")
    def is_agent(self, who: Principal) -> bool:
        return True

class Ticket(Document, space="tickets"):
    gate = anyone
    org: str = field.public("acme")
    size: int = field.public(0)

    @on.construct
    def open(self, ctx: Command, size: int) -> None:
        assert size > 0, "it is empty"
"""
ROLE = '    is_agent = read.policy_of(Organization.is_agent, key="org")\n'
NOTE = "a dry run cannot consult other documents' policies, so the constructor may still refuse rows"


def bundle_of(source):
    return replace(from_source(source), entry="document:Ticket").encode()


PLAIN = bundle_of(SOURCE)
WITH_ROLES = bundle_of(SOURCE + ROLE)


async def imported(deployments, **options):
    """Import a valid row and an empty one. deployments: each bundle with its percentage. Returns the notes and problems."""
    bundles = {code_hash(bundle): bundle for bundle, _ in deployments}
    timeline = [{"code_hash": code_hash(bundle), "plan": {"percent": percent}} for bundle, percent in deployments]

    async def admin(method, code_hash=b"", documents=(), previewed=(), **fields):
        answers = {
            "GetSpace": {"timeline": timeline},
            "GetBundle": {"bundle": bundles.get(code_hash)},
            "ImportDocuments": {"principal": "ann@acme", "results": [{}] * len(documents or previewed)},
        }
        return getattr(admin_pb2, f"{method}Response")(**answers[method])

    notes = []
    problems = []
    text = as_text(io.BytesIO(b"key,size\na,1\nb,0\n"), "")
    shown = []
    report = Report(problems.append, lambda *progress: shown.append(progress), notes.append)
    await import_rows(admin, "tickets", text, RowOptions(**options), report)
    assert shown[-1] == (2, 2), "the progress has the number of rows as its total"
    return notes, problems


async def test_a_dry_run_reports_the_rows_that_the_constructor_refuses():
    assert await imported([(PLAIN, 100)], dry_run=True) == ([], [(3, "b", "AssertionError: it is empty")])


@pytest.mark.parametrize(
    ("deployments", "options", "notes"),
    [
        ([(WITH_ROLES, 100)], {"dry_run": True}, [NOTE]),
        ([(WITH_ROLES, 100), (PLAIN, 50)], {"dry_run": True}, [NOTE]),
        ([(WITH_ROLES, 100), (PLAIN, 100)], {"dry_run": True}, []),
        ([(WITH_ROLES, 100)], {"dry_run": True, "fields": True}, []),
        ([(WITH_ROLES, 100)], {}, []),
    ],
    ids=["current", "staged", "replaced", "fields", "real run"],
)
async def test_a_dry_run_warns_if_a_constructor_in_use_may_need_verdicts(deployments, options, notes):
    assert (await imported(deployments, **options))[0] == notes
