"""Wan guides only part of its steps on request, and does not compute the passes that this saves.

A pattern has a letter for each step: its difference is computed (c) or reused (r), or it has no guidance (-).
"""

import json

import diffusers
import pytest
import torch
from torch.nn.modules.module import register_module_forward_hook

from aiprod_client import VideoSettings
from aiprod_client.grpc_client import ask_for
from aiprod_components.calls import Pause, Sample
from aiprod_components.errors import InvalidRequestError
from aiprod_components.pipelines.request.storage import dump_request
from aiprod_components.plan import describe
from aiprod_components.stages.offloaded_state import OffloadedState
from deployments.api.proto.messages import read_body
from testbed.models.tiny_diffusers import MODELS, VARIANTS
from tests.support.components.architectures.diffusers.asking import PROMPT, SEED, Served, pattern, sent
from tests.support.components.architectures.diffusers.drafts import distance, draft_of, drawn, latents_in
from tests.support.components.architectures.diffusers.ranks import on_ranks
from tests.support.components.architectures.diffusers.schedules import shifted
from tests.support.components.architectures.diffusers.steps import ROUNDING, passes_through, stored
from tests.support.parameters import slow_but

# The steps begin at 1, 0.94, 0.86, 0.75, 0.6 and 0.38. Of two transformers, each takes three.
GUIDED = {"num_inference_steps": 6, "flow_shift": 3, "guidance_scale": 4, "negative_prompt": "blur"}
TWO = GUIDED | {"guidance_scale_2": 3, "boundary_ratio": 0.8}
BOTH = {"guidance_interval": [0.5, 0.95], "guidance_reuse_after": 0.2}
CASES = {
    "-cccc-": {"guidance_interval": [0.5, 0.95]},
    "cccccr": {"guidance_reuse_after": 0.9},
    "crrcrr": {"guidance_reuse_after": 0},
    "-crcr-": BOTH,
    "---crr": {"guidance_reuse_after": 0, "guidance_scale": 1},
    "crr---": {"guidance_reuse_after": 0, "guidance_scale_2": 1},
}
FLOAT32 = 1e-5  # rounding, where the same sum is written in another order
WANS = [name for name in MODELS | VARIANTS if name.startswith(("wan", "skyreels"))]


@pytest.fixture(scope="module")
def a14b(folder_of):
    return Served(folder_of("wan-2.2-a14b"))


def for_the_vae(latents, vae):
    mean, deviation = (torch.tensor(vae.config[name]).reshape(-1, 1, 1, 1) for name in ("latents_mean", "latents_std"))
    return latents * deviation + mean


@torch.no_grad()
def plain_loop(pipeline, letters):
    """Sample with diffusers' parts. A reused difference is applied as FastVideo's DenoisingStage does it."""
    prompt, negative = pipeline.encode_prompt(PROMPT, "blur", max_sequence_length=512)
    scheduler = shifted(pipeline, 3).scheduler
    scheduler.set_timesteps(len(letters))
    x = torch.randn(1, 16, 2, 4, 4, generator=torch.Generator().manual_seed(SEED))
    difference = 0
    for timestep, letter in zip(scheduler.timesteps, letters, strict=True):
        transformer, scale = (pipeline.transformer, 4) if timestep >= 800 else (pipeline.transformer_2, 3)
        velocity = transformer(x, timestep[None], prompt).sample
        if letter == "c":
            difference = velocity - transformer(x, timestep[None], negative).sample
        if letter != "-":
            velocity = velocity + (scale - 1) * difference
        x = scheduler.step(velocity, timestep, x).prev_sample
    return for_the_vae(x, pipeline.vae)


@pytest.mark.parametrize("letters", CASES)
def test_the_latents_are_those_of_a_plain_loop_in_the_planned_passes(letters, a14b):
    call = draft_of(a14b, **TWO | CASES[letters])
    passes = passes_through(a14b.stages["denoiser"])
    made = drawn(a14b.stages["denoiser"], call)
    assert len(passes) == call.work(a14b.family.grid).network_calls == len(letters) + letters.count("c")
    pipeline = a14b.whole()
    error = distance(made, plain_loop(pipeline, letters))
    assert error < FLOAT32
    assert error < distance(made, plain_loop(pipeline, "cccccc")) / 20, "full guidance must be told apart"


@pytest.mark.parametrize("name", slow_but(WANS, "wan-2.2-5b"))
def test_every_wan_follows_its_own_pipeline_with_the_second_passes_replaced(name, folder_of):
    served = Served(folder_of(name))
    kind = served.family.kind
    pipeline = shifted(served.whole(getattr(diffusers, (kind.image_pipeline or kind.pipeline).name)), 3)
    letters = "-ccrr-" if served.family.can_split else "-crrr-"  # the folder's boundary comes after two steps
    predictions = []

    def replace_second(module, _, made):
        if not type(module).__name__.endswith("Transformer3DModel"):
            return None
        predictions.append(made[0])
        step, is_second = divmod(len(predictions) - 1, 2)
        if is_second and letters[step] != "c":
            difference = predictions[-4] - predictions[-3] if letters[step] == "r" else 0
            predictions[-1] = predictions[-2] - difference
        return (predictions[-1],)

    fields = GUIDED | BOTH | {"sampler": "unipc"}
    arguments = {"height": served.side, "width": served.side, "num_frames": served.frames, "output_type": "latent"}
    arguments |= {key: value for key, value in GUIDED.items() if key != "flow_shift"}
    if kind.image_pipeline is not None and name != "wan-vace":
        arguments["image"] = pattern(served.side)
        fields["input_reference"] = sent(arguments["image"])
    if "last_frame" in kind.required_fields:
        arguments["last_image"] = pattern(served.side, shift=90)
        fields["last_frame"] = sent(arguments["last_image"])
    with register_module_forward_hook(replace_second):
        expected = pipeline(prompt=PROMPT, generator=torch.Generator().manual_seed(SEED), **arguments).frames
    assert distance(served.latents(**fields), for_the_vae(expected, pipeline.vae)) < FLOAT32


def test_the_interval_includes_its_ends(a14b):
    passes = passes_through(a14b.stages["denoiser"])
    drawn(a14b.stages["denoiser"], draft_of(a14b, steps=None, sigmas=[1, 0.9, 0.3, 0.1, 0], guidance_interval=[0.9, 1]))
    assert len(passes) == 2 + 2 + 1 + 1


@pytest.mark.parametrize("options", slow_but([{}, {"cache": 1e9}, {"reference": True, "precision": "bfloat16"}], {"cache": 1e9}), ids=str)
def test_requests_that_take_turns_and_resume_give_the_uninterrupted_latents(options, folder_of):
    served = Served(folder_of("wan-2.2-a14b"), **options)
    denoiser = served.stages["denoiser"]
    states = [denoiser.start(draft_of(served, **TWO | CASES[letters])) for letters in ("crrcrr", "-crcr-")]
    for _ in range(6):
        states = [denoiser.resume(denoiser.start(state.call), stored(denoiser.save_checkpoint(state))) for state in states]
        states = [denoiser.step([OffloadedState(state).restore()])[0] for state in states]
    assert all(torch.equal(latents_in(denoiser.finish(state)), drawn(denoiser, state.call)) for state in states)


def check_batches(served, denoiser):
    """Step all requests of the first one's kind together, so that they meet at different steps."""
    cases = [*CASES.values(), {}, {"guidance_scale_2": 1}]
    waiting = [denoiser.start(draft_of(served, seed=seed, **TWO | fields)) for seed, fields in enumerate(cases)]
    passes = passes_through(denoiser)
    while waiting:
        kind = denoiser.kind(waiting[0])
        stepped = denoiser.step([state for state in waiting if denoiser.kind(state) == kind])
        waiting = [state for state in waiting if denoiser.kind(state) != kind]
        for state in stepped:
            if state.done < state.total:
                waiting.append(state)
            else:
                assert distance(latents_in(denoiser.finish(state)), drawn(served.stages["denoiser"], state.call)) < ROUNDING
    assert max(passes) > 2


def test_requests_at_different_steps_share_batches(a14b):
    check_batches(a14b, a14b.stages["denoiser"])


@pytest.mark.slow
@pytest.mark.parametrize("parallel", ["sequence", "guidance"])
def test_two_ranks_draw_such_batches_as_one_process_does(parallel, folder_of):
    served = Served(folder_of("wan-2.2-a14b"), parallel=parallel)
    with on_ranks(served.family) as shared:
        check_batches(served, shared)


def test_two_pools_make_the_same_frames_and_are_priced_by_their_own_passes(a14b, folder_of):
    split = Served(folder_of("wan-2.2-a14b"), split=True)
    fields = TWO | BOTH | {"guidance_reuse_after": 0.5}  # -cc and cr-
    plan = split.read(**fields).plan
    assert [plan.work_of(step).network_calls for step in plan.steps if isinstance(step.call, Sample)] == [5, 4]
    assert split.make(**fields) == a14b.make(**fields)


def test_a_draft_is_priced_by_the_passes_of_its_steps(a14b):
    call = a14b.call(**TWO | CASES["-crcr-"])
    assert [Pause(call, steps).work(a14b.family.grid).network_calls for steps in (1, 2, 3, 4)] == [1, 3, 4, 6]


def test_a_request_without_the_fields_is_planned_and_stored_without_them(a14b):
    asked = a14b.read(**TWO)
    assert '"partial_guidance": null' in json.dumps(describe(asked.plan))
    assert dump_request(asked.request)[0].keys().isdisjoint(BOTH)


def test_grpc_carries_the_clients_settings(a14b):
    message = ask_for(PROMPT, VideoSettings(guidance_interval=(0.5, 1), guidance_reuse_after=0))
    request = a14b.reader.read(read_body(message)).request
    assert (request.guidance_interval, request.guidance_reuse_after) == ((0.5, 1), 0)


@pytest.mark.parametrize(
    ("name", "fields", "said"),
    [
        ("wan-2.1", {"guidance_interval": [0.8, 0.2]}, "got 0.8 and 0.2"),
        ("wan-2.1", {"guidance_reuse_after": 25}, "guidance_reuse_after: .* got 25"),
        ("wan-2.1", {"guidance_interval": [0.2, 1], "guidance_scale": 1}, "guidance_interval needs guidance, and guidance_scale is 1"),
        ("wan-dmd", {"guidance_reuse_after": 0.5}, "guidance_reuse_after needs guidance, and guidance_scale is 1"),
        ("flux-dev", {"guidance_interval": [0.2, 1]}, "name Wan"),
        ("cogvideox", {"guidance_reuse_after": 0.5}, "name Wan"),
    ],
)
def test_what_cannot_be_used_is_refused_by_name(name, fields, said, folder_of):
    with pytest.raises(InvalidRequestError, match=said) as refusal:
        Served(folder_of(name)).read(**fields)
    assert refusal.value.field == next(iter(fields))
