"""Kubernetes on one machine: the real control plane, and stand-ins for a node and for the DNS of the cluster.

The process must be root in network, mount and PID namespaces of its own: see `isolate`.
"""

from __future__ import annotations

import os
import subprocess
import sys
import time
from pathlib import Path

REPOSITORY = Path(__file__).resolve().parents[3]

# The address of the API server, the node and the DNS server, on the bridge that connects all pods.
HOST = "10.244.0.1"
BRIDGE = "pods"

# The longest wait for any condition, in seconds.
PATIENCE = 120 * int(os.environ.get("QUORATE_TEST_PATIENCE", "3"))


def isolate() -> None:
    """Starts this program again in new namespaces, without a route to the outside. All its children end with it."""
    if os.getpid() != 1:
        namespaces = ["--net", "--mount", "--pid", "--mount-proc", "--kill-child"]
        os.execvp("unshare", ["unshare", *namespaces, sys.executable, "-B", *sys.argv])
    for name in [name for name in os.environ if name.lower().endswith("_proxy")]:
        del os.environ[name]
    run("ip", "link", "set", "lo", "up")
    # Without a fixed hardware address, a bridge takes that of a pod, and loses it with the pod.
    run("ip", "link", "add", BRIDGE, "address", "02:00:00:00:00:01", "up", "type", "bridge")
    run("ip", "address", "add", f"{HOST}/16", "dev", BRIDGE)


def run(*command: object, **options: object) -> str:
    """Runs a command and returns its output. If it fails, the error contains all that it has printed."""
    words = [str(word) for word in command]
    finished = subprocess.run(words, capture_output=True, text=True, check=False, timeout=3 * PATIENCE, **options)
    if finished.returncode:
        raise AssertionError(f"{' '.join(words)}: exit code {finished.returncode}\n{finished.stdout}{finished.stderr}")
    return finished.stdout


def eventually(what: str, condition):
    """Returns the first true result of `condition`. Failed assertions and connections count as false."""
    deadline = time.monotonic() + PATIENCE
    while True:
        try:
            result = condition()
            if result:
                return result
        except (AssertionError, OSError) as error:
            result = error
        if time.monotonic() > deadline:
            raise AssertionError(f"timed out waiting for {what}; last result: {result}")
        time.sleep(0.5)
