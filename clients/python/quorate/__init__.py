"""Client of the service registry Quorate: registers, finds and watches instances of services."""

import logging
from pkgutil import extend_path

from .aio import AsyncKeyCache, AsyncKeys, AsyncKeyWatch, AsyncLock, AsyncQuorate, AsyncRegistration, AsyncServiceCache, AsyncWatch
from .cache import CachedInstances, ServiceCache
from .client import Quorate
from .entry import Holder, KeyEntry, RollbackPreview, Written
from .errors import (
    AccessDeniedError,
    ConditionFailedError,
    InvalidArgumentError,
    LockHeldError,
    NoInstanceError,
    NotPropagatedError,
    OutcomeUnknownError,
    QuorateError,
    UnavailableError,
)
from .instance import Endpoint, Instance, Origin
from .key_cache import CachedKeys, KeyCache
from .key_watch import KeyWatch
from .keys import Keys
from .lock import Lock
from .registration import Registration
from .transaction import Transaction
from .watch import Watch

__all__ = [
    "AccessDeniedError",
    "AsyncKeyCache",
    "AsyncKeyWatch",
    "AsyncKeys",
    "AsyncLock",
    "AsyncQuorate",
    "AsyncRegistration",
    "AsyncServiceCache",
    "AsyncWatch",
    "CachedInstances",
    "CachedKeys",
    "ConditionFailedError",
    "Endpoint",
    "Holder",
    "Instance",
    "InvalidArgumentError",
    "KeyCache",
    "KeyEntry",
    "KeyWatch",
    "Keys",
    "Lock",
    "LockHeldError",
    "NoInstanceError",
    "NotPropagatedError",
    "Origin",
    "OutcomeUnknownError",
    "Quorate",
    "QuorateError",
    "Registration",
    "RollbackPreview",
    "ServiceCache",
    "Transaction",
    "UnavailableError",
    "Watch",
    "Written",
]

# Code that is generated from the gRPC API is in the same package, such as `quorate.registry`.
__path__ = extend_path(__path__, __name__)

logging.getLogger("quorate").addHandler(logging.NullHandler())
