"""The network transport between nodes: frames on the data path, and datagrams and streams for gossip.

This package makes no decisions about the cluster. It reports a lost connection to the layers above as evidence.

peer.py              the transport interface that the node uses; start here
peer_wire.py         the wire format: framing and handshake
initial_settings.py  the settings that nodes compare in the handshake
tcp.py               the TCP implementation of the transport
tcp_outbound.py      outbound connections, over which this node sends
dialling.py          connecting to a host with several addresses
patience.py          timeouts that restart on progress and exclude DNS lookups
tcp_inbound.py       inbound connections, over which this node receives
tcp_local.py         the state that all connections share
tcp_packets.py       the kernel's packet counters for a connection
delayed_links.py     delay injection for chaos tests on a staging cluster
authentication.py    peer authentication in a secure cluster
rejected_hosts.py    the hosts that keep failing to authenticate
tcp_tls.py           TLS for peer connections
introduction.py      the join request and its response
gossip.py            the sockets and timer that drive the gossip state machine
"""
