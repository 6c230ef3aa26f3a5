"""Transactions, and the conversion of arguments to the fields of requests about keys."""

import base64
from typing import Any, final

from .errors import invalid


@final
class Transaction:
    """Conditions and operations for `Keys.transact`. Each method returns the transaction, so that calls can be chained.

    The conditions apply to the state before the first operation. Each operation sees the effects of the earlier ones.
    """

    def __init__(self) -> None:
        self._conditions: list[dict[str, Any]] = []
        self._operations: list[dict[str, Any]] = []

    def require(
        self, key: str, *, revision: int | None = None, exists: bool | None = None, token: int | None = None
    ) -> Transaction:
        """Adds conditions on a key.

        revision: the revision that the key must have; 0 requires that it does not exist.
        exists: whether the key must exist, or must not.
        token: the fencing token with which the key must be held. It also allows the transaction to write that key.
        """
        required = {"revision": revision, "exists": exists, "token": token}
        conditions = [{"key": checked_key(key), name: value} for name, value in required.items() if value is not None]
        if not conditions:
            raise invalid("require: give revision, exists or token")
        self._conditions += conditions
        return self

    def put(self, key: str, value: bytes | str, *, flags: int = 0) -> Transaction:
        """Creates or replaces a key."""
        self._operations.append({"put": {"key": checked_key(key), "value": encoded(value), "flags": flags}})
        return self

    def delete(self, key: str) -> Transaction:
        """Deletes a key, if it exists."""
        self._operations.append({"delete": {"key": checked_key(key)}})
        return self

    def delete_prefix(self, prefix: str, *, any_prefix: bool = False) -> Transaction:
        """Deletes up to 10,000 keys, like `Keys.delete_prefix`."""
        self._operations.append({"delete": {"prefix": deletable_prefix(prefix, any_prefix), "anyPrefix": any_prefix}})
        return self

    def _fields(self) -> dict[str, Any]:
        # Copies, so that all attempts send the same request.
        return {"conditions": list(self._conditions), "operations": list(self._operations)}


def checked_key(key: str) -> str:
    """Rejects the keys that a request cannot express. The cluster checks the rest."""
    if not isinstance(key, str) or not key:
        raise invalid('key: give a text, such as "app/port"')
    return key


def checked_prefix(prefix: str) -> str:
    """Rejects a prefix that is not a text."""
    if not isinstance(prefix, str):
        raise invalid('prefix: give a text, such as "app/"')
    return prefix


def deletable_prefix(prefix: str, any_prefix: bool) -> str:
    """Rejects a prefix whose deletion may include its neighbours."""
    if not checked_prefix(prefix).endswith("/") and not any_prefix:
        raise invalid("prefix: end it with a slash, so that app/ spares apple, or give any_prefix=True")
    return prefix


def encoded(value: bytes | str) -> str:
    """Returns a value as base64. A text is stored as UTF-8."""
    if not isinstance(value, (str, bytes, bytearray, memoryview)):
        raise invalid(f"value: give bytes or a text, not {type(value).__name__}")
    return base64.b64encode(value.encode() if isinstance(value, str) else value).decode()
