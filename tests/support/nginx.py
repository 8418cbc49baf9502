"""Run a real nginx with the manual's config, changed only in its addresses and folders."""

import os
import shutil
import socket
import subprocess
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

import pytest

from aiprod.cli.serving.local_server import free_port
from tests.support.deployments.api.asking import eventually
from tests.support.docs.pages import blocks

MAIN = """
daemon off;
master_process off;
pid nginx.pid;
events {}
http {
    access_log off;
    client_body_temp_path body;
    proxy_temp_path proxy;
    fastcgi_temp_path fastcgi;
    scgi_temp_path scgi;
    uwsgi_temp_path uwsgi;
    include aiprod.conf;
}
"""
CERTIFY = (
    "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 1 -subj /CN=test "
    "-addext subjectAltName=IP:127.0.0.1 -keyout key.pem -out certificate.pem"
)


@dataclass(frozen=True)
class Nginx:
    address: str
    certificate: Path
    access_log: Path

    @property
    def url(self):
        return f"https://{self.address}/video"


@contextmanager
def running_nginx(folder, *, http, grpc):
    """Proxy for the servers at the addresses `http` and `grpc`."""
    program = shutil.which("nginx", path=f"{os.environ['PATH']}:/usr/sbin")
    if program is None or shutil.which("openssl") is None:
        pytest.skip("needs nginx and openssl: apt install nginx openssl")
    subprocess.run(CERTIFY.split(), cwd=folder, check=True, capture_output=True, timeout=60)
    port = free_port()
    changes = {
        "127.0.0.1:8000": http,
        "127.0.0.1:9000": grpc,
        "listen 443": f"listen 127.0.0.1:{port}",
        "/etc/nginx/tls": str(folder),
        "/var/log/nginx": str(folder),
    }
    (config,) = (block.code for block in blocks("nginx"))
    for documented, here in changes.items():
        assert documented in config
        config = config.replace(documented, here)
    (folder / "aiprod.conf").write_text(config)
    (folder / "nginx.conf").write_text(MAIN)
    log = folder / "error.log"
    with subprocess.Popen([program, "-p", folder, "-c", "nginx.conf", "-e", log]) as process:
        try:
            eventually(lambda: process.poll() is not None or _listens(port))
            assert process.poll() is None, log.read_text()
            yield Nginx(f"127.0.0.1:{port}", folder / "certificate.pem", folder / "aiprod.log")
        finally:
            process.kill()


def _listens(port):
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0
