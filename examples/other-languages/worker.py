import json
import math
import os
import signal
import sys
import threading
import time
import uuid
from pathlib import Path

import grpc
from raftnode import database_pb2 as pb
from raftnode.database_pb2_grpc import DatabaseServiceStub

NAME = os.environ["WORKER"]
KEY = json.dumps(NAME)
FINAL = {grpc.StatusCode.INVALID_ARGUMENT, grpc.StatusCode.UNAUTHENTICATED, grpc.StatusCode.PERMISSION_DENIED}
SERVICE_CONFIG = {"loadBalancingConfig": [{"round_robin": {}}], "healthCheckConfig": {"serviceName": ""}}
ATTEMPT_SECONDS = 1.5
REOPEN_SECONDS = 5


def connect():
    credentials = grpc.composite_channel_credentials(
        grpc.ssl_channel_credentials(Path("ca.crt").read_bytes()),
        grpc.access_token_call_credentials(os.environ["TOKEN"]),
    )
    options = {
        "grpc.service_config": json.dumps(SERVICE_CONFIG),
        "grpc.default_authority": os.environ["SERVER_NAME"],
        "grpc.max_reconnect_backoff_ms": 1000,
        "grpc.keepalive_time_ms": 1000,
        "grpc.keepalive_timeout_ms": 2000,
        "grpc.http2.ping_timeout_ms": 2000,
        "grpc.http2.max_pings_without_data": 0,
        "grpc.use_local_subchannel_pool": 1,  # a new channel must not inherit the old one's backoff
        "grpc.enable_http_proxy": 0,
    }
    return grpc.secure_channel("ipv4:" + os.environ["ENDPOINTS"], credentials, list(options.items()))


class Connection:
    def __init__(self):
        self._lock = threading.Lock()
        self._channel, self._opened = connect(), time.monotonic()

    def stub(self, call_started):
        with self._lock:
            # gRPC waits up to two minutes to repeat a failed DNS lookup or health check, but a new channel tries at once.
            if time.monotonic() - max(call_started, self._opened) > REOPEN_SECONDS:
                # Another thread may still have an attempt on the old channel.
                threading.Timer(ATTEMPT_SECONDS, self._channel.close).start()
                self._channel, self._opened = connect(), time.monotonic()
            return DatabaseServiceStub(self._channel)


def call(method, request, deadline=math.inf):
    started = time.monotonic()
    while True:
        try:
            send = getattr(connection.stub(started), method)
            return send(request, timeout=ATTEMPT_SECONDS, wait_for_ready=True)
        except grpc.RpcError as error:
            if error.code() in FINAL or time.monotonic() > deadline:
                raise
            print(f"retrying after {error.code().name}: {error.details()}", file=sys.stderr)
            time.sleep(0.1)


def accepted(response):
    if response.rejection_text:
        raise RuntimeError(f"rejected: {response.rejection_text}")
    return response


def now():
    return time.monotonic(), time.time()


def seconds_since(start):
    # The monotonic clock stops while the machine is suspended, and the wall clock can be set back.
    return max(current - earlier for current, earlier in zip(now(), start))


def keep_renewing():
    global assignment
    renewal = pb.RenewDatabaseLeaseRequest(name="workers", lease=lease, rejection_as_text=True)
    query = pb.DatabaseQueryRequest(name="shardsOf", input_text=KEY, as_text=True, rejection_as_text=True)
    while True:
        sent = now()
        ttl = accepted(call("RenewLease", renewal)).ttl_ms / 1000
        shards = json.loads(accepted(call("Query", query)).result_text)
        assignment = (shards, sent, ttl)
        time.sleep(max(0, ttl / 3 - seconds_since(sent)))


connection = Connection()
join = pb.DatabaseCommandRequest(name="join", input_text=KEY, as_text=True, idempotency_key=str(uuid.uuid4()))
epoch = int(json.loads(accepted(call("Command", join)).result_text)["v"])
lease = pb.DatabaseLease(key_text=KEY, epoch=epoch)
stop = threading.Event()
signal.signal(signal.SIGTERM, lambda *_: stop.set())
print(f"{NAME} has joined with epoch {epoch}", flush=True)

assignment = ([], now(), 0)
renewals = threading.Thread(target=keep_renewing, daemon=True)
renewals.start()
while renewals.is_alive() and not stop.is_set():
    shards, sent, ttl = assignment
    for shard in shards:
        if seconds_since(sent) < 0.9 * ttl:
            print(f"{NAME} serves shard {shard}", flush=True)  # your work
        else:
            print(f"{NAME} pauses shard {shard}", flush=True)
    time.sleep(0.5)

call("ReleaseLease", pb.ReleaseDatabaseLeaseRequest(name="workers", lease=lease), time.monotonic() + 10)
sys.exit(0 if stop.is_set() else 1)
