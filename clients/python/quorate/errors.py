"""The exceptions of the package."""

from __future__ import annotations

import json


class QuorateError(Exception):
    """A request failed. Subclasses exist for the cases that programs often distinguish."""

    def __init__(self, reason: str, message: str, retryable: bool = False, retry_after: float = 0) -> None:
        super().__init__(reason, message, retryable, retry_after)
        self.reason = reason
        """A word that never changes, such as ``ALREADY_EXISTS``: see the table in docs/reference/errors.md."""
        self.message = message
        """What is wrong and what to do, for people."""
        self.retryable = retryable
        """Whether the request had no effect and can be sent again."""
        self.retry_after = retry_after
        """The seconds to wait before that; 0 if waiting does not help."""

    def __str__(self) -> str:
        return f"{self.message} [{self.reason}]"


class InvalidArgumentError(QuorateError, ValueError):
    """An argument is invalid. The request had no effect."""


class AccessDeniedError(QuorateError):
    """The token is missing or invalid, or its roles do not allow the request."""


class NoInstanceError(QuorateError):
    """The service has no instance that can be called at the moment."""


class UnavailableError(QuorateError):
    """No member accepted the request in time. It had no effect."""


class OutcomeUnknownError(QuorateError):
    """The response was lost: the request may have had an effect, or may still have one."""


class NotPropagatedError(QuorateError):
    """The drain or write has taken effect, but the members or clients in the message have not confirmed it in time."""


class ConditionFailedError(QuorateError):
    """A condition of a write of keys does not hold. The write had no effect."""


class LockHeldError(QuorateError):
    """Another lease holds the key, or its last holder may not have noticed the loss yet."""


_CLASSES: dict[str, type[QuorateError]] = {
    "INVALID_ARGUMENT": InvalidArgumentError,
    "UNAUTHENTICATED": AccessDeniedError,
    "PERMISSION_DENIED": AccessDeniedError,
    "OUTCOME_UNKNOWN": OutcomeUnknownError,
}


def invalid(message: str) -> InvalidArgumentError:
    """Returns the error for an argument that the client rejects itself."""
    return InvalidArgumentError("INVALID_ARGUMENT", message)


def unknown(message: str) -> OutcomeUnknownError:
    """Returns the error for a request that was sent, and got no usable response."""
    return OutcomeUnknownError("OUTCOME_UNKNOWN", message)


def from_response(status: int, retry_after: str | None, body: bytes) -> QuorateError:
    """Returns the error that a response describes."""
    try:
        fields = json.loads(body)
        reason, message, retryable = str(fields["reason"]), str(fields["message"]), fields["retryable"] is True
    except (ValueError, KeyError, TypeError):
        # The response is not from the HTTP API of a member. A proxy may have forwarded the request before it failed.
        message = f"HTTP status {status}: {body[:200].decode(errors='replace').strip()}"
        reason = "TLS_REQUIRED" if status == 426 else f"HTTP_{status}"
        return unknown(message) if status >= 500 else QuorateError(reason, message)
    wait = int(retry_after) if retry_after and retry_after.isdigit() else 0
    return _CLASSES.get(reason, QuorateError)(reason, message, retryable, wait)
