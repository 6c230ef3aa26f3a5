"""The credentials file, with scripted members and with a real closed cluster."""

import asyncio
import json
import os
import secrets
import signal
import socket
import subprocess
import tempfile
import threading
import traceback
import unittest
from pathlib import Path
from unittest import mock

from support import BINARY, TestCase, unused_address

from quorate import AccessDeniedError, AsyncQuorate, InvalidArgumentError, Quorate, QuorateError, UnavailableError

TOKEN = "qrt_s3cret"


def text(**fields):
    return json.dumps({"endpoints": ["a:1"], "token": TOKEN, **fields}, indent=2)


class WithFiles(TestCase):
    def setUp(self):
        directory = tempfile.TemporaryDirectory()
        self.addCleanup(directory.cleanup)
        self.directory = Path(directory.name)
        self.file = self.directory / "web.json"
        self.path = str(self.file)
        patch = mock.patch.dict(os.environ)
        patch.start()
        self.addCleanup(patch.stop)


class File(WithFiles):
    def tokens(self, member):
        return [call.headers["Authorization"].removeprefix("Bearer ") for call in member.calls]

    def test_variable_and_argument_give_endpoints_and_token(self):
        member = self.member({})
        self.file.write_text(text(endpoints=[member.address], later_field=1))
        asyncio.run(AsyncQuorate(credentials=self.path).request("GET", "/v1/services"))
        os.environ["QUORATE_CREDENTIALS"] = self.path
        registry = Quorate()
        registry.request("GET", "/v1/services")
        self.assertEqual(self.tokens(member), [TOKEN] * 2)
        self.assertEqual(repr(registry), f"<Quorate {member.address}>")

    def test_explicit_endpoints_replace_those_of_the_file(self):
        self.file.write_text(text())
        self.assertEqual(repr(Quorate("b:2", credentials=self.path)), "<Quorate b:2>")
        os.environ["QUORATE_ENDPOINTS"] = "c:3"
        self.assertEqual(repr(Quorate(credentials=self.path)), "<Quorate c:3>")

    def test_file_with_tls_sends_no_plain_text_to_explicit_endpoints(self):
        member = self.member({})
        self.file.write_text(text(endpoints=["https://a:1"]))
        with self.assertRaisesRegex(InvalidArgumentError, "https://"):
            Quorate(f"http://{member.address}", credentials=self.path)
        with self.assertRaises(UnavailableError):
            Quorate(member.address, credentials=self.path, timeout=0.2).request("GET", "/v1/services")
        self.assertEqual(member.calls, [])

    def test_token_replaces_that_of_the_file_unless_only_the_file_is_an_argument(self):
        member = self.member({})
        self.file.write_text(text(endpoints=[member.address]))
        token_file = self.directory / "token"
        token_file.write_text("variable")
        for variable, value in ("QUORATE_TOKEN", "variable"), ("QUORATE_TOKEN_FILE", str(token_file)):
            with mock.patch.dict(os.environ, {"QUORATE_CREDENTIALS": self.path, variable: value}):
                for arguments in {}, {"credentials": self.path}, {"token": "argument"}:
                    Quorate(**arguments).request("GET", "/v1/services")
        self.assertEqual(self.tokens(member), ["variable", TOKEN, "argument"] * 2)

    def test_changed_token_and_endpoints_apply_to_the_next_request(self):
        first = self.member({})
        second = self.member({})
        self.file.write_text(text(endpoints=[first.address]))
        registry = Quorate(credentials=self.path)
        registry.request("GET", "/v1/services")
        self.file.write_text(text(endpoints=[second.address], token="new"))
        registry.request("GET", "/v1/services")
        self.assertEqual(self.tokens(first), [TOKEN])
        self.assertEqual(self.tokens(second), ["new"])

    def test_workers_share_a_registration_after_the_endpoints_have_changed(self):
        self.file.write_text(text())
        earlier = Quorate(credentials=self.path)
        self.file.write_text(text(endpoints=["b:2"]))
        self.assertEqual(Quorate(credentials=self.path)._cluster.key, earlier._cluster.key)

    def test_unusable_change_keeps_the_last_version_and_warns_once(self):
        member = self.member({})
        self.file.write_text(text(endpoints=[member.address]))
        registry = Quorate(credentials=self.path)
        for content in "", text()[:-5], None, text(ca="x"), text(endpoints=["https://a:1"], token="for_tls"):
            if content is None:
                self.file.unlink()
            else:
                self.file.write_text(content)
            with self.subTest(content=content), self.assertLogs("quorate", "WARNING") as logs:
                registry.request("GET", "/v1/services")
                registry.request("GET", "/v1/services")
                self.assertEqual(len(logs.output), 1)
                self.assertIn(self.path, logs.output[0])
                self.assertNotIn("s3cret", logs.output[0])
        self.file.write_text(text(endpoints=[member.address], token="new"))
        registry.request("GET", "/v1/services")
        self.assertEqual(self.tokens(member), [TOKEN] * 10 + ["new"])

    def test_file_from_windows_is_read(self):
        for encoding in "utf-8", "utf-8-sig", "utf-16", "utf-16-be":
            self.file.write_bytes(text().replace("\n", "\r\n").encode(encoding))
            self.assertEqual(repr(Quorate(credentials=self.path)), "<Quorate a:1>")

    def test_pipe_is_read_once(self):
        member = self.member({})
        os.mkfifo(self.file)
        threading.Thread(target=self.file.write_text, args=(text(endpoints=[member.address]),), daemon=True).start()
        Quorate(credentials=self.path).request("GET", "/v1/services")
        self.assertEqual(self.tokens(member), [TOKEN])

    def refusal(self, path):
        """Returns the error with its causes, as Python prints it."""
        try:
            Quorate(credentials=path)
        except InvalidArgumentError:
            return traceback.format_exc()
        return self.fail("the file was accepted")

    def test_damaged_file_is_refused_with_path_and_cause_and_without_the_token(self):
        for content, cause in (
            ("", "is empty"),
            ("\r\n", "is empty"),
            (text()[:-4], "incomplete"),
            (text().encode("utf-16")[:-3], "not UTF-8"),
            (text().encode() + b"\xe9", "not UTF-8"),
            (f"{TOKEN}\n", "token file"),
            ("0123abcd" * 8, "not a JSON object"),
            (f'"{TOKEN}"', "not a JSON object"),
            ("[" * 100_000, "not a JSON object"),
            (" " * 2**20 + text(), "larger than 1 MiB"),
            (text(endpoints=None), "endpoints: "),
            (text(endpoints=[]), "endpoints: "),
            (text(endpoints=[TOKEN]), "endpoints: "),
            (text(token=None), "token: "),
            (text(token=7), "token: "),
            (text(token=f"{TOKEN}\nx"), "token: "),
            (text(ca=""), "ca: "),
            (text(ca=TOKEN), "ca: "),
            (text(ca="-----BEGIN CERTIFICATE-----\nü"), "ca: "),
            (text(server_name=TOKEN), "server_name: "),
        ):
            with self.subTest(content=content[:80]):
                self.file.write_bytes(content if isinstance(content, bytes) else content.encode())
                shown = self.refusal(self.path)
                self.assertRegex(shown, f"credentials file {self.path}: .*{cause}")
                self.assertNotIn("s3cret", shown)

    def test_missing_file_is_named_unless_its_name_is_a_secret(self):
        self.assertIn(f"{self.path}: No such file", self.refusal(self.path))
        for value in TOKEN, text():
            self.assertNotIn("s3cret", self.refusal(value))


@unittest.skipUnless(BINARY, "QUORATE_BINARY does not name the program `quorate`")
class ClosedCluster(WithFiles):
    """A cluster of one member with a secret, and the credentials of the service `web`."""

    def setUp(self):
        super().setUp()
        self.secret = self.directory / "quorate.secret"
        self.address = unused_address()
        self.quorate("secret", "create", self.secret, secret=False)
        listeners = ["--listen-client", self.address, "--listen-peer", unused_address()]
        command = [BINARY, "server", "--bootstrap", "--secret-file", self.secret, *listeners]
        with open(self.directory / "log", "wb") as log:
            server = subprocess.Popen([*command, "--data-dir", self.directory / "data"], stdout=log, stderr=log)
        self.addCleanup(server.wait)
        self.addCleanup(server.send_signal, signal.SIGKILL)
        self.eventually(lambda: self.quorate("status", "--ready", check=False).returncode == 0, "the start", 60)
        self.quorate("role", "set", "web", "register default/web", "read default/web")
        self.quorate("token", "create", "--role", "web", "--credentials", self.file)

    def quorate(self, *arguments, secret=True, check=True):
        access = ["--secret-file", self.secret, "--endpoints", self.address] if secret else []
        finished = subprocess.run([BINARY, *access, *arguments], capture_output=True, text=True, check=False)
        self.assertTrue(finished.returncode == 0 or not check, finished.stderr)
        return finished

    def write_secrets(self, *lines):
        temporary = self.directory / "new.secret"
        temporary.touch(0o600)
        temporary.write_text("".join(f"{line}\n" for line in lines))
        temporary.replace(self.secret)

    def test_file_is_all_that_a_program_needs(self):
        async def main():
            registry = AsyncQuorate()
            async with registry.register("web", "10.0.0.5", 8080, id="a"):
                self.assertEqual((await registry.pick("web")).id, "a")
            with self.assertRaises(AccessDeniedError):
                await registry.resolve("other")

        os.environ["QUORATE_CREDENTIALS"] = self.path
        asyncio.run(main())

    def test_server_name_replaces_the_host(self):
        fields = json.loads(self.file.read_text())
        # The certificates are not for this host name, which reaches the member.
        host, port = self.address.split(":")
        with mock.patch("socket.getaddrinfo", return_value=socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)):
            Quorate(f"balancer.test:{port}", credentials=self.path).resolve("web")
        self.file.write_text(json.dumps({**fields, "server_name": "other.test"}))
        with self.assertRaisesRegex(UnavailableError, f"{self.path}.*other.test"):
            Quorate(credentials=self.path, timeout=1).resolve("web")

    def test_ca_of_another_cluster_fails_with_the_name_of_the_file(self):
        other = self.directory / "other.secret"
        self.quorate("secret", "create", other, secret=False)
        self.quorate("--secret-file", other, "secret", "refresh", "--force", self.file, secret=False)
        with self.assertRaisesRegex(UnavailableError, f"{self.path}.*certificate verify failed") as raised:
            Quorate(credentials=self.path, timeout=1).resolve("web")
        self.assertNotIn("qrt_", str(raised.exception))

    def test_rotation_of_the_secret_fails_no_call(self):
        registry = Quorate(credentials=self.path)
        outdated = self.directory / "outdated.json"
        outdated.write_bytes(self.file.read_bytes())

        def call():
            # A POST without a request key opens a new connection, and is never repeated.
            lease = {"owner": "rotation", "incarnation": 1, "ttlMs": 5000}
            registry.request("POST", "/v1/leases", lease)
            self.assertEqual(len(registry.resolve("web", linearizable=True)), 1)

        def has_new_certificate():
            call()
            try:
                Quorate(credentials=str(outdated), timeout=1).resolve("web")
            except QuorateError as error:
                return "certificate verify failed" in str(error)
            return False

        old = self.secret.read_text().strip()
        new = secrets.token_hex(32)
        with registry.register("web", "10.0.0.5", 8080, ttl=5), registry.watch("web") as watch:
            self.assertEqual(len(next(watch)), 1)
            self.write_secrets(old, new)
            self.quorate("secret", "refresh", self.file)
            call()
            self.write_secrets(new, old)
            self.eventually(has_new_certificate, "a certificate of the new secret", 60)
            call()
            self.write_secrets(new)
            self.quorate("secret", "refresh", self.file)
            call()
            with registry.register("web", "10.0.0.6", 8080):
                self.assertEqual(len(next(watch)), 2)


if __name__ == "__main__":
    unittest.main()
