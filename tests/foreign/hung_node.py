"""The grpcio client of test_stock_keepalive.py.

It opens a watch and waits for a line of input, by which time its node hangs. It then prints whether the watch is still open,
sends a write, prints how the watch ends, and watches again.
"""

import json
import sys
from uuid import uuid4

import grpc

from cluster.v1 import documents_pb2 as wire
from cluster.v1.documents_pb2_grpc import DocumentServiceStub

DOCUMENT = {"space": "counter", "key": "hits"}
METADATA = [("moot-principal", "alice@acme")]


def watch(stub):
    stream = stub.Watch(wire.WatchRequest(document=DOCUMENT), metadata=METADATA)
    next(stream)
    print("watching", flush=True)
    return stream


def main(settings):
    stub = DocumentServiceStub(grpc.insecure_channel(settings["target"], list(settings["options"].items())))
    stream = watch(stub)
    sys.stdin.readline()
    print("ended" if stream.done() else "open")

    request = wire.SendRequest(document=DOCUMENT, channel="add", idempotency_key=uuid4().bytes)
    stub.Send(request, metadata=METADATA, timeout=settings["timeout_s"])
    print("sent")
    print(stream.code().name)
    watch(stub).cancel()


if __name__ == "__main__":
    main(json.loads(sys.argv[1]))
