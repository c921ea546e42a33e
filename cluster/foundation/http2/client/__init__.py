"""The gRPC client on HTTP/2.

channel.py     a gRPC channel to one server
call.py        the client side of one gRPC call
link.py        one client connection on asyncio
connection.py  the client end of a connection
dialling.py    connection setup: multiple addresses, proxies, TLS
"""
