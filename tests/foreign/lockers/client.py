"""The grpcio client of test_stock_typed_clients.py: a user and the device of one bank, with only the generated modules.

Each line of its input names a step. It prints each step's result as JSON, and at the end what the device did.
"""

import importlib
import json
import os
import sys
import threading
from uuid import uuid4

import grpc

PHOTO_BYTES = 300_000
"""Too large for a message."""
CHUNK_BYTES = 64 * 1024
HELD_DOOR = 0
"""The device ignores the first delivery of this ask, so only a new leader can deliver it again."""

settings = json.loads(sys.argv[1])
space, key = settings["space"], settings["key"]
pb = importlib.import_module(f"{space}_pb2")
stubs = importlib.import_module(f"{space}_pb2_grpc")
Stub, SpaceStub = (getattr(stubs, f"{space.title()}{service}Stub") for service in ("Service", "SpaceService"))


def connect(token):
    trust = grpc.ssl_channel_credentials(settings["ca"].encode())
    credentials = grpc.composite_channel_credentials(trust, grpc.access_token_call_credentials(token))
    return grpc.secure_channel(settings["target"], credentials, list(settings["options"].items()))


def write(method, request_type, **fields):
    return method(request_type(key=key, idempotency_key=uuid4().hex, **fields), timeout=60)


def say(value):
    print(json.dumps(value), flush=True)


class Device(threading.Thread):
    """Answers each delivery under a new idempotency key, so that only the document can prevent a second answer."""

    def __init__(self):
        super().__init__(daemon=True)
        self.stub = SpaceStub(connect(settings["device"]))
        self.asks = self.stub.Asks(pb.AsksRequest(key=key, take=4, lease_ms=3_600_000))
        self.delivered, self.accepted = [], []

    def run(self):
        try:
            for ask in self.asks:
                self.answer(ask)
        except grpc.RpcError as error:
            if error.code() != grpc.StatusCode.CANCELLED:
                raise

    def answer(self, ask):
        door = ask.opened.door
        self.delivered.append([ask.key, door])
        if door == HELD_DOOR and self.delivered.count([ask.key, door]) == 1:
            return
        try:
            write(self.stub.AnswerOpened, pb.AnswerOpenedRequest, ask=ask.ask, value=door)
        except grpc.RpcError as error:
            if b"ASK_CLOSED" not in dict(error.trailing_metadata()).get("grpc-status-details-bin", b""):
                raise
        else:
            self.accepted.append(door)


class User:
    def __init__(self):
        channel = connect(settings["user"])
        self.bank, self.banks = Stub(channel), SpaceStub(channel)
        self.results = self.watch()
        self.doors = self.openings = 0

    def watch(self):
        """Open the live query, which must then outlast every leader. A router rejects it while it compiles the class."""
        while True:
            results = self.banks.WatchFleetStreets(pb.WatchFleetStreetsRequest(where={"street": key}))
            try:
                next(results)
                return results
            except grpc.RpcError as error:
                if error.code() != grpc.StatusCode.UNAVAILABLE:
                    raise

    def identify(self):
        write(self.banks.Identify, pb.IdentifyRequest)
        return self.bank.Read(pb.ReadRequest(key=key), timeout=60).view.email

    def unlock(self):
        write(self.bank.Unlock, pb.UnlockRequest, door=self.doors)
        self.doors += 1

    def follow(self, openings):
        while self.openings < openings:
            (row,) = next(self.results).rows
            self.openings = row.value.openings

    def ask(self):
        self.unlock()
        self.follow(self.doors - 1)
        return True

    def search(self):
        request, pages = pb.FindFleetStreetsRequest(where={"street": "harb*"}, page_size=2), []
        while request.page_token or not pages:
            page = self.banks.FindFleetStreets(request, timeout=60)
            pages.append([row.key for row in page.rows])
            request.page_token = page.next_page_token
        return pages

    def upload(self):
        photo = os.urandom(PHOTO_BYTES)
        while True:
            first = pb.UploadRequest(key=key, size=len(photo), media_type="image/png")
            chunks = [pb.UploadRequest(data=photo[at : at + CHUNK_BYTES]) for at in range(0, len(photo), CHUNK_BYTES)]
            try:
                write(self.bank.Attach, pb.AttachRequest, photo=self.banks.Upload(iter([first, *chunks]), timeout=60).blob)
                break
            except grpc.RpcError as error:
                if error.code() != grpc.StatusCode.ABORTED:  # an upload does not outlast its leader
                    raise
        stored = self.bank.Read(pb.ReadRequest(key=key), timeout=60).view.photo
        chunks = self.banks.Download(pb.DownloadRequest(key=key, hash=stored.hash), timeout=60)
        return b"".join(chunk.data for chunk in chunks) == photo


def main():
    threading.excepthook = lambda failed: (threading.__excepthook__(failed), os._exit(1))
    device, user = Device(), User()
    device.start()
    try:
        user.bank.Read(pb.ReadRequest(key=key), timeout=60)
    except grpc.RpcError as error:
        say(error.code().name)
    user.identify()
    user.unlock()

    for line in sys.stdin:
        say(getattr(user, line.strip())())
    user.follow(user.doors)
    device.asks.cancel()
    device.join()
    say({"delivered": device.delivered, "accepted": device.accepted})


if __name__ == "__main__":
    main()
