"""Builds the shop, and runs its processes: three members, and four services with credentials of their own."""

import os
import random
import subprocess
import sys
import tempfile
import time
import urllib.request
from contextlib import ExitStack
from pathlib import Path
from typing import Self

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[1]
PYTHON_CLIENT = ROOT / "clients/python"
sys.path.append(str(PYTHON_CLIENT))

from quorate import Quorate  # noqa: E402

# Each service calls the one before it.
COMMANDS: dict[str, list[str | Path]] = {
    "ledger": [sys.executable, HERE / "ledger/main.py"],
    "payments": [HERE / "payments/target/payments"],
    "orders": ["java", "--enable-native-access=ALL-UNNAMED", "-jar", HERE / "orders/target/orders.jar"],
    "web": ["node", HERE / "web/main.js"],
}
SERVICES = list(COMMANDS)
BINARY = Path(os.environ.get("QUORATE_BINARY", ROOT / "target/debug/quorate"))
MEMBERS = (1, 2, 3)
START_SECONDS = 120

type Process = subprocess.Popen[bytes]


def build() -> None:
    """Builds the libraries and the services, and the member unless QUORATE_BINARY names one."""
    steps = [
        (ROOT / "clients/node", "npm ci --ignore-scripts --no-audit --no-fund --silent"),
        (ROOT / "clients/node", "npm run --silent build"),
        (HERE / "web", "npm install --no-package-lock --no-audit --no-fund --silent"),
        (ROOT / "clients/java", "mvn --batch-mode --quiet install"),
        (HERE / "orders", "mvn --batch-mode --quiet package"),
        (HERE / "payments", "go build -buildvcs=false -o target/payments"),
        *([] if "QUORATE_BINARY" in os.environ else [(ROOT, "cargo build --target-dir target")]),
    ]
    for directory, command in steps:
        print(f"{directory.relative_to(ROOT)}: {command}", flush=True)
        subprocess.run(command.split(), cwd=directory, check=True)


def stop(process: Process) -> None:
    process.terminate()
    process.wait()


class Shop:
    """Runs the shop for the length of a `with` block."""

    def __init__(self, binary: Path) -> None:
        self.binary = binary
        self.endpoints = ",".join(f"127.0.0.1:{7500 + number}" for number in MEMBERS)
        self.members: list[Process] = []
        self.services: dict[str, Process] = {}
        self._cleanup = ExitStack()
        self._environment = {name: value for name, value in os.environ.items() if not name.startswith("QUORATE_")}
        self.directory = Path(self._cleanup.enter_context(tempfile.TemporaryDirectory(prefix="shop-")))
        self.secret = self.directory / "quorate.secret"

    def __enter__(self) -> Self:
        try:
            self._start()
        except BaseException:
            self._cleanup.close()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self._cleanup.close()

    def deploy(self, service: str, version: str) -> None:
        """Starts a version, and stops the previous one when the new one is registered."""
        credentials = str(self.directory / f"{service}.json")
        variables = {"QUORATE_CREDENTIALS": credentials, "VERSION": version, "PYTHONPATH": str(PYTHON_CLIENT)}
        process = self._spawn(service, COMMANDS[service], variables)
        deadline = time.monotonic() + START_SECONDS
        while not self._customer.resolve(service, version=version):
            if process.poll() is not None or time.monotonic() > deadline:
                raise RuntimeError(f"{service} has not started:\n{(self.directory / f'{service}.log').read_text()}")
            time.sleep(0.2)
        if previous := self.services.get(service):
            stop(previous)
        self.services[service] = process

    def order(self, item: str) -> str:
        """Calls the front of the shop, as a customer."""
        instance = random.choice(self._web.resolve())
        with urllib.request.urlopen(f"http://{instance.address}:{instance.port}/{item}", timeout=30) as response:
            return str(response.read().decode())

    def _start(self) -> None:
        self._admin("secret", "create", self.secret)
        peers = ",".join(f"127.0.0.1:{7600 + number}" for number in MEMBERS)
        for number in MEMBERS:
            command: list[str | Path] = [self.binary, "server", "--secret-file", self.secret, "--peers", peers]
            command += ["--listen-client", f"127.0.0.1:{7500 + number}", "--listen-peer", f"127.0.0.1:{7600 + number}"]
            command += ["--name", f"shop-{number}", "--data-dir", self.directory / f"member-{number}"]
            self.members.append(self._spawn(f"member-{number}", command, {}))
        self._admin("--timeout", "60s", "key", "put", "config/orders/currency", "EUR")
        self._admin("role", "set", "orders", "register default/orders", "read default/*", "key-read default/config/*")
        for name in [*SERVICES, "customer"]:
            self._admin("token", "create", "--role", name, "--credentials", self.directory / f"{name}.json")
        self._customer = Quorate(credentials=str(self.directory / "customer.json"), timeout=20)
        for service in SERVICES:
            self.deploy(service, "1.0.0")
        self._web = self._cleanup.enter_context(self._customer.cache("web"))

    def _admin(self, *arguments: str | Path) -> None:
        variables = {"QUORATE_SECRET_FILE": str(self.secret), "QUORATE_ENDPOINTS": self.endpoints}
        result = subprocess.run([self.binary, *arguments], env=self._environment | variables, capture_output=True)
        if result.returncode:
            raise RuntimeError(result.stderr.decode())

    def _spawn(self, name: str, command: list[str | Path], variables: dict[str, str]) -> Process:
        with (self.directory / f"{name}.log").open("ab") as log:
            # Ctrl-C reaches only this script, which stops the services before the members.
            environment = self._environment | variables
            process = subprocess.Popen(command, env=environment, stdout=log, stderr=log, start_new_session=True)
        self._cleanup.callback(stop, process)
        return process
