"""The files and the settings of the image in deploy/Dockerfile, with a binary that is already built."""

from __future__ import annotations

import json
import re
import shutil
from pathlib import Path

from . import REPOSITORY, run


def version() -> str:
    """The version of the workspace."""
    return re.search(r'^version = "(.*)"', (REPOSITORY / "Cargo.toml").read_text(), re.MULTILINE)[1]


class Image:
    def __init__(self, root: Path, binary: Path):
        self.root = root
        self.binary = root / "usr/bin/quorate"
        self.binary.parent.mkdir(parents=True)
        shutil.copy(binary, self.binary)
        libraries = re.findall(r"/\S+", run("ldd", self.binary))
        run("cp", "--parents", "--dereference", *libraries, "/etc/nsswitch.conf", root)
        (root / "tmp").mkdir()

        last_stage = (REPOSITORY / "deploy/Dockerfile").read_text().split("\nFROM ")[-1]
        instructions = re.findall(r"^([A-Z]+) (.*)", last_stage, re.MULTILINE)
        variables = [pair for name, pairs in instructions if name == "ENV" for pair in pairs.split()]
        self.environment = dict(pair.split("=", 1) for pair in variables)
        self.entrypoint, self.command = (json.loads(dict(instructions)[name]) for name in ("ENTRYPOINT", "CMD"))
        self.user, self.group = map(int, dict(instructions)["USER"].split(":"))

    def has_name(self, name: str) -> bool:
        """Only this version exists, in every registry."""
        return name.split("/")[-1] == f"quorate:{version()}"
