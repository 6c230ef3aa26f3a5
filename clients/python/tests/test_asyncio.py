"""The client for asyncio: the event loop keeps running, and cancellation ends the work."""

import asyncio
import inspect
import queue
import threading
import unittest

from support import SILENCE, Member, error, instance
from test_cache import OPENED
from test_watch import put, reset

from quorate import AsyncQuorate, NoInstanceError, Quorate, UnavailableError
from quorate.connections import IDLE_MAX

ACCEPTED = {"generation": 1, "leaseId": 1, "instances": [instance("a")], "instance": None}


class Asyncio(unittest.IsolatedAsyncioTestCase):
    def client(self, respond, timeout=300):
        member = Member(respond)
        self.addCleanup(member.stop)
        return member, AsyncQuorate(member.address, timeout=timeout)

    async def eventually(self, condition, message):
        for _ in range(2000):
            if condition():
                return
            await asyncio.sleep(0.01)
        self.fail(f"not in time: {message}")

    async def cancel(self, task):
        task.cancel()
        with self.assertRaises(asyncio.CancelledError):
            await task

    def test_has_every_method_of_the_synchronous_client(self):
        for name in ["__init__", *(name for name in vars(Quorate) if not name.startswith("_"))]:
            self.assertEqual(inspect.signature(getattr(AsyncQuorate, name)), inspect.signature(getattr(Quorate, name)))

    async def test_calls_return_results_and_raise_errors(self):
        member, registry = self.client(ACCEPTED)
        async with registry.register("web", "10.0.0.5", 80) as registration:
            self.assertEqual((await registry.resolve("web"))[0].id, "a")
            with self.assertRaises(NoInstanceError):
                await registry.pick("web")
            await registration.update(weight=1)
            self.assertTrue(await registration.drain())
        self.assertEqual([call.method for call in member.calls], ["PUT", "GET", "GET", "PATCH", "POST", "DELETE"])
        await (await registry.register("web", "10.0.0.5", 80)).close()
        self.assertEqual(len(member.received("DELETE")), 2)

    async def test_cancelled_calls_release_their_threads_and_are_not_repeated(self):
        member, registry = self.client(lambda call: SILENCE if "silent" in call.path else ACCEPTED, timeout=120)
        tasks = []
        for count in range(1, IDLE_MAX + 1):
            tasks.append(asyncio.create_task(registry.resolve("silent")))
            await self.eventually(lambda count=count: len(member.calls) == count, "request")
        queued = asyncio.create_task(registry.request("POST", "/v1/batch"))
        await asyncio.sleep(0)
        for task in queued, *tasks:
            await self.cancel(task)
        await asyncio.wait_for(registry.resolve("web"), 20)
        self.assertEqual(len(member.calls), IDLE_MAX + 1)

    async def test_time_in_the_queue_counts_towards_the_timeout(self):
        released = threading.Event()
        self.addCleanup(released.set)
        slow, patient = self.client(lambda call: released.wait(60) and ACCEPTED)
        occupying = asyncio.gather(*(patient.resolve(f"web-{number}") for number in range(IDLE_MAX)))
        await self.eventually(lambda: len({call.path for call in slow.calls}) == IDLE_MAX, "all threads wait")
        member, registry = self.client((503, error("NO_QUORUM", True)), timeout=0.3)
        queued = asyncio.ensure_future(registry.resolve("web"))
        await asyncio.sleep(0)  # The timeout begins.
        await asyncio.sleep(0.4)
        released.set()
        await occupying
        with self.assertRaisesRegex(UnavailableError, "occupied all threads"):
            await queued
        self.assertFalse(member.calls)

    async def test_cancelled_registration_is_undone(self):
        cancelled = threading.Event()
        member, registry = self.client(lambda call: cancelled.wait(20) and ACCEPTED)
        task = asyncio.create_task(registry.register("web", "10.0.0.5", 80))
        await self.eventually(lambda: member.calls, "request")
        await self.cancel(task)
        cancelled.set()
        await self.eventually(lambda: member.received("DELETE"), "deregistration")

    async def test_cancelled_task_deregisters_at_the_end_of_its_block(self):
        member, registry = self.client(ACCEPTED)
        entered = asyncio.Event()

        async def serve():
            async with registry.register("web", "10.0.0.5", 80):
                entered.set()
                await asyncio.Event().wait()

        task = asyncio.create_task(serve())
        await entered.wait()
        await self.cancel(task)
        self.assertEqual(len(member.received("DELETE")), 1)

    async def test_watch_loses_no_change_after_a_timeout_and_ends_with_close(self):
        events = queue.Queue()
        _, registry = self.client(lambda call: (chunk for chunk in iter(events.get, None)))
        events.put(reset(1))
        watch = registry.watch("web")
        self.assertEqual(await watch.__anext__(), [])
        with self.assertRaises(asyncio.TimeoutError):
            await asyncio.wait_for(watch.__anext__(), 0.01)
        events.put(put(2, "a"))
        self.assertEqual(len(await asyncio.wait_for(watch.__anext__(), 20)), 1)
        waiting = asyncio.ensure_future(watch.__anext__())
        await asyncio.sleep(0)
        await watch.close()
        with self.assertRaises(StopAsyncIteration):
            await asyncio.wait_for(waiting, 20)

    async def test_leaving_the_loop_closes_the_watch(self):
        def respond(call):
            yield reset(1)
            while True:
                yield b": comment\n"

        member, registry = self.client(respond)
        async for _ in registry.watch("web"):
            break
        await self.eventually(lambda: member._connections[0].fileno() < 0, "closed connection")

    async def test_cache_waits_for_its_first_list_without_blocking_the_loop(self):
        sent = threading.Event()
        _, registry = self.client(lambda call: sent.wait(20) and [OPENED, reset(1, "a")])
        async with registry.cache("web") as cache:
            task = asyncio.create_task(cache.resolve())
            await asyncio.sleep(0)
            self.assertFalse(task.done())
            sent.set()
            found = await task
            self.assertEqual((found[0].id, found.stale), ("a", False))
