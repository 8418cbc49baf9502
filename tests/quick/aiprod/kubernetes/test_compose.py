"""compose.yaml is valid, and its services, files, passwords and ports fit together. No container is started."""

import re
import shutil
import subprocess
from collections import Counter
from collections.abc import Iterator
from importlib.resources import files
from pathlib import Path
from typing import Any

import pytest
import typer
import yaml
from jsonschema import Draft7Validator

from aiprod.cli.main import app
from deployments.config.serve_config import API_BUILDER, applications_of, check_config
from tests.support.graph import ROOT

TEXT = (ROOT / "compose.yaml").read_text(encoding="utf-8")
COMPOSE: dict[str, Any] = yaml.safe_load(TEXT)
SERVICES: dict[str, dict[str, Any]] = COMPOSE["services"]
DOCKERFILE = (ROOT / "Dockerfile").read_text(encoding="utf-8")


def mounts(service: dict[str, Any]) -> Iterator[tuple[str, str]]:
    """(a file of the checkout or a volume, where the container has it)"""
    for mount in service.get("volumes", ()):
        source, target = (mount["source"], mount["target"]) if isinstance(mount, dict) else mount.split(":")[:2]
        yield source, target


def inside(service: str, path: str) -> Path:
    """The file of the checkout that a container has at a path."""
    (source,) = (source for source, target in mounts(SERVICES[service]) if target == path)
    return ROOT / source


def test_it_has_the_schema_of_the_compose_specification() -> None:
    schemas = pytest.importorskip("check_jsonschema", reason="installed with the extra `dev`")
    schema = yaml.safe_load((files(schemas) / "builtin_schemas/vendor/compose-spec.json").read_text(encoding="utf-8"))
    assert [error.message for error in Draft7Validator(schema).iter_errors(COMPOSE)] == []


def test_every_mount_is_a_file_of_the_checkout_or_a_volume() -> None:
    sources = {source for service in SERVICES.values() for source, _ in mounts(service)}
    assert [source for source in sources if source.startswith(".") and not (ROOT / source).exists()] == []
    assert {source for source in sources if not source.startswith(".")} == set(COMPOSE["volumes"])


def test_a_service_waits_for_what_can_come_about() -> None:
    for name, service in SERVICES.items():
        for needed, how in service.get("depends_on", {}).items():
            if how["condition"] == "service_healthy":
                assert "healthcheck" in SERVICES[needed] or "build" in SERVICES[needed], f"{name} waits for the health of {needed}"
            elif how["condition"] == "service_completed_successfully":
                assert "restart" not in SERVICES[needed], f"{needed} never ends, and {name} waits for it"
    assert "HEALTHCHECK" in DOCKERFILE


def test_only_this_machine_reaches_the_ports() -> None:
    ports = [port for service in SERVICES.values() for port in service.get("ports", ())]
    assert len(ports) == 4 and all(port.startswith("127.0.0.1:") for port in ports)


def test_images_are_pinned() -> None:
    assert [service["image"] for service in SERVICES.values() if not re.search(r":v?\d+\.\d+", service["image"])] == []


def test_one_command_makes_every_password(tmp_path: Path) -> None:
    (tmp_path / "compose").mkdir()
    script = shutil.copy(ROOT / "compose/make-env.sh", tmp_path / "compose")
    assert subprocess.run(["sh", script], check=False, timeout=60).returncode == 0
    text = (tmp_path / ".env").read_text()
    passwords = dict(line.split("=") for line in text.splitlines())
    assert set(re.findall(r"\$\{(\w+):\?", TEXT)) == set(passwords)
    assert set(re.findall(r"\$\{?(\w+)", TEXT)) == {*passwords, "TORCH_INDEX"}  # nothing else is asked for, and no password has a default
    assert min(map(len, passwords.values())) >= 32 and max(Counter(passwords.values()).values()) == 1
    assert (tmp_path / ".env").stat().st_mode & 0o077 == 0
    assert subprocess.run(["sh", script], check=False, timeout=60, capture_output=True).returncode == 1
    assert (tmp_path / ".env").read_text() == text


def test_the_server_understands_its_command_and_its_config() -> None:
    program, command, *options = SERVICES["server"]["command"]
    (entry_point,) = re.findall(r'(?m)^CMD \["(\w+)", "(\w+)"\]$', DOCKERFILE)
    assert (program, command) == entry_point
    context = typer.main.get_command(app).commands[command].make_context(command, list(options), resilient_parsing=False)  # pyright: ignore[reportAttributeAccessIssue]
    config = check_config(inside("server", str(context.params["config"])))
    assert context.params["host"] == config["http_options"]["host"] == "0.0.0.0"
    published = {port.split(":")[2] for port in SERVICES["server"]["ports"]}
    assert published == {str(config["http_options"]["port"]), str(config["grpc_options"]["port"])}


def test_the_server_finds_its_stores() -> None:
    (api,) = applications_of(API_BUILDER, yaml.safe_load((ROOT / "compose/serve_config.yaml").read_text()))
    environment, database, store = (SERVICES[name]["environment"] for name in ("server", "postgresql", "s3"))
    assert api["args"]["database"] == "postgresql+psycopg://" and environment["PGHOST"] in SERVICES
    assert (environment["PGUSER"], environment["PGDATABASE"]) == (database["POSTGRES_USER"], database["POSTGRES_DB"])
    assert environment["PGPASSWORD"] == database["POSTGRES_PASSWORD"]
    assert environment["AWS_ENDPOINT_URL"] == f"http://s3{store['VGW_PORT']}"
    assert (environment["AWS_ACCESS_KEY_ID"], environment["AWS_SECRET_ACCESS_KEY"]) == (store["ROOT_ACCESS_KEY"], store["ROOT_SECRET_KEY"])
    bucket = api["args"]["artifacts"].removeprefix("s3://").split("/")[0]
    assert f"/data/buckets/{bucket} " in SERVICES["s3"]["entrypoint"][-1]
    assert api["args"]["links"] is False  # nobody outside resolves the store's name


def test_prometheus_reads_the_server_and_our_alerts() -> None:
    config = yaml.safe_load(inside("prometheus", "/etc/prometheus/prometheus.yml").read_text())
    assert [inside("prometheus", rules).name for rules in config["rule_files"]] == ["rules.yaml"]
    (scraped,) = config["scrape_configs"]
    assert scraped["static_configs"] == [{"targets": ["server:8000"]}]
    folder, key = scraped["authorization"]["credentials_file"].rsplit("/", 1)
    assert inside("prometheus", folder) == inside("metrics-key", folder) and f"> new.key && mv new.key {key}" in TEXT


def test_grafana_finds_prometheus_and_our_dashboards() -> None:
    provisioning = "/etc/grafana/provisioning"
    (source,) = yaml.safe_load(inside("grafana", f"{provisioning}/datasources/aiprod.yaml").read_text())["datasources"]
    assert source["url"] == "http://prometheus:9090" and source["isDefault"]
    (provider,) = yaml.safe_load(inside("grafana", f"{provisioning}/dashboards/aiprod.yaml").read_text())["providers"]
    assert len(list(inside("grafana", provider["options"]["path"]).glob("*.json"))) == 2


def test_nobody_writes_where_the_image_lets_nobody_write() -> None:
    (folder,) = (target for source, target in mounts(SERVICES["server"]) if source == "server")
    assert f"--owner=aiprod --group=aiprod {folder}" in DOCKERFILE and f"AIPROD_DATA={folder}" in DOCKERFILE
