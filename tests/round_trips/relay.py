"""A TCP relay on loopback that gives a client's connections a round trip."""

import asyncio
from contextlib import asynccontextmanager, suppress

HOST = "127.0.0.1"


async def _delay(reader, writer, delay_s, connected_s):
    """Copy one direction of a connection. Nothing leaves before `connected_s`."""
    loop, chunks = asyncio.get_running_loop(), asyncio.Queue()

    async def receive():
        with suppress(ConnectionError):
            while data := await reader.read(1 << 20):
                chunks.put_nowait((max(loop.time(), connected_s) + delay_s, data))
        chunks.put_nowait(None)

    receiving = asyncio.create_task(receive())
    try:
        while chunk := await chunks.get():
            due_s, data = chunk
            await asyncio.sleep(due_s - loop.time())
            writer.write(data)
    finally:
        receiving.cancel()
        writer.close()


@asynccontextmanager
async def relay(address, round_trip_ms):
    """Yield an address that leads to `address`. As with TCP, opening a connection costs a round trip."""
    round_trip_s = round_trip_ms / 1000

    async def serve(from_client, to_client):
        connected_s = asyncio.get_running_loop().time() + round_trip_s
        from_server, to_server = await asyncio.open_connection(*address.split(":"))
        with suppress(asyncio.CancelledError):  # asyncio would log it
            await asyncio.gather(
                _delay(from_client, to_server, round_trip_s / 2, connected_s),
                _delay(from_server, to_client, round_trip_s / 2, connected_s),
            )

    server = await asyncio.start_server(serve, HOST, 0)
    try:
        yield f"{HOST}:{server.sockets[0].getsockname()[1]}"
    finally:
        server.close()
