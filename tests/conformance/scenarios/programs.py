"""Whole programs: those of the README, Spring Boot applications, and the shop."""

import os
import re
import subprocess
import sys
import threading
import time
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

from driver import QUICK_START, ROOT, project
from world import BINARY, each, eventually, scenario

from .calls import Backend

sys.path.append(str(ROOT / "examples/shop"))
import shop

JAVA_17 = os.environ.get("QUORATE_TEST_JAVA_17", "/usr/lib/jvm/java-17-openjdk-amd64/bin/java")


@contextmanager
def load(action, threads=2):
    """Repeats an action during the block. Provides its results, and fails afterwards if one call has."""
    stop = threading.Event()
    results = []

    def repeat():
        while not stop.wait(0.005):
            results.append(action())

    with ThreadPoolExecutor(threads) as pool:
        running = [pool.submit(repeat) for _ in range(threads)]
        try:
            yield results
        finally:
            stop.set()
    for result in running:
        result.result()


def get(port, path):
    with urllib.request.urlopen(f"http://127.0.0.1:{port}{path}", timeout=30) as response:
        return response.read().decode()


def readme_command(language, role):
    directory = project(language) / "readme"
    return {
        "go": [directory / role / "program"],
        "java": ["java", *QUICK_START, "--class-path", f"{project(language)}/lib/*", directory / role / "Main.java"],
        "node": ["node", directory / role / "main.mjs"],
    }[language]


@scenario()
def programs_of_the_readme_register_and_call(world):
    world.start_cluster()
    Backend(world, 1, service="payments")
    variables = {"QUORATE_CREDENTIALS": world.credentials}
    for language in ("go", "java", "node"):
        service = world.spawn(language, readme_command(language, "service"), variables)
        eventually(world.registered, ["127.0.0.1-8080"], 60)
        time.sleep(1)
        service.terminate()
        service.wait(30)
        assert world.observer.resolve("web", any_state=True, linearizable=True) == []
        assert world.spawn(language, readme_command(language, "caller"), variables).wait(60) == 0
        assert re.search(r"status: ?('?SERVING|1)", world.log(language))


def spring_boot(world, version):
    world.start_cluster()
    keys = {"application/a": 1, "application/b": 1, "stock/b": 2, "stock/c/d": "größe", "stock,blue/b": 3, "shop/a": 4}
    for key, value in keys.items():
        world.admin("key", "put", f"config/{key}", value)
    directory = project("java") / f"spring-{version}"

    def start(name, port, *options):
        command = [JAVA_17, *QUICK_START, "--class-path", f"{directory}:{directory}/lib/*", "application.Application"]
        command += [f"--spring.application.name={name}", f"--server.port={port}", *options]
        return world.spawn(f"{name}-{port}", command, {"QUORATE_CREDENTIALS": world.credentials})

    imported = "--spring.config.import=quorate:"
    old = start("stock", 8001, imported, "--spring.profiles.active=blue", "--quorate.instance.tags=blue,small")
    # Retries would hide a failed call.
    start("shop", 8000, "--spring.cloud.loadbalancer.retry.enabled=false")
    eventually(lambda: world.registered("stock") + world.registered("shop"), ["127.0.0.1-8001", "127.0.0.1-8000"], 120)
    assert [get(8001, f"/property/{name}") for name in ("a", "b", "c.d")] == ["1", "3", "größe"]
    assert get(8000, "/property/a") == "unset"
    assert list(world.observer.resolve("stock")[0].tags) == ["blue", "small"]

    with load(lambda: (get(8000, "/rest"), get(8000, "/web")), threads=1) as responses:
        start("stock", 8002, "--server.address=127.0.0.2")
        eventually(lambda: len(world.registered("stock")), 2, 120)
        old.terminate()
        old.wait(60)
        count = len(responses)
        eventually(lambda: len(responses) > count + 20, True)
    assert (responses[0], responses[-1]) == (("8001", "8001"), ("8002", "8002"))
    assert len(world.observer.resolve("stock", any_state=True, linearizable=True)) == 1
    # The namespace has no network card, about which Netty warns.
    assert not re.search(" WARN (?!.*MacAddressUtil)", world.log("stock-8001") + world.log("shop-8000"))

    start("retrying", 8004)
    mistyped = start("stock", 8005, "--quorate.instance.verison=2")
    world.add_instance("stock", "crashed", "127.0.0.1", 8009, weight=1000)
    eventually(lambda: len(world.registered("retrying")), 1, 120)
    assert {get(8004, "/rest") for _ in range(20)} == {"8002"}
    assert mistyped.wait(120) == 1
    assert "quorate.instance.verison" in world.log("stock-8005")

    # Without the permission, an application must not start with its defaults.
    world.admin("role", "set", "app", "register default/*", "key-read default/other/*")
    assert start("stock", 8003, imported).wait(120) == 1
    assert "key-read" in world.log("stock-8003")


@scenario(alone=True)
def spring_boot_3_on_java_17(world):
    spring_boot(world, 3)


@scenario(alone=True)
def spring_boot_4_on_java_17(world):
    spring_boot(world, 4)


@scenario(alone=True)
def shop_is_deployed_under_load_while_a_member_is_killed(world):
    with shop.Shop(BINARY) as running:
        assert running.order("tea") == "web 1.0.0 > orders 1.0.0 > payments 1.0.0 > ledger 1.0.0: paid for tea in EUR"
        with load(lambda: running.order("tea"), threads=4) as receipts:

            def kill_member():
                time.sleep(1)
                running.members[0].kill()

            def deploy_all():
                for service in shop.SERVICES:
                    running.deploy(service, "2.0.0")

            each([kill_member, deploy_all], lambda action: action())
            time.sleep(1)
        assert receipts[-1] == "web 2.0.0 > orders 2.0.0 > payments 2.0.0 > ledger 2.0.0: paid for tea in EUR"
        print(f"COUNT: {len(receipts)} orders during the deployment of the shop")


@scenario()
def one_command_starts_the_shop(world):
    command = [sys.executable, ROOT / "examples/shop/start", "--no-build"]
    process = world.spawn("shop", command, {"QUORATE_BINARY": BINARY})
    eventually(lambda: "paid for tea in EUR" in world.log("shop"), True, 120)
    process.terminate()
    assert process.wait(60) == 0
    assert subprocess.run(["ss", "--tcp", "--listening", "--no-header"], capture_output=True, check=True).stdout == b""
