"""A WebAssembly program and its bundle."""

from __future__ import annotations

import json
from typing import Any

from cluster.documents.deploy.bundle import Bundle

BANK: dict[str, Any] = {
    "document": "Bank",
    "module": "bank.js",
    "gate": "anyone",
    "records": {"Account": {"owner": "Principal", "cents": "int"}},
    "fields": {
        "accounts": {"type": "Table[Account]", "key": "owner", "visible": "public"},
        "paid": {"type": "int", "visible": "private", "default": 0},
        "notes": {"type": "dict[int, str]"},
        "name": "str",
    },
    "refusals": {"Poor": "You have less."},
    "construct": {},
    "messages": {
        "open": {"args": {"cents": "int"}},
        "pay": {"args": {"to": "Principal", "cents": "int"}},
        "look": {"args": {"field": "str", "key": "str"}, "result": "str"},
        "patch": {"args": {"patch": "str"}},
        "ask": {"result": "str"},
    },
    "alarms": {"interest": {}},
    "views": {"sum": {"result": "int"}, "mine": {"result": "int", "who": True}},
}
PROGRAM = """(() => {
  const account = (who) => JSON.parse(mootRead("accounts", who) || "null");
  const put = (row) => ({ op: "put", path: "/accounts/" + row.owner, value: row });
  const functions = {
    construct: () => ({ ok: null, patch: [{ op: "add", path: "/name", value: "bank" + mootRead("name", "") }] }),
    open: ({ args, who }) => ({ ok: null, patch: [put({ owner: who, cents: args.cents })],
      effects: [{ do: "after", ms: 1000, call: "interest" }] }),
    pay({ args: { to, cents }, who }) {
      const from = account(who);
      if (!from || from.cents < cents) return { refused: { name: "Poor" } };
      const taker = account(to) ?? { owner: to, cents: 0 };
      return { ok: null, patch: [put({ ...from, cents: from.cents - cents }), put({ ...taker, cents: taker.cents + cents }),
        { op: "replace", path: "/paid", value: JSON.parse(mootRead("paid", "")) + cents }] };
    },
    interest: () => ({ ok: null, patch: Object.values(JSON.parse(mootRead("accounts", "")))
      .map((row) => put({ ...row, cents: row.cents + 1 })) }),
    look: ({ args }) => ({ ok: mootRead(args.field, args.key) }),
    patch: ({ args }) => ({ ok: null, patch: JSON.parse(args.patch) }),
    ask: (request) => ({ ok: Object.keys(request).join() }),
    sum: () => ({ ok: Object.values(JSON.parse(mootRead("accounts", ""))).reduce((sum, row) => sum + row.cents, 0) }),
    mine: ({ who }) => ({ ok: account(who)?.cents ?? 0 }),
  };
  return (text) => {
    const request = JSON.parse(text);
    return JSON.stringify(functions[request.name || request.do](request));
  };
})()"""


def bundle(program: str = PROGRAM, **changes: Any) -> Bundle:
    return Bundle("document", (("bank.js", program.encode()), ("document.json", json.dumps(BANK | changes).encode())))
