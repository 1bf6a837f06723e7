"""A TCP relay on loopback that can be slow, and can lose its connections without a word."""

import asyncio
import math
import threading
from contextlib import suppress


class Relay:
    """Carries each direction of each connection at a given rate, and counts the bytes."""

    def __init__(self, address, bytes_per_second=math.inf, listen="127.0.0.1:0"):
        self.target, self.rate = address.split(":"), bytes_per_second
        self.carried = self.connections = self.lost = 0
        listening = threading.Event()
        self.thread = threading.Thread(target=asyncio.run, args=[self.serve(listen, listening)])
        self.thread.start()
        listening.wait()

    def lose_connections(self):
        """Discards the traffic of the open connections, like a NAT that has lost its state."""
        self.lost = self.connections

    async def serve(self, listen, listening):
        self.loop, self.stop = asyncio.get_running_loop(), asyncio.Event()
        host, port = listen.split(":")
        server = await asyncio.start_server(self.connect, host, int(port))
        self.address = f"{host}:{server.sockets[0].getsockname()[1]}"
        listening.set()
        await self.stop.wait()
        server.close()

    async def connect(self, from_client, to_client):
        self.connections = number = self.connections + 1
        with suppress(asyncio.CancelledError):
            from_node, to_node = await asyncio.open_connection(*self.target)
            await asyncio.gather(
                self.carry(number, from_client, to_node), self.carry(number, from_node, to_client)
            )

    async def carry(self, number, reader, writer):
        try:
            while data := await reader.read(10_000):
                await asyncio.sleep(len(data) / self.rate)
                if number > self.lost:
                    self.carried += len(data)
                    writer.write(data)
                    await writer.drain()
        except ConnectionError:
            pass
        finally:
            writer.close()

    def close(self):
        self.loop.call_soon_threadsafe(self.stop.set)
        self.thread.join()
