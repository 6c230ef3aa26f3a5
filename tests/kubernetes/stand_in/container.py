"""The namespaces of a pod, and the commands that run a container in them."""

from __future__ import annotations

import re
import shlex
import subprocess
from pathlib import Path

from . import BRIDGE, run
from .api import Api
from .dns import resolver_configuration
from .image import Image
from .volumes import NotYet, field


def expand(text: str, variables: dict[str, str]) -> str:
    """Replaces `$(NAME)` if the variable exists, and `$$`."""
    return re.sub(r"\$\$|\$\((\w+)\)", lambda found: variables.get(found[1], found[0]) if found[1] else "$", text)


def environment(api: Api, pod: dict, container: dict) -> dict[str, str]:
    """The variables of a container, from the current ConfigMaps."""

    def config_map(reference: dict) -> dict[str, str]:
        found = api.request("GET", f"/api/v1/namespaces/{pod['metadata']['namespace']}/configmaps/{reference['name']}")
        if found is None and not reference.get("optional"):
            raise NotYet(f"the ConfigMap {reference['name']} is missing")
        return (found or {}).get("data", {})

    if pod["spec"]["enableServiceLinks"]:
        raise NotImplementedError("the stand-in sets no variables for Services")
    variables = {}
    for source in container.get("envFrom", []):
        variables.update(config_map(source["configMapRef"]))
    for variable in container.get("env", []):
        name, source = variable["name"], variable.get("valueFrom")
        if source is None:
            variables[name] = expand(variable.get("value", ""), variables)
        elif "fieldRef" in source:
            variables[name] = field(pod, source["fieldRef"]["fieldPath"])
        else:
            reference = source["configMapKeyRef"]
            data = config_map(reference)
            if reference["key"] in data or not reference.get("optional"):
                variables[name] = data[reference["key"]]
    return variables


class Sandbox:
    """The network and the host name of a pod. No two pods have the same `number`, and so the same address."""

    def __init__(self, pod: dict, number: int, directory: Path):
        self.address = f"10.244.{1 + number // 250}.{1 + number % 250}"
        self._pod = pod
        self._directory = directory
        name = pod["spec"].get("hostname", pod["metadata"]["name"][:63])
        self._holder = subprocess.Popen(
            ["unshare", "--net", "--uts", "sh", "-c", f"hostname {name} && echo && exec sleep infinity"],
            stdout=subprocess.PIPE,
        )
        with self._holder.stdout as started:
            assert started.readline(), "cannot create the namespaces of a pod"
        self._enter = ["nsenter", f"--target={self._holder.pid}", "--net", "--uts"]
        pair = ["type", "veth", "peer", "name", "eth0", "netns", self._holder.pid]
        run("ip", "link", "add", f"pod{number}", "master", BRIDGE, "up", *pair)
        commands = f"link set lo up\nlink set eth0 up\naddress add {self.address}/16 dev eth0\n"
        run(*self._enter, "ip", "-batch", "-", input=commands)
        self._files = {
            "etc/hosts": f"127.0.0.1 localhost\n{self.address} {name}\n",
            "etc/resolv.conf": resolver_configuration(pod["metadata"]["namespace"]),
            "dev/null": "",
            "dev/urandom": "",
        }

    def close(self) -> None:
        self._holder.kill()
        self._holder.wait()

    def command(self, image: Image, container: dict, volumes: dict[str, Path], variables: dict[str, str]) -> list[str]:
        """The words before a program that run it in the container: with only the files of the image and the volumes."""
        root = self._directory / f"root-{container['name']}"
        mounts = container.get("volumeMounts", [])
        if not root.exists():
            run("cp", "--archive", "--link", image.root, root)
            for path in ["/dev", "/proc", *(mount["mountPath"] for mount in mounts)]:
                Path(f"{root}{path}").mkdir(parents=True, exist_ok=True)
            for path, text in self._files.items():
                (root / path).write_text(text)

        security = {**self._pod["spec"].get("securityContext", {}), **container.get("securityContext", {})}
        binds = [(root, root, security.get("readOnlyRootFilesystem"))]
        binds += [(path, f"{root}{path}", False) for path in ("/dev/null", "/dev/urandom", "/proc")]
        binds += [(volumes[mount["name"]], f"{root}{mount['mountPath']}", mount.get("readOnly")) for mount in mounts]
        script = [
            shlex.join(["mount", "-o", "bind,ro" if is_read_only else "bind", str(source), str(target)])
            for source, target, is_read_only in binds
        ]
        user, group = security.get("runAsUser", image.user), security.get("runAsGroup", image.group)
        identity = [f"--userspec={user}:{group}", f"--groups={security.get('fsGroup', group)}"]
        pairs = [f"{name}={value}" for name, value in {"HOME": "/", **image.environment, **variables}.items()]
        shell = ["sh", "-c", " && ".join([*script, 'exec "$@"']), "sh"]
        program = ["setpriv", "--no-new-privs", "env", "-i", *pairs, "/usr/sbin/chroot", *identity, str(root)]
        return [*self._enter, "unshare", "--mount", *shell, *program]
