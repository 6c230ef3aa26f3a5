"""As much of HTTP/2, gRPC and protobuf as the training needs, so that a build installs no Python package.

The client does not decode headers: a call has failed if its stream ends without a message. The client ignores the
flow-control windows of the server, so requests must be short, and must wait for earlier responses.
"""

from __future__ import annotations

import io
import socket
import struct
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Union

# The fields of a protobuf message, by number.
Message = Mapping[int, Union[int, str, bytes, "Message"]]

# Wire types of protobuf, and the lengths of those with a fixed length.
VARINT, DELIMITED = 0, 2
FIXED_LENGTHS = {1: 8, 5: 4}

# Frame types, flags and settings of HTTP/2 (RFC 9113).
DATA, HEADERS, RST_STREAM, SETTINGS, PING, WINDOW_UPDATE = 0, 1, 3, 4, 6, 8
END_STREAM, ACK, END_HEADERS = 1, 1, 4
INITIAL_WINDOW_SIZE = 4
FRAME_HEADER = struct.Struct("!3sBBI")

# More than a connection of the training receives.
WINDOW_BYTES = 1 << 30

# Before each message of gRPC: whether the message is compressed, and its length.
MESSAGE_HEADER = struct.Struct("!?I")


def encode_varint(value: int) -> bytes:
    return bytes([value & 0x7F | 0x80]) + encode_varint(value >> 7) if value >> 7 else bytes([value])


def read_varint(source: io.BytesIO) -> int:
    byte = source.read(1)[0]
    return byte & 0x7F | read_varint(source) << 7 if byte >> 7 else byte


def encode(message: Message) -> bytes:
    encoded = b""
    for number, value in message.items():
        if isinstance(value, int):
            encoded += encode_varint(number << 3 | VARINT) + encode_varint(value)
        else:
            content = value.encode() if isinstance(value, str) else value if isinstance(value, bytes) else encode(value)
            encoded += encode_varint(number << 3 | DELIMITED) + encode_varint(len(content)) + content
    return encoded


def decode(encoded: int | bytes) -> dict[int, int | bytes]:
    """Nested messages stay encoded, and a repeated field has its last value."""
    if isinstance(encoded, int):
        raise TypeError("the field is a number, and not a message")
    source = io.BytesIO(encoded)
    fields: dict[int, int | bytes] = {}
    while source.tell() < len(encoded):
        number, kind = divmod(read_varint(source), 8)
        if kind == VARINT:
            fields[number] = read_varint(source)
        else:
            fields[number] = source.read(FIXED_LENGTHS.get(kind) or read_varint(source))
    return fields


@dataclass
class Stream:
    """A call, and the bytes that have arrived for it."""

    connection: Connection
    number: int
    method: str
    received: bytearray = field(default_factory=bytearray)
    has_ended: bool = False

    def send(self, message: Message, flags: int = 0) -> None:
        encoded = encode(message)
        self.connection.queue_frame(DATA, flags, self.number, MESSAGE_HEADER.pack(False, len(encoded)) + encoded)

    def receive(self) -> dict[int, int | bytes]:
        _, length = MESSAGE_HEADER.unpack(self.read(MESSAGE_HEADER.size))
        return decode(self.read(length))

    def read(self, length: int) -> bytes:
        while len(self.received) < length:
            if self.has_ended:
                raise ConnectionError(f"{self.method} has failed")
            self.connection.read_frame()
        content = bytes(self.received[:length])
        del self.received[:length]
        return content


class Connection:
    """Sends the queued frames whenever a caller waits for a response."""

    def __init__(self, connected: socket.socket, token: str | None) -> None:
        connected.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.file = connected.makefile("rwb")
        self.streams: dict[int, Stream] = {}
        self.headers = {"content-type": "application/grpc", "te": "trailers", "grpc-timeout": "10M"}
        if token:
            self.headers["authorization"] = f"Bearer {token}"
        self.file.write(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n")
        self.queue_frame(SETTINGS, 0, 0, struct.pack("!HI", INITIAL_WINDOW_SIZE, WINDOW_BYTES))
        self.queue_frame(WINDOW_UPDATE, 0, 0, struct.pack("!I", WINDOW_BYTES))

    def close(self) -> None:
        self.file.close()

    def open(self, method: str) -> Stream:
        stream = Stream(self, 2 * len(self.streams) + 1, method)
        self.streams[stream.number] = stream
        headers = {":method": "POST", ":scheme": "http", ":authority": "quorate", ":path": method, **self.headers}
        # Literals of HPACK without an index, each shorter than 127 bytes.
        block = "".join(f"\0{chr(len(name))}{name}{chr(len(value))}{value}" for name, value in headers.items())
        self.queue_frame(HEADERS, END_HEADERS, stream.number, block.encode("ascii"))
        return stream

    def start_call(self, method: str, request: Message) -> Stream:
        stream = self.open(method)
        stream.send(request, END_STREAM)
        return stream

    def call(self, method: str, request: Message) -> dict[int, int | bytes]:
        return self.start_call(method, request).receive()

    def ping(self) -> None:
        self.queue_frame(PING, 0, 0, bytes(8))

    def queue_frame(self, kind: int, flags: int, stream: int, payload: bytes) -> None:
        self.file.write(FRAME_HEADER.pack(len(payload).to_bytes(3, "big"), kind, flags, stream) + payload)

    def read_frame(self) -> None:
        self.file.flush()
        header = self.file.read(FRAME_HEADER.size)
        if len(header) < FRAME_HEADER.size:
            raise ConnectionError("the member has closed a connection")
        length, kind, flags, stream = FRAME_HEADER.unpack(header)
        payload = self.file.read(int.from_bytes(length, "big"))
        if kind in (SETTINGS, PING) and not flags & ACK:
            self.queue_frame(kind, ACK, 0, payload if kind == PING else b"")
        if kind == DATA:
            self.streams[stream].received += payload
        if kind == RST_STREAM or (kind in (DATA, HEADERS) and flags & END_STREAM):
            self.streams[stream].has_ended = True
