"""The YAML and JSON blocks of the manual are accepted by the models that read such files."""

import json

import pytest

from tests.support.docs.checks import check_yaml
from tests.support.docs.pages import blocks


@pytest.mark.parametrize("block", blocks("yaml"), ids=lambda block: block.page)
def test_a_config_in_the_manual_has_only_options_that_exist(block, tmp_path):
    check_yaml(block.code, tmp_path)


@pytest.mark.parametrize("block", blocks("json"), ids=lambda block: block.page)
def test_json_in_the_manual_is_valid(block):
    assert json.loads(block.code)
