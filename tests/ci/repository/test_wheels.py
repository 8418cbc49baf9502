"""The wheels of the server and of the client alone hold all that they need outside a checkout, and no file in common."""

import subprocess
import sys
from pathlib import Path
from zipfile import ZipFile

import pytest

from aiprod_components.files.digests import DIGESTS_FILE_NAME
from deployments.version import find_version
from testbed.servers.api import make_api
from tests.support.deployments.api.grpc.serving import serving_grpc
from tests.support.docs.pages import select

ROOT = Path(__file__).parents[3]
PACKAGES = ("aiprod", "aiprod_components", "deployments")
OWN_CLIENT = "aiprod_own_client/"


def built(project: Path, folder: Path) -> dict[str, bytes]:
    """What is in the project's wheel."""
    subprocess.run([sys.executable, "-m", "hatchling", "build", "-t", "wheel", "-d", folder], cwd=project, check=True, capture_output=True)
    (wheel,) = folder.glob("*.whl")
    assert wheel.name.split("-")[1] == find_version()
    with ZipFile(wheel) as archive:
        return {name: archive.read(name) for name in archive.namelist() if ".dist-info/" not in name}


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> dict[str, bytes]:
    return built(ROOT, tmp_path_factory.mktemp("server"))


@pytest.fixture(scope="module")
def client(tmp_path_factory: pytest.TempPathFactory) -> dict[str, bytes]:
    return built(ROOT / "client", tmp_path_factory.mktemp("client"))


def in_repository(*folders: str) -> set[str]:
    files = {path for folder in folders for path in (ROOT / folder).rglob("*") if path.is_file()}
    return {str(path.relative_to(ROOT)) for path in files if "__pycache__" not in path.parts and path.name != DIGESTS_FILE_NAME}


def test_the_servers_wheel_has_every_file_of_its_packages(server: dict[str, bytes]) -> None:
    assert in_repository(*PACKAGES) - server.keys() == set()


def test_every_shipped_package_is_marked_as_typed(server: dict[str, bytes], client: dict[str, bytes]) -> None:
    assert {f"{package}/py.typed" for package in PACKAGES} <= server.keys()
    assert "aiprod_client/py.typed" in client


def test_defaults_are_those_at_the_root_of_the_repository(server: dict[str, bytes]) -> None:
    assert server["aiprod/serve_config.yaml"] == (ROOT / "serve_config.yaml").read_bytes()
    assert server["aiprod/capacity/miniature/times.yaml"] == (ROOT / "examples/capacity/miniature/times.yaml").read_bytes()
    for name in in_repository("k8s/base", "k8s/components"):
        assert server[name.replace("k8s/", "aiprod/kubernetes/overlay/shipped/")] == (ROOT / name).read_bytes()


def test_either_wheel_has_the_whole_client_and_no_file_is_in_both(server: dict[str, bytes], client: dict[str, bytes]) -> None:
    assert client.keys() == in_repository("aiprod_client")
    assert {name.removeprefix(OWN_CLIENT): data for name, data in server.items() if name.startswith(OWN_CLIENT)} == client
    assert server["aiprod.pth"].decode().strip() + "/" == OWN_CLIENT
    assert server.keys() & client.keys() == set()


def test_the_manuals_call_of_the_grpc_stub_needs_only_the_clients_wheel(client: dict[str, bytes], tmp_path: Path) -> None:
    assert "aiprod_client/video.proto" in client
    for name, data in client.items():
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_bytes(data)
    (example,) = select("grpc: VideoServiceStub")
    without_server = f"import sys; sys.modules.update(dict.fromkeys({(*PACKAGES, 'ray')}))\n"  # importing these then fails
    with serving_grpc(make_api(tmp_path / "data")) as address:
        program = without_server + example.code.replace("127.0.0.1:9000", address)
        ran = subprocess.run([sys.executable, "-c", program], cwd=tmp_path, check=True, stdout=subprocess.PIPE, text=True)
    assert ran.stdout.startswith("video_") and ran.stdout.endswith(" False\n")
