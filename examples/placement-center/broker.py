"""The broker of broker.ts, with grpcio and DatabaseService. README.md says how to run it.

It follows a view. For a shorter worker that queries its rows, see docs/database/other-languages.md.
"""

import asyncio
import itertools
import json
import os
import random
import signal
import sys
import time
import uuid
from collections.abc import Awaitable, Callable, Coroutine
from pathlib import Path
from typing import TypeVar
from urllib.parse import quote

import grpc
from raftnode import database_pb2 as pb
from raftnode.database_pb2_grpc import DatabaseServiceStub

ID = int(os.getenv("ID", "1"))
ENDPOINTS = os.getenv("ENDPOINTS", "127.0.0.1:7001").replace(",", " ").split()
CA_FILE = os.getenv("CA_FILE")
STORAGE = os.getenv("STORAGE")
HEADERS: list[tuple[str, str]] = []
if token := os.getenv("TOKEN"):
    HEADERS.append(("authorization", f"Bearer {token}"))
if cluster_id := os.getenv("CLUSTER_ID"):
    HEADERS.append(("raft-expected-cluster", f"- {quote(cluster_id, safe='')}"))

REGISTER_SECONDS = 10
RELEASE_SECONDS = 10
MAX_ATTEMPT_SECONDS = 3
RETRY_SECONDS = 0.2
# An idle view sends a response every four seconds.
SILENCE_SECONDS = 9
FATAL = {grpc.StatusCode.INVALID_ARGUMENT, grpc.StatusCode.UNAUTHENTICATED, grpc.StatusCode.PERMISSION_DENIED}

T = TypeVar("T")


class Rejected(Exception):
    """The registration was refused, or the lease has ended."""

    def __init__(self, rejection_text: str) -> None:
        code, message, *_ = json.loads(rejection_text)
        super().__init__(f"{code}: {message}")


class Connection:
    """A channel to one node at a time. Unlike round_robin, this allows a list of host names, and a token without TLS."""

    def __init__(self) -> None:
        self._endpoints = itertools.cycle(random.sample(ENDPOINTS, len(ENDPOINTS)))
        self._channel = self._open_next()

    async def call(self, attempt: Callable[[DatabaseServiceStub], Awaitable[T]]) -> T:
        """Tries the nodes in turn, for as long as an outage lasts."""
        while True:
            try:
                return await attempt(DatabaseServiceStub(self._channel))
            except grpc.aio.AioRpcError as error:
                if error.code() in FATAL:
                    raise
                cause = error.details()
            except ConnectionError as error:
                cause = str(error)
            print(f"broker {ID} tries the next node: {cause}", file=sys.stderr)
            failed = self._channel
            self._channel = self._open_next()
            await failed.close()
            await asyncio.sleep(RETRY_SECONDS)

    def _open_next(self) -> grpc.aio.Channel:
        # A shared connection would keep its backoff, which grows far beyond the TTL during an outage.
        options = [("grpc.use_local_subchannel_pool", 1), ("grpc.enable_http_proxy", 0)]
        if not CA_FILE:
            return grpc.aio.insecure_channel(next(self._endpoints), options)
        credentials = grpc.ssl_channel_credentials(Path(CA_FILE).read_bytes())
        return grpc.aio.secure_channel(next(self._endpoints), credentials, options)


class Lease:
    def __init__(self, connection: Connection, epoch: int) -> None:
        self.epoch = epoch
        self._connection = connection
        self._id = pb.DatabaseLease(key_text=json.dumps(ID), epoch=epoch)
        self._ttl_seconds = 0.0
        self._sent = (time.monotonic(), time.time())

    def is_valid(self) -> bool:
        # The last tenth allows for a leader whose clock runs faster.
        return self._age_seconds() < 0.9 * self._ttl_seconds

    async def renew(self) -> None:
        request = pb.RenewDatabaseLeaseRequest(name="brokers", lease=self._id, rejection_as_text=True)

        async def attempt(stub: DatabaseServiceStub) -> None:
            sent = (time.monotonic(), time.time())
            response = await stub.RenewLease(request, metadata=HEADERS, timeout=self._attempt_seconds())
            if response.rejection_text:
                raise Rejected(response.rejection_text)
            self._sent = sent
            self._ttl_seconds = response.ttl_ms / 1000

        await self._connection.call(attempt)

    async def keep_renewing(self) -> None:
        while True:
            await asyncio.sleep(self._ttl_seconds / 3 - self._age_seconds())
            await self.renew()

    async def release(self) -> None:
        request = pb.ReleaseDatabaseLeaseRequest(name="brokers", lease=self._id)
        async with asyncio.timeout(RELEASE_SECONDS):
            await self._connection.call(
                lambda stub: stub.ReleaseLease(request, metadata=HEADERS, timeout=self._attempt_seconds())
            )

    def _attempt_seconds(self) -> float:
        # A frozen node must leave time to try the others. The TTL is unknown until the first renewal.
        return min(self._ttl_seconds / 4, MAX_ATTEMPT_SECONDS) or MAX_ATTEMPT_SECONDS

    def _age_seconds(self) -> float:
        # The monotonic clock stops while the machine is suspended, and the wall clock can be set back.
        monotonic, wall = self._sent
        return max(time.monotonic() - monotonic, time.time() - wall)


class View:
    """The partitions of this broker, each with its epoch."""

    def __init__(self) -> None:
        self.partitions: dict[str, int] = {}

    async def follow(self, stub: DatabaseServiceStub) -> None:
        request = pb.DatabaseViewRequest(name="ofBroker", input_text=json.dumps({"id": ID}), as_text=True)
        stream = stub.View(request, metadata=HEADERS)
        pending: dict[str, int] = {}
        has_changed = False
        try:
            async with asyncio.timeout(SILENCE_SECONDS) as silence:
                async for response in stream:
                    silence.reschedule(asyncio.get_running_loop().time() + SILENCE_SECONDS)
                    if response.reset:
                        pending.clear()
                    for line in response.rows_text.splitlines():
                        apply_row(pending, *line.split("\t"))
                    has_changed = has_changed or response.reset or response.rows_text != ""
                    if has_changed and response.is_complete:
                        self._replace(pending.copy())
                        has_changed = False
        except TimeoutError as error:
            raise ConnectionError("the view is silent") from error
        finally:
            stream.cancel()
        raise ConnectionError("the view has ended")

    def _replace(self, partitions: dict[str, int]) -> None:
        for name in sorted(self.partitions.keys() - partitions.keys()):
            print(f"{name} has left broker {ID}")
        # A partition that has left and come back differs only in its epoch.
        for name, _ in sorted(partitions.items() - self.partitions.items()):
            print(f"{name} is on broker {ID}")
        print(f"broker {ID} has {len(partitions)} partitions")
        self.partitions = partitions


def apply_row(partitions: dict[str, int], _table: str, key: str, value: str = "") -> None:
    topic, partition = json.loads(key)
    if value:
        partitions[f"{topic}/{partition}"] = epoch_of(value)
    else:
        partitions.pop(f"{topic}/{partition}", None)


def epoch_of(text: str) -> int:
    """A bigint arrives as {"$": "bigint", "v": "7"}. A missing epoch is 0, as in Watch."""
    epoch = json.loads(text).get("epoch")
    return int(epoch["v"]) if epoch else 0


async def register(connection: Connection) -> Lease:
    request = pb.DatabaseCommandRequest(
        name="registerBroker",
        input_text=json.dumps({"id": ID, "address": f"broker-{ID}:9092"}),
        as_text=True,
        idempotency_key=str(uuid.uuid4()),
    )
    response = await connection.call(lambda stub: stub.Command(request, metadata=HEADERS, timeout=REGISTER_SECONDS))
    if response.rejection_text:
        raise Rejected(response.rejection_text)
    return Lease(connection, epoch_of(response.result_text))


async def work(lease: Lease, view: View) -> None:
    while lease.is_valid():
        for name, epoch in view.partitions.items():
            # The process can be frozen at any time, so each write checks the lease.
            if STORAGE and lease.is_valid():
                with open(STORAGE, "a", encoding="utf-8") as storage:
                    storage.write(f"{name} {epoch} {lease.epoch}\n")
        await asyncio.sleep(0.1)


async def serve(lease: Lease) -> None:
    connection = Connection()
    while True:
        # This waits out an outage. If the lease has ended, it raises, and the broker exits.
        await lease.renew()
        view = View()
        try:
            await race(lease.keep_renewing(), connection.call(view.follow), work(lease, view))
        finally:
            print(f"broker {ID} has stopped serving")


async def race(*coroutines: Coroutine[object, object, object]) -> None:
    """Runs the coroutines until one ends, and waits until the others are cancelled."""
    tasks = [asyncio.create_task(coroutine) for coroutine in coroutines]
    try:
        done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        for task in done:
            task.result()
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)


async def main() -> None:
    lease = await register(Connection())
    stop = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, stop.set)
    print(f"broker {ID} registered with epoch {lease.epoch}")
    await race(serve(lease), stop.wait())
    try:
        await lease.release()
    except TimeoutError:
        print(f"broker {ID} leaves its lease to expire: no node has confirmed the release", file=sys.stderr)


if __name__ == "__main__":
    sys.stdout.reconfigure(line_buffering=True)
    try:
        asyncio.run(main())
    except Rejected as rejection:
        sys.exit(f"broker {ID} exits: {rejection}")
