"""The values that reads and writes of keys return."""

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
    """The number of keys that a rollback has skipped, because they are locks or have no history."""
    deleted: int | None = field(default=None, compare=False)
    """The number of keys that a rollback has deleted. None for other writes, and below feature level 4."""


@dataclass(frozen=True)
class RollbackPreview:
    """The changes that a rollback would make. Each list of names has the first 1,000."""

    matched: int
    """The number of selected keys that exist, or whose deletion is remembered."""
    changed: int
    """The number of keys that would be written or deleted."""
    deleted: int
    skipped: int
    neighbours: int
    """For a prefix such as `shop`, if `shop/` has keys: the number of changed keys beside those."""
    written_keys: tuple[str, ...]
    deleted_keys: tuple[str, ...]
    skipped_keys: tuple[str, ...]

    @classmethod
    def from_json(cls, fields: dict[str, Any]) -> RollbackPreview:
        """Parses a response of the HTTP API."""
        return cls(
            matched=fields["matched"],
            changed=fields["changed"],
            deleted=fields["deleted"],
            skipped=fields["skipped"],
            neighbours=fields["neighbours"],
            written_keys=tuple(fields["writtenKeys"]),
            deleted_keys=tuple(fields["deletedKeys"]),
            skipped_keys=tuple(fields["skippedKeys"]),
        )
