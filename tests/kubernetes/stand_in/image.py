"""The files and the settings of the image in deploy/Dockerfile, with binaries that are already built."""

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
    def __init__(self, root: Path, binaries: dict[str, str | Path], tag: str | None = None):
        self._tag = tag or version()
        self.root = root
        self.programs = root / "usr/bin"
        self.programs.mkdir(parents=True)
        libraries = set()
        for name, binary in binaries.items():
            libraries.update(re.findall(r"/\S+", run("ldd", shutil.copy(binary, self.programs / name))))
        run("cp", "--parents", "--dereference", *libraries, "/etc/ld.so.cache", "/etc/nsswitch.conf", root)
        (root / "tmp").mkdir()

        last_stage = (REPOSITORY / "deploy/Dockerfile").read_text().split("\nFROM ")[-1]
        instructions = re.findall(r"^([A-Z]+) (.*)", last_stage, re.MULTILINE)
        variables = [pair for name, pairs in instructions if name == "ENV" for pair in pairs.split()]
        self.environment = dict(pair.split("=", 1) for pair in variables)
        self.entrypoint, self.command = (json.loads(dict(instructions)[name]) for name in ("ENTRYPOINT", "CMD"))
        self.user, self.group = map(int, dict(instructions)["USER"].split(":"))

    def has_name(self, name: str) -> bool:
        """The image exists in every registry."""
        return name.split("/")[-1] == f"quorate:{self._tag}"
