"""Fetch from and post to URLs that clients name, with protection against server-side request forgery (SSRF).

A client's URL must not lead into the server's own network. So its host name is resolved once, and every address is checked.
The connection then goes directly to a checked address, because a second DNS lookup could return another address.
Redirects are not followed, and each request is limited in time and size.
"""

import asyncio
import re
import ssl
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager
from dataclasses import dataclass
from functools import cache
from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network, ip_address, ip_network
from socket import EAI_AGAIN, SOCK_STREAM, getaddrinfo

import httpx2
from pydantic import BaseModel, ConfigDict, Field, field_validator

from aiprod_components.errors import ConfigError, HostUnavailableError, InvalidRequestError, shown
from aiprod_components.retry_after import is_transient_status, read_retry_after

Address = IPv4Address | IPv6Address
Network = IPv4Network | IPv6Network
Resolver = Callable[[str, int], Sequence[str]]  # resolves a host name and a port to IP addresses

PORTS = {"http": 80, "https": 443}
# Ports below 1024 are refused, except 80 and 443: a service such as SMTP could mistake an HTTP request for its own protocol.
FIRST_UNPRIVILEGED_PORT = 1024
LAST_PORT = 65535
HOST_NAME = re.compile(r"[a-z0-9_]([a-z0-9_.-]{0,251}[a-z0-9_])?")
RESOLVER_THREADS = 8  # only for DNS: a slow name server must not use up the threads that everything else runs in
MAX_ADDRESSES = 4  # the max number of a host's addresses that are tried
CONNECT_SECONDS = 5.0  # timeout for each address

NAT64 = IPv6Network("64:ff9b::/96")  # IPv6 addresses whose last 32 bits are an IPv4 address
GLOBAL_UNICAST = IPv6Network("2000::/3")  # the range that contains all public IPv6 addresses
# Networks that are refused although Python's `ipaddress` calls them global: Azure's host agent, and the 6to4 and Teredo
# relays and tunnels, which can reach any IPv4 address.
REFUSED_NETWORKS: tuple[Network, ...] = tuple(
    ip_network(network) for network in ("168.63.129.16/32", "192.88.99.0/24", "2002::/16", "2001::/32")
)


class OutgoingPolicy(BaseModel):
    """Whether the server may download from, or post to, URLs that requests name, and which addresses it may reach.

    `allow_networks` lists private networks that are allowed, and `deny_networks` public networks that are refused, both in
    CIDR notation. `timeout_s` limits a whole exchange, from the DNS lookup to the last byte. `authorities` is a PEM file of
    trusted certificate authorities; by default the system's are used.
    """

    model_config = ConfigDict(extra="forbid", frozen=True)

    enabled: bool = False
    allow_networks: Sequence[str] = ()  # not a tuple type, because strict validation would then refuse a YAML list
    deny_networks: Sequence[str] = ()
    max_bytes: int = Field(default=100_000_000, ge=1)
    timeout_s: float = Field(default=30.0, gt=0)
    authorities: str | None = None

    @field_validator("allow_networks", "deny_networks")
    @classmethod
    def _networks(cls, named: Sequence[str]) -> Sequence[str]:
        for network in named:
            ip_network(network)
        return named


def resolve(host: str, port: int) -> Sequence[str]:
    """Return the addresses of a host, in the system's order. Raises OSError."""
    return [str(found[4][0]) for found in getaddrinfo(host, port, type=SOCK_STREAM)]


def host_of(url: str, *, field: str) -> str:
    """Return a URL's host and port, as HostUnavailableError names them. Raises InvalidRequestError."""
    return _host_and_port(_parse(url, field=field))


@dataclass(frozen=True)
class Reply:
    """Holds a response's status, and the seconds for which it asks not to be called again."""

    status: int
    retry_after: float


@dataclass(frozen=True)
class _Target:
    """A URL and the checked addresses of its host."""

    url: httpx2.URL
    addresses: tuple[Address, ...]

    def request(self, address: Address, method: str, *, headers: Mapping[str, str], body: bytes) -> httpx2.Request:
        """Return a request that connects to `address`, and names the host in its header and for the check of its certificate."""
        return httpx2.Request(
            method,
            self.url.copy_with(host=str(address)),
            headers={"user-agent": "aiprod", **headers, "accept-encoding": "identity", "host": self.url.netloc.decode("ascii")},
            content=body,
            extensions={"sni_hostname": _host(self.url), "timeout": {"connect": CONNECT_SECONDS}},
        )


class Outgoing:
    """Fetches from and posts to clients' URLs, within the policy."""

    def __init__(self, policy: OutgoingPolicy, *, resolver: Resolver = resolve) -> None:
        self._policy = policy
        self._resolver = resolver
        self._allowed = [ip_network(network) for network in policy.allow_networks]
        self._denied = [*REFUSED_NETWORKS, *(ip_network(network) for network in policy.deny_networks)]
        self._threads = ThreadPoolExecutor(RESOLVER_THREADS, thread_name_prefix="resolve")
        # The environment's proxies and certificates are ignored: a proxy would resolve the name again.
        self._tls = _tls(policy.authorities)

    def check(self, url: str, *, field: str) -> None:
        """Raise InvalidRequestError for a URL that can never be allowed. Names are resolved only for the request: they may change."""
        host = _host(self._parsed(url, field=field))
        if _is_address(host) and not self._reachable(ip_address(host)):
            raise _no_public_address(host, field=field)

    async def fetch(self, url: str, *, field: str, max_bytes: int, charge: Callable[[int], None] = lambda size: None) -> bytes:
        """Return the body of the URL's response. `charge` gets the size of each piece, and may raise.

        Raises InvalidRequestError, naming the field and the way out: a HostUnavailableError if a later try may succeed.
        """
        maximum = min(max_bytes, self._policy.max_bytes)
        async with self._in_time(url, field=field):
            target = await self._target(url, field=field)
            async with self._answer(target, "GET", field=field) as answer:
                _check_answer(answer, target.url, field=field)
                return await _read(answer, field=field, max_bytes=maximum, charge=charge)

    async def post(self, url: str, *, body: bytes, headers: Mapping[str, str], field: str = "webhook_url") -> Reply:
        """Post a body. The response's body is not read. Raises InvalidRequestError like `fetch`."""
        async with self._in_time(url, field=field):
            target = await self._target(url, field=field)
            async with self._answer(target, "POST", field=field, headers=headers, body=body) as answer:
                return Reply(answer.status_code, read_retry_after(answer.headers))

    @asynccontextmanager
    async def _in_time(self, url: str, *, field: str) -> AsyncIterator[None]:
        try:
            async with asyncio.timeout(self._policy.timeout_s):
                yield
        except TimeoutError as error:
            message = f"{field} did not answer in full within {self._policy.timeout_s:g} s; name a faster host"
            raise HostUnavailableError(message, field=field, host=host_of(url, field=field)) from error

    def _parsed(self, url: str, *, field: str) -> httpx2.URL:
        if not self._policy.enabled:
            raise InvalidRequestError(
                f"{field} names a URL, and this server asks none; leave it out or send the data itself, or have the operator set "
                "outgoing.enabled: true in the api's args (serve_config.yaml)",
                field=field,
            )
        return _parse(url, field=field)

    async def _target(self, url: str, *, field: str) -> _Target:
        parsed = self._parsed(url, field=field)
        host = _host(parsed)
        port = _port(parsed)
        try:
            found = await asyncio.get_running_loop().run_in_executor(self._threads, self._resolver, host, port)
        except (OSError, UnicodeError) as error:
            refusal = _no_public_address(host, field=field)
            if isinstance(error, OSError) and error.errno == EAI_AGAIN:  # the name server is unreachable
                raise HostUnavailableError(refusal.message, field=field, host=_host_and_port(parsed)) from error
            raise refusal from error
        addresses = tuple(dict.fromkeys(ip_address(address) for address in found))
        if not addresses or not all(self._reachable(address) for address in addresses):
            raise _no_public_address(host, field=field)
        return _Target(parsed, addresses[:MAX_ADDRESSES])

    def _reachable(self, address: Address) -> bool:
        meant = _ipv4_of(address)
        if any(address in network or meant in network for network in self._denied):
            return False
        return _is_public(meant) or any(meant in network for network in self._allowed)

    @asynccontextmanager
    async def _answer(
        self, target: _Target, method: str, *, field: str, headers: Mapping[str, str] | None = None, body: bytes = b""
    ) -> AsyncIterator[httpx2.Response]:
        """Send a request to the first address that accepts a connection."""
        # One client for each exchange: a connection that is kept could serve another host at the same address, with the wrong certificate.
        async with httpx2.AsyncClient(verify=self._tls, trust_env=False, follow_redirects=False) as client:
            try:
                answer = await self._send(client, [target.request(at, method, headers=headers or {}, body=body) for at in target.addresses])
                try:
                    yield answer
                finally:
                    await answer.aclose()
            # httpx2 parses the target of a redirect that it does not follow: a bad host name raises idna's ValueError. A broken TLS record
            # raises an OSError that httpx2 does not wrap.
            except (httpx2.HTTPError, OSError, ValueError) as error:
                message = (
                    f"{field}: {shown(_host(target.url))} cannot be asked ({type(error).__name__}); see that it answers at that address"
                )
                if _is_outage(error):
                    raise HostUnavailableError(message, field=field, host=_host_and_port(target.url)) from error
                raise InvalidRequestError(message, field=field) from error

    async def _send(self, client: httpx2.AsyncClient, requests: Sequence[httpx2.Request]) -> httpx2.Response:
        *others, last = requests
        for request in others:
            try:
                return await client.send(request, stream=True)
            except httpx2.ConnectError, httpx2.ConnectTimeout:
                continue
        return await client.send(last, stream=True)


@cache
def _tls(authorities: str | None) -> ssl.SSLContext:
    try:
        return httpx2.create_ssl_context(trust_env=False) if authorities is None else ssl.create_default_context(cafile=authorities)
    except OSError as error:  # SSLError is one
        raise ConfigError(f"outgoing.authorities: {authorities} is no file of PEM certificates that can be read ({error})") from error


def _is_outage(error: BaseException) -> bool:
    """Return whether a connection has failed or broken. A bad certificate or redirect would come again."""
    cause: BaseException | None = error
    while cause is not None:
        if isinstance(cause, ssl.SSLCertVerificationError | httpx2.InvalidURL):
            return False
        cause = cause.__cause__ or cause.__context__
    return isinstance(error, httpx2.TransportError | OSError)


def _no_public_address(host: str, *, field: str) -> InvalidRequestError:
    """Return the same message for an unknown name and a private one, so that clients learn nothing about the server's network."""
    return InvalidRequestError(
        f"{field} names {shown(host)}, which has no public address; name a host that the whole internet can reach", field=field
    )


def _parse(url: str, *, field: str) -> httpx2.URL:
    try:
        parsed = httpx2.URL(url)
    except httpx2.InvalidURL as error:
        raise InvalidRequestError(f"{field} is no URL ({error}), got {shown(url)}", field=field) from error
    if parsed.scheme not in PORTS:
        raise InvalidRequestError(f"{field} must begin with https:// or http://, got {shown(url)}", field=field)
    if parsed.userinfo:
        raise InvalidRequestError(f"{field} must be without user and password; put a token into its path or query", field=field)
    host = _host(parsed)
    if not HOST_NAME.fullmatch(host) and not _is_address(host):
        raise InvalidRequestError(f"{field} must name a host, got {shown(host)}", field=field)
    if (port := _port(parsed)) not in PORTS.values() and not FIRST_UNPRIVILEGED_PORT <= port <= LAST_PORT:
        raise InvalidRequestError(f"{field} must have port 80, 443 or {FIRST_UNPRIVILEGED_PORT} to {LAST_PORT}, got {port}", field=field)
    return parsed


def _is_address(host: str) -> bool:
    try:
        ip_address(host)
    except ValueError:
        return False
    return True


def _host(url: httpx2.URL) -> str:
    """Return the host in ASCII, as name servers and certificates spell it; `URL.host` may be Unicode."""
    return url.raw_host.decode("ascii")


def _host_and_port(url: httpx2.URL) -> str:
    return f"{_host(url)}:{_port(url)}"


def _port(url: httpx2.URL) -> int:
    return PORTS[url.scheme] if url.port is None else url.port


def _ipv4_of(address: Address) -> Address:
    """Return the IPv4 address that an IPv6 address leads to, else the address itself."""
    if isinstance(address, IPv4Address):
        return address
    if address in NAT64:
        return IPv4Address(int(address) & 0xFFFFFFFF)
    return address.ipv4_mapped or address


def _is_public(address: Address) -> bool:
    # `is_global` alone includes multicast, and IPv6 outside its range of global addresses.
    return address.is_global and not address.is_multicast and (address.version == 4 or address in GLOBAL_UNICAST)


def _check_answer(answer: httpx2.Response, url: httpx2.URL, *, field: str) -> None:
    if is_transient_status(answer.status_code):
        raise HostUnavailableError(
            f"{field} answers {answer.status_code}; try again when {shown(_host(url))} answers 200, or send the file itself",
            field=field,
            host=_host_and_port(url),
            retry_after=read_retry_after(answer.headers),
            is_rate_limit=answer.status_code == 429,
        )
    if 300 <= answer.status_code < 400:
        raise InvalidRequestError(
            f"{field} answers {answer.status_code} and redirects, which is not followed; name the address it leads to", field=field
        )
    if answer.status_code != 200:
        raise InvalidRequestError(f"{field} answers {answer.status_code}; it must answer 200 to anyone who asks", field=field)
    encoding = answer.headers.get("content-encoding", "identity").strip().lower()
    if encoding != "identity":
        raise InvalidRequestError(
            f"{field} answers in {shown(encoding)}, and only identity was asked for; serve the file as it is", field=field
        )


async def _read(answer: httpx2.Response, *, field: str, max_bytes: int, charge: Callable[[int], None]) -> bytes:
    too_large = InvalidRequestError(f"{field} has more than {max_bytes} bytes, the most that is fetched; name a smaller file", field=field)
    length = answer.headers.get("content-length", "")
    if length.isdecimal() and int(length) > max_bytes:
        raise too_large
    data = bytearray()
    async for chunk in answer.aiter_raw():
        charge(len(chunk))
        data += chunk
        if len(data) > max_bytes:
            raise too_large
    return bytes(data)
