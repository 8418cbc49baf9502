"""Test that the missing resources are named when a config asks for more than is available."""

import pytest
import yaml

from deployments.config.resources import lacking_resources
from deployments.config.view import ServeConfig
from tests.promises.surface import shipped_configs
from tests.support.graph import ROOT
from tests.support.wording import mentions

SHIPPED = {str(path.relative_to(ROOT)): path for path in shipped_configs() if "applications" in yaml.safe_load(path.read_text())}
PLENTY = {"CPU": 64.0, "GPU": 8.0, **{f"accelerator_type:{kind}": 1.0 for kind in ("H100", "L4")}}


@pytest.mark.parametrize("name", SHIPPED)
def test_a_large_machine_lacks_nothing(name):
    assert list(lacking_resources(ServeConfig(yaml.safe_load(SHIPPED[name].read_text())), PLENTY)) == []


def test_a_machine_without_gpus_lacks_them():
    config = yaml.safe_load((ROOT / "examples/ltx2/one-80gb.yaml").read_text())
    (lack,) = lacking_resources(ServeConfig(config), {"CPU": 16.0})
    assert mentions(lack, "1 GPUs (ltx2.denoiser 0.25, ltx2.refiner 0.25, ltx2.text_encoder 0.15, …) ... 0")
    assert [fault.partition(" (")[0] for fault in lacking_resources(ServeConfig(config), {"CPU": 2.0, "GPU": 1.0})] == [
        "the config asks for 11 CPUs"
    ]


def test_replicas_that_start_later_and_ranks_are_counted_as_ray_does():
    def lacking(**deployment):
        config = {"applications": [{"name": "ltx2", "deployments": [{"name": "denoiser", **deployment}]}]}
        return [fault.partition(" (")[0] for fault in lacking_resources(ServeConfig(config), {"CPU": 1.0, "GPU": 1.0})]

    assert lacking(autoscaling_config={"min_replicas": 1, "max_replicas": 9}) == []
    assert lacking(autoscaling_config={"min_replicas": 0, "initial_replicas": 2}) == ["the config asks for 2 CPUs"]
    assert lacking(placement_group_bundles=[{"GPU": 1}, {"GPU": 1}]) == ["the config asks for 2 GPUs"]
    assert lacking(ray_actor_options={"num_cpus": 0, "accelerator_type": "H100"}) == ["the config asks for 0.001 accelerator_type:H100"]
