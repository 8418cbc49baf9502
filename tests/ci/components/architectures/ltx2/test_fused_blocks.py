"""LTX-2's default path draws what diffusers' plain network draws, with less work."""

import pytest
from torch.nn.modules.module import register_module_forward_pre_hook

from aiprod_components.architectures.ltx2.blocks import JointBlock
from aiprod_components.local import NoProgress
from aiprod_components.plan import fill
from aiprod_components.values import InputImage
from tests.support.bodies import picture
from tests.support.components.architectures.diffusers.drafts import distance
from tests.support.components.architectures.ltx2.desk import calls_of
from tests.support.components.architectures.ltx2.fixtures import one_version_each

ROUNDING = 1e-5  # float32, with sums in another order
VIDEO = {"prompt": "a cat", "seed": 7, "pipeline": "ti2vid_one_stage", "num_frames": 17, "height": 64, "width": 96}
PERTURBED = {"skip_guidance": {"scale": 1.0, "blocks": (1,)}}
CASES = {
    "from a picture": {"image": {"picture": InputImage(picture())}},
    "from text": {},
    "with LoRAs": {"loras": [{"name": "dolly", "scale": 0.6}, {"name": "distilled"}]},
}


def draft_of(desk, **fields):
    plan = desk.ask(**VIDEO | {"num_inference_steps": 2} | fields).plan(desk.family)
    return fill(calls_of(plan)["draft"], desk.run(plan))


def apart(made, expected):
    return max(distance(made.video, expected.video), distance(made.audio, expected.audio))


@pytest.mark.parametrize(("version", "fields"), one_version_each(CASES))
def test_fused_blocks_draw_what_the_reference_draws(version, fields, desk):
    fused = desk(version, variant="dev")
    plain = desk(version, variant="dev", reference=True)
    call = draft_of(fused, **fields)
    assert 0 < apart(*(each.stages["denoiser"].run(call, NoProgress()) for each in (fused, plain))) < ROUNDING


def test_each_perturbed_pass_of_a_batch_goes_on_from_its_own_conditional_pass(desk):
    fused = desk("2.3", variant="dev")
    calls = [
        draft_of(fused, seed=1, **PERTURBED),
        draft_of(fused, seed=2, skip_guidance={"scale": 1.0, "blocks": (0,)}),
        draft_of(fused, seed=3, prompt="rain", loras=[{"name": "dolly"}], **PERTURBED),
    ]
    denoiser = fused.stages["denoiser"]
    states = denoiser.step(denoiser.step([denoiser.start(call) for call in calls]))
    plain = desk("2.3", variant="dev", reference=True).stages["denoiser"]
    for call, state in zip(calls, states, strict=True):
        assert apart(denoiser.finish(state), plain.run(call, NoProgress())) < ROUNDING


def test_a_perturbed_pass_computes_no_block_before_the_perturbed_one(desk):
    fused = desk("2.3", variant="dev")
    denoiser = fused.stages["denoiser"]
    state = denoiser.start(draft_of(fused, **PERTURBED))
    layers = []
    with register_module_forward_pre_hook(lambda layer, _: layers.append(layer)):
        denoiser.step([state])
    first, second, *_ = (layer for layer in layers if isinstance(layer, JointBlock))
    assert layers.count(first) == layers.count(second) - 1
