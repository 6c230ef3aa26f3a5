"""The values that reads and writes of keys return."""

from __future__ import annotations

import base64
from dataclasses import dataclass, field
from typing import Any


@dataclass(frozen=True)
class Holder:
    """The holder of a lock."""

    lease: int
    token: int
    """The fencing token. Each later holder has a higher one."""


@dataclass(frozen=True)
class KeyEntry:
    """A version of a key."""

    key: str
    # Values may be secrets, and `repr` ends up in logs.
    value: bytes = field(repr=False)
    flags: int
    revision: int
    create_revision: int
    deleted: bool
    """Whether this version is a deletion. Only the history contains those."""
    holder: Holder | None
    written_at: float | None
    """Seconds since the Unix epoch; None if the end of a lease wrote this version."""
    author: str
    """The id of the token that wrote this version, or ``administrator``; empty without a token."""
    comment: str

    @property
    def text(self) -> str:
        """The value, decoded as UTF-8."""
        return self.value.decode()

    @classmethod
    def from_json(cls, fields: dict[str, Any]) -> KeyEntry:
        """Converts an entry from a response of the HTTP API."""
        holder, written_at_ms = fields["holder"], fields["writtenAtMs"]
        return cls(
            key=fields["key"],
            value=base64.b64decode(fields["value"]),
            flags=int(fields["flags"]),
            revision=int(fields["revision"]),
            create_revision=int(fields["createRevision"]),
            deleted=fields["deleted"],
            holder=Holder(int(holder["leaseId"]), int(holder["token"])) if holder else None,
            written_at=None if written_at_ms is None else int(written_at_ms) / 1000,
            author=fields["author"],
            comment=fields["comment"],
        )


@dataclass(frozen=True)
class Written:
    """The result of a write."""

    revision: int
    """The revision of the new versions. If no key has changed: the highest revision of the keys that were put, or 0."""
    changed: int
    """The number of changed keys, or of purged versions."""
    skipped: int
    """The number of keys that a rollback has skipped, because they are held or have no history."""
