"""The RayJob of k8s/training writes its LoRA, with settings for a CPU and behind the service's NetworkPolicies."""

import json
from pathlib import Path

import pytest
import yaml
from safetensors.torch import load_file

from tests.support.components.architectures.diffusers.wan_runs import write_clips
from tests.support.kuberay.images import ROOT
from tests.support.kuberay.node import add_storage_class, kubectl, until
from tests.support.kuberay.site import HUB_PORT, IMAGE, SMALL_PODS, TAG

pytestmark = [pytest.mark.kuberay, pytest.mark.timeout(3600)]

SHORT_RUN = "device=cpu steps=2 rank=2 threads=1 samples.count=0 size.num_frames=5 size.height=64 size.width=64"


def test_the_training_job_makes_a_lora(site):
    add_storage_class("standard-rwx", volumes=1, mode="ReadWriteMany", is_default=True)
    data = Path(kubectl("get", "persistentvolumes", "-o", "jsonpath={.items[0].spec.local.path}"))
    write_clips(data / "clips", [0, 40])
    job = yaml.safe_load((ROOT / "k8s/training/rayjob.yaml").read_text().replace("image: aiprod", f"image: {IMAGE}:{TAG}"))
    job["spec"]["entrypoint"] = job["spec"]["entrypoint"].replace("device=cuda", SHORT_RUN)
    head = job["spec"]["rayClusterSpec"]["headGroupSpec"]["template"]["spec"]["containers"][0]
    head["env"] += [{"name": name, "value": value} for name, value in SMALL_PODS.items()]  # the workers' is the same list
    site.build_on(ROOT / "k8s/training", job)
    kubectl("apply", "-f", ROOT / "k8s/base/namespace.yaml")
    policies = (ROOT / "k8s/base/networkpolicies.yaml").read_text()
    kubectl("apply", "--namespace", "aiprod", "-f", "-", text=policies.replace("port: 443", f"port: {HUB_PORT}"))
    kubectl("apply", "-k", site.overlay)

    def ended():
        status = json.loads(site.kubectl("get", "rayjob", "aiprod-training", "-o", "json")).get("status", {})
        return status.get("jobDeploymentStatus") in ("Complete", "Failed") and status

    status = until(ended, "the end of the job")
    assert status["jobStatus"] == "SUCCEEDED", status["message"]
    lora = load_file(data / "runs/zorb/zorb.safetensors")
    assert any(factor.any() for name, factor in lora.items() if "lora_B" in name)
