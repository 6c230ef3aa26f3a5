"""Usage: backend.py IP PORT...

Responds to each HTTP/1.1 request and each gRPC call with the number of its port. On SIGTERM, it stops listening,
finishes the running requests, fails all later ones, and exits.

No library serves both protocols on one port. The part of HTTP/2 below is enough for short unary calls: it ignores the
headers of requests, and the flow control of its clients.
"""

from __future__ import annotations

import asyncio
import signal
import sys
from collections.abc import Callable

# The time that a request takes, so that some are running at any time.
WORK_SECONDS = 0.002

DATA, HEADERS, SETTINGS, PING, WINDOW_UPDATE = 0, 1, 4, 6, 8
END_STREAM, ACK, END_HEADERS = 1, 1, 4


def frame(kind: int, flags: int, stream: int, payload: bytes = b"") -> bytes:
    return len(payload).to_bytes(3, "big") + bytes([kind, flags]) + stream.to_bytes(4, "big") + payload


def header(name: bytes, value: bytes) -> bytes:
    """A literal header field of HPACK."""
    return bytes([0, len(name)]) + name + bytes([len(value)]) + value


def http_response(body: bytes, is_served: bool) -> bytes:
    status = b"200 OK" if is_served else b"503 Stopping"
    return b"HTTP/1.1 %s\r\ncontent-length: %d\r\n\r\n%s" % (status, len(body), body)


def grpc_response(stream: int, body: bytes, is_served: bool) -> bytes:
    head = header(b":status", b"200") + header(b"content-type", b"application/grpc")
    trailers = header(b"grpc-status", b"0" if is_served else b"14")
    return (
        frame(HEADERS, END_HEADERS, stream, head)
        + frame(DATA, 0, stream, len(body).to_bytes(5, "big") + body)
        + frame(HEADERS, END_HEADERS | END_STREAM, stream, trailers)
    )


class Backend:
    def __init__(self) -> None:
        self.stopping = asyncio.Event()
        self.running: set[asyncio.Task[None]] = set()

    def respond(self, writer: asyncio.StreamWriter, response: Callable[[bytes, bool], bytes]) -> None:
        body = b"%d" % writer.get_extra_info("sockname")[1]

        async def work() -> None:
            await asyncio.sleep(WORK_SECONDS)
            writer.write(response(body, True))

        if self.stopping.is_set():
            writer.write(response(body, False))
        else:
            task = asyncio.create_task(work())
            self.running.add(task)
            task.add_done_callback(self.running.discard)

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            while not (await reader.readuntil(b"\r\n\r\n")).startswith(b"PRI * HTTP/2.0"):
                self.respond(writer, http_response)
            await reader.readuntil(b"SM\r\n\r\n")
            await self.serve_grpc(reader, writer)
        except asyncio.IncompleteReadError, asyncio.CancelledError, OSError:
            writer.close()

    async def serve_grpc(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        # The window of the connection lasts for all calls of a test.
        writer.write(frame(SETTINGS, 0, 0) + frame(WINDOW_UPDATE, 0, 0, (1 << 30).to_bytes(4, "big")))
        while True:
            head = await reader.readexactly(9)
            payload = await reader.readexactly(int.from_bytes(head[:3], "big"))
            kind, flags, stream = head[3], head[4], int.from_bytes(head[5:], "big")
            if kind in (SETTINGS, PING) and not flags & ACK:
                writer.write(frame(kind, ACK, 0, payload if kind == PING else b""))
            elif kind in (DATA, HEADERS) and flags & END_STREAM:
                self.respond(writer, lambda body, is_served, stream=stream: grpc_response(stream, body, is_served))


async def main(ip: str, ports: list[str]) -> None:
    backend = Backend()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, backend.stopping.set)
    servers = [await asyncio.start_server(backend.serve, ip, int(port)) for port in ports]
    print("ready", flush=True)
    await backend.stopping.wait()
    for server in servers:
        server.close()
    await asyncio.gather(*backend.running)


if __name__ == "__main__":
    asyncio.run(main(sys.argv[1], sys.argv[2:]))
