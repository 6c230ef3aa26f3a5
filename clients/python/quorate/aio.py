"""The client for asyncio. It runs the calls of the synchronous client in threads, and forwards cancellation to them."""

import asyncio
import contextlib
import functools
import os
import threading
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Generator, Iterable
from concurrent.futures import Future, ThreadPoolExecutor
from typing import Any, Concatenate, final

from .cache import BaseCache, CachedInstances, ServiceCache
from .cancellation import Scope
from .client import Quorate
from .connections import IDLE_MAX
from .entry import KeyEntry
from .instance import Instance
from .key_cache import CachedKeys, KeyCache
from .keys import Keys
from .lock import Lock
from .registration import Registration, handle_sigterm
from .watch import BaseWatch


@functools.cache
def _pool(process: int) -> ThreadPoolExecutor:
    """Returns the threads for reads and requests. A forked process needs a pool of its own.

    The pool is separate from the default executor, so that an outage of the cluster delays no other work. Each thread
    can keep a connection open.
    """
    return ThreadPoolExecutor(IDLE_MAX, f"quorate {process}")


class _Job[T]:
    """A blocking call in another thread. Cancelling a task that waits for the job does not affect the job."""

    def __init__(self, call: Callable[[], T], *, pooled: bool = False) -> None:
        self.future: Future[T] = Future()
        self._loop = asyncio.get_running_loop()
        self._done = asyncio.Event()
        if pooled:
            _pool(os.getpid()).submit(self._run, call)
        else:
            _in_thread(lambda: self._run(call))

    async def result(self) -> T:
        await self._done.wait()
        return self.future.result()

    def _run(self, call: Callable[[], T]) -> None:
        try:
            self.future.set_result(call())
        except BaseException as error:  # noqa: BLE001, the waiting task raises it
            self.future.set_exception(error)
        with contextlib.suppress(RuntimeError):  # The loop is closed.
            self._loop.call_soon_threadsafe(self._done.set)


def _in_thread(call: Callable[[], object]) -> None:
    threading.Thread(target=call, name="quorate call", daemon=True).start()


async def _cancellable[T](call: Callable[[], T], *, pooled: bool = False) -> T:
    scope = Scope()
    try:
        return await _Job(lambda: scope.run(call), pooled=pooled).result()
    except asyncio.CancelledError:
        scope.cancel()
        raise


def _delegate[S, **P, T, R](
    method: Callable[Concatenate[S, P], T], adapt: Callable[[Callable[[], T]], R]
) -> Callable[Concatenate[Any, P], R]:
    """Returns a method with the parameters and the documentation of a synchronous method.

    `adapt` receives the call of the synchronous method, and decides where it runs.
    """

    @functools.wraps(method, assigned=("__name__", "__doc__"))
    def delegated(self: Any, /, *args: P.args, **kwargs: P.kwargs) -> R:
        return adapt(lambda: method(self._blocking, *args, **kwargs))

    return delegated


def _coroutine[S, **P, T](
    method: Callable[Concatenate[S, P], T], *, pooled: bool = False
) -> Callable[Concatenate[Any, P], Coroutine[Any, Any, T]]:
    """Returns a coroutine method with the parameters and the documentation of a synchronous method."""

    @functools.wraps(method, assigned=("__name__", "__doc__"))
    async def delegated(self: Any, /, *args: P.args, **kwargs: P.kwargs) -> T:
        # A write that waits for its propagation would occupy a thread of the pool for a long time.
        is_short = pooled and not kwargs.get("wait")
        return await _cancellable(lambda: method(self._blocking, *args, **kwargs), pooled=is_short)

    return delegated


@final
class AsyncRegistration:
    """A `Registration` for asyncio. A thread renews the lease, also while the event loop is busy."""

    def __init__(self, blocking: Registration) -> None:
        self._blocking = blocking
        self.service = blocking.service
        """The name of the service."""
        self.id = blocking.id
        """The id of the instance."""

    def __repr__(self) -> str:
        return repr(self._blocking).replace("<", "<Async", 1)

    async def __aenter__(self) -> AsyncRegistration:
        return self

    async def __aexit__(self, *_: object) -> None:
        await _Job(lambda: self._blocking.__exit__(None, None, None)).result()

    @property
    def closed(self) -> bool:
        """Whether the registration has ended."""
        return self._blocking.closed

    @property
    def registered(self) -> bool:
        """Whether the cluster has accepted the registration, and the registration has not ended."""
        return self._blocking.registered

    async def close(self) -> None:
        """Does the same as `Registration.close`. The deregistration continues if the task is cancelled."""
        await _Job(self._blocking.close).result()

    drain = _coroutine(Registration.drain)
    update = _coroutine(Registration.update)
    wait_registered = _coroutine(Registration.wait_registered)


@final
class _Opening[A: AsyncRegistration | AsyncLock](Coroutine[Any, Any, A]):
    """The result of `register` and `lock`, for `await`, `async with` and `asyncio.create_task`."""

    def __init__(self, coroutine: Coroutine[Any, Any, A]) -> None:
        self._coroutine = coroutine

    def __await__(self) -> Generator[Any, None, A]:
        return self._coroutine.__await__()

    def send(self, value: Any) -> Any:
        return self._coroutine.send(value)

    def throw(self, *arguments: Any) -> Any:
        return self._coroutine.throw(*arguments)

    def close(self) -> None:
        self._coroutine.close()

    async def __aenter__(self) -> A:
        self._opened = await self._coroutine
        return self._opened

    def __aexit__(self, *_: object) -> Awaitable[None]:
        return self._opened.__aexit__()


async def _undoable[T](call: Callable[[], T], undo: Callable[[T], object], scope: Scope) -> T:
    """Runs a call, and undoes it if it succeeds although the task is cancelled."""

    def undo_result(future: Future[T]) -> None:
        if future.exception() is None:
            _in_thread(lambda: undo(future.result()))

    job = _Job(lambda: scope.run(call))
    try:
        return await job.result()
    except asyncio.CancelledError:
        scope.cancel()
        job.future.add_done_callback(undo_result)
        raise


async def _register(register: Callable[[], Registration]) -> AsyncRegistration:
    # Here, because the registration runs in another thread.
    handle_sigterm()
    # The deregistration needs the response to a request in flight.
    return AsyncRegistration(await _undoable(register, Registration.close, Scope(interrupt=False)))


class _AsyncWatch[T](AsyncIterator[T]):
    """Runs each step of a watch in a thread."""

    def __init__(self, blocking: BaseWatch[T]) -> None:
        self._blocking = blocking
        self._step: _Job[T | None] | None = None

    def __del__(self) -> None:
        self._blocking.close()

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def close(self) -> None:
        """Ends the iteration."""
        self._blocking.close()

    async def __anext__(self) -> T:
        # The thread has no reference to `self`, so that leaving the loop closes the watch.
        blocking = self._blocking
        step = self._step = self._step or _Job(lambda: next(blocking, None))
        try:
            items = await step.result()
        except Exception:
            self._step = None
            raise
        self._step = None
        if items is None:
            raise StopAsyncIteration
        return items


@final
class AsyncWatch(_AsyncWatch[list[Instance]]):
    """A `Watch` for `async for`. After a cancelled step, such as a timeout, the next step returns the missed list."""

    async def __aenter__(self) -> AsyncWatch:
        return self


@final
class AsyncKeyWatch(_AsyncWatch[dict[str, KeyEntry]]):
    """A `KeyWatch` for `async for`. After a cancelled step, the next step returns the missed keys."""

    async def __aenter__(self) -> AsyncKeyWatch:
        return self


@final
class AsyncServiceCache:
    """A `ServiceCache` for asyncio."""

    def __init__(self, blocking: ServiceCache) -> None:
        self._blocking = blocking

    async def __aenter__(self) -> AsyncServiceCache:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def close(self) -> None:
        """Stops watching the service."""
        self._blocking.close()

    async def resolve(self) -> CachedInstances:
        """Does the same as `ServiceCache.resolve`."""
        await _settled(self._blocking)
        return self._blocking._current()


@final
class AsyncKeyCache:
    """A `KeyCache` for asyncio."""

    def __init__(self, blocking: KeyCache) -> None:
        self._blocking = blocking

    async def __aenter__(self) -> AsyncKeyCache:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def close(self) -> None:
        """Stops watching the keys."""
        self._blocking.close()

    async def snapshot(self) -> CachedKeys:
        """Does the same as `KeyCache.snapshot`."""
        await _settled(self._blocking)
        return self._blocking._current()


async def _settled(cache: BaseCache[Any]) -> None:
    now = asyncio.get_running_loop().time
    deadline = now() + cache._timeout
    # Polling lasts only until the first state, and needs no thread for each of the waiting tasks.
    while not cache._is_settled() and now() < deadline:  # noqa: ASYNC110
        await asyncio.sleep(0.01)


@final
class AsyncLock:
    """A `Lock` for the event loop that acquired it. A thread renews the lease, also while the loop is busy."""

    def __init__(self, blocking: Lock, ended: asyncio.Event) -> None:
        self._blocking = blocking
        self._ended = ended
        self.key = blocking.key
        """The key of the lock."""
        self.token = blocking.token
        """The fencing token. Each later holder has a higher one."""

    def __repr__(self) -> str:
        return repr(self._blocking).replace("<", "<Async", 1)

    async def __aenter__(self) -> AsyncLock:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.release()

    @property
    def held(self) -> bool:
        """The same as `Lock.held`."""
        return not self._ended.is_set() and self._blocking.held

    async def wait_lost(self, timeout: float | None = None) -> bool:  # noqa: ASYNC109 (as in `Lock`)
        """Does the same as `Lock.wait_lost`."""
        if self.held:
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(self._ended.wait(), timeout)
        return not self.held

    async def release(self) -> None:
        """Does the same as `Lock.release`. The release continues if the task is cancelled."""
        self._ended.set()
        await _Job(self._blocking.release).result()


async def _lock(acquire: Callable[..., Lock], on_lost: Callable[[], object] | None) -> AsyncLock:
    loop, ended = asyncio.get_running_loop(), asyncio.Event()

    def report_loss() -> None:
        if not ended.is_set():
            ended.set()
            if on_lost:
                on_lost()

    def forward_loss() -> None:
        with contextlib.suppress(RuntimeError):  # The loop is closed.
            loop.call_soon_threadsafe(report_loss)

    try:
        return AsyncLock(await _undoable(lambda: acquire(on_lost=forward_loss), Lock.release, Scope()), ended)
    except asyncio.CancelledError:
        ended.set()
        raise


@final
class AsyncKeys:
    """`Keys` for asyncio. A cancelled write may still have an effect."""

    def __init__(self, blocking: Keys) -> None:
        self._blocking = blocking

    get = _coroutine(Keys.get, pooled=True)
    list = _coroutine(Keys.list, pooled=True)
    history = _coroutine(Keys.history, pooled=True)
    put = _coroutine(Keys.put, pooled=True)
    delete = _coroutine(Keys.delete, pooled=True)
    delete_prefix = _coroutine(Keys.delete_prefix, pooled=True)
    transact = _coroutine(Keys.transact, pooled=True)
    rollback = _coroutine(Keys.rollback, pooled=True)
    preview_rollback = _coroutine(Keys.preview_rollback, pooled=True)
    purge = _coroutine(Keys.purge, pooled=True)
    break_lock = _coroutine(Keys.break_lock, pooled=True)
    watch = _delegate(Keys.watch, lambda create: AsyncKeyWatch(create()))
    cache = _delegate(Keys.cache, lambda create: AsyncKeyCache(create()))

    def lock(
        self,
        key: str,
        *,
        value: bytes | str | None = None,
        ttl: float = 15.0,
        timeout: float | None = None,
        lock_delay: float = 0.0,
        owner: str | None = None,
        on_lost: Callable[[], object] | None = None,
    ) -> _Opening[AsyncLock]:
        """Does the same as `Keys.lock`, for `await` and `async with`. A cancelled call does not keep the lock.

        on_lost: called in the event loop, so it can be the method `cancel` of a task.
        """
        acquire = functools.partial(
            self._blocking.lock, key, value=value, ttl=ttl, timeout=timeout, lock_delay=lock_delay, owner=owner
        )
        return _Opening(_lock(acquire, on_lost))


@final
class AsyncQuorate:
    """A client for asyncio, with the arguments and methods of `Quorate`. It is not bound to one event loop.

    A cancelled call closes its connection and makes no further attempt. A cancelled write may still have an effect,
    except for `register`, which is undone.
    """

    def __init__(
        self,
        endpoints: str | Iterable[str] | None = None,
        *,
        credentials: str | None = None,
        token: str | None = None,
        token_file: str | None = None,
        ca_file: str | None = None,
        cert_file: str | None = None,
        key_file: str | None = None,
        namespace: str | None = None,
        timeout: float = 5.0,
    ) -> None:
        """Sends nothing yet. `Quorate` describes the arguments."""
        self._blocking = Quorate(
            endpoints,
            credentials=credentials,
            token=token,
            token_file=token_file,
            ca_file=ca_file,
            cert_file=cert_file,
            key_file=key_file,
            namespace=namespace,
            timeout=timeout,
        )

    def __repr__(self) -> str:
        return repr(self._blocking).replace("<", "<Async", 1)

    register = _delegate(Quorate.register, lambda register: _Opening(_register(register)))
    resolve = _coroutine(Quorate.resolve, pooled=True)
    pick = _coroutine(Quorate.pick, pooled=True)
    request = _coroutine(Quorate.request, pooled=True)
    watch = _delegate(Quorate.watch, lambda create: AsyncWatch(create()))
    cache = _delegate(Quorate.cache, lambda create: AsyncServiceCache(create()))
    keys = _delegate(Quorate.keys, lambda get: AsyncKeys(get()))
