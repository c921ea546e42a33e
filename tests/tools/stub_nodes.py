"""Nodes that exist only in memory, each with its own responses, for tests of tools that choose between nodes."""

from google.protobuf.message import Message
from google.protobuf.message_factory import GetMessageClass

from cluster.errors import Unavailable
from cluster.tools.rpc.calls import ClusterAccess


class StubNodes:
    """A cluster in which a node's name is also its address. Every node has a replica, and the first one leads.

    answers: by node and method, what `response_to` takes.
    down: the nodes that do not respond.
    """

    def __init__(self, *names, **common):
        listed = {"nodes": [{"node_id": name, "gateway_address": name} for name in names]}
        where = {"shard": {"leader": names[0], "replicas": [{"node_id": name} for name in names]}}
        self.answers = {name: {"GetStatus": {"node_id": name}, "ListNodes": listed, "Where": where, **common} for name in names}
        self.down = set()
        stub = self

        class Access(ClusterAccess):
            async def call(self, route, method, request, timeout_s):
                return stub._respond(route.node or route.address, method, request)

        self.access = Access(names, lambda principal: {})
        self.routes = self.access.routes
        self.by_name = dict(zip(names, self.routes, strict=True))

    def _respond(self, node, method, request):
        if node in self.down:
            raise Unavailable("no response")
        return response_to(request, method, self.answers[node][method.name])


def response_to(request, method, answer):
    """Return or raise a scripted answer: a response or its fields, an error, or a function from the request to one of those."""
    if callable(answer):
        answer = answer(request)
    if isinstance(answer, Exception):
        raise answer
    if isinstance(answer, Message):
        return answer
    return GetMessageClass(method.output_type)(**answer)
