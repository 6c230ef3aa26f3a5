"""Large services, and the costs of a library. Times are reported, and never asserted."""

import os
import subprocess
import time
from pathlib import Path

from driver import QUICK_START, THIN
from world import all_return, each, scenario


def register_many(world, service, numbers):
    for start in range(0, len(numbers), 500):
        items = [{"register": instance(service, number)} for number in numbers[start : start + 500]]
        outcomes = world.observer.request("POST", "/v1/batch", {"items": items})["outcomes"]
        assert all(outcome.get("done") for outcome in outcomes), outcomes[0]


def instance(service, number):
    endpoint = {"address": f"10.0.{number // 250}.{number % 250 + 1}", "port": 8080}
    # With this metadata, the whole list exceeds the 4 MiB of a gRPC message.
    return {"service": service, "id": f"i-{number}", "endpoints": [endpoint], "metadata": {"note": "x" * 500}}


@scenario(alone=True)
def service_of_ten_thousand_instances(world):
    world.start_cluster()
    early = world.drivers()
    all_return(early, "list large", [])
    register_many(world, "large", range(10_000))
    ids = {f"i-{number}" for number in range(10_000)}
    all_return(early, "list large", ids, seconds=60)
    each(early, lambda driver: driver.close())

    late = world.drivers()
    all_return(late, "list large", ids, seconds=60)
    world.admin("drain", "large", "--id", "i-4711", "--wait")
    all_return(late, "list large", ids - {"i-4711"})
    keys = [f"user-{number}" for number in range(10)]
    expected = [world.observer.pick("large", policy="consistent-hash", hash_key=key).id for key in keys]
    for driver in late:
        assert driver("hash", "large", *keys) == expected, driver.language


@scenario(alone=True)
def idle_program_with_fifty_watches_has_one_connection(world):
    QUICK_START.clear()
    world.start_cluster()
    drivers = world.drivers(THIN)
    each(drivers, lambda driver: driver.register())
    each(drivers, lambda driver: [driver("list", f"service-{number}") for number in range(50)])
    time.sleep(15)
    before = [processor_seconds(driver.process.pid) for driver in drivers]
    # Other writes raise the revision, so that each progress marker needs an acknowledgement.
    for second in range(60):
        world.observer.keys().put("other", str(second))
        time.sleep(1)
    sockets = subprocess.run(["ss", "--tcp", "--processes"], capture_output=True, text=True, check=True).stdout
    for driver, earlier in zip(drivers, before, strict=True):
        share = (processor_seconds(driver.process.pid) - earlier) / 60
        print(f"COUNT: {driver.language} uses {share:.2%} of a processor while idle")
        assert sockets.count(f"pid={driver.process.pid},") == 1, sockets

    for size in (10, 100, 10_000):
        register_many(world, f"size-{size}", range(size))
        all_return(drivers, f"list size-{size}", [f"i-{number}" for number in range(size)], seconds=60)
        for driver in drivers:
            for kind in ("weighted", "hash"):
                # The first run warms the compiler up.
                nanoseconds = min(float(*driver("time", f"size-{size}", kind)) for _ in range(2))
                print(f"COUNT: {driver.language} needs {nanoseconds:.0f} ns for a {kind} pick from {size} instances")


def processor_seconds(pid):
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")
