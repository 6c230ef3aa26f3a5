"""The client: the methods that most programs need."""

import socket
from collections.abc import Iterable, Mapping
from typing import Any
from urllib.parse import quote

from . import settings
from .cache import ServiceCache
from .cluster import Cluster
from .errors import NoInstanceError, invalid
from .instance import Instance
from .keys import Keys
from .registration import Registration, content
from .watch import Watch


class Quorate:
    """A client of a Quorate cluster. It can be used from several threads, and after a fork.

    Without arguments, it uses the environment variables of the `quorate` command, and otherwise the local cluster that
    `quorate dev` starts.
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
        """Sends nothing yet.

        endpoints: client addresses of one or more members, such as "10.0.0.1:7300,10.0.0.2:7300"; with https:// for
            TLS. The default port is 7300. The client discovers the other members.
        credentials: a file of `quorate token create --credentials`, with the endpoints, the certificate authorities and
            the token. `endpoints`, `token` and `token_file` replace those parts of it.
        token, token_file: the token, or a file that contains it.
        ca_file: certificate authorities to trust instead of those of the system. Implies TLS.
        cert_file, key_file: a client certificate, for proxies that require one. Implies TLS.
        namespace: the namespace of all services and keys.
        timeout: the time limit of each call in seconds, including all attempts.
        """
        loaded = settings.load(
            endpoints, credentials, token, token_file, ca_file, cert_file, key_file, namespace, timeout
        )
        self._cluster = Cluster(loaded)
        self._namespace = loaded.namespace
        self._keys = Keys(self._cluster, loaded.namespace)

    def __repr__(self) -> str:
        return f"<Quorate {', '.join(map(str, self._cluster.members()))}>"

    def register(
        self,
        service: str,
        address: str,
        port: int,
        *,
        id: str | None = None,
        protocol: str = "",
        version: str | None = None,
        region: str = "",
        zone: str = "",
        weight: int | None = None,
        tags: Iterable[str] = (),
        metadata: Mapping[str, str] | None = None,
        checks: Iterable[Mapping[str, Any]] = (),
        ttl: float = 15.0,
        owner: str | None = None,
        takeover: bool = False,
        background: bool = False,
    ) -> Registration:
        """Registers an instance until the returned registration is closed, or until the process ends.

        Processes on one host that register the same id, address and port share the instance until the last one ends.

        address, port: where clients reach the instance.
        id: unique within the service. By default, address and port; the registration then replaces any other one that
            has this id.
        checks: health checks that members run, such as {"name": "http", "http": {"path": "/health"}}. Every member
            describes their fields at /openapi.json.
        ttl: the seconds after which the instance disappears if its process dies.
        owner: a name that stays the same after a restart. By default, the host name.
        takeover: replace a registration of the same id that has another owner. Otherwise, this fails.
        background: return at once, and register in a thread that retries until the cluster accepts the instance.
            Failures go to the logger `quorate`, and `wait_registered` raises them.
        """
        fields = {
            **content(version=version, weight=weight, tags=tags, metadata=metadata),
            "endpoints": [{"address": address, "port": port, "protocol": protocol}],
            "region": region,
            "zone": zone,
            "checks": [dict(check) for check in checks],
            "owner": owner or socket.gethostname()[:64],
        }
        # An earlier registration of the same address is outdated, also if it has another owner.
        takeover = takeover or id is None
        id = id or f"{address}-{port}"
        path = self._path(service, f"/instances/{quote(id, safe='')}")
        return Registration(self._cluster, path, service, id, ttl, fields, takeover, background)

    def resolve(
        self,
        service: str,
        *,
        version: str = "",
        zone: str = "",
        tags: Iterable[str] = (),
        selectors: Iterable[str] = (),
        origin: str = "",
        any_state: bool = False,
        linearizable: bool = False,
    ) -> list[Instance]:
        """Returns the instances that can be called now; none if the service does not exist.

        version: an exact version, or a range such as "^1.2".
        tags: tags that an instance must have, all of them.
        selectors: conditions on the metadata, such as "team=shop", "team!=shop", "team" or "!team".
        origin: only the copies that the mirror with this name has made, including idle standby copies; or "local" for
            only the instances that are not copies.
        any_state: also return instances that are draining, disabled, unhealthy or lapsed, and idle standby copies.
        linearizable: include every write that any client completed before this call. By default, the response includes
            those of this client.
        """
        query = _filter(version, zone, tags, selectors, origin, any_state)
        response = self._cluster.read(self._path(service, "/instances"), query, linearizable)
        return [Instance.from_json(value) for value in response["instances"]]

    def pick(
        self,
        service: str,
        *,
        policy: str = "random",
        hash_key: str = "",
        caller_zone: str = "",
        version: str = "",
        zone: str = "",
        tags: Iterable[str] = (),
        selectors: Iterable[str] = (),
        origin: str = "",
    ) -> Instance:
        """Returns one of the instances that can be called now. Raises `NoInstanceError` if there is none.

        policy: "random", "round-robin", "weighted", "least-load", "consistent-hash" with a `hash_key`, or "zone-first"
            with a `caller_zone`.
        """
        query = _filter(version, zone, tags, selectors, origin, False)
        query += [("policy", policy), ("hashKey", hash_key), ("callerZone", caller_zone)]
        found = self._cluster.read(self._path(service, "/pick"), query)["instance"]
        if found is None:
            message = f"no instance of {service} can be called now: `quorate resolve {service} --explain` shows why"
            raise NoInstanceError("NOT_FOUND", message, True)
        return Instance.from_json(found)

    def watch(
        self,
        service: str,
        *,
        version: str = "",
        zone: str = "",
        tags: Iterable[str] = (),
        selectors: Iterable[str] = (),
        origin: str = "",
        any_state: bool = False,
    ) -> Watch:
        """Returns an iterator: first over what `resolve` returns, and then over the whole new list after each change.

        The arguments are those of `resolve`.
        """
        query = self._watch_query(service, _filter(version, zone, tags, selectors, origin, any_state))
        return Watch(self._cluster, query)

    def cache(
        self,
        service: str,
        *,
        version: str = "",
        zone: str = "",
        tags: Iterable[str] = (),
        selectors: Iterable[str] = (),
        origin: str = "",
        any_state: bool = False,
        max_age: float = 86400.0,
    ) -> ServiceCache:
        """Returns a cache that watches the service, and resolves it from memory, also while the cluster is down.

        max_age: the seconds without a confirmation by the cluster after which the cache raises `UnavailableError`.
        The other arguments are those of `resolve`.
        """
        query = self._watch_query(service, _filter(version, zone, tags, selectors, origin, any_state))
        return ServiceCache(self._cluster, query, max_age)

    def keys(self) -> Keys:
        """Returns the configuration store and the locks of the namespace."""
        return self._keys

    def request(self, method: str, path: str, body: dict[str, Any] | None = None) -> dict[str, Any]:
        """Sends any other request of the HTTP API, such as `request("GET", "/v1/services")`, and returns its response.

        After a lost response, it is sent again only if the method is GET, PUT or DELETE, or the body has a request key.
        """
        return self._cluster.request(method, path, body=body)

    def _watch_query(self, service: str, query: list[tuple[str, object]]) -> list[tuple[str, object]]:
        self._path(service, "")
        return [("service", service), ("namespace", self._namespace), *query]

    def _path(self, service: str, rest: str) -> str:
        if not service or not isinstance(service, str):
            raise invalid('service: give the name of a service, such as "web"')
        return f"/v1/namespaces/{quote(self._namespace, safe='')}/services/{quote(service, safe='')}{rest}"


def _filter(
    version: str, zone: str, tags: Iterable[str], selectors: Iterable[str], origin: str, any_state: bool
) -> list[tuple[str, object]]:
    for name, value in ("tags", tags), ("selectors", selectors):
        if isinstance(value, str):
            raise invalid(f'{name}: give a list, such as ["{value}"]')
    query: list[tuple[str, object]] = [("version", version), ("zone", zone), ("origin", origin)]
    query += [("tags", tag) for tag in tags]
    query += [("selectors", selector) for selector in selectors]
    if any_state:
        query.append(("include", "all"))
    return query
