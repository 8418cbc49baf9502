"""Classify and write the addresses of hosts, in IPv4 and IPv6."""

from ipaddress import IPv4Address, IPv6Address, ip_address

LOOPBACK = "127.0.0.1"

Address = tuple[str, int]  # host and port


def parse_ip(host: str) -> IPv4Address | IPv6Address | None:
    """Return None for a name. An IPv4 address that is written as one of IPv6 counts as IPv4."""
    try:
        address = ip_address(host.strip("[]"))
    except ValueError:
        return None
    return getattr(address, "ipv4_mapped", None) or address


def is_loopback(host: str) -> bool:
    """Return whether an address is of this machine itself."""
    address = parse_ip(host)
    return address is not None and address.is_loopback


def is_local_host(host: str) -> bool:
    """Return whether an address or a name is of this machine itself."""
    return host == "localhost" or is_loopback(host)


def is_wildcard(host: str) -> bool:
    """Return whether an address stands for all of the machine's."""
    address = parse_ip(host)
    return address is not None and address.is_unspecified


def join_address(host: str, port: int) -> str:
    """Return HOST:PORT, as URLs and gRPC write it."""
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
