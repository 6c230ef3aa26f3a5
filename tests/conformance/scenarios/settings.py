"""Credentials, addresses and mistakes in the settings."""

import json
import re
import time

from driver import ALL, THIN, DriverError
from world import BINARY, MEMBERS, all_return, each, eventually, scenario

from .faults import lease_changes


def refusal(world, language, variables):
    try:
        world.drivers([language], **{"QUORATE_CREDENTIALS": ""} | variables)
    except DriverError as error:
        return error
    raise AssertionError(f"{language} accepts {variables}")


@scenario(short=True)
def bad_settings_are_refused_with_their_cause_and_without_the_token(world):
    world.start_cluster()
    text = world.credentials.read_text()
    content = json.loads(text)
    token = content["token"]

    def file(name, data):
        (world.directory / name).write_text(data, newline="")
        return {"QUORATE_CREDENTIALS": world.directory / name}

    cases = [
        ("credentials", {"QUORATE_CREDENTIALS": world.directory / "missing.json"}),
        ("credentials", {"QUORATE_CREDENTIALS": token}),
        ("credentials", file("cut.json", text[: text.index(token) + 60])),
        ("ca", file("ca.json", json.dumps(content | {"ca": "no certificate"}))),
        ("endpoints", {"QUORATE_ENDPOINTS": token}),
        ("endpoints", {"QUORATE_ENDPOINTS": "127.0.0.1:73000"}),
        ("http://", {"QUORATE_CREDENTIALS": world.credentials, "QUORATE_ENDPOINTS": "http://127.0.0.1:7301"}),
        ("token", {"QUORATE_ENDPOINTS": "127.0.0.1:7301", "QUORATE_TOKEN": f"{token}\n{token}"}),
        ("quorate_tls", {"QUORATE_TLS": "yes"}),
    ]
    # As an editor on Windows saves it.
    drivers = world.drivers(**file("windows.json", "\ufeff" + json.dumps(content, indent=2).replace("\n", "\r\n")))

    def check(driver):
        for cause, variables in cases:
            error = refusal(world, driver.language, variables)
            assert error.reason == "INVALID_ARGUMENT" and cause in error.message.lower(), (variables, error)
            assert token[-40:-20] not in error.message, error
        # A bad request does not disturb the other watches.
        assert driver("list", "web") == []
        assert driver.fails("list", "no/name").reason == "INVALID_ARGUMENT", driver.language
        assert driver.fails("register", "web", "0.0.0.0", 80, 15000).reason == "INVALID_ARGUMENT", driver.language

    each(drivers, check)
    # In the other languages, such mistakes do not run.
    for driver in filter(lambda driver: driver.language == "node", drivers):
        for kind in ("condition", "filter", "instance"):
            assert driver.fails("mistyped", kind).message.startswith(f"{kind}: ")
    world.add_instance("web", "a")
    all_return(drivers, "list web", ["a"])


@scenario()
def wrong_token_and_wrong_ca_are_named(world):
    world.start_cluster()
    for driver in world.drivers(QUORATE_TOKEN=f"qrt_{'0' * 12}_{'0' * 64}"):
        assert driver.fails("list", "web").reason == "UNAUTHENTICATED", driver.language
        assert driver.fails("register", "web", "10.0.0.1", 80, 15000).reason == "UNAUTHENTICATED", driver.language
    world.run("secret", "create", world.directory / "other")
    ca = world.run("--secret-file", world.directory / "other", "secret", "ca").stdout
    world.credentials.write_text(json.dumps(json.loads(world.credentials.read_text()) | {"ca": ca}))
    for error in each(world.drivers(), lambda driver: driver.fails("get", "a")):
        assert re.search("cert|authority", error.message, re.IGNORECASE), error


@scenario()
def expired_token_is_replaced_without_a_restart(world):
    world.start_cluster()
    drivers = world.drivers()
    ids = each(drivers, lambda driver: driver.register(ttl_ms=6000))
    all_return(drivers, "list web", ids)
    all_return(drivers, "keys", [])
    each(drivers, lambda driver: driver("put", driver.language, 1))
    # Only now, because a busy machine may need long to start the programs.
    first_token = json.loads(world.credentials.read_text())["token"].split("_")[1]
    world.create_credentials(world.credentials, "--expires-after", "10s")
    time.sleep(2)
    world.admin("token", "revoke", first_token)
    time.sleep(33)
    assert set(each(drivers, lambda driver: driver.fails("get", "a").reason)) == {"UNAUTHENTICATED"}
    assert all(each(drivers, lambda driver: driver("list", "web"))), "the last state stays"

    world.create_credentials(world.credentials)
    world.add_instance("web", "new")
    world.admin("key", "put", "watched/a", "1")
    all_return(drivers, "list web", [*ids, "new"])
    all_return(drivers, "keys", ["watched/a=1"])
    each(drivers, lambda driver: driver("put", driver.language, 2))
    live = lambda: [instance.liveness for instance in world.observer.resolve("web")].count("live")  # noqa: E731
    eventually(live, len(ids))


@scenario()
def token_and_secret_are_rotated_without_a_lapse(world):
    world.start_cluster()
    drivers = world.drivers()
    ids = each(drivers, lambda driver: driver.register())
    all_return(drivers, "list web", ids)
    each(drivers, lambda driver: driver("put", driver.language, 1))
    leases = lease_changes(world)
    old_token = json.loads(world.credentials.read_text())["token"].split("_")[1]
    # An editor may leave the file empty for a moment.
    world.credentials.write_text("")
    time.sleep(2)
    each(drivers, lambda driver: driver("get", "a"))
    world.create_credentials(world.credentials)
    time.sleep(3)
    world.admin("token", "revoke", old_token)
    each(drivers, lambda driver: driver("put", driver.language, 2))

    world.run("secret", "create", world.directory / "next")
    old, new = (path.read_text().strip() for path in (world.secret, world.directory / "next"))
    for lines in ([old, new], [new, old], [new]):
        world.secret.write_text("\n".join(lines) + "\n")
        time.sleep(6)
        world.admin("secret", "refresh", world.credentials, world.directory / "observer.json")
    for number in MEMBERS:
        world.kill(number)
        world.start(number)
        world.wait_ready()
    world.add_instance("web", "new")
    all_return(drivers, "list web", [*ids, "new"])
    time.sleep(15)
    assert lease_changes(world) == leases


@scenario()
def members_and_instances_have_ipv6_addresses(world):
    world.start_cluster("[::1]")
    drivers = world.drivers()
    each(drivers, lambda driver: driver.register(address="-" if driver.language in THIN else "::1"))
    world.kill(1)
    world.add_instance("web", "new")
    all_return(drivers, "list web", [*(f"::1-{driver.port}" for driver in drivers), "new"])


@scenario()
def members_have_host_names_and_own_certificates(world):
    data = world.directory / "dev"
    world.spawn("dev", [BINARY, "dev", "--tls", "--data-dir", data])
    eventually(lambda: "ready" in world.log("dev").split("\n"), True, 60)
    [authority] = {word.split("=")[1] for word in world.log("dev").split() if word.startswith("QUORATE_TLS_CA_FILE=")}
    for number, endpoints in enumerate(["missing.invalid, localhost:7302", "https://127.0.0.1:7301/", ""]):
        variables = {"QUORATE_CREDENTIALS": "", "QUORATE_TLS_CA_FILE": authority, "QUORATE_ENDPOINTS": endpoints}
        # The Rust client has no default endpoints.
        drivers = world.drivers(ALL if endpoints else [*THIN, "python"], **variables)
        ids = each(drivers, lambda driver, number=number: driver.register(f"web-{number}", "host-a.example"))
        all_return(drivers, f"list web-{number}", ids)
        each(drivers, lambda driver: driver.close())
