"""Copies that a real mirror makes. The environment variable QUORATE_BINARY names the program `quorate`."""

import subprocess

from support import BINARY, RealCluster, TestCase
from test_real_cluster import needs_binary

from quorate import Instance, Origin, Quorate


def origins(instances: list[Instance]) -> dict[str, object]:
    return {instance.id: instance.origin for instance in instances}


@needs_binary
class Copies(TestCase):
    def start_cluster(self) -> str:
        cluster = RealCluster("--nodes=1")
        self.addCleanup(cluster.remove)
        return cluster.addresses[0]

    def test_standby_copy_is_returned_only_by_origin_or_after_a_failover(self) -> None:
        source, target = self.start_cluster(), self.start_cluster()
        registry = Quorate(target)
        self.addCleanup(Quorate(source).register("web", "10.1.0.1", 80, id="a").close)
        local = registry.register("web", "10.0.0.1", 80, id="b")
        self.addCleanup(local.close)
        command = [BINARY or "", "mirror", "run", "east", "--standby", "--from", source, "--endpoints", target]
        mirror = subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        self.addCleanup(mirror.wait)
        self.addCleanup(mirror.kill)

        idle, active = ({"east.a": Origin("east", standby=True, idle=idle)} for idle in (True, False))
        self.eventually(lambda: origins(registry.resolve("web", origin="east")) == idle, "idle copy")
        self.assertEqual(origins(registry.resolve("web")), {"b": None})
        self.assertEqual(origins(registry.resolve("web", origin="local", any_state=True)), {"b": None})
        self.assertEqual({registry.pick("web", policy="round-robin").id for _ in range(4)}, {"b"})
        self.assertEqual(origins([registry.pick("web", origin="east")]), idle)
        with registry.cache("web") as default, registry.cache("web", origin="east") as east:
            self.assertEqual((origins(default.resolve()), origins(east.resolve())), ({"b": None}, idle))
            local.drain()
            self.eventually(lambda: origins(default.resolve()) == origins(east.resolve()) == active, "failover")
        with registry.watch("web", origin="local") as watch:
            self.assertEqual(next(watch), [])
