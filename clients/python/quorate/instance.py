"""The instances that the registry returns."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Any


@dataclass(frozen=True)
class Endpoint:
    """An address at which an instance can be reached."""

    address: str
    port: int
    protocol: str = ""


@dataclass(frozen=True)
class Origin:
    """The registry from which a mirror has copied an instance."""

    name: str
    standby: bool
    """Whether the instance is returned by default only after a failover."""
    idle: bool
    """Whether it is on standby and is not returned by default now. Its availability is then ``disabled``."""


@dataclass(frozen=True)
class Instance:
    """One running copy of a service."""

    service: str
    id: str
    endpoints: tuple[Endpoint, ...]
    """At least one; the first is the main endpoint."""
    version: str
    region: str
    zone: str
    weight: int
    """The share of the traffic that it should get, relative to the other instances."""
    tags: tuple[str, ...]
    metadata: dict[str, str] = field(hash=False)
    health: str
    """``passing``, ``warning``, ``critical`` or ``unknown``."""
    availability: str
    """``enabled``, ``draining`` or ``disabled``."""
    liveness: str
    """``persistent`` (without a lease), ``live``, ``suspect`` or ``lapsed``."""
    origin: Origin | None = None
    """``None`` unless a mirror has copied the instance from another registry."""

    @property
    def address(self) -> str:
        """The address of the main endpoint."""
        return self.endpoints[0].address

    @property
    def port(self) -> int:
        """The port of the main endpoint."""
        return self.endpoints[0].port

    @classmethod
    def from_json(cls, value: dict[str, Any]) -> Instance:
        """Converts an instance from a response of the HTTP API."""
        origin = value.get("origin")
        return cls(
            service=value["service"],
            id=value["id"],
            endpoints=tuple(Endpoint(e["address"], e["port"], e["protocol"]) for e in value["endpoints"]),
            version=value["version"],
            region=value["region"],
            zone=value["zone"],
            weight=value["weight"],
            tags=tuple(value["tags"]),
            metadata=value["metadata"],
            health=value["health"],
            availability=value["availability"],
            liveness=value["liveness"],
            origin=Origin(origin["name"], origin["standby"], origin["idle"]) if origin else None,
        )
