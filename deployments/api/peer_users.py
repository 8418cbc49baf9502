"""Find out whether a connection from this machine comes from the user who runs the server, called the owner.

Without API keys, the server answers only its owner. The check depends on the operating system:

- Linux reports which user a TCP socket belongs to. Root counts as the owner too, since root can read the data folder anyway.
- Under WSL, a Windows program has no Linux socket, and counts as the owner.
- macOS shows a user only the sockets of that user's processes. So we search the owner's processes for the connection.

Nothing is cached: another user can take a client's port once its connection has ended.
"""

import os
import platform
import socket
import struct
import sys
from collections.abc import Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any, NamedTuple
from urllib.parse import unquote

from deployments.addresses import Address, is_loopback, parse_ip

# The front (our code in Serve's proxy) checks whether the client is the owner. It passes the result to the ingress under
# this key: in the ASGI scope for HTTP, and in `auth_context` for gRPC.
IS_OWNER_KEY = "aiprod.owner"
IS_LINUX = sys.platform == "linux"
IS_WSL = "microsoft" in platform.release().lower()

# Constants and message layouts of sock_diag(7), the netlink interface by which Linux describes its sockets.
NETLINK_SOCK_DIAG = 4
SOCK_DIAG_BY_FAMILY = 20
NLM_F_REQUEST = 0x1
NLM_F_DUMP = 0x300
HEADER = struct.Struct("=IHHII")  # length, type, flags, sequence, port
DIAG_REQUEST = struct.Struct("=BB2xI36sIQ")  # family, protocol, states, ports and addresses, interface, cookie
ENDPOINTS = struct.Struct("!HH16s16s")  # source port, destination port, source address, destination address
DIAG_RESPONSE = struct.Struct("=BB6x16s40xII")  # family, state, address, user, inode
ERROR_CODE = struct.Struct("=i")  # the error number in an error message
NO_COOKIE = 2**64 - 1  # INET_DIAG_NOCOOKIE: the query does not name the kernel's id of a socket
LOOPBACK_INTERFACE = 1  # the interface index of `lo`
ESTABLISHED, LISTEN = 1, 10  # TCP states
CONNECTED = 1 << ESTABLISHED  # bit mask of the states that a query matches
PROC_TCP_TABLES = (Path("/proc/net/tcp"), Path("/proc/net/tcp6"))  # the fallback where sock_diag is not available


class _Socket(NamedTuple):
    """One TCP socket, as the kernel describes it."""

    host: str
    state: int
    user: int  # the uid
    inode: int


def is_owners_request(scope: Mapping[str, Any]) -> bool:
    """Return whether an HTTP request comes from the owner. If the front has checked that already, return its result."""
    if IS_OWNER_KEY in scope:
        return scope[IS_OWNER_KEY]
    # If this header is present, uvicorn reports the address in it instead of the real client's, so no check is possible.
    is_forwarded = any(name == b"x-forwarded-for" for name, _ in scope["headers"])
    client = scope.get("client")
    return client is not None and not is_forwarded and is_owner(client, scope.get("server"))


def is_owners_call(peer: str, server: Address | None = None) -> bool:
    """Return whether a gRPC call comes from the owner. `peer` looks like ipv4:127.0.0.1:5000 or ipv6:%5B::1%5D:5000."""
    host, _, port = unquote(peer).partition(":")[2].rpartition(":")
    return port.isdigit() and is_owner((host, int(port)), server)


def is_owner(client: Address, server: Address | None) -> bool:
    """Return whether a connection's client is the owner. Without the `server` address, all connections are searched."""
    if not is_loopback(client[0]):
        return False
    if not IS_LINUX:
        return _is_of_own_process(client, server)
    try:
        found = _ask_kernel(client, server)
    except OSError:  # sandboxes such as gVisor have only the tables, which take milliseconds to read
        found = list(_read_tables(client[1]))
    source = parse_ip(client[0])
    clients = [each for each in found if parse_ip(each.host) == source and each.state != LISTEN]
    if IS_WSL and not clients:
        return True
    users = {each.user for each in clients if each.inode}  # a closed socket has no inode, and seems to be root's
    return bool(users) and users <= {0, os.geteuid()}


def _is_of_own_process(client: Address, server: Address | None) -> bool:
    """Return whether a process of the owner has the client's end of a connection."""
    import psutil  # installed with Ray

    source = (parse_ip(client[0]), client[1])
    for pid in reversed(psutil.pids()):  # the client is usually among the newest
        with suppress(psutil.Error):  # the process has ended, or is closed to us
            process = psutil.Process(pid)
            if process.uids().effective != os.geteuid():
                continue
            for each in process.net_connections("tcp"):
                is_to_server = each.raddr and (server is None or each.raddr.port == server[1])
                if is_to_server and (parse_ip(each.laddr.ip), each.laddr.port) == source:
                    return True
    return False


def _ask_kernel(client: Address, server: Address | None) -> list[_Socket]:
    """Return the client's socket of one connection, or without a server all that are connected from its port. Raises OSError."""
    source = parse_ip(client[0])
    target = parse_ip(server[0]) if server else None
    if source and target and server and server[1]:
        family = socket.AF_INET if source.version == 4 else socket.AF_INET6
        return list(_ask(family, ENDPOINTS.pack(client[1], server[1], source.packed, target.packed), is_search=False))
    ends = ENDPOINTS.pack(client[1], 0, b"", b"")
    return [*_ask(socket.AF_INET, ends, is_search=True), *_ask(socket.AF_INET6, ends, is_search=True)]


def _ask(family: int, ends: bytes, *, is_search: bool) -> Iterator[_Socket]:
    question = DIAG_REQUEST.pack(family, socket.IPPROTO_TCP, CONNECTED, ends, LOOPBACK_INTERFACE, NO_COOKIE)
    flags = NLM_F_REQUEST | (NLM_F_DUMP if is_search else 0)
    with socket.socket(socket.AF_NETLINK, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK, NETLINK_SOCK_DIAG) as kernel:
        kernel.send(HEADER.pack(HEADER.size + len(question), SOCK_DIAG_BY_FAMILY, flags, 0, 0) + question)
        messages = b""
        while True:
            messages = messages or kernel.recv(2**15)
            length, kind, *_ = HEADER.unpack_from(messages)
            if kind != SOCK_DIAG_BY_FAMILY:  # the end, or an error
                if code := -ERROR_CODE.unpack_from(messages, HEADER.size)[0]:
                    raise OSError(code, os.strerror(code))
                return
            found_family, state, host, user, inode = DIAG_RESPONSE.unpack_from(messages, HEADER.size)
            yield _Socket(_host_of(host[:4] if found_family == socket.AF_INET else host), state, user, inode)
            if not is_search:
                return
            messages = messages[length:]


def _read_tables(port: int) -> Iterator[_Socket]:
    """Yield the sockets that have a port."""
    for table in filter(Path.exists, PROC_TCP_TABLES):
        for line in table.read_text(encoding="ascii").splitlines()[1:]:
            _, local, _, state, _, _, _, user, _, inode, *_ = line.split()
            host, _, own_port = local.partition(":")
            if int(own_port, 16) == port:
                words = [int(host[at : at + 8], 16) for at in range(0, len(host), 8)]  # each in the machine's byte order
                yield _Socket(_host_of(struct.pack(f"={len(words)}I", *words)), int(state, 16), int(user), int(inode))


def _host_of(packed: bytes) -> str:
    return socket.inet_ntop(socket.AF_INET if len(packed) == 4 else socket.AF_INET6, packed)
