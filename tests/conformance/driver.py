"""A process that uses one library on request.

It prints `ok` or `error REASON MESSAGE` when it has its client, and for each line that it reads. At the end of its
input, it closes everything in order and exits.

  register SERVICE ADDRESS PORT TTL_MS   with the id ADDRESS-PORT; the address `-` is the default one
  deregister                             drains, waits and deregisters
  list SERVICE, age SERVICE              the ids in the watched list, and its age in seconds
  pick SERVICE COUNT, hash SERVICE KEY…  the ids of picks; PREFER_ZONE and PREFER_REGION apply to the first
  block SERVICE                          each later change of the list takes two seconds to apply
  time SERVICE weighted|hash             the nanoseconds of a pick
  get KEY, put KEY VALUE [REVISION], delete KEY
  keys                                   KEY=VALUE for the watched keys below `watched/`
  grpc TARGET COUNT, http SERVICE COUNT  the responses of calls to instances
"""

import os
import select
import subprocess
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
ALL = ("go", "java", "node", "python", "rust")
# The libraries that have a default address, and HTTP clients.
THIN = ("go", "java", "node")
# A faster start matters more than the speed of long loops.
QUICK_START = ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"]


class DriverError(Exception):
    def __init__(self, language, reason, message):
        super().__init__(f"{language}: {reason}: {message}")
        self.reason = reason
        self.message = message


def project(language):
    return Path(os.environ["QUORATE_DRIVERS"], language)


def command_of(language):
    directory = project(language)
    return {
        "go": [directory / "driver"],
        "java": [
            "java",
            *QUICK_START,
            "-Dstdout.encoding=UTF-8",
            "--class-path",
            f"{directory}:{directory}/lib/*",
            "Driver",
        ],
        "node": ["node", directory / "driver.mjs"],
        "python": ["python3", directory / "driver.py"],
        "rust": [Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target"), "debug/examples/conformance-driver")],
    }[language]


class Driver:
    def __init__(self, world, language, variables):
        self.language = language
        self.port = 8000 + ALL.index(language)
        self.process = world.spawn(language, command_of(language), variables, pipes=subprocess.PIPE)
        self._read()

    def __call__(self, *words):
        print(*words, file=self.process.stdin, flush=True)
        return self._read()

    def fails(self, *words):
        try:
            result = self(*words)
        except DriverError as error:
            return error
        raise AssertionError(f"{self.language}: {words} returned {result}")

    def register(self, service="web", address="127.0.0.1", ttl_ms=15000):
        self("register", service, address, self.port, ttl_ms)
        return f"{address}-{self.port}"

    def close(self):
        self.process.stdin.close()
        assert self.process.wait(60) == 0, f"{self.language} exits with {self.process.returncode}"

    def _read(self):
        assert select.select([self.process.stdout], [], [], 120)[0], f"{self.language} does not respond"
        status, *words = self.process.stdout.readline().split() or ["error", "ENDED"]
        if status != "ok":
            raise DriverError(self.language, words[0], " ".join(words[1:]))
        return words
