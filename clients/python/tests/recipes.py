"""The recipes of the README, with uvicorn, gunicorn and a real member.

The programs must be installed, so this file runs only by name: python3 -m unittest discover -s tests -p recipes.py
"""

import json
import os
import signal
import subprocess
import tempfile
import threading
from http.client import HTTPConnection, HTTPException
from pathlib import Path

from support import SOURCE, RealCluster, TestCase, free_base_port

from quorate import Quorate

RECIPES = SOURCE.parents[1] / "docs/examples/python"
PLAIN_APPLICATION = "wsgiref.simple_server:demo_app"


class Recipes(TestCase):
    @classmethod
    def setUpClass(cls):
        # The other tests may run at the same time, and must not take the ports while the member is stopped.
        cls.cluster = RealCluster("--nodes", "1", lowest_port=19600)
        cls.addClassCleanup(cls.cluster.remove)
        cls.registry = Quorate(cls.cluster.addresses)
        payments = {"endpoints": [{"address": "10.0.0.7", "port": 80}]}
        cls.registry.request("PUT", "/v1/services/payments/instances/a", payments)

    def setUp(self):
        # Any outgoing connection can take a port of the system's range before the server binds it.
        self.address = f"127.0.0.1:{free_base_port(19700) + 1}"
        self.port = self.address.partition(":")[2]
        directory = tempfile.TemporaryDirectory()
        self.addCleanup(directory.cleanup)
        self.temporary = Path(directory.name)

    def start(self, *command):
        environment = {
            **os.environ,
            "ADDRESS": "127.0.0.1",
            "PORT": self.port,
            "PYTHONPATH": str(SOURCE),
            "PYTHONDONTWRITEBYTECODE": "1",
            "QUORATE_ENDPOINTS": self.cluster.addresses[0],
            "TMPDIR": str(self.temporary),
            "HOME": str(self.temporary),
        }
        self.server = subprocess.Popen(command, env=environment, cwd=RECIPES, start_new_session=True)
        self.addCleanup(self.kill)
        self.eventually(lambda: self.get("/missing"), "response of the application", 60)

    def gunicorn(self, *arguments):
        self.start("gunicorn", "--bind", self.address, "--log-level", "warning", *arguments)

    def uvicorn(self, *arguments):
        self.start("uvicorn", "fastapi_app:app", "--port", self.port, "--log-level", "warning", *arguments)

    def kill(self):
        if self.server.poll() is None:
            os.killpg(self.server.pid, signal.SIGKILL)
            self.server.wait()

    def get(self, path="/"):
        connection = HTTPConnection(self.address, timeout=20)
        try:
            connection.request("GET", path)
            response = connection.getresponse()
            return response.status, response.read()
        except OSError, HTTPException:
            return None
        finally:
            connection.close()

    def responds(self, stale):
        status, body = self.get() or (0, b"")
        return status == 200 and json.loads(body) == {"payments": ["10.0.0.7"], "stale": stale}

    def workers(self):
        children = Path(f"/proc/{self.server.pid}/task/{self.server.pid}/children").read_text().split()
        return {int(pid) for pid in children if b"resource_tracker" not in read(f"/proc/{pid}/cmdline")}

    def wait_for_members(self, count):
        self.eventually(lambda: len(list(self.temporary.glob("*/*/member-*"))) == count, f"{count} registrations", 60)

    def record(self):
        """Waits for the instance, and returns a list that receives each change of its availability."""
        states = []
        watch = self.registry.watch("shop", any_state=True)
        self.addCleanup(watch.close)

        def run():
            for instances in watch:
                state = next((i.availability for i in instances if str(i.port) == self.port), "gone")
                if state != (states[-1] if states else "gone"):
                    states.append(state)

        threading.Thread(target=run, daemon=True).start()
        self.eventually(lambda: states, "registration", 60)
        return states

    def stop(self, states, *expected):
        """Checks that the instance has stayed until now, and that it goes away with the server."""
        found = self.registry.request("GET", f"/v1/services/shop/instances/127.0.0.1-{self.port}")
        self.assertEqual((found["instance"]["liveness"], states), ("live", ["enabled"]))
        self.server.terminate()
        self.server.wait(60)
        self.eventually(lambda: states[-1] == "gone", "deregistration", 10)
        self.assertEqual(states, ["enabled", *expected, "gone"])

    def end_worker(self, number):
        worker = min(self.workers())
        os.kill(worker, number)
        self.eventually(lambda: not read(f"/proc/{worker}/cmdline"), "end of the worker")

    def replace_all_workers(self):
        """Replaces the workers by exceeding --max-requests, and then by a reload."""
        old = self.workers()
        self.eventually(lambda: self.get() and not old & self.workers(), "new workers after requests", 60)
        old = self.eventually(self.workers, "a worker")
        self.server.send_signal(signal.SIGHUP)
        self.eventually(lambda: not old & self.workers(), "new workers after the reload", 60)
        self.eventually(self.get, "response of a new worker")

    def test_readme_shows_the_recipes(self):
        readme = (SOURCE / "README.md").read_text()
        for name in "fastapi_app.py", "flask_app.py", "gunicorn_conf.py":
            self.assertIn(f"```python\n{(RECIPES / name).read_text()}```", readme, name)

    def test_fastapi_stays_registered_when_workers_end(self):
        self.uvicorn("--workers", "3")
        states = self.record()
        self.wait_for_members(3)
        self.eventually(lambda: self.responds(stale=False), "current instances")
        self.end_worker(signal.SIGTERM)
        self.stop(states)

    def test_fastapi_starts_and_resolves_without_the_registry(self):
        self.cluster.stop()
        try:
            self.uvicorn()
        finally:
            self.cluster.start()
        self.record()
        self.eventually(lambda: self.responds(stale=False), "current instances")
        self.cluster.stop()
        try:
            self.eventually(lambda: self.responds(stale=True), "stale instances")
        finally:
            self.cluster.start()

    def test_flask_stays_registered_when_workers_end_or_are_killed(self):
        self.gunicorn("--workers", "3", "flask_app:app")
        states = self.record()
        self.eventually(lambda: self.responds(stale=False), "current instances")
        self.wait_for_members(3)
        for number in signal.SIGTERM, signal.SIGKILL:
            before = set(self.temporary.glob("*/*/member-*"))
            self.end_worker(number)
            self.eventually(lambda before=before: set(self.temporary.glob("*/*/member-*")) - before, "new worker", 60)
        self.stop(states)

    def test_preloaded_flask_stays_registered_when_all_workers_are_replaced(self):
        self.gunicorn("--preload", "--max-requests", "5", "flask_app:app")
        states = self.record()
        self.eventually(lambda: self.responds(stale=False), "current instances")
        self.replace_all_workers()
        self.eventually(lambda: self.responds(stale=False), "current instances in a new worker")
        self.stop(states)

    def test_gunicorn_stays_registered_during_reloads_and_drains_before_it_stops(self):
        self.gunicorn("--config", "gunicorn_conf.py", "--max-requests", "5", PLAIN_APPLICATION)
        states = self.record()
        self.replace_all_workers()
        self.stop(states, "draining")


def read(path):
    try:
        return Path(path).read_bytes()
    except OSError:
        return b""
