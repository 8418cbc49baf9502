"""Models that take a first frame make long videos in chunks, and extend them."""

import io
from dataclasses import replace
from functools import cache

import av
import numpy as np
import pytest
import torch
from hypothesis import given, settings
from hypothesis import strategies as st
from PIL import Image

from aiprod.capacity.rehearsal.runner import Rehearsal
from aiprod_components.architectures import make_family
from aiprod_components.calls import Sample
from aiprod_components.devices.detection import CPU
from aiprod_components.errors import InvalidRequestError
from aiprod_components.local import LocalStages, NoProgress, run_plan
from aiprod_components.media.decode import decode_video
from aiprod_components.media.readers import video_probe
from aiprod_components.pipelines.request.derived import extend_request
from aiprod_components.plan import fill, identify
from deployments.service.parsing.body import Body
from deployments.service.parsing.request_reader import RequestReader
from tests.support.components.architectures.diffusers.asking import Served, pattern, sent, sent_video
from tests.support.small_videos import run_steps
from tests.support.threads import torch_threads
from tests.support.tiny_models import write_echo, write_h3, write_model

WRITERS = {"h3": write_h3, "echo": write_echo}
WINDOWS = {"h3": 124, "echo": 17, "wan-vace": 17}  # short chunks keep the tests quick; the others have 9 frames


@pytest.fixture(scope="module")
def serve(tmp_path_factory):
    @cache
    def serve(name, *, has_short_chunks=True):
        folder = tmp_path_factory.mktemp("long") / name
        folder.mkdir()
        served = Served(WRITERS[name](folder) if name in WRITERS else write_model(name, folder))
        if has_short_chunks:
            served.family = replace(served.family, chaining=replace(served.family.chaining, window=WINDOWS.get(name, 9)))
            served.reader = RequestReader({"it": served.family})
        return served

    with torch_threads(1):
        yield serve


def results_of(served, **fields):
    planned = served.read(**{"num_inference_steps": served.family.limits.min_steps} | fields)
    return planned.plan, run_steps(planned.plan, served.stages)


def frames_of(results):
    return np.load(io.BytesIO(results["video"].data))


def samples_in(plan):
    return [step.call for step in plan.steps if isinstance(step.call, Sample)]


@pytest.mark.parametrize(
    ("name", "num_frames"),
    [
        ("wan-2.2-5b", 13),
        ("h3", 141),
        pytest.param("echo", 25, marks=pytest.mark.slow),
        pytest.param("wan-2.1-i2v", 13, marks=pytest.mark.slow),
    ],
)
def test_a_later_chunk_is_image_to_video_from_the_last_frame_with_its_own_prompt(serve, name, num_frames):
    served = serve(name)
    first = {"input_reference": sent(pattern(served.side)), "output_format": "npy"}
    window = served.family.chaining.window
    plan, results = results_of(served, num_frames=num_frames, next_prompts=["a blue box"], **first)
    frames = frames_of(results)
    assert len(frames) == num_frames
    assert np.array_equal(frames[:window], frames_of(results_of(served, num_frames=window, **first)[1]))

    second = samples_in(plan)[1]
    by_hand = first | {"input_reference": sent(Image.fromarray(frames[window - 1])), "prompt": "a blue box", "seed": second.seed}
    _, alone = results_of(served, num_frames=second.video.num_frames, **by_hand)
    assert torch.equal(results["draft_2"].data, alone["draft"].data)
    # Its frames follow from the second on, and differ only by a gain and an offset for each colour.
    expected = frames_of(alone)[1 : num_frames - window + 1]
    for channel in range(3):
        is_unclipped = (frames[window:, ..., channel] % 255) > 0
        made, drawn = frames[window:, ..., channel][is_unclipped], expected[..., channel][is_unclipped]
        assert np.abs(np.polyval(np.polyfit(drawn, made, 1), drawn) - made).max() < 1


def test_vace_gets_nine_given_frames_and_then_the_rest_of_its_control_video(serve):
    served = serve("wan-vace")
    control = sent_video([Image.new("RGB", (served.side, served.side), (10 * number,) * 3) for number in range(25)])
    plan, results = results_of(served, num_frames=25, reference_video=control, output_format="npy")
    call = next(step.call for step in plan.steps if step.name == "first_frame_2")
    media = served.stages["vae_encoder"].prepare(fill(call, results), NoProgress())
    assert np.array_equal(torch.stack(media.frames[:9]), frames_of(results)[8:17])
    assert [round(frame.float().mean().item() / 10) for frame in media.frames[9:]] == list(range(17, 25))
    assert [mask.unique().tolist() for mask in media.masks] == [[0]] * 9 + [[255]] * 8


def test_what_a_still_mask_leaves_is_the_clips_in_every_chunk_and_in_the_stream(serve):
    served = serve("wan-vace")
    side = served.side
    mask = Image.new("L", (side, side))
    mask.paste(255, (0, 0, side // 2, side))
    clip = sent_video([Image.new("RGB", (side, side), (10 * number,) * 3) for number in range(25)])
    _, results = results_of(served, num_frames=25, reference_video=clip, mask=sent(mask), stream=True)
    for data in (results["video"].data, results["part_1"].added + results["part_2"].added):
        with av.open(io.BytesIO(data)) as file:
            kept = [frame.to_ndarray(format="rgb24")[:, -4:].mean() for frame in file.decode(video=0)]
        assert [round(level / 10) for level in kept] == list(range(25))


def test_the_stream_of_a_model_with_audio_has_the_files_frames_and_audio(serve):
    _, results = results_of(serve("h3"), num_frames=141, stream=True)

    def read(data):
        with av.open(io.BytesIO(data)) as file:
            frames = np.stack([frame.to_ndarray(format="gray") for frame in file.decode(video=0)]).astype(float)
        with av.open(io.BytesIO(data)) as file:
            return frames, np.concatenate([frame.to_ndarray()[0] for frame in file.decode(audio=0)])

    whole, streamed = read(results["video"].data), read(results["part_1"].added + results["part_2"].added)
    assert results["sound"].samples.shape[2] == 141 * 32_000 // 24
    assert len(whole[0]) == len(streamed[0]) == 141
    assert np.corrcoef(whole[0][124:].ravel(), streamed[0][124:].ravel())[0, 1] > 0.9  # both are lossy; unrelated frames give 0
    second_chunk = slice(125 * 32_000 // 24, 140 * 32_000 // 24)
    assert np.corrcoef(whole[1][second_chunk], streamed[1][second_chunk])[0, 1] > 0.9


@pytest.mark.parametrize(("name", "num_frames"), [("wan-2.2-5b", 9), ("wan-2.2-5b", 1), ("wan-vace", 5), ("wan-vace", 21)])
def test_an_extension_samples_only_its_new_chunk_and_keeps_the_frames_of_its_source(serve, name, num_frames):
    served = serve(name)
    source = served.read(num_frames=num_frames, num_inference_steps=1, output_format="npy")
    longer = extend_request(source.request, prompt="a blue box", num_frames=4, family=served.family)
    plan = longer.model_copy(update={"output_format": "npy"}).plan(served.family)
    known = set(identify(source.plan, fingerprint="").values())
    identities = identify(plan, fingerprint="")
    assert sum(identities[step.name] not in known for step in plan.steps if isinstance(step.call, Sample)) == 1
    before, after = (frames_of(run_steps(each, served.stages)) for each in (source.plan, plan))
    assert len(after) == num_frames + 4 and np.array_equal(after[:num_frames], before)


@pytest.mark.parametrize("name", ["h3", "wan-vace"])
@settings(max_examples=25, deadline=None, derandomize=True)
@given(latents=st.lists(st.integers(1, 30), min_size=1, max_size=3))
def test_chunks_have_lengths_that_the_model_makes_and_the_last_frame_ends_the_first_video(serve, name, latents):
    served = serve(name, has_short_chunks=False)
    family = served.family
    first_length = family.limits.min_frames + latents[0] * family.grid.time
    request = served.read().request.model_copy(update={"num_frames": first_length, "last_frame": last_frame_of(served)})
    for count in latents[1:]:
        request = extend_request(request, prompt="more", num_frames=count * family.grid.time, family=family)
    plan = request.plan(family)
    samples = samples_in(plan)
    for call in samples:
        assert family.limits.min_frames <= call.video.num_frames <= {"h3": 345, "wan-vace": 81}[name]
        family.grid.check(call.video, space_multiple=1)
    (ending,) = (index for index, call in enumerate(samples) if call.has_last_frame)
    if splices := plan.steps[-1].call.splices:
        shown = [splice.end - splice.overlap for splice in splices]
        assert min(shown) > 0 and sum(shown) == request.num_frames and sum(shown[: ending + 1]) == first_length
        assert splices[ending].end == splices[ending].num_frames


@cache
def last_frame_of(served):
    return served.read(last_frame=sent(pattern(served.side))).request.last_frame


def test_a_long_video_is_rehearsed_and_its_decoder_needs_the_memory_of_one_chunk(serve):
    served = serve("wan-2.2-5b")
    short, long = (Rehearsal(served.family, served.read(num_frames=count).plan).stages["vae_decoder"] for count in (9, 25))
    assert long.peak_bytes <= 1.1 * short.peak_bytes and long.flops == pytest.approx(5 * short.flops, rel=0.01)


@pytest.mark.parametrize("fields", [{"num_frames": 161}, {"num_frames": None, "seconds": 10}, {"next_prompts": ["more"]}])
def test_a_model_that_takes_no_first_frame_says_which_models_do(serve, fields):
    with pytest.raises(InvalidRequestError, match=r"such as Wan 2\.2 5B"):
        serve("wan-2.1", has_short_chunks=False).read(**fields)


def test_its_video_is_not_extended_either(serve):
    served = serve("wan-2.1", has_short_chunks=False)
    with pytest.raises(InvalidRequestError, match=r"it cannot continue a video; .*such as Wan 2\.2 5B"):
        extend_request(served.read().request, prompt="more", num_frames=4, family=served.family)


def test_a_mask_video_is_refused_beyond_one_chunk(serve):
    served = serve("wan-vace")
    clip = sent_video([pattern(served.side)] * 25)
    with pytest.raises(InvalidRequestError, match=r"mask_video is for one chunk of at most 17 frames, and this video has 2; .*still mask"):
        served.read(num_frames=25, reference_video=clip, mask_video=clip)
    short = served.read(num_frames=9, reference_video=clip, mask_video=clip, allow_partial=True).request
    with pytest.raises(InvalidRequestError, match="mask_video is for one chunk"):
        extend_request(short, prompt="more", num_frames=4, family=served.family).plan(served.family)


def test_no_video_is_too_long_to_be_the_input_of_another(serve):
    with pytest.raises(InvalidRequestError, match=f"at most {video_probe.MAX_SECONDS} seconds"):
        serve("wan-2.2-5b").read(num_frames=801, fps=1)


@pytest.mark.parametrize("name", ["wan-2.2-5b", pytest.param("h3", marks=pytest.mark.slow)])
def test_a_film_continues_a_shot_of_another_model(serve, name):
    served = serve(name)
    miniature = make_family("miniature")
    first = {"prompt": "a red ball", "model": "miniature/ti2vid_one_stage", "size": "64x64", "num_frames": 5, "num_inference_steps": 1}
    second = {"prompt": "a", "size": "64x64", "num_frames": WINDOWS.get(name, 9), "num_inference_steps": served.family.limits.min_steps}
    body = Body({"model": "it", "shots": [first, second | {"continues": True}]}, is_json=True)
    plan = RequestReader({"it": served.family, "miniature": miniature}).read(body).plan
    others = LocalStages(miniature, device=CPU)
    stages = {step.stage_id: (others if step.other_family else served.stages)[step.call.stage] for step in plan.steps}
    assert plan.other_families == ["miniature"]
    assert len(decode_video(run_plan(plan, stages=stages).data)) == 4 + round(second["num_frames"] * 16 / served.family.video.frame_rate)
