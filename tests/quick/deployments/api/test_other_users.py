"""A server without keys answers no other user of its machine, except for links, probes and metrics."""

import http.client
import os
import socket
import subprocess
from contextlib import closing, contextmanager

import psutil
import pytest

from aiprod_client.errors import AiprodClientError
from aiprod_client.grpc_client import GrpcClient
from deployments.api import peer_users
from deployments.api.peer_users import IS_LINUX, is_owner
from tests.support.deployments.api.grpc.serving import serving_grpc
from tests.support.served import Server

NOBODY = 65534
pytestmark = pytest.mark.skipif(not IS_LINUX or os.geteuid() != 0, reason="giving a socket to another user needs root on Linux")


def connect(address, *, user, source=None):
    client = socket.socket(socket.AF_INET6 if ":" in address[0] else socket.AF_INET)
    os.fchown(client.fileno(), user, user)
    if source is not None:
        client.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        client.bind(source)
    client.connect(address)
    return client


def get(server, path, *, user, headers=None):
    with closing(http.client.HTTPConnection("127.0.0.1", server.port)) as connection:
        connection.sock = connect(("127.0.0.1", server.port), user=user)
        connection.request("GET", path, headers=headers or {})
        return connection.getresponse().status


@contextmanager
def listening(api):
    server = Server(api)
    server.start()
    try:
        yield server
    finally:
        server.stop()


def test_another_user_gets_links_probes_and_metrics_but_no_video(api):
    video = api.client().post("/v1/videos", json={"prompt": "a secret ball"}).json()["id"]
    api.finish(api.claim())
    link = api.client().post(f"/v1/videos/{video}/links").json()["video"].removeprefix("http://127.0.0.1")
    with listening(api) as server:
        for path in ("/v1/videos", f"/v1/videos/{video}/content", "/v1/graph"):
            assert (get(server, path, user=0), get(server, path, user=NOBODY)) == (200, 401), path
        for path in (link, "/healthz", "/readyz", "/metrics"):
            assert get(server, path, user=NOBODY) == 200, path


def test_a_header_cannot_name_the_owners_connection(api):
    with listening(api) as server, connect(("127.0.0.1", server.port), user=0) as owners:
        headers = {"x-forwarded-for": f"127.0.0.1:{owners.getsockname()[1]}"}
        assert get(server, "/v1/videos", user=NOBODY, headers=headers) == 401


def test_grpc_answers_only_the_owner(api):
    with serving_grpc(api, local_only=True) as target, GrpcClient(target) as client:
        assert client.models()
        port = int(target.rpartition(":")[2])
        for each in psutil.Process().net_connections():  # gRPC makes its own sockets
            if each.raddr and each.raddr.port == port:
                os.fchown(each.fd, NOBODY, NOBODY)
        with pytest.raises(AiprodClientError, match="only the user who started it"):
            client.models()


@pytest.mark.parametrize(("knows_server", "has_netlink"), [(True, True), (False, True), (True, False)])
def test_a_port_is_the_owners_only_while_the_owner_has_it(knows_server, has_netlink, monkeypatch):
    if has_netlink:
        monkeypatch.setattr(peer_users, "PROC_TCP_TABLES", ())
    else:
        monkeypatch.setattr(peer_users, "NETLINK_SOCK_DIAG", 31)  # which no kernel has
    with socket.create_server(("127.0.0.1", 0)) as first, socket.create_server(("127.0.0.1", 0)) as second:
        with connect(first.getsockname(), user=0, source=("127.0.0.1", 0)) as client:
            source = client.getsockname()
            assert is_owner(source, first.getsockname() if knows_server else None)
        assert not is_owner(source, first.getsockname() if knows_server else None)
        with connect(second.getsockname(), user=NOBODY, source=source):
            assert not is_owner(source, second.getsockname() if knows_server else None)
        assert not is_owner(first.getsockname(), second.getsockname() if knows_server else None), "a listener is no client"


def test_the_way_of_macos_finds_a_connection_only_among_the_owners_processes(monkeypatch):
    monkeypatch.setattr(peer_users, "IS_LINUX", False)
    with socket.create_server(("127.0.0.1", 0)) as server:
        address = server.getsockname()
        with socket.create_connection(address) as client:
            source = client.getsockname()
            assert is_owner(source, address)
            assert is_owner(source, None)
            assert not is_owner(source, ("127.0.0.1", address[1] + 1))
            holder = subprocess.Popen(["sleep", "600"], pass_fds=[client.fileno()], user=NOBODY, cwd="/")
        try:
            assert not is_owner(source, address)
        finally:
            holder.kill()
            holder.wait()


def test_the_way_of_wsl_answers_a_client_without_a_socket_and_no_other_linux_user(monkeypatch):
    monkeypatch.setattr(peer_users, "IS_WSL", True)
    with socket.create_server(("127.0.0.1", 0)) as server:
        address = server.getsockname()
        assert is_owner(("127.0.0.1", 1), address)
        with connect(address, user=NOBODY) as client:
            source = client.getsockname()
            assert not is_owner(source, address)
        assert not is_owner(source, address), "nor one who hangs up before the check"
