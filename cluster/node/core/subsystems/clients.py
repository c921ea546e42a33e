"""The client side of the node core: streams, and the routing of their operations to shard leaders."""

from __future__ import annotations

from cluster.node.core.clients.aggregates import Aggregates
from cluster.node.core.clients.control import ControlCalls
from cluster.node.core.clients.document_streams import DocumentStreams
from cluster.node.core.clients.live_queries import LiveQueries
from cluster.node.core.clients.permits import Permits
from cluster.node.core.clients.routes import Routes
from cluster.node.core.clients.streams import Streams
from cluster.node.core.config import CoreConfig
from cluster.node.core.context import CoreContext
from cluster.node.core.replicas.unquiesce import Unquiescer
from cluster.shard.messages.ready import CloseItem


class ClientSide:
    """The components that serve the client streams connected to this node."""

    def __init__(self, context: CoreContext, config: CoreConfig) -> None:
        self._context = context
        traces = context.traces
        chains = context.chains
        timeout_ms = config.election_timeout_ms
        self.unquiescer = Unquiescer(context)
        self.routes = Routes(context, traces, chains, self.unquiescer.hasten, timeout_ms, context.now_ms)
        self.streams = Streams(context, self.routes, config)
        self.control = ControlCalls(context.turn)
        self.document_streams = DocumentStreams(context, traces, chains, self.streams, self.close_stream)
        self.permits = Permits(self.streams, self.close_stream)
        self.aggregates = Aggregates(context, self.streams, self.permits)
        self.live_queries = LiveQueries(context, self.streams, self.aggregates, self.permits, self.close_stream)

    def close_stream(self, stream: int) -> None:
        """Close a client stream and notify every node that may be serving one of its watches."""
        context = self._context
        context.schedule.tasks_due = True
        for node in sorted(self.streams.close(stream)):
            if node == context.node:
                context.schedule.close_stream(context.replicas, (context.node, stream))
            elif node in context.connected:
                context.turn.send_now(node, CloseItem(stream))
