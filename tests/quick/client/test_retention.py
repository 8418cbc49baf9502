"""`aiprod serve` keeps the videos of one person until they are deleted; a server for others expires them."""

import pytest
import yaml
from typer.testing import CliRunner

from aiprod_cli.main import app
from aiprod_cli.serving.local_server import CONFIG, _config_for
from deployments.config.settings import ApiArgs


@pytest.mark.parametrize(
    ("written", "options", "hours"),
    [
        ({}, {}, None),
        ({"retention_hours": 2}, {}, 2),
        ({"retention_hours": 24}, {}, 24),
        ({"keys": True}, {}, 24),
        ({}, {"keys": True}, 24),
        ({"database": "postgresql+psycopg://127.0.0.1/aiprod"}, {}, 24),
    ],
)
def test_only_a_config_for_one_person_that_names_no_time_keeps_videos(written, options, hours, tmp_path):
    config = yaml.safe_load(CONFIG.read_text())
    assert ApiArgs.model_validate(config["applications"][-1]["args"]).retention_hours == 24, "as `serve deploy` reads it"
    config["applications"][-1]["args"] |= written
    (file := tmp_path / "config.yaml").write_text(yaml.safe_dump(config))
    served, _ = _config_for(file, host="127.0.0.1", port=None, grpc_port=None, api_args=options, keeps_videos=True)
    assert served.api.args.retention_hours == hours


@pytest.mark.parametrize(("options", "hours"), [([], None), (["--config", str(CONFIG)], 24)])
def test_a_config_that_is_named_expires_videos_as_on_a_cluster(options, hours, monkeypatch):
    served = {}

    def start_nothing(settings, families, warn):
        served.update(settings.api.written_args)
        raise SystemExit

    monkeypatch.setattr("aiprod_cli.serving.local_server._checking_memory", start_nothing)
    CliRunner().invoke(app, ["serve", *options])
    assert ApiArgs.model_validate(served).retention_hours == hours
