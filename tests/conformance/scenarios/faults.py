"""Failures of members, of the cluster and of the program itself."""

import shutil
import signal
import time

from driver import THIN
from world import BINARY, MEMBERS, Quorate, all_return, each, eventually, scenario


def start_programs(world, ttl_ms=15000):
    world.start_cluster()
    drivers = world.drivers()
    ids = each(drivers, lambda driver: driver.register(ttl_ms=ttl_ms))
    all_return(drivers, "list web", ids)
    all_return(drivers, "keys", [])
    return drivers, ids


def lease_changes(world):
    """A lapse, a revival and a new lease all change this."""
    leases = world.observer.request("GET", "/v1/leases?consistency=linearizable")["leases"]
    return {lease["id"]: lease["changedRevision"] for lease in leases if lease["instances"]}


def survive(world, fault, repair):
    """Gives each member the fault in turn, for longer than the TTL."""
    drivers, ids = start_programs(world)
    leases = lease_changes(world)
    assert len(leases) == len(drivers)
    for number in MEMBERS:
        others = [other for other in MEMBERS if other != number]
        fault(number)
        time.sleep(2)
        world.admin("register", "probe", "--id", number, "--address", "10.0.0.1", "--port", 80, members=others)
        world.admin("key", "put", "watched/round", number, members=others)
        # After 15 seconds, drains no longer wait for a client.
        time.sleep(13)
        all_return(drivers, "list probe", map(str, range(1, number + 1)), seconds=0)
        all_return(drivers, "keys", [f"watched/round={number}"], seconds=0)
        time.sleep(3)
        repair(number)
        world.wait_ready()
    assert lease_changes(world) == leases
    assert world.registered() == ids


@scenario()
def members_die(world):
    survive(world, world.kill, world.start)


@scenario()
def members_hang(world):
    survive(world, world.pause, world.resume)


@scenario()
def members_are_cut_off(world):
    survive(world, world.cut_off, world.reconnect)


@scenario()
def conditional_writes_take_effect_once_while_members_die(world):
    world.start_cluster()
    drivers = world.drivers()
    revisions = {driver: driver("put", driver.language, 0)[0] for driver in drivers}

    def write_for(driver, seconds):
        # A write that is applied twice fails its own condition.
        deadline = time.monotonic() + seconds
        while time.monotonic() < deadline:
            [revisions[driver]] = driver("put", driver.language, time.monotonic_ns(), revisions[driver])

    for number in MEMBERS * 2:
        kill = [lambda number=number: (time.sleep(1), world.kill(number))]
        each(kill + [lambda driver=driver: write_for(driver, 3) for driver in drivers], lambda action: action())
        world.start(number)
        world.wait_ready()


@scenario()
def outage_of_two_minutes(world):
    drivers, ids = start_programs(world)
    leases = lease_changes(world)
    # First without a quorum, and then without any member.
    world.kill(2, 3)
    time.sleep(40)
    all_return(drivers, "list web", ids, seconds=0)
    world.kill(1)
    late = world.drivers(THIN, BACKGROUND=1)
    each(late, lambda driver: driver.register("late"))
    assert set(each(late, lambda driver: driver.fails("list", "web").reason)) <= {"UNAVAILABLE"}
    time.sleep(60)
    all_return(drivers, "list web", ids, seconds=0)
    for driver in drivers:
        assert float(*driver("age", "web")) > 100, driver.language

    for number in MEMBERS:
        world.start(number)
    world.wait_ready()
    world.add_instance("web", "new")
    all_return(drivers + late, "list web", [*ids, "new"])
    eventually(lambda: len(world.registered("late")), len(late))
    each(drivers, lambda driver: eventually(lambda: float(*driver("age", "web")) < 15, True))
    assert lease_changes(world).items() >= leases.items()


@scenario()
def restore_of_an_older_snapshot(world):
    world.start_cluster()
    world.add_instance("web", "restored")
    world.admin("key", "put", "watched/a", "old")
    snapshot = world.directory / "snapshot"
    world.admin("snapshot", "save", snapshot)
    world.admin("deregister", "web", "--id", "restored")
    world.add_instance("web", "lost")
    drivers = world.drivers()
    ids = each(drivers, lambda driver: driver.register())
    each(drivers, lambda driver: driver("put", "watched/a", "new"))
    all_return(drivers, "list web", [*ids, "lost"])
    all_return(drivers, "keys", ["watched/a=new"])

    world.kill(*MEMBERS)
    for number in MEMBERS:
        shutil.rmtree(world.directory / f"data-{number}")
    addresses = ["--advertise-client", world.address(1), "--advertise-peer", world.address(1, 7400)]
    world.run("snapshot", "restore", snapshot, "--data-dir", world.directory / "data-1", *addresses)
    for number in MEMBERS:
        world.start(number)
        world.wait_ready()
    all_return(drivers, "list web", [*ids, "restored"], seconds=40)
    all_return(drivers, "keys", ["watched/a=old"])
    each(drivers, lambda driver: driver("put", driver.language, "after", 0))


@scenario()
def new_cluster_has_given_the_id_of_the_lease_to_another_program(world):
    def start_member():
        addresses = ["--listen-client", world.address(1), "--listen-peer", world.address(1, 7400)]
        member = world.spawn("member", [BINARY, "server", "--memory", "--bootstrap", *addresses])
        eventually(lambda: world.run("--endpoints", world.address(1), "status", "--ready", check=False).returncode, 0)
        world.observer = Quorate(world.address(1))
        return member

    member = start_member()
    # The Rust client refuses another cluster.
    drivers = world.drivers([*THIN, "python"], QUORATE_CREDENTIALS="", QUORATE_ENDPOINTS=world.address(1))
    ids = each(drivers, lambda driver: driver.register())
    leases = lease_changes(world)
    for driver in drivers:
        driver.process.send_signal(signal.SIGSTOP)
    member.kill()
    member.wait()
    start_member()
    for number in range(20):
        world.add_instance("other", number, ttlMs=600_000)
    assert lease_changes(world).keys() & leases.keys()
    for driver in drivers:
        driver.process.send_signal(signal.SIGCONT)
    eventually(world.registered, ids)


@scenario()
def program_that_was_paused_registers_again_unless_it_has_a_successor(world):
    drivers, ids = start_programs(world, ttl_ms=6000)
    for driver in drivers:
        driver.process.send_signal(signal.SIGSTOP)
    for lease in lease_changes(world):
        world.observer.request("DELETE", f"/v1/leases/{lease}")
    assert world.registered() == []
    for driver in drivers:
        driver.process.send_signal(signal.SIGCONT)
    eventually(world.registered, ids)

    successors = world.drivers()
    each(successors, lambda driver: driver.register())
    leases = lease_changes(world)
    time.sleep(8)
    each(drivers, lambda driver: driver.close())
    assert lease_changes(world) == leases
    assert world.registered() == ids
