"""Provide a fixture that checks an invalid config and returns the error message."""

import pytest
import yaml

from aiprod_components.errors import ConfigError
from deployments.config.serve_config import check_config


@pytest.fixture
def refusal_of(tmp_path):
    """Writes a config, or its text, to config.yaml in the test's folder, and returns the error."""

    def refuse(config):
        (tmp_path / "config.yaml").write_text(config if isinstance(config, str) else yaml.safe_dump(config))
        with pytest.raises(ConfigError) as caught:
            check_config(tmp_path / "config.yaml")
        return caught.value.message

    return refuse
