"""No application starts on a Ray cluster that is open only by default."""

import pytest
from ray import serve

from aiprod_components.errors import ConfigError
from deployments import graph
from deployments.config.settings import ApiArgs, FamilyArgs, SharedArgs

MINIATURE = {"name": "miniature"}
BUILDS = {
    "family": lambda: graph.family(FamilyArgs(**MINIATURE)),
    "shared": lambda: graph.shared(SharedArgs(families=[MINIATURE])),
    "api": lambda: graph.api(ApiArgs(families=[MINIATURE])),
}


@pytest.mark.parametrize("build", BUILDS.values(), ids=BUILDS)
def test_a_builder_needs_a_token_or_the_operators_word_that_there_is_none(build, monkeypatch):
    monkeypatch.delenv("RAY_AUTH_MODE")
    with pytest.raises(ConfigError, match=r"RAY_AUTH_MODE=token.*RAY_AUTH_MODE=disabled"):
        build()
    for mode in ("token", "disabled"):
        monkeypatch.setenv("RAY_AUTH_MODE", mode)
        assert isinstance(build(), serve.Application)
