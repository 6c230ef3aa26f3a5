"""The gRPC calls of the training that `quorate bench` does not make. The numbers of fields are those in proto/.

Each function is the life of one client, which has its own connection and number.
"""

from __future__ import annotations

from grpc_client import Connection, Message, Stream, decode

API = "/quorate.registry.v1."
ADS = "/envoy.service.discovery.v3.AggregatedDiscoveryService/StreamAggregatedResources"
XDS_TYPES = ["listener.v3.Listener", "cluster.v3.Cluster", "endpoint.v3.ClusterLoadAssignment"]

# No lease lapses, also on a busy machine.
TTL_MS = 600_000

# Each client of the fleet watches all of these services.
FLEET_SERVICES = 5

# The fields of `WatchResponse` and of `WatchKeysResponse` with a revision.
RESET, BATCH, PROGRESS = 3, 4, 5
KEYS_RESET, KEYS_BATCH = 12, 13

# A field of `Consistency`.
LINEARIZABLE = 2


def registration(service: str, number: int) -> Message:
    endpoint: Message = {1: "10.0.0.1", 2: 1 + number % 60_000, 3: "grpc"}
    return {2: service, 3: str(number), 4: "1.4.0", 5: endpoint, 8: "a", 9: {1: "team", 2: "shop"}, 10: "blue"}


def join_fleet(connection: Connection, number: int) -> None:
    """Registers with a lease, watches, renews, and leaves."""
    lease = connection.call(API + "Leases/GrantLease", {2: number + 1, 3: TTL_MS})[2]
    instance = registration(f"fleet-{number % FLEET_SERVICES}", number)
    connection.call(API + "Registry/Register", {**instance, 15: lease})
    watch, renewals = connection.open(API + "Watches/Watch"), connection.open(API + "Leases/KeepAlive")
    watch.send({1: {1: f"client-{number}", 2: number + 1, 3: 100}})
    for service in range(FLEET_SERVICES):
        watch.send({2: {1: service + 1, 3: f"fleet-{service}"}})
    for frame in range(1, 4):
        renewals.send({1: frame, 2: lease})
        renewals.receive()
        for _ in range(4 * FLEET_SERVICES):
            connection.ping()
            response = watch.receive()
            for update in response.keys() & {RESET, BATCH, PROGRESS}:
                watch.send({4: {1: response[1], 2: decode(response[update])[2]}})
    connection.call(API + "Leases/RevokeLease", {1: lease})


def use_keys(connection: Connection, number: int) -> None:
    """Overwrites keys and reads them, with concurrent calls."""
    keys = [f"shop/{number}-{key}" for key in range(8)]
    for version in range(50):
        consistency: Message = {5: {LINEARIZABLE: {}}} if version % 4 == 0 else {}
        requests: dict[str, Message] = {"Keys/PutKey": {3: f"{version:0256}"}, "Keys/GetKey": consistency}
        for method, fields in requests.items():
            for call in [connection.start_call(API + method, {2: key, **fields}) for key in keys]:
                call.receive()


def acknowledge_keys(watch: Stream) -> None:
    while True:
        response = watch.receive()
        if update := response.get(KEYS_RESET) or response.get(KEYS_BATCH):
            return watch.send({2: decode(update)[2]})


def watch_lock(connection: Connection, number: int) -> None:
    """Acquires and releases a lock, whose key has watchers."""
    key = f"locks/{number}"
    lease = connection.call(API + "Locks/GrantStrictLease", {1: "job", 2: number + 1, 3: TTL_MS})[2]
    watches = [connection.open(API + "Keys/WatchKeys") for _ in range(10)]
    for watch in watches:
        watch.send({1: {2: key}})
    for watch in watches:
        acknowledge_keys(watch)
    for _ in range(20):
        token = connection.call(API + "Locks/AcquireLock", {2: key, 3: lease})[5]
        for watch in watches:
            acknowledge_keys(watch)
        connection.call(API + "Locks/ReleaseLock", {2: key, 3: token, 6: lease})
        for watch in watches:
            acknowledge_keys(watch)
    connection.call(API + "Leases/RevokeLease", {1: lease})


def follow_xds(connection: Connection, number: int) -> None:
    """Adds instances to a service that has xDS clients. The messages are `DiscoveryRequest` and `DiscoveryResponse`."""
    service = f"mesh-{number}"

    def acknowledge(stream: Stream) -> None:
        response = stream.receive()
        stream.send({1: response[1], 3: service, 4: response[4], 5: response[5]})

    connection.call(API + "Registry/Register", registration(service, 0))
    streams: list[Stream] = []
    for proxy in range(10):
        # A member closes a stream whose first request is late, so the stream must not wait for the earlier streams.
        stream = connection.open(ADS)
        streams.append(stream)
        for kind in XDS_TYPES:
            stream.send({2: {1: f"{service}-{proxy}"}, 3: service, 4: f"type.googleapis.com/envoy.config.{kind}"})
            acknowledge(stream)
    for instance in range(1, 10):
        connection.call(API + "Registry/Register", registration(service, instance))
        for stream in streams:
            acknowledge(stream)
