"""Registers any application: ADDRESS=10.0.0.5 gunicorn --config gunicorn_conf.py --bind 0.0.0.0:8000 app:app"""

import logging
import os
from typing import Any

from quorate import Quorate, QuorateError


def when_ready(server: Any) -> None:
    logging.getLogger("quorate").handlers = server.log.error_log.handlers
    port = server.LISTENERS[0].getsockname()[1]
    registration = Quorate().register("shop", os.environ["ADDRESS"], port, background=True)
    stop = server.handle_term

    def drain_and_stop() -> None:
        try:
            registration.drain(wait=True, timeout=20)  # Kubernetes sends SIGKILL after 30 s.
        except QuorateError as error:
            server.log.warning("stopping without a complete drain: %s", error)
        stop()

    # gunicorn has no hook that runs before it closes its port.
    server.handle_term = drain_and_stop
