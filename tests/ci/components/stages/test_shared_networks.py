"""Equal networks are loaded and counted once in a process, and LoRAs are read once."""

from concurrent.futures import ThreadPoolExecutor
from functools import partial
from types import SimpleNamespace

import pytest

from aiprod.capacity.gpus import GPUKind
from aiprod.capacity.memory.fit import fit_together
from aiprod.capacity.rehearsal.runner import Rehearsal, StageNeeds
from aiprod_components.architectures import make_family
from aiprod_components.devices.detection import CPU
from aiprod_components.families import content
from aiprod_components.families.weight_sizes import StageNetwork, added_by_stage, added_fractions
from aiprod_components.local import LocalStages, run_plan
from aiprod_components.pipelines import parse_request
from aiprod_components.stages import make_stage, stages_of
from aiprod_components.stages.lora_cache import lora_cache_of
from deployments.config.settings import HOST_BYTES
from deployments.replica.gpu.residency import GPU
from deployments.replica.gpu.weight_groups import count_bytes, find_weights
from testbed.models.tiny_ltx2 import make_lora
from tests.support.components.architectures.diffusers.loras import write_lora
from tests.support.tiny_models import make_folder, write_model


def load(gpu, family):
    return {name: gpu.load(name, partial(make_stage, name, family, device=CPU)) for name in stages_of(family)}


def share_weights(one, other):
    mine, theirs = (find_weights(stage, CPU).storages.keys() for stage in (one, other))
    return count_bytes(mine & theirs) > count_bytes(mine) / 2


def plan_of(family, **fields):
    small = {"prompt": "a ball", "seed": 1, "height": 64, "width": 64, "num_frames": 9}
    return parse_request(small | fields, family=family).plan(family)


@pytest.fixture
def wan(tmp_path):
    return lambda name, **args: make_family(name, weights=str(write_model("wan-2.2-5b", tmp_path / name)), **args)


@pytest.mark.parametrize(("variant", "is_shared"), [("distilled", True), ("dev", False)])
def test_the_refiner_has_the_denoisers_transformer_unless_a_lora_is_fused_into_it(variant, is_shared, tmp_path):
    folder = make_folder(tmp_path / "ltx", "2.3")
    lora = make_lora(tmp_path / "distilled.safetensors", folder)
    family = make_family("ltx2", weights=str(folder), variant=variant, distilled_lora=str(lora))
    stages = load(GPU(CPU), family)
    assert share_weights(stages["denoiser"], stages["refiner"]) == is_shared
    assert share_weights(stages["vae_encoder"], stages["vae_decoder"])
    added = added_by_stage(family, stages)
    assert (added["refiner"], added["vae_decoder"]) == (0 if is_shared else 1, 0)


def test_two_models_share_equal_networks_but_not_their_loras(wan):
    one, other = wan("one"), wan("other", tiling="never")
    gpu = GPU(CPU)
    mine, theirs = load(gpu, one), load(gpu, other)
    for stage in ("text_encoder", "vae_encoder", "denoiser", "vae_decoder"):
        assert share_weights(mine[stage], theirs[stage]), stage
    for seed, (family, stages) in enumerate([(one, mine), (other, theirs)]):
        write_lora(family.weights / "loras/style.safetensors", family, seed=seed)
        plan = plan_of(family, num_inference_steps=1, loras=[{"name": "style"}])
        made = run_plan(plan, stages=stages)
    assert made.frames_digest == run_plan(plan, stages=LocalStages(other, device=CPU)).frames_digest


def test_another_precision_is_another_network(wan):
    families = wan("one"), wan("other", precision="float8")
    process = [(family, stage) for family in families for stage in ("text_encoder", "vae_decoder")]
    assert added_fractions(process) == [1, 1, 1, 0]


def test_weights_that_differ_where_no_sample_looks_are_not_shared(wan, monkeypatch):
    one, other = (StageNetwork(wan(name), "text_encoder", "text_encoder") for name in ("one", "other"))
    (file,) = other.family.content_of("text_encoder").files
    changed = bytearray(file.read_bytes())
    changed[-4] ^= 1
    file.write_bytes(changed)
    monkeypatch.setattr(content, "sampled_digest", lambda _: "")
    assert not one.equals(other, is_exact=True)


def test_a_lora_is_read_once_while_it_is_held_or_within_the_budget(wan):
    for budget in (0, 10**6):
        family = wan(f"wan{budget}", lora_host_bytes=budget)
        write_lora(family.weights / "loras/style.safetensors", family)
        cache, uses = lora_cache_of(family), [family.lora("style").use()]
        with ThreadPoolExecutor(2) as pool:
            held = list(pool.map(cache.read_ahead, [uses] * 4))
        assert set(held) == {lora_cache_of(family).read_ahead(uses)}
        assert (cache.unread_bytes(uses) == 0) == (budget > 0)


def test_fit_counts_equal_networks_once_and_loras_up_to_their_budgets():
    family = make_family("miniature", lora_gpu_bytes=1000, lora_host_bytes=3000)
    rehearsal = Rehearsal(family, plan_of(family))
    roomy, full = (fit_together(rehearsal, family, GPUKind("card", size)) for size in (80, 0.5))
    weights = {stage: needs.weight_bytes for stage, needs in rehearsal.stages.items()}
    assert roomy.weight_bytes <= sum(weights.values()) - weights["vae_decoder"]
    assert (roomy.swaps_weights, roomy.gpu_lora_bytes, roomy.host_lora_bytes) == (False, pytest.approx(2000, rel=0.1), 3000)
    assert (full.swaps_weights, full.ram_bytes) == (True, full.weight_bytes + 3000 + 2 * HOST_BYTES)


def test_fit_needs_no_video_decoder():
    rehearsal = SimpleNamespace(stages={"denoiser": StageNeeds(weight_bytes=10**9, peak_bytes=10**11)}, passes_of=lambda _: 1)
    assert fit_together(rehearsal, make_family("miniature"), GPUKind("card", 24)).swaps_weights


def test_the_distilled_lora_is_kept_outside_the_budget():
    family = make_family("miniature", lora_host_bytes=0)
    cache = lora_cache_of(family)
    uses = [family.lora("distilled").use()]
    cache.read_ahead(uses)
    assert cache.unread_bytes(uses) == 0
