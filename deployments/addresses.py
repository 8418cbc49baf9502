"""Classify and format host addresses, in IPv4 and IPv6."""

from ipaddress import IPv4Address, IPv6Address, ip_address

LOOPBACK = "127.0.0.1"

Address = tuple[str, int]  # host and port


def parse_ip(host: str) -> IPv4Address | IPv6Address | None:
    """Parse an IP address, or return None for a host name. An IPv4-mapped IPv6 address counts as IPv4."""
    try:
        address = ip_address(host.strip("[]"))
    except ValueError:
        return None
    return getattr(address, "ipv4_mapped", None) or address


def is_loopback(host: str) -> bool:
    """Return whether an IP address is a loopback address."""
    address = parse_ip(host)
    return address is not None and address.is_loopback


def is_local_host(host: str) -> bool:
    """Return whether an IP address or a host name means this machine."""
    return host == "localhost" or is_loopback(host)


def is_wildcard(host: str) -> bool:
    """Return whether an address means all interfaces, as 0.0.0.0 does."""
    address = parse_ip(host)
    return address is not None and address.is_unspecified


def join_address(host: str, port: int) -> str:
    """Return HOST:PORT, as URLs and gRPC write it."""
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
