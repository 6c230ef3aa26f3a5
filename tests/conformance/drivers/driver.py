"""The driver of the Python client. `driver.py` in the directory above describes the commands."""

import functools
import logging
import os
import sys

from quorate import Quorate, QuorateError


class Driver:
    def __init__(self):
        self.client = Quorate()
        self.store = self.client.keys()
        self.registration = None
        self.caches = []

    def do_register(self, service, address, port, ttl_ms):
        self.registration = self.client.register(service, address, int(port), ttl=int(ttl_ms) / 1000)

    def do_deregister(self):
        if registration := self.registration:
            self.registration = None
            registration.drain(wait=True)
            registration.close()

    def do_list(self, service):
        return [instance.id for instance in self.watch(service).resolve()]

    def do_age(self, service):
        return [self.watch(service).resolve().age]

    def do_pick(self, service, count):
        zone = os.environ.get("PREFER_ZONE", "")
        policy = "zone-first" if zone else "weighted"
        return [self.client.pick(service, policy=policy, caller_zone=zone).id for _ in range(int(count))]

    def do_hash(self, service, *keys):
        return [self.client.pick(service, policy="consistent-hash", hash_key=key).id for key in keys]

    def do_get(self, key):
        entry = self.store.get(key)
        return entry and [entry.text]

    def do_put(self, key, value, revision=None):
        return [self.store.put(key, value, if_revision=revision and int(revision)).revision]

    def do_delete(self, key):
        self.store.delete(key)

    def do_keys(self):
        return [f"{key}={entry.text}" for key, entry in self.watch(None).snapshot().items()]

    @functools.cache  # noqa: B019, a process has one driver
    def watch(self, service):
        self.caches.append(self.client.cache(service) if service else self.store.cache("watched/"))
        return self.caches[-1]


def main():
    logging.basicConfig()
    try:
        driver = Driver()
    except QuorateError as error:
        return print("error", error.reason, error.message)
    print("ok", flush=True)
    for command, *arguments in map(str.split, sys.stdin):
        try:
            print("ok", *getattr(driver, f"do_{command}")(*arguments) or [], flush=True)
        except QuorateError as error:
            print("error", "UNAVAILABLE" if error.retryable else error.reason, error.message, flush=True)
    driver.do_deregister()
    for cache in driver.caches:
        cache.close()


main()
