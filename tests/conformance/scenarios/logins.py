"""JWTs in a token file, which their platform replaces before they expire."""

import base64
import json
import subprocess
import sys
import time

from world import BINARY, MEMBERS, all_return, each, eventually, scenario

from .faults import lease_changes

LIFETIME = 10


def openssl(*arguments, data=b""):
    return subprocess.run(["openssl", *arguments], input=data, capture_output=True, check=True).stdout


def encode(data):
    return base64.urlsafe_b64encode(data).rstrip(b"=")


def issue(world, lifetime=LIFETIME):
    """Replaces the token file. The JWT is as long as one with many groups."""
    claims = {"aud": "quorate", "sub": "app", "exp": time.time() + lifetime, "groups": ["x" * 30] * 100}
    message = b".".join(encode(json.dumps(part).encode()) for part in ({"alg": "RS256"}, claims))
    signature = openssl("dgst", "-sha256", "-sign", world.directory / "issuer.key", data=message)
    (world.directory / "new").write_bytes(message + b"." + encode(signature))
    (world.directory / "new").replace(world.directory / "jwt")


def trust_issuer(world):
    """Returns the variables of a program."""
    openssl("genrsa", "-out", world.directory / "issuer.key")
    key = openssl("pkey", "-pubout", "-in", world.directory / "issuer.key").decode()
    (world.directory / "issuer.toml").write_text(
        f"source = 'test'\n[issuers.test]\naudience = 'quorate'\nkeys = ['''{key}''']\nbindings = [{{roles = ['app']}}]"
    )
    world.admin("apply", world.directory)
    (world.directory / "ca.pem").write_text(world.admin("secret", "ca"))
    return {
        "QUORATE_CREDENTIALS": "",
        "QUORATE_ENDPOINTS": ",".join(map(world.address, MEMBERS)),
        "QUORATE_TLS_CA_FILE": world.directory / "ca.pem",
        "QUORATE_TOKEN_FILE": world.directory / "jwt",
    }


@scenario()
def jwts_expire_and_are_replaced_without_a_lapse(world):
    world.start_cluster()
    variables = trust_issuer(world)
    # A busy machine may need long to start the programs.
    issue(world, 300)
    drivers = world.drivers(**variables)
    issue(world, 3 * LIFETIME)
    time.sleep(2)
    ids = each(drivers, lambda driver: driver.register(ttl_ms=4000))
    all_return(drivers, "list web", ids)
    all_return(drivers, "keys", [])
    # Ends the streams that have the first JWT.
    for verb in ("block", "unblock"):
        world.admin("issuer", verb, "test", "app")
    instance = ["--service", "wrapped", "--address", "127.0.0.1", "--port", "8099", "--ttl", "4s"]
    world.spawn("run", [BINARY, "run", *instance, "--", sys.executable, "-m", "http.server", "8099"], variables)
    (world.directory / "services").mkdir()
    service = {"service": {"name": "local", "address": "127.0.0.1", "port": 7301}}
    (world.directory / "services/local.json").write_text(json.dumps(service))
    world.spawn("agent", [BINARY, "agent", world.directory / "services", "--ttl", "4s"], variables)
    eventually(lambda: len(world.registered("wrapped") + world.registered("local") + world.registered()), len(ids) + 2)
    time.sleep(5)
    leases = lease_changes(world)

    for number in range(12):
        issue(world)
        time.sleep(LIFETIME / 3)
        ids.append(f"added-{number}")
        world.add_instance("web", ids[-1])
        world.admin("key", "put", "watched/a", number)
        all_return(drivers, "list web", ids)
        all_return(drivers, "keys", [f"watched/a={number}"])
    assert lease_changes(world) == leases
