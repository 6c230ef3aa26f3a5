"""The processes of one scenario: a closed cluster of three members, and the drivers."""

import json
import os
import signal
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from driver import ALL, ROOT, Driver

sys.path.append(str(ROOT / "clients/python"))
from quorate import Quorate

BINARY = os.environ.get("QUORATE_TEST_BINARY") or Path(
    os.environ.get("CARGO_TARGET_DIR", ROOT / "target"), "debug/quorate"
)
LANGUAGES = os.environ.get("LANGUAGES", " ".join(ALL)).split()
PATIENCE = float(os.environ.get("QUORATE_TEST_PATIENCE", "1"))
MEMBERS = (1, 2, 3)
# Each member has a group of its own, by which the firewall recognizes its connections.
FIRST_GROUP = 61000
SCENARIOS = {}


def scenario(*, short=False, alone=False):
    def add(function):
        function.is_short = short
        function.runs_alone = alone
        SCENARIOS[function.__name__] = function
        return function

    return add


def each(items, action):
    """Runs the action for all items at the same time, and returns the results."""
    with ThreadPoolExecutor(max(1, len(items))) as pool:
        return list(pool.map(action, items))


def eventually(read, expected, seconds=20):
    deadline = time.monotonic() + seconds * PATIENCE
    while (found := read()) != expected:
        assert time.monotonic() < deadline, f"{found!r:.2000} instead of {expected!r:.2000}"
        time.sleep(0.1)


def all_return(drivers, command, expected, seconds=20):
    """Waits until each driver returns these words for the command, in any order."""
    names = [f"{driver.language} {number}" for number, driver in enumerate(drivers)]

    def read():
        return dict(zip(names, each(drivers, lambda driver: sorted(driver(*command.split()))), strict=True))

    eventually(read, dict.fromkeys(names, sorted(expected)), seconds)


class World:
    def __init__(self):
        self._temporary = tempfile.TemporaryDirectory(prefix="quorate-test-")
        self.directory = Path(self._temporary.name)
        self.secret = self.directory / "secret"
        self.credentials = self.directory / "credentials.json"
        self.members = {}
        self.host = "127.0.0.1"
        self._processes = []
        self._environment = {name: value for name, value in os.environ.items() if not name.startswith("QUORATE_")}

    def __enter__(self):
        return self

    def __exit__(self, kind, *_):
        for process in self._processes:
            process.kill()
            process.wait()
        for log in sorted(self.directory.glob("*.log")) if kind else []:
            lines = [line for line in log.read_text().splitlines() if " INFO " not in line]
            print(f"--- {log.name}", *lines[-8:], sep="\n")
        self._temporary.cleanup()

    def spawn(self, name, command, variables=None, pipes=None, **options):
        with (self.directory / f"{name}.log").open("a") as log:
            environment = self._environment | {key: str(value) for key, value in (variables or {}).items()}
            streams = {"stdin": pipes or subprocess.DEVNULL, "stdout": pipes or log, "stderr": log}
            process = subprocess.Popen(command, env=environment, text=True, **streams, **options)
        self._processes.append(process)
        return process

    def log(self, name):
        return (self.directory / f"{name}.log").read_text()

    def start_cluster(self, host="127.0.0.1"):
        """Starts the members. The credentials name only the first, so that clients have to discover the others."""
        self.host = host
        self.run("secret", "create", self.secret)
        for number in MEMBERS:
            self.start(number)
        self.wait_ready()
        self.admin("role", "set", "app", "register default/*", "key-write default/*")
        self.admin("role", "set", "observer", "register default/*", "key-write default/*", "cluster-read")
        self.create_credentials(self.credentials)
        self.admin("token", "create", "--role", "observer", "--credentials", self.directory / "observer.json")
        self.observer = Quorate(credentials=str(self.directory / "observer.json"), timeout=20 * PATIENCE)

    def create_credentials(self, path, *options, members=(1,)):
        new = self.directory / "new.json"
        self.admin("token", "create", "--role", "app", "--credentials", new, *options)
        content = json.loads(new.read_text()) | {"endpoints": [self.address(number) for number in members]}
        new.write_text(json.dumps(content))
        new.replace(path)

    def address(self, number, base=7300):
        return f"{self.host}:{base + number}"

    def start(self, number, *options):
        peers = ["--peers", ",".join(self.address(peer, 7400) for peer in MEMBERS)]
        command = [BINARY, "server", "--secret-file", self.secret, "--data-dir", self.directory / f"data-{number}"]
        command += ["--listen-client", self.address(number), "--listen-peer", self.address(number, 7400)]
        self.members[number] = self.spawn(
            f"member-{number}", [*command, *(options or peers)], group=FIRST_GROUP + number
        )

    def kill(self, *numbers):
        for number in numbers:
            self.members[number].kill()
            self.members.pop(number).wait()

    def pause(self, number):
        self.members[number].send_signal(signal.SIGSTOP)

    def resume(self, number):
        self.members[number].send_signal(signal.SIGCONT)

    def cut_off(self, number):
        """Drops the packets between a member and its peers. Clients still reach it."""
        rules = f"meta skgid {FIRST_GROUP + number} tcp dport 7400-7499 drop; tcp dport {7400 + number} drop;"
        table = f"table inet cut {{ chain out {{ type filter hook output priority 0; {rules} }}; }}"
        subprocess.run(["nft", table], check=True)

    def reconnect(self, _):
        subprocess.run(["nft", "delete table inet cut"], check=True)

    def wait_ready(self):
        for number in self.members:
            command = ["--secret-file", self.secret, "--endpoints", self.address(number), "status", "--ready"]
            eventually(lambda command=command: self.run(*command, check=False).returncode, 0, 60)

    def run(self, *arguments, check=True):
        result = subprocess.run(
            [BINARY, *arguments], env=self._environment, capture_output=True, text=True, check=False
        )
        assert not (check and result.returncode), f"{arguments}: {result.stdout}{result.stderr}"
        return result

    def admin(self, *arguments, members=None):
        endpoints = ",".join(map(self.address, members or self.members))
        return self.run("--secret-file", self.secret, "--endpoints", endpoints, *map(str, arguments)).stdout

    def add_instance(self, service, id, address="10.0.0.1", port=80, **fields):
        body = {"endpoints": [{"address": address, "port": port}]} | fields
        self.observer.request("PUT", f"/v1/services/{service}/instances/{id}", body)

    def registered(self, service="web"):
        return sorted(instance.id for instance in self.observer.resolve(service, linearizable=True))

    def drivers(self, languages=ALL, **variables):
        variables = {"QUORATE_CREDENTIALS": self.credentials} | variables
        return each([name for name in languages if name in LANGUAGES], lambda name: Driver(self, name, variables))
