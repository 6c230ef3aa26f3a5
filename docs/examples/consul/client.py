"""Registers a service with a TTL check, passes the check, and prints the instances that pass.

Needs py-consul or python-consul. CONSUL_HTTP_ADDR is the address of a member, and defaults to 127.0.0.1:8500.
"""

import signal
import sys
import time

import consul

signal.signal(signal.SIGTERM, lambda *_: sys.exit(128 + signal.SIGTERM))  # Runs the `finally` block.
client = consul.Consul()
client.agent.service.register(
    "web",
    service_id="web-1",
    address="10.0.0.5",
    port=8080,
    tags=["blue"],
    check=consul.Check.ttl("10s"),
)
try:
    for _ in range(3):
        # More often than the TTL, so that one late request does no harm.
        client.agent.check.ttl_pass("service:web-1")
        _, instances = client.health.service("web", passing=True)
        for instance in instances:
            service = instance["Service"]
            print(service["ID"], service["Address"], service["Port"], flush=True)
        time.sleep(3)
finally:
    client.agent.service.deregister("web-1")
