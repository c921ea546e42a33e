"""Sockets between nodes: frames of the data path, and datagrams and streams of gossip.

Nothing here decides anything about the cluster. A lost connection is reported as evidence to the layers above.

| file | what it does |
|---|---|
| `peer.py` | the interface of the transport, as the node uses it; begin here |
| `peer_wire.py` | bytes on the wire: framing and handshake |
| `compression.py` | compresses large frames |
| `tcp.py` | the transport over TCP |
| `tcp_outbound.py` | connections that this node dials, for what it sends |
| `dialling.py` | connects to the first address of a host that answers |
| `tcp_inbound.py` | connections that peers dial, for what it receives |
| `tcp_local.py` | what all these connections share |
| `tcp_packets.py` | what the kernel has counted of one of them |
| `delayed_links.py` | for chaos tests of a staging cluster: lets connections be late for a while |
| `authentication.py` | in a secure cluster: whether the other side is the node that it says it is |
| `tcp_tls.py` | TLS on these connections |
| `introduction.py` | request and response of a node that joins |
| `gossip.py` | sockets and timer of the gossip core |
"""
