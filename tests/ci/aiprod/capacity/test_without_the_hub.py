"""Commands that only plan know the catalogue's models without the hub."""

import json

import pytest
import yaml
from huggingface_hub import constants

from aiprod.capacity.shipped_configs import shipped_configs
from aiprod_components.architectures import make_family
from aiprod_components.hub.catalogue import CATALOGUE
from testbed.instruments.shipped_configs import UNKNOWN_SIZES
from tests.support.commands import refused, run
from tests.support.hub import running_hub

KNOWN = [name for name in CATALOGUE if name not in UNKNOWN_SIZES]


@pytest.fixture(autouse=True)
def _without_hub(tmp_path, monkeypatch):
    with running_hub(tmp_path / "cache", monkeypatch) as hub:
        hub.outage = 503
        yield


def record_of(*words):
    result = run(*words, "--json")
    assert result.exit_code == 0, (result.stderr, result.exception)
    assert "own record" in result.stderr
    return json.loads(result.stdout)


@pytest.mark.parametrize("is_offline", [False, True])
def test_a_plan_needs_no_hub_and_leaves_nothing_to_be_served(is_offline, monkeypatch):
    monkeypatch.setattr(constants, "HF_HUB_OFFLINE", is_offline)
    assert record_of("plan", "a fox", "--model", "wan2.2-5b")["size"] == "1280x704"
    assert CATALOGUE["wan2.2-5b"].repository in refused(run("pull", "wan2.2-5b"), code=1)


def test_a_revision_is_never_replaced():
    assert "503" in refused(run("fit", "wan2.2-5b@older"), code=1)


def test_the_configs_of_the_whole_catalogue_are_shipped():
    with shipped_configs(warn=print):
        for name in KNOWN:
            assert make_family(name).hub.repository == CATALOGUE[name].repository


@pytest.mark.slow
@pytest.mark.parametrize("name", ["flux.2-klein-4b", "ltx2.3", "joyai-echo"])
def test_each_architecture_is_rehearsed_with_its_published_size(name):
    stages = record_of("fit", name, "--card", "500GB")["stages"]
    # The catalogue counts a transformer once, and also parts that the default video does not use.
    gigabytes = sum(each["weights_gb"] for each in stages if each["stage"] != "refiner")
    assert gigabytes == pytest.approx(CATALOGUE[name].gigabytes, rel=0.1)


@pytest.mark.slow
def test_a_config_that_makes_a_model_fit_is_a_success_and_names_the_published_weights(tmp_path):
    file = tmp_path / "wan.yaml"
    report = record_of("fit", "wan2.2-t2v", "--card", "4090", "--save", str(file))
    assert not all(stage["fits"] for stage in report["stages"])
    (api,) = (each for each in yaml.safe_load(file.read_text())["applications"] if each["name"] == "api")
    assert api["args"]["families"][0]["weights"] == "Wan-AI/Wan2.2-T2V-A14B-Diffusers"


@pytest.mark.slow
def test_a_cluster_is_laid_out(tmp_path):
    file = tmp_path / "wan.yaml"
    record_of("capacity", "--model", "wan2.1-1.3b", "--gpus", "H100:4", "-o", str(file))
    assert "Wan-AI/Wan2.1-T2V-1.3B-Diffusers" in file.read_text()
