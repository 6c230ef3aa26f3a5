"""Calls to the instances of a service, by gRPC and by HTTP."""

import contextlib
import socket
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from driver import THIN
from world import BINARY, all_return, each, eventually, scenario

from .daily import assert_shares

TARGET = "quorate:///backend"
COMMANDS = (f"grpc {TARGET}", "http backend")


class Echo(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def do_POST(self):
        body = self.rfile.read(int(self.headers["Content-Length"]))
        if self.server.crashes:
            self.server.shutdown()
            self.server.socket.close()
            self.close_connection = True
            return
        response = (self.server.name if (self.path, body) == ("/echo?x=1", b"hello") else "damaged").encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(response)))
        self.end_headers()
        self.wfile.write(response)

    def setup(self):
        super().setup()
        self.server.connections.append(self.connection)

    def log_message(self, *_):
        pass


class Backend:
    """An instance whose gRPC server is a member of its own. Both its servers respond with the address of that one."""

    def __init__(self, world, number, host="127.0.0.1", service="backend", **fields):
        self.id = f"backend-{number}"
        port = 9000 + number
        listen = "[::1]" if host == "::1" else "127.0.0.1"
        self.name = f"{listen}:{port}"
        command = [
            BINARY,
            "server",
            "--memory",
            "--listen-client",
            self.name,
            "--listen-peer",
            f"{listen}:{port + 100}",
        ]
        self.grpc = world.spawn(self.id, [*command, "--bootstrap"], pipes=subprocess.DEVNULL)
        eventually(lambda: world.run("--endpoints", self.name, "status", "--ready", check=False).returncode, 0)
        family = socket.AF_INET6 if host == "::1" else socket.AF_INET
        server = type("Server", (ThreadingHTTPServer,), {"address_family": family, "request_queue_size": 128})
        self.http = server((listen.strip("[]"), port + 200), Echo)
        self.http.name = self.name
        self.http.crashes = False
        self.http.connections = []
        threading.Thread(target=self.http.serve_forever, args=[0.05], daemon=True).start()
        ports = {"grpc": port, "http": port + 200}
        endpoints = [{"address": host, "port": port, "protocol": protocol} for protocol, port in ports.items()]
        world.add_instance(service, self.id, endpoints=endpoints, **fields)

    def kill(self):
        self.grpc.kill()
        self.grpc.wait()
        self.http.shutdown()
        self.http.server_close()
        for connection in self.http.connections:
            with contextlib.suppress(OSError):
                connection.shutdown(socket.SHUT_RDWR)


def callers(world):
    """Returns pairs of a driver and a command. Each has a process of its own."""
    grpc = [(driver, f"grpc {TARGET}") for driver in world.drivers([*THIN, "rust"])]
    return grpc + [(driver, "http backend") for driver in world.drivers(THIN)]


def wait_for_responders(pairs, backends):
    expected = {backend.name for backend in backends}
    each(pairs, lambda pair: eventually(lambda: set(pair[0](*pair[1].split(), 40)), expected))


@scenario(short=True)
def calls_follow_weights_and_a_drain_fails_none(world):
    world.start_cluster()
    light = Backend(world, 1, weight=100)
    heavy = Backend(world, 2, weight=400)
    pairs = callers(world)
    wait_for_responders(pairs, [light, heavy])
    each(pairs, lambda pair: assert_shares([pair[0]], pair[1], {light.name: 1, heavy.name: 4}, count=250))

    stop = threading.Event()
    drained = threading.Event()

    def load(driver, command):
        while not stop.is_set():
            allowed = {light.name} if drained.is_set() else {light.name, heavy.name}
            assert set(driver(*command.split(), 3)) <= allowed, f"{driver.language}: {command}"

    with ThreadPoolExecutor(len(pairs)) as pool:
        running = [pool.submit(load, *pair) for pair in pairs]
        try:
            world.admin("drain", "backend", "--id", heavy.id, "--wait")
            drained.set()
            # The time in which a server would complete its running calls.
            stop.wait(1)
            heavy.kill()
            stop.wait(0.5)
        finally:
            stop.set()
    for result in running:
        result.result()

    # The last instance still runs, and must get no call.
    world.admin("drain", "backend", "--id", light.id, "--wait")
    for driver, command in pairs:
        if driver.language in THIN:
            assert "no instance of backend" in driver.fails(*command.split(), 1).message, driver.language
    world.admin("enable", "backend", "--id", light.id)
    each(pairs, lambda pair: eventually(lambda: succeeds(*pair), True))


@scenario()
def calls_reach_host_names_and_ipv6_and_avoid_a_crashed_instance(world):
    world.start_cluster()
    backends = [Backend(world, 1, "localhost", version="1.0.0"), Backend(world, 2, "::1"), Backend(world, 3)]
    world.add_instance("backend", "unresolvable", address="missing.invalid")
    pairs = callers(world)
    wait_for_responders(pairs, backends)
    world.admin("deregister", "backend", "--id", "unresolvable", "--wait")
    backends.pop().kill()
    # One call may still be sent on a connection that has ended.
    each(pairs, lambda pair: [succeeds(*pair) for _ in range(40)])
    wait_for_responders(pairs, backends)

    thin = world.drivers(THIN)
    all_return(thin, "grpc quorate:///default/backend?version=1.0.0 3", [backends[0].name] * 3)
    for driver in thin:
        for target in ("quorate://backend", "quorate:///backend?verison=1"):
            assert "quorate:///SERVICE" in driver.fails("grpc", target, 1).message, driver.language
        assert "other/backend" in driver.fails("grpc", "quorate:///other/backend", 1).message, driver.language


@scenario()
def calls_leave_the_preferred_zone_when_its_instance_crashes(world):
    world.start_cluster()
    near = Backend(world, 1, zone="a")
    far = Backend(world, 2, zone="b")
    pairs = [(driver, command) for driver in world.drivers(THIN, PREFER_ZONE="a") for command in COMMANDS]
    for pair in pairs:
        wait_for_responders([pair], [near])
    near.kill()
    for pair in pairs:
        eventually(lambda pair=pair: succeeds(*pair), True)
        wait_for_responders([pair], [far])


@scenario()
def request_that_crashes_its_instance_goes_to_no_other(world):
    world.start_cluster()
    spare = Backend(world, 1, zone="b")
    for number, driver in enumerate(world.drivers(THIN, PREFER_ZONE="a"), start=2):
        crashing = Backend(world, number, zone="a")
        wait_for_responders([(driver, "http backend")], [crashing])
        crashing.http.crashes = True
        driver.fails("http", "backend", 1)
        world.admin("deregister", "backend", "--id", crashing.id, "--wait")
        assert driver("http", "backend", 1) == [spare.name]


def succeeds(driver, command):
    try:
        return bool(driver(*command.split(), 1))
    except Exception:  # noqa: BLE001, the caller tries again
        return False
