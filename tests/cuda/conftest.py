"""Share the models of true size among the tests on null GPUs."""

import pytest


@pytest.fixture(scope="session")
def true_models(tmp_path_factory):
    """The folder for `testbed.null_gpu.models.true_model`."""
    return tmp_path_factory.mktemp("true_models")
