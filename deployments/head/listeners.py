"""Close the ports that Serve opens on all network interfaces, in a single-machine cluster that AIPROD has started.

Serve has no option for the address of its gRPC proxy, nor for the port on which each replica accepts pickled calls.
"""

import os
import socket
from functools import cache

from deployments.addresses import is_wildcard

# The environment variable with the address that the API listens on. It is set only in a single-machine cluster.
# There replicas are called through Ray itself, so they do not need their gRPC ports.
LISTEN_HOST_VARIABLE = "AIPROD_LISTEN_HOST"


def single_listen_host() -> str | None:
    """Return the one address at which the API may listen, or None in a cluster that AIPROD did not start."""
    return os.environ.get(LISTEN_HOST_VARIABLE) or None


@cache
def close_replica_port() -> None:
    """Close this replica's gRPC port, which is unused in a cluster that AIPROD started."""
    if single_listen_host() is not None:
        close_wildcard_listeners()


def close_wildcard_listeners() -> set[int]:
    """Close the sockets of this process that listen on all addresses, and return their ports."""
    import psutil  # installed with Ray

    listening = [each for each in psutil.Process().net_connections("tcp") if each.status == psutil.CONN_LISTEN]
    wildcard_listeners = [each for each in listening if each.laddr and is_wildcard(each.laddr.ip)]
    # gRPC closes these file descriptors itself when it shuts down. If we closed them now, their numbers could be reused,
    # and gRPC would close other files. So point the descriptors at an unbound socket, which nothing can reach.
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as idle:
        idle.setblocking(False)
        for each in wildcard_listeners:
            os.dup2(idle.fileno(), each.fd, inheritable=False)
    return {each.laddr.port for each in wildcard_listeners if each.laddr}
