"""Registrations, picks and keys on an ordinary day."""

import time
from collections import Counter

from driver import THIN
from world import all_return, each, scenario


@scenario(short=True)
def programs_register_watch_use_keys_and_leave_in_order(world):
    world.start_cluster()
    drivers = world.drivers()
    all_return(drivers, "list web", [])
    all_return(drivers, "keys", [])
    each(drivers, lambda driver: driver.register(address="-" if driver.language in THIN else "127.0.0.1"))
    ids = [f"127.0.0.1-{driver.port}" for driver in drivers]
    all_return(drivers, "list web", ids)
    each(drivers, use_keys)

    # The list names only the first member.
    world.kill(1)
    world.admin("key", "put", "watched/a", "1", "--wait")
    all_return(drivers, "keys", ["watched/a=1"])
    each(drivers, use_keys)

    # When a drain returns, no caller has the instance. Over HTTP, the member acknowledges for the Python client.
    while drivers:
        leaving = drivers.pop()
        leaving("deregister")
        ids.pop()
        all_return([driver for driver in drivers if driver.language != "python"], "list web", ids, seconds=0)
        leaving.close()
    assert world.observer.resolve("web", any_state=True, linearizable=True) == []


@scenario(short=True)
def picks_follow_weights_zones_and_the_hashes_of_members(world):
    world.start_cluster()
    places = {"a": (100, "z1", "r1"), "b": (300, "z1", "r1"), "c": (400, "z2", "r2"), "idle": (0, "z3", "r2")}
    for id, (weight, zone, region) in places.items():
        world.add_instance("web", id, weight=weight, zone=zone, region=region)
    world.add_instance("web", "portless", endpoints=[{"address": "10.0.0.1", "port": 9, "protocol": "no-port"}])
    # The hash function has other paths for each of these lengths.
    for length in (1, 3, 4, 8, 9, 16, 17, 100, 128):
        world.add_instance("cache", "i" * length, weight=50 + 7 * length)
    keys = [f"user-{number}" for number in range(60)] + ["k" * length for length in (1, 129, 241, 1024)] + ["größe"]
    expected = [world.observer.pick("cache", policy="consistent-hash", hash_key=key).id for key in keys]
    assert len(set(expected)) > 5

    drivers = world.drivers()
    all_return(drivers, "list web", [*places, "portless"])
    for driver in drivers:
        assert driver("hash", "cache", *keys) == expected, driver.language
    assert_shares(drivers, "pick web", {"a": 1, "b": 3, "c": 4})
    for driver in drivers:
        if driver.language in THIN:
            assert "--explain" in driver.fails("pick", "missing", 1).message
    assert_shares(world.drivers(PREFER_ZONE="z1", PREFER_REGION="r2"), "pick web", {"a": 1, "b": 3})
    # The Python client has no region.
    assert_shares(world.drivers([*THIN, "rust"], PREFER_ZONE="z3", PREFER_REGION="r2"), "pick web", {"c": 1})


@scenario()
def no_drain_waits_for_a_program_that_has_ended(world):
    world.start_cluster()
    world.add_instance("web", "a")
    drivers = world.drivers()
    all_return(drivers, "list web", ["a"])
    all_return(drivers, "keys", [])
    each(drivers, lambda driver: driver.close())
    # A client that has only disappeared would delay these for 15 seconds.
    world.admin("drain", "web", "--id", "a", "--wait", "--wait-timeout", "5s")
    world.admin("key", "put", "watched/a", "1", "--wait", "--wait-timeout", "5s")


@scenario()
def drain_waits_until_the_program_has_applied_it(world):
    world.start_cluster()
    for driver in world.drivers(THIN):
        world.add_instance(driver.language, "a")
        all_return([driver], f"list {driver.language}", ["a"])
        driver("block", driver.language)
        started = time.monotonic()
        world.admin("drain", driver.language, "--id", "a", "--wait")
        assert time.monotonic() - started >= 2, driver.language


def use_keys(driver):
    key = f"{driver.language}/{time.monotonic_ns()}"
    assert driver("get", key) == []
    [first] = driver("put", key, "größe", 0)
    assert driver.fails("put", key, "other", 0).reason == "STALE_GENERATION"
    assert driver("get", key) == ["größe"]
    driver("put", key, "second", first)
    assert driver.fails("put", key, "third", first).reason == "STALE_GENERATION"
    assert driver("get", key) == ["second"]
    driver("delete", key)
    assert driver("get", key) == []


def assert_shares(drivers, command, weights, count=400):
    """The tolerance of 0.15 is six standard deviations."""
    for driver, picked in zip(drivers, each(drivers, lambda driver: driver(*command.split(), count)), strict=True):
        counts = Counter(picked)
        assert counts.keys() == weights.keys(), f"{driver.language}: {counts}"
        for name, weight in weights.items():
            assert abs(counts[name] / count - weight / sum(weights.values())) < 0.15, f"{driver.language}: {counts}"
