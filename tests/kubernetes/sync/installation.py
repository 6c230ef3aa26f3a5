"""The sync as the chart installs it: a pod with its own service account and its own token."""

from __future__ import annotations

import contextlib
import functools
import http.client
import itertools
import re
import shlex

import release
from sides import Catalog, Quorate, Workloads
from stand_in import eventually
from stand_in.control_plane import ControlPlane
from stand_in.node import Node
from stand_in.pod import Pod

Cluster = tuple[ControlPlane, Node]

_numbers = itertools.count(1)


def east() -> Cluster:
    return release.control_plane, release.node


@functools.cache
def west() -> Cluster:
    """A second Kubernetes cluster, which starts when a test first needs it."""
    directory = release.node.directory.parent
    control_plane = ControlPlane(directory / "west-control-plane", port=6453)
    control_plane.start()
    release.further_control_planes.append(control_plane)
    return control_plane, Node(directory / "west-node", control_plane, release.node.image, first_number=10_000)


class SyncTest(release.Namespace):
    def setUp(self) -> None:
        self.syncs: list[Sync] = []
        super().setUp()
        # The synced namespace, which the manual calls `shop`.
        self.shop = f"{self.namespace}-shop"

    def pods(self) -> list[Pod]:
        return list(dict.fromkeys(super().pods() + [pod for sync in self.syncs for pod in sync.pods()]))

    def start_quorate(self, count: int = 1) -> Quorate:
        quorate = Quorate(self.directory / f"quorate-{next(_numbers)}", release.node.image.programs / "quorate", count)
        self.addCleanup(quorate.kill)
        return quorate

    def wait_for(self, actual, expected) -> None:
        """Waits until the function `actual` returns `expected`."""
        eventually(expected, lambda: self.assertEqual(actual(), expected) or True)


class Sync:
    """The sync of the release `quorate` in `namespace`, between `workloads` and `catalog`."""

    def __init__(self, test: SyncTest, cluster: Cluster, namespace: str, catalog: Catalog):
        self.control_plane, self.node = cluster
        self.namespace = namespace
        self.catalog = catalog
        self.workloads = Workloads(self.control_plane.api, catalog.namespace)
        self._test = test
        test.syncs.append(self)

    def pods(self) -> list[Pod]:
        return [pod for pod in self.node.pods if pod.namespace == self.namespace]

    @property
    def pod(self) -> Pod:
        return [pod for pod in self.pods() if pod.name.startswith("quorate-sync-")][-1]

    def get(self, path: str) -> tuple[int, str]:
        assert self.pod.process, "the pod has not started"
        with contextlib.closing(http.client.HTTPConnection(self.pod.address, 7390, timeout=10)) as connection:
            connection.request("GET", path)
            response = connection.getresponse()
            return response.status, response.read().decode()

    def metric(self, name: str, **labels: str) -> int:
        """The sum of the series that have these labels."""
        series = re.findall(rf"^quorate_kubernetes_{name}{{(.*)}} (\d+)$", self.get("/metrics")[1], re.MULTILINE)
        return sum(int(value) for found, value in series if all(f'{k}="{v}"' in found for k, v in labels.items()))

    def wait_until_ready(self, is_ready: bool = True) -> None:
        self._test.wait_for(lambda: self.get("/readyz")[0], 200 if is_ready else 503)

    def writes(self) -> list[str]:
        """Its requests for writes, from the audit log of the API server."""
        return self.control_plane.writes(self.namespace)

    def restart(self) -> None:
        """Deletes the pod, and returns when its successor is ready."""
        old = self.pod
        self.control_plane.api.request("DELETE", f"/api/v1/namespaces/{self.namespace}/pods/{old.name}")
        eventually("a new pod", lambda: self.pod is not old and old.process.poll() is not None)
        self.wait_until_ready()


class OnlySync(Sync):
    """A release without members, in a namespace of its own. It imports `shop`, and exports `shop/db*`."""

    def __init__(self, test: SyncTest, cluster: Cluster, quorate: Quorate, name: str = "east", shop: str = ""):
        number = next(_numbers)
        super().__init__(test, cluster, f"{test.namespace}-sync-{number}", quorate.catalog(shop or test.shop))
        self._quorate = quorate
        self._name = name
        self._directory = test.directory / self.namespace
        self._directory.mkdir()
        (self._directory / "deploy").symlink_to(release.CHART.parent)
        self.control_plane.write_kubeconfig(self._directory / "kubeconfig")
        labels = {"pod-security.kubernetes.io/enforce": "restricted"}
        api = self.control_plane.api
        api.request("POST", "/api/v1/namespaces", {"metadata": {"name": self.namespace, "labels": labels}})
        test.addCleanup(api.request, "DELETE", f"/api/v1/namespaces/{self.namespace}")
        self.shell(f"kubectl config set-context --current --namespace {self.namespace}")

    def shell(self, command: str) -> str:
        """Runs a command line as the administrator of both sides."""
        variables = {"KUBECONFIG": self._directory / "kubeconfig", **self._quorate.variables}
        exports = shlex.join(f"{name}={value}" for name, value in variables.items())
        return self._test.shell(f"cd {self._directory}; export {exports}; {self._test.patient(command)}")

    def install(self, values: str = "", pattern: str = "db*", waits: bool = True) -> None:
        """Follows the manual. `values` are further arguments of Helm."""
        words = {"west": self._name, "shop": self.catalog.namespace, "db*": pattern}
        *preparation, installation = (
            re.sub("|".join(map(re.escape, words)), lambda found: words[found[0]], command)
            for command in release.manual("Sync without members")
        )
        for command in preparation:
            self.shell(command)
        self.shell(f"{installation if waits else installation.removesuffix('--wait')} {values}")
        eventually("the pod", lambda: self.pods() and self.pod.process)

    def upgrade(self, values: str) -> None:
        """Returns when a pod with these values is ready."""
        old = self.pod
        self.shell(f"helm upgrade quorate deploy/helm --reuse-values --set '{values}'")
        eventually("a new pod", lambda: self.pod is not old)
        self.wait_until_ready()

    def purge(self) -> None:
        (command,) = release.manual("Remove the sync")
        self.shell(command)

    def command(self, *arguments: str) -> str:
        """The command line of another process with the files, the variables and the flags of the running pod."""
        return shlex.join([*self.pod.process.args, *arguments])
