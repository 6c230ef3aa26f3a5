"""Watches: parsing of events, changes of the list, fail-over, and the end of a watch."""

import json
import threading
import unittest
from collections.abc import Iterator
from typing import Any
from unittest import mock

from support import CLOSE, Call, TestCase, error, instance

from quorate import AccessDeniedError, InvalidArgumentError, Quorate, UnavailableError
from quorate.watch import Event, parse_events


def event(kind: str, revision: int, *, more: bool = False, **fields: Any) -> bytes:
    data = json.dumps({"epoch": 1, "revision": revision, "more": more, **fields}, ensure_ascii=False)
    id = "" if more else f"id: 1-{revision}\n"
    return f"event: {kind}\n{id}data: {data}\n\n".encode()


def reset(revision: int, *ids: str, more: bool = False) -> bytes:
    return event("reset", revision, more=more, instances=[instance(id) for id in ids])


def put(revision: int, id: str, *, more: bool = False, **fields: Any) -> bytes:
    return event("batch", revision, more=more, events=[{"put": instance(id, **fields)}])


def deleted(revision: int, id: str) -> bytes:
    return event("batch", revision, events=[{"deleted": {"service": "web", "id": id}}])


@mock.patch("quorate.watch._CONNECT_INTERVAL", 0.05)
class Watch(TestCase):
    def ids(self, watch: Any) -> list[str]:
        return [instance.id for instance in next(watch)]

    def test_parser_accepts_all_line_ends_and_drops_unfinished_event(self) -> None:
        lines = [
            b": comment\n",
            b"retry: 1000\r\n",
            b"\r\n",
            b"id:7\n",
            b"data: a\n",
            b"data:b\n",
            b"\n",
            b"data: cut off\n",
        ]
        self.assertEqual(list(parse_events(lines)), [Event("", "7", "a\nb")])

    def test_yields_whole_list_after_each_change(self) -> None:
        chunks = [
            reset(1, "b"),
            event("progress", 2),
            put(3, "a"),
            put(4, "b", tags=["new"]),
            deleted(5, "b"),
            deleted(6, "a"),
        ]
        watch = Quorate(self.member(chunks).address).watch("web")
        self.assertEqual(self.ids(watch), ["b"])
        self.assertEqual(self.ids(watch), ["a", "b"])
        self.assertEqual(next(watch)[1].tags, ("new",))
        self.assertEqual(self.ids(watch), ["a"])
        self.assertEqual(self.ids(watch), [])

    def test_events_may_be_split_anywhere(self) -> None:
        stream = reset(1) + put(2, "ä") + put(3, "b")
        watch = Quorate(self.member([stream[i : i + 1] for i in range(len(stream))]).address).watch("web")
        self.assertEqual([self.ids(watch) for _ in range(3)], [[], ["ä"], ["b", "ä"]])

    def test_parts_are_applied_together(self) -> None:
        chunks = [reset(1, "a", more=True), reset(1, "b"), put(2, "c", more=True), put(2, "d")]
        watch = Quorate(self.member(chunks).address).watch("web")
        self.assertEqual(self.ids(watch), ["a", "b"])
        self.assertEqual(self.ids(watch), ["a", "b", "c", "d"])

    def test_resumes_on_another_member_without_an_empty_list(self) -> None:
        # The first member fails in the middle of a change, which must not be applied.
        first = self.member([reset(1, "a"), put(2, "cut off", more=True)])
        second = self.member([put(2, "b", more=True), put(2, "c")])
        watch = Quorate([first.address, second.address]).watch("web")
        self.assertEqual(self.ids(watch), ["a"])
        first.stop()
        self.assertEqual(self.ids(watch), ["a", "b", "c"])
        self.assertEqual(second.calls[0].headers["Last-Event-ID"], "1-1")

    def test_discovers_the_other_members(self) -> None:
        def respond(call: Call) -> object:
            if call.path == "/v1/members":
                return {"members": [{"clientAddress": second.address}]}
            return [event("opened", 1, header={"membersIndex": 7, "stalenessMs": 0}), reset(1, "a")]

        first, second = self.member(respond), self.member([put(2, "b")])
        watch = Quorate(first.address).watch("web")
        next(watch)
        first.stop()
        self.assertEqual(self.ids(watch), ["a", "b"])

    def test_reset_with_the_same_instances_yields_nothing(self) -> None:
        first = self.member([reset(1, "a")])
        second = self.member([reset(9, "a"), put(10, "b")])
        watch = Quorate([first.address, second.address]).watch("web")
        next(watch)
        first.stop()
        self.assertEqual(self.ids(watch), ["a", "b"])

    def test_leaves_silent_member(self) -> None:
        first = self.member([reset(1, "a")])
        second = self.member([put(2, "b")])
        with mock.patch("quorate.watch._SILENCE_MAX", 0.3):
            watch = Quorate([first.address, second.address]).watch("web")
            self.assertEqual(self.ids(watch), ["a"])
            self.assertEqual(self.ids(watch), ["a", "b"])

    def test_ended_event_leads_to_a_new_connection_which_decides(self) -> None:
        ended = event("ended", 1, reason="PERMISSION_DENIED", message="a test")
        responses = iter([[reset(1), ended], (403, error("PERMISSION_DENIED", False))])
        member = self.member(lambda call: next(responses))
        watch = Quorate(member.address).watch("web")
        self.assertEqual(next(watch), [])
        with self.assertRaises(AccessDeniedError):
            next(watch)

    def test_errors_before_the_first_list_are_raised(self) -> None:
        for response, expected in (
            ((400, error("INVALID_ARGUMENT", False)), InvalidArgumentError),
            (CLOSE, UnavailableError),
        ):
            with self.subTest(expected=expected), self.assertRaises(expected):
                next(Quorate(self.member(response).address, timeout=0.5).watch("web"))

    def test_close_from_another_thread_ends_the_iteration(self) -> None:
        member = self.member([reset(1)])
        watch = Quorate(member.address).watch("web")
        next(watch)
        reader = threading.Thread(target=lambda: self.assertEqual(list(watch), []), daemon=True)
        reader.start()
        watch.close()
        reader.join(5)
        self.assertFalse(reader.is_alive(), "the iteration did not end")

    def test_leaving_the_loop_closes_the_connection(self) -> None:
        ended = threading.Event()

        def respond(call: Call) -> Iterator[bytes]:
            try:
                yield reset(1)
                while True:
                    yield event("progress", 1)
            finally:
                ended.set()

        for _ in Quorate(self.member(respond).address).watch("web"):
            break
        self.assertTrue(ended.wait(20), "the connection is still open")


if __name__ == "__main__":
    unittest.main()
