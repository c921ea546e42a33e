"""The client's connections to gateways: streams, pooling, failure detection and failover.

driver.py            drives the session's stream, and fails over between gateways
users.py             sessions for the other users that a client acts as
pool.py              the pool of HTTP/2 connections that these sessions share
multiplexing.py      multiplexes the sessions on a connection over one stream
connect_limiter.py   limits concurrent connection attempts
loop_affinity.py     rejects use from another event loop or thread
channel.py           opens gRPC channels to gateways
proxies.py           selects the proxy for an address
redirects.py         switches gateways after a redirect, or when all configured ones have failed
heartbeat.py         detects a dead gateway on a quiet stream, even through a proxy
slow_start.py        paces a session after a proxy has cut its stream
gateway_liveness.py  shares gateway liveness among the clients of an event loop
hedging.py           probes other gateways while the current one is unresponsive
codec.py             converts between session frames and protobuf messages
token_refresh.py     refreshes the token of open streams before it expires
identified.py        repeats `identify` with each new token
opening.py           the timeout for opening a session, which restarts on progress
handshake.py         diagnoses failed TLS handshakes
"""
