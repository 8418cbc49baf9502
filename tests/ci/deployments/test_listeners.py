"""A cluster of `aiprod serve` listens only where it was told to, and imports nothing from the current folder."""

from ipaddress import ip_address

import psutil
import pytest

from aiprod.cli.serving.local_server import free_port, running_server
from aiprod.default_config import DEFAULT_CONFIG
from aiprod_client.grpc_client import GrpcClient
from tests.support.graph import TIMEOUT


def is_loopback(host):
    address = ip_address(host)
    return (getattr(address, "ipv4_mapped", None) or address).is_loopback


@pytest.mark.slow
@pytest.mark.cluster
@pytest.mark.timeout(TIMEOUT + 60)
def test_a_server_starts_beside_modules_of_our_names_and_all_its_ports_are_on_loopback(tmp_path, monkeypatch):
    for name in ("deployments", "torch", "yaml", "uvicorn"):
        (tmp_path / f"{name}.py").write_text("raise SystemExit('a module of the user')")
    monkeypatch.chdir(tmp_path)
    with running_server(DEFAULT_CONFIG, port=free_port(), data=tmp_path / "data", start_timeout=TIMEOUT) as server:
        processes = psutil.Process(server.process.pid).children(recursive=True)
        listening = [each.laddr for process in processes for each in process.net_connections() if each.status == psutil.CONN_LISTEN]
        assert listening and [each for each in listening if not is_loopback(each.ip)] == []
        with GrpcClient(server.grpc) as client:
            assert client.models()
