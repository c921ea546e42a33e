"""One shard's components with documents that run an author's source."""

import json

from cluster.documents.deploy.bundle import from_source
from cluster.shard.model.cluster_metadata import ClusterMetadata
from cluster.shard.model.code.deployments import Deployment, Space
from cluster.shard.model.entries import CommandKind
from cluster.shard.scheduling.read_scheduler import ReadScheduler
from cluster.shard.system.program import bundle_hash
from tests.node.core.alarm_cluster import AnyLoader
from tests.shard.persistence.disk import Disk

COUNTER = """
from moot import Aggregate, Command, Document, Principal, Record, anyone, field, measure, on, read

class Line(Record):
    number: int

class Counter(Document, version=1):
    gate = anyone
    number: int = field.public(0)

    @on.message
    def put(self, ctx: Command, number: int) -> None:
        self.number = number

    @read.export
    def line(self) -> Line:
        return Line(self.number)

class Lines(Aggregate, source=Counter.line):
    gate = anyone
    total = measure.sum("number")
    ranked = measure.index("number")
"""


class ManualScheduler(ReadScheduler):
    """A scheduler that queues all author code while a test sets `saturated`."""

    saturated = False


class Authored(Disk):
    """A replica without Raft that has deployed a source to the space `tally`, and created the documents with these keys."""

    def __init__(self, source, keys):
        super().__init__(loader=AnyLoader())
        self.reads = self.fanout.reads = ManualScheduler()
        self.cache.attach(self.cache.observer, self.reads)
        self.timeline = ()
        self.deploy(source)
        self.apply(*[self.create(key, code_hash=self.code_hash) for key in keys])

    def deploy(self, source):
        self.bundle = from_source(source).encode()
        self.store_code(self.bundle)
        self.code_hash, version = bundle_hash(self.bundle), len(self.timeline) + 1
        self.timeline += (Deployment(self.code_hash, version, "operator@moot", 0),)
        self.space = Space("tally", self.code_hash, version, "operator@moot", 0, self.timeline)
        self.metadata.absorb(ClusterMetadata(self.metadata.current.version + 1, None, (self.space,)))

    def message(self, key, channel, **arguments):
        live = self.live(key)
        payload = live.program.check(channel, json.dumps(arguments).encode())
        return self.command(CommandKind.SEND, key, channel, payload, code_hash=live.code_hash)

    def put(self, key, number):
        assert self.apply(self.message(key, "put", number=number))[0].failure is None
