"""The shop of cluster/examples/shop.py without Moot, as a baseline: each service is a process with gRPC and SQLite.

    python -m chaos.bench.grpc_shop Stock
    python -m chaos.bench.grpc_shop Pages
    python -m chaos.bench.grpc_shop Orders STOCK_PORT PAGES_PORT

Each service prints its port, stores its data in its working directory, and exits when its standard input closes. Every commit
waits for fsync. Calls are idempotent, and orders that a crash interrupted resume after a restart. There is no replication, no
authentication and no change notification.
"""

from __future__ import annotations

import json
import sqlite3
import sys
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from threading import Lock
from typing import Any

import grpc

THREADS = 64
TIMEOUT_S = 30

Message = dict[str, Any]


class Service:
    """The base class of a SQLite-backed gRPC service, which is named after its class. Methods take and return JSON objects."""

    schema: str

    def __init__(self) -> None:
        self.lock = Lock()
        self.database = sqlite3.connect(f"{type(self).__name__}.db", check_same_thread=False)
        self.database.executescript(f"PRAGMA journal_mode = WAL; PRAGMA synchronous = FULL; {self.schema}")


class Stock(Service):
    """The inventory service, which tracks the remaining quantity of each product."""

    schema = """
        CREATE TABLE IF NOT EXISTS products (name TEXT PRIMARY KEY, remaining INTEGER NOT NULL);
        CREATE TABLE IF NOT EXISTS orders (key TEXT PRIMARY KEY, taken INTEGER NOT NULL);
    """

    def open(self, product: str, left: int) -> Message:
        with self.lock, self.database:
            self.database.execute("INSERT INTO products VALUES (?, ?)", (product, left))
        return {}

    def read(self, product: str) -> Message:
        with self.lock:
            found = self.database.execute("SELECT remaining FROM products WHERE name = ?", (product,)).fetchone()
        return {"left": found[0]}

    def take(self, order: str, product: str, count: int) -> Message:
        with self.lock, self.database:
            known = self.database.execute("SELECT taken FROM orders WHERE key = ?", (order,)).fetchone()
            if known:
                return {"taken": bool(known[0])}
            take = "UPDATE products SET remaining = remaining - ?1 WHERE name = ?2 AND ?1 BETWEEN 1 AND remaining"
            taken = self.database.execute(take, (count, product)).rowcount == 1
            self.database.execute("INSERT INTO orders VALUES (?, ?)", (order, taken))
        return {"taken": taken}


class Pages(Service):
    """The order status service, which stores the status of each customer's orders."""

    schema = "CREATE TABLE IF NOT EXISTS orders (customer TEXT, key TEXT, status TEXT NOT NULL, PRIMARY KEY (customer, key))"

    def show(self, customer: str, order: str, status: str) -> Message:
        with self.lock, self.database:
            self.database.execute("INSERT OR REPLACE INTO orders VALUES (?, ?, ?)", (customer, order, status))
        return {}

    def read(self, customer: str) -> Message:
        with self.lock:
            found = self.database.execute("SELECT key, status FROM orders WHERE customer = ?", (customer,)).fetchall()
        return {"orders": dict(found)}


class Orders(Service):
    """The order service, which drives every placed order to completion, even across restarts."""

    schema = """
        CREATE TABLE IF NOT EXISTS orders
        (key TEXT PRIMARY KEY, customer TEXT NOT NULL, product TEXT NOT NULL, count INTEGER NOT NULL, status TEXT NOT NULL)
    """

    def __init__(self, take: Callable[[Message], Message], show: Callable[[Message], Message]) -> None:
        super().__init__()
        self.take, self.show = take, show
        interrupted = "SELECT key, customer, product, count FROM orders WHERE status = 'placed'"
        for order in self.database.execute(interrupted).fetchall():
            self.finish(*order)

    def place(self, order: str, customer: str, product: str, count: int) -> Message:
        with self.lock, self.database:
            values = (order, customer, product, count)
            self.database.execute("INSERT OR IGNORE INTO orders VALUES (?, ?, ?, ?, 'placed')", values)
        return self.finish(order, customer, product, count)

    def finish(self, order: str, customer: str, product: str, count: int) -> Message:
        taken = self.take({"order": order, "product": product, "count": count})["taken"]
        status = "confirmed" if taken else "sold out"
        self.show({"customer": customer, "order": order, "status": status})
        with self.lock, self.database:
            self.database.execute("UPDATE orders SET status = ? WHERE key = ?", (status, order))
        return {"status": status}


decoded = json.loads


def encoded(message: Message) -> bytes:
    return json.dumps(message).encode()


def method(port: str, name: str) -> Callable[[Message], Message]:
    """Return a stub for a method of another local service."""
    call = grpc.insecure_channel(f"127.0.0.1:{port}").unary_unary(f"/{name}", encoded, decoded)
    return partial(call, timeout=TIMEOUT_S, wait_for_ready=True)


def serve(service: Service, *names: str) -> None:
    """Serve methods until the standard input ends."""

    def handler(name: str) -> Any:
        call = getattr(service, name)
        return grpc.unary_unary_rpc_method_handler(lambda request, _context: call(**request), decoded, encoded)

    handlers = {name: handler(name) for name in names}
    server = grpc.server(ThreadPoolExecutor(THREADS))
    server.add_generic_rpc_handlers((grpc.method_handlers_generic_handler(type(service).__name__, handlers),))
    print(server.add_insecure_port("127.0.0.1:0"), flush=True)
    server.start()
    sys.stdin.read()
    server.stop(None)


if __name__ == "__main__":
    match sys.argv[1:]:
        case ["Stock"]:
            serve(Stock(), "open", "read", "take")
        case ["Pages"]:
            serve(Pages(), "show", "read")
        case ["Orders", stock, pages]:
            serve(Orders(method(stock, "Stock/take"), method(pages, "Pages/show")), "place")
