"""Find out whether a connection from this machine comes from the user who runs the server.

Only Linux tells who owns a TCP socket. Elsewhere every client on the machine counts as that user, and under WSL too,
where Windows' programs have no socket. Root always counts, since it can read the data folder.

Nothing is cached: another user can take a client's port once its connection has ended.
"""

import os
import platform
import socket
import struct
import sys
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any, NamedTuple
from urllib.parse import unquote

from deployments.addresses import Address, is_loopback, parse_ip

OWNER = "aiprod.owner"  # key under which the front passes its verdict to an ingress: in the ASGI scope, and in gRPC's `auth_context`
KNOWS_USERS = sys.platform == "linux" and "microsoft" not in platform.release().lower()

# Constants and message layouts from sock_diag(7).
NETLINK_SOCK_DIAG, SOCK_DIAG_BY_FAMILY, NLM_F_REQUEST, NLM_F_DUMP = 4, 20, 0x1, 0x300
HEADER = struct.Struct("=IHHII")  # length, type, flags, sequence, port
QUESTION = struct.Struct("=BB2xI36sIQ")  # family, protocol, states, ports and addresses, interface, cookie
ENDS = struct.Struct("!HH16s16s")
ANSWER = struct.Struct("=BB6x16s40xII")  # family, state, address, user, inode
CODE = struct.Struct("=i")
NO_COOKIE, LOOPBACK_INTERFACE = 2**64 - 1, 1
ESTABLISHED, LISTEN = 1, 10
CONNECTED = 1 << ESTABLISHED  # the states that a search finds
TABLES = (Path("/proc/net/tcp"), Path("/proc/net/tcp6"))


class _Socket(NamedTuple):
    host: str
    state: int
    user: int
    inode: int


def is_owners_request(scope: Mapping[str, Any]) -> bool:
    """Return whether an ASGI request comes from the server's user. The front's verdict counts, if it has given one."""
    if OWNER in scope:
        return scope[OWNER]
    # For this header uvicorn replaces the client's address by the one that it names.
    is_forwarded = any(name == b"x-forwarded-for" for name, _ in scope["headers"])
    client = scope.get("client")
    return client is not None and not is_forwarded and is_owner(client, scope.get("server"))


def is_owners_call(peer: str, server: Address | None = None) -> bool:
    """Return whether a client, as gRPC names it (ipv4:127.0.0.1:5000, ipv6:%5B::1%5D:5000), is of the server's user."""
    host, _, port = unquote(peer).partition(":")[2].rpartition(":")
    return port.isdigit() and is_owner((host, int(port)), server)


def is_owner(client: Address, server: Address | None) -> bool:
    """Return whether a connection's client is of the server's user. Without the `server`, that takes a search of all connections."""
    if not is_loopback(client[0]):
        return False
    if not KNOWS_USERS:
        return True
    try:
        found = _ask_kernel(client, server)
    except OSError:  # sandboxes such as gVisor have only the tables, which take milliseconds to read
        found = list(_read_tables(client[1]))
    source = parse_ip(client[0])
    # A closed socket has no inode, and seems to be root's.
    users = {each.user for each in found if parse_ip(each.host) == source and each.state != LISTEN and each.inode}
    return bool(users) and users <= {0, os.geteuid()}


def _ask_kernel(client: Address, server: Address | None) -> list[_Socket]:
    """Return the client's socket of one connection, or without a server all that are connected from its port. Raises OSError."""
    source, target = parse_ip(client[0]), parse_ip(server[0]) if server else None
    if source and target and server and server[1]:
        family = socket.AF_INET if source.version == 4 else socket.AF_INET6
        return list(_ask(family, ENDS.pack(client[1], server[1], source.packed, target.packed), is_search=False))
    ends = ENDS.pack(client[1], 0, b"", b"")
    return [*_ask(socket.AF_INET, ends, is_search=True), *_ask(socket.AF_INET6, ends, is_search=True)]


def _ask(family: int, ends: bytes, *, is_search: bool) -> Iterator[_Socket]:
    question = QUESTION.pack(family, socket.IPPROTO_TCP, CONNECTED, ends, LOOPBACK_INTERFACE, NO_COOKIE)
    flags = NLM_F_REQUEST | (NLM_F_DUMP if is_search else 0)
    with socket.socket(socket.AF_NETLINK, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK, NETLINK_SOCK_DIAG) as kernel:
        kernel.send(HEADER.pack(HEADER.size + len(question), SOCK_DIAG_BY_FAMILY, flags, 0, 0) + question)
        messages = b""
        while True:
            messages = messages or kernel.recv(2**15)
            length, kind, *_ = HEADER.unpack_from(messages)
            if kind != SOCK_DIAG_BY_FAMILY:  # the end, or an error
                if code := -CODE.unpack_from(messages, HEADER.size)[0]:
                    raise OSError(code, os.strerror(code))
                return
            found_family, state, host, user, inode = ANSWER.unpack_from(messages, HEADER.size)
            yield _Socket(_host_of(host[:4] if found_family == socket.AF_INET else host), state, user, inode)
            if not is_search:
                return
            messages = messages[length:]


def _read_tables(port: int) -> Iterator[_Socket]:
    """Yield the sockets that have a port."""
    for table in filter(Path.exists, TABLES):
        for line in table.read_text(encoding="ascii").splitlines()[1:]:
            _, local, _, state, _, _, _, user, _, inode, *_ = line.split()
            host, _, own_port = local.partition(":")
            if int(own_port, 16) == port:
                words = [int(host[at : at + 8], 16) for at in range(0, len(host), 8)]  # each in the machine's byte order
                yield _Socket(_host_of(struct.pack(f"={len(words)}I", *words)), int(state, 16), int(user), int(inode))


def _host_of(packed: bytes) -> str:
    return socket.inet_ntop(socket.AF_INET if len(packed) == 4 else socket.AF_INET6, packed)
