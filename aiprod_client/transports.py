"""Choose each request's HTTP transport. Requests to this machine go direct; others use the environment's proxy and certificates.

The environment is read only at the first request to another machine, so a broken setting cannot block a local server.
"""

import os
import ssl
from collections.abc import Callable, Iterator
from functools import cached_property
from ipaddress import ip_address
from pathlib import Path
from typing import Generic, TypeVar
from urllib.request import getproxies, proxy_bypass

import httpx2

from aiprod_client.errors import AiprodClientError

T = TypeVar("T", httpx2.HTTPTransport, httpx2.AsyncHTTPTransport)


def is_this_machine(host: str) -> bool:
    try:
        address = ip_address(host.strip("[]"))
    except ValueError:
        return host == "localhost" or host.endswith(".localhost")
    return address.is_loopback or address.is_unspecified  # "unspecified" is 0.0.0.0 or ::


class _Transports(Generic[T]):
    """Creates and caches one of httpx2's transports, blocking or async, for each combination of proxy and TLS."""

    def __init__(self, transport_class: Callable[..., T]) -> None:
        self._transport_class = transport_class
        self._transports: dict[tuple[str | None, bool], T] = {}  # by the proxy's URL, and whether TLS is used

    def __iter__(self) -> Iterator[T]:
        return iter(self._transports.values())

    def to(self, url: httpx2.URL) -> T:
        """Return the transport for a URL. Raises AiprodClientError if the environment's proxy or certificates are unusable."""
        proxy = None if is_this_machine(url.host) else _proxy_for(url)
        proxy_scheme = (proxy or "").partition(":")[0]
        needs_certificates = "https" in (url.scheme, proxy_scheme)
        cache_key = proxy, needs_certificates
        if cache_key not in self._transports:
            certificates = self._certificates if needs_certificates else False  # without TLS, there is nothing to verify
            self._transports[cache_key] = (
                self._transport_class(verify=certificates) if proxy is None else self._through_proxy(proxy, url, certificates)
            )
        return self._transports[cache_key]

    def _through_proxy(self, proxy: str, url: httpx2.URL, certificates: ssl.SSLContext | bool) -> T:
        """Create a transport through a proxy. If that fails, the error names the environment variable that set the proxy."""
        # Find that variable. For an https URL, it is https_proxy, HTTPS_PROXY, all_proxy or ALL_PROXY.
        names = [name for scheme in (url.scheme, "all") for name in (f"{scheme}_proxy", f"{scheme}_proxy".upper())]
        name = next((name for name in names if os.environ.get(name)), "proxy")  # if none is set, macOS or Windows supplied the proxy
        try:
            return self._transport_class(verify=certificates, proxy=proxy)
        except ImportError as error:
            raise _broken(name, "names a SOCKS proxy, which needs another package: pip install 'httpx2[socks]', or unset it") from error
        except (ValueError, httpx2.InvalidURL) as error:
            raise _broken(name, "is not a proxy's URL, such as http://proxy:3128 or socks5://proxy:1080; correct or unset it") from error

    @cached_property
    def _certificates(self) -> ssl.SSLContext:
        """Create one SSL context for all transports, since that reads every certificate of the machine."""
        name = "SSL_CERT_FILE" if os.environ.get("SSL_CERT_FILE") else "SSL_CERT_DIR"
        path = os.environ.get(name)
        if path and name == "SSL_CERT_DIR" and not Path(path).is_dir():
            raise _broken(name, f"is {path!r}, which is not a folder; correct or unset it")
        try:
            return httpx2.create_ssl_context()
        except OSError as error:  # ssl.SSLError is one
            raise _broken(name, f"is {path!r}, which has no certificates ({error.strerror or error}); correct or unset it") from error


def _proxy_for(url: httpx2.URL) -> str | None:
    proxies = getproxies()
    proxy = proxies.get(url.scheme) or proxies.get("all")
    if not proxy or proxy_bypass(url.host):
        return None
    return proxy if "://" in proxy else f"http://{proxy}"


def _broken(name: str, reason: str) -> AiprodClientError:
    return AiprodClientError(f"the environment's {name} {reason}", code="invalid_environment")


class BlockingTransport(httpx2.BaseTransport):
    def __init__(self) -> None:
        self._transports = _Transports(httpx2.HTTPTransport)

    def handle_request(self, request: httpx2.Request) -> httpx2.Response:
        return self._transports.to(request.url).handle_request(request)

    def close(self) -> None:
        for transport in self._transports:
            transport.close()


class AsyncTransport(httpx2.AsyncBaseTransport):
    def __init__(self) -> None:
        self._transports = _Transports(httpx2.AsyncHTTPTransport)

    async def handle_async_request(self, request: httpx2.Request) -> httpx2.Response:
        return await self._transports.to(request.url).handle_async_request(request)

    async def aclose(self) -> None:
        for transport in self._transports:
            await transport.aclose()
