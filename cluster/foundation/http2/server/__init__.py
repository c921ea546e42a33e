"""The HTTP/2 server for gRPC calls and other requests, with its limits on unauthenticated clients.

server.py              the server: listeners, and routing of methods by path
protocol.py            accepted connections; HTTP/1.1 and non-gRPC requests go to an ASGI server
tls.py                 the listener for a TLS port
connection.py          the server end of a connection
call.py                the server side of one gRPC call, and the two kinds of method
asgi.py                one non-gRPC request over HTTP/2, served by a callback or an ASGI application
request_budget.py      limits on incomplete requests, especially from unauthenticated clients
response_budget.py     limits on responses that unauthenticated clients have not read
admission_queue.py     the admission queue for requests from unauthenticated clients
queued_call.py         gRPC calls that wait in that queue
descriptor_reserve.py  a reserve of file descriptors that connections cannot use
"""
