"""A request is made of all of its input, or refused with the way out; no field is accepted and then ignored."""

import base64
import io
import wave
from dataclasses import replace
from fractions import Fraction

import av
import numpy as np
import pytest
from PIL import Image

from aiprod import VideoGenerator, VideoSettings
from aiprod_components.architectures import make_family
from aiprod_components.architectures.diffusers.family import describe_model
from aiprod_components.architectures.diffusers.kinds import KINDS
from aiprod_components.errors import InvalidRequestError
from aiprod_components.pipelines import PIPELINES, fields_of
from aiprod_components.pipelines.request.storage import dump_request, load_request
from aiprod_components.values import exact_rate
from deployments.service.parsing.body import Body
from deployments.service.parsing.other_clients import FIELDS, Ignored, Neutral
from deployments.service.parsing.request_reader import RequestReader
from deployments.service.parsing.uploads import MEDIA
from testbed.servers.api import FAMILY
from tests.support.bodies import body_for, footage, image_url, picture, video_url
from tests.support.components.media.fixtures import no_sandbox as no_sandbox
from tests.support.deployments.api.asking import asked, made

pytestmark = pytest.mark.usefixtures("no_sandbox")


def reading(family, tokens):
    """Return the family with a text encoder that reads so many bytes."""
    family = replace(family)
    vars(family)["text_window"] = ("bytes", tokens)
    return family


def kind(title):
    return next(each for each in KINDS if each.title == title)


SHORT = reading(FAMILY, 32)
WAN = reading(describe_model("wan", kind("Wan 2.1")), 512)
REMOTE = make_family("other", url="http://127.0.0.1:1/v1", engine="vllm-omni")
READER = RequestReader({"miniature": FAMILY, "wan": WAN, "other": REMOTE})
LONG = "a red ball bounces " * 3


def read(reader=READER, **fields):
    return reader.read(Body({"prompt": "a red ball", "seed": 3, **fields}, is_json=True))


def silence(seconds):
    with wave.open(file := io.BytesIO(), "wb") as written:
        written.setparams((1, 2, 8000, 0, "NONE", ""))
        written.writeframes(bytes(2 * round(8000 * seconds)))
    return {"audio_url": f"data:audio/wav;base64,{base64.b64encode(file.getvalue()).decode()}"}


@pytest.mark.parametrize("fields", [{"prompt": LONG}, {"negative_prompt": LONG}, {"next_prompts": [LONG], "num_frames": 57}], ids=min)
def test_a_text_whose_end_is_not_read_is_refused_unless_that_is_allowed(fields):
    reader = RequestReader({"miniature": SHORT})
    with pytest.raises(InvalidRequestError, match=r"reads 32 tokens.*allow_partial") as refused:
        read(reader, **fields)
    assert refused.value.field == min(fields)
    planned = read(reader, **fields, allow_partial=True)
    assert any("reads 32 tokens" in warning for warning in planned.warnings)
    record, _ = dump_request(planned.request)
    assert load_request(record, media=bytes, family=SHORT).plan(SHORT) == planned.plan, "a stored job is not asked again"


def test_the_model_of_the_first_frame_must_read_the_whole_prompt_too():
    reader = RequestReader({"miniature": FAMILY, "stills": reading(replace(FAMILY, name="stills"), 32)})
    with pytest.raises(InvalidRequestError, match="stills reads 32 tokens"):
        read(reader, prompt=LONG, first_frame_model="stills")


def test_a_remix_is_refused_for_its_own_prompt_but_not_for_what_its_source_has_allowed(api, monkeypatch):
    monkeypatch.setitem(vars(FAMILY), "text_window", ("bytes", 32))
    source = made(api, negative_prompt=LONG, allow_partial=True)
    api.finish(api.claim())
    bodies = ({"prompt": "a cube"}, {"prompt": LONG}, {"prompt": LONG, "allow_partial": True})
    assert [api.client().post(f"/v1/videos/{source['id']}/remix", json=body).status_code for body in bodies] == [200, 400, 200]


def test_an_extension_may_go_on_with_the_long_prompt_that_its_source_has_allowed(api, monkeypatch):
    monkeypatch.setitem(vars(FAMILY), "text_window", ("bytes", 32))
    source = made(api, prompt=LONG, num_frames=17, allow_partial=True)
    api.finish(api.claim())
    bodies = ({"video": {"id": source["id"]}, "seconds": 0.5, "prompt": prompt} for prompt in (LONG, LONG + "again"))
    assert [api.client().post("/v1/videos/extensions", json=body).status_code for body in bodies] == [200, 400]


def test_a_remix_is_refused_if_the_model_of_its_first_frame_does_not_read_the_whole_prompt(make_api):
    api = make_api(RequestReader({"miniature": FAMILY, "stills": reading(replace(FAMILY, name="stills"), 32)}))
    source = made(api, first_frame_model="stills")
    api.finish(api.claim())
    assert "stills reads 32 tokens" in api.client().post(f"/v1/videos/{source['id']}/remix", json={"prompt": LONG}).text


def test_a_video_lasts_to_the_end_of_its_audio():
    assert 2.2 <= read(sound=silence(2.2)).request.video.seconds < 2.5


def test_an_audio_beyond_the_longest_video_is_refused_unless_a_length_cuts_it():
    with pytest.raises(InvalidRequestError, match=r"only the first 15\.06 s of its 40\.00 s") as refused:
        read(sound=silence(40))
    assert refused.value.field == "sound"
    assert read(sound=silence(40), seconds=2).warnings == ()


def test_a_crop_that_no_size_asks_for_is_refused():
    keyframes = [{"frame": 0, **image_url(picture(64, 64))}, {"frame": 8, **image_url(picture(32, 64))}]
    with pytest.raises(InvalidRequestError, match=r"keyframes\.1: 50 % of its height"):
        read(keyframes=keyframes)
    assert any("is cropped" in warning for warning in read(keyframes=keyframes, size="128x128").warnings)


@pytest.mark.parametrize("shape", [(160, 90), (90, 160), (160, 120), (120, 160), (192, 80), (90, 196), (96, 96)], ids=str)
@pytest.mark.parametrize(("width", "height"), [(128, 96), (64, 64)])
def test_a_small_model_finds_a_size_for_film_and_photos_of_the_usual_shapes(width, height, shape):
    reader = RequestReader({"miniature": replace(FAMILY, video=replace(FAMILY.video, width=width, height=height))})
    for medium in ({"input_reference": image_url(picture(*shape))}, {"control": "flow", "reference_video": video_url(footage(*shape))}):
        video = read(reader, **medium).request.video
        assert video.width * video.height <= 3 * width * height


@pytest.mark.parametrize("format", ["GIF", "WEBP", "PNG"])
def test_an_animated_image_is_refused_unless_its_first_frame_is_enough(format):
    frames = [Image.new("RGB", (64, 64), colour) for colour in ("red", "blue")]
    frames[0].save(animated := io.BytesIO(), format, save_all=True, append_images=frames[1:])
    frames[0].save(still := io.BytesIO(), format)
    with pytest.raises(InvalidRequestError, match=r"^input_reference: it is animated") as refused:
        read(input_reference=image_url(animated.getvalue()))
    assert refused.value.field == "input_reference"
    assert read(input_reference=image_url(animated.getvalue()), allow_partial=True) and read(input_reference=image_url(still.getvalue()))


def test_an_audio_with_several_tracks_is_refused():
    with av.open(file := io.BytesIO(), "w", format="matroska") as container:
        for track in [container.add_stream("flac", rate=8000, layout="mono") for _ in range(2)]:
            frame = av.AudioFrame.from_ndarray(np.zeros((1, 8000), np.int16), format="s16", layout="mono")
            frame.sample_rate, frame.pts = 8000, 0
            container.mux([*track.encode(frame), *track.encode(None)])
    with pytest.raises(InvalidRequestError, match="only one of its 2 audio tracks"):
        read(sound={"audio_url": f"data:audio/webm;base64,{base64.b64encode(file.getvalue()).decode()}"})


def test_the_tokens_of_a_chat_template_count_among_those_that_are_read():
    flux = reading(describe_model("flux", next(each for each in KINDS if each.pipeline.name == "Flux2Pipeline")), 512)
    with pytest.raises(InvalidRequestError, match="reads 472 tokens"):
        read(RequestReader({"flux": flux}), prompt="x" * 500)


def test_a_negative_prompt_is_dropped_only_where_the_request_itself_turns_guidance_off():
    fast = reading(describe_model("fast", kind("FastWan 2.1")), 512)
    with pytest.raises(InvalidRequestError, match="negative_prompt has no effect"):
        read(RequestReader({"fast": fast}), negative_prompt="blur")
    assert "has no effect" in read(negative_prompt="blur", guidance_scale=1).warnings[0]
    with pytest.raises(InvalidRequestError, match="negative_prompt has no effect"):
        read(negative_prompt="blur", guidance_scale=1, strict=True)


def test_a_span_that_grows_to_whole_latent_frames_is_refused_if_strict():
    retake = {"reference_video": video_url(footage(num_frames=33)), "to_seconds": 33 / 16, "strict": True}
    assert read(**retake, from_seconds=17 / 16)
    with pytest.raises(InvalidRequestError, match=r"from_seconds .* got 1\.25; nearest is 1\.062"):
        read(**retake, from_seconds=1.25)


@pytest.mark.parametrize(
    "written",
    [
        *("<lora:grain:0.8>", "--ar 9:16", "--no blur", "--style raw", "(red:1.4)", "(red fox:2)", "((red))", "（红色：1.2）", "fox::2"),
        *("{red|white}", "[red|white]", "[fox:wolf:0.5]", "__animals__", "embedding:bad_hands", "Negative prompt: blur"),
    ],
)
@pytest.mark.parametrize("model", ["wan", "other"])
@pytest.mark.parametrize("field", ["prompt", "negative_prompt"])
def test_another_tools_syntax_is_named(field, model, written):
    (warning,) = read(model=model, **{field: f"a fox runs {written}"}).warnings
    assert warning.startswith(f"{field}: ") and written[:6] in warning


def test_another_tools_syntax_is_named_in_a_later_prompt():
    assert "next_prompts: '(red:1.4)'" in " ".join(asked(next_prompts=["a (red:1.4) ball"], num_frames=57).warnings)


@pytest.mark.parametrize(
    "prompt",
    [
        "a fox (red, small) runs at dawn (5:30), in a wide frame (16:9), for a child (age: 7)",
        "the sea --calm and blue-- at dawn -- no wind, and 2--3 boats",
        '{"scene": "a fox | a wolf", "shots": [{"seconds": 2.5}], "negative_prompt": "blur", "seed": 3}',
        "integrated_multimodal_description: [Shot 1] <Picture 1> (S1) says <d>[English] Hello.</d> [Shot 2] At 00:03.500, <Audio 1>",
        'a sign reads "BREAK TIME" [0:00-0:03]',
    ],
)
def test_ordinary_brackets_json_and_marks_get_no_warning(prompt):
    assert read(model="wan", prompt=prompt).warnings == ()


def test_a_model_that_is_not_told_the_rate_says_how_fast_it_plays():
    assert "play 1.5 times as fast" in read(model="wan", fps=24).warnings[0]


@pytest.mark.parametrize(("written", "whole"), [(23.98, 24), (29.97, 30), (47.95, 48), (59.94, 60), (119.88, 120)])
def test_a_rate_as_editors_round_it_is_the_exact_one(written, whole):
    assert (exact_rate(written), exact_rate(whole)) == (Fraction(1000 * whole, 1001), whole)


def test_an_error_of_a_renamed_field_is_a_sentence():
    with pytest.raises(InvalidRequestError, match=r"^fps: wan makes 16 frames per second only"):
        read(RequestReader({"wan": replace(WAN, has_one_rate=True)}), fps=25)


@pytest.mark.parametrize("name", ["generate_sound", "generate_audio"])
@pytest.mark.parametrize("pipeline", ["ti2vid_two_stages", "distilled", "ic_lora"])
def test_no_audio_is_made_for_a_client_that_wants_none(pipeline, name):
    assert read(**body_for(pipeline), **{name: False}).plan.steps[-1].call.sound is None
    assert read(model="other", **{name: False}).plan.steps[-1].call.mute


@pytest.mark.parametrize("name", [name for name, rule in FIELDS.items() if isinstance(rule, Neutral)])
def test_a_field_of_another_server_is_refused_with_a_value_that_would_change_something(name):
    with pytest.raises(InvalidRequestError, match="is not supported"):
        read(**{name: 7})


def test_a_webhook_is_refused_where_no_server_would_send_it():
    with pytest.raises(InvalidRequestError, match="webhook_url needs a server"):
        VideoGenerator("miniature").plan("a red ball", VideoSettings(more={"webhook_url": "http://127.0.0.1:1/done"}))


def test_only_fields_that_cannot_change_a_video_are_ignored():
    """A setting is among them if the switch of its feature is refused."""
    of_switches = ("cache_dit_", "progressive_", "frame_interpolation_", "upscaling_", "profile_", "num_profiled_")
    ignored = {name for name, rule in FIELDS.items() if isinstance(rule, Ignored) and not name.startswith(of_switches)}
    assert ignored == {"allow_dynamic_batching", "return_stage_metrics", "vae_use_slicing", "vae_use_tiling", "session_id", "trace"}


# A field of a request -> another value than its default, in a client's words.
CHANGED = {
    "prompt": "a cube",
    "negative_prompt": "blur",
    "next_prompts": ["a cube"],
    "num_frames": 5,
    "seed": 4,
    "fps": 15,
    "size": "128x128",
    "enhance_prompt": True,
    "acceleration": "regular",
    "loras": [{"name": "patterns"}],
    "camera": "jib_up",
    "draft": True,
    "output_format": "wav",
    "mute": True,
    "double_frame_rate": True,
    "best_of": 2,
    "quality_threshold": 0.5,
    "upscale": 4,
    "num_inference_steps": 3,
    "guidance_scale": 2.5,
    "guidance_scale_2": 2.25,
    "guidance_rescale": 0.25,
    "guidance_reuse_after": 0.5,
    "guidance_interval": [0.2, 0.8],
    "skip_guidance": {"scale": 2, "blocks": [0]},
    "projected_guidance": {"parallel": 0.5},
    "sampler": "euler",
    "scheduler": "linear_quadratic",
    "sigmas": [1, 0.5, 0],
    "flow_shift": 7,
    "boundary_ratio": 0.5,
    "modality_guidance_scale": 2.5,
    "modality_direction": "video_to_audio",
    "audio_guidance": {"scale": 2.5},
    "show_masked": True,
    "first_frame_model": "miniature",
    "from_seconds": 0.1,
    "to_seconds": 0.5,
    "mark_hidden": True,
    "image_strength": 0.5,
    "reference_shows": "control",
    "control": "depth",
    "control_scale": 0.5,
    "control_strength": 0.5,
    "reference_strength": 0.5,
    "tracks": [[[0, 1, 1], [4, 9, 9]]],
    "flow": "AAAA",
}
# The descriptions of the first two say so, and the other videos have no audio to mute.
UNCHANGED = {"optical_flow": {"prompt", "seed"}, "retake": {"mute"}, "native": {"mute"}}


@pytest.mark.parametrize("pipeline", PIPELINES)
def test_each_field_of_a_pipeline_changes_its_plan_or_is_refused_or_named(pipeline):
    model = {"native": "wan", "remote": "other"}.get(pipeline, "miniature")
    known = READER.schemas[model, pipeline]["properties"]
    own = {"frame_rate", "width", "height", "extends", "pipeline", "keep_sound", *MEDIA}
    assert fields_of(pipeline, READER.families[model]).keys() - own <= CHANGED.keys()
    body = body_for(pipeline, model=model)
    usual, ignored = read(**body), set()
    for name in CHANGED.keys() & known.keys():
        value = "heun" if name == "sampler" and pipeline != "native" else CHANGED[name]
        try:
            planned = read(**body | {name: value})
        except InvalidRequestError:
            continue
        if planned.plan == usual.plan and not any(name in warning for warning in planned.warnings):
            ignored.add(name)
    assert ignored == UNCHANGED.get(pipeline, set())


@pytest.mark.parametrize("idle", [{"reference_shows": "control"}, {"control_scale": 0.5}], ids=min)
def test_a_field_that_tracks_leave_idle_is_refused_in_a_new_request_only(idle):
    fields = {"tracks": CHANGED["tracks"], "input_reference": image_url(picture(64, 64))}
    with pytest.raises(InvalidRequestError, match=f"{min(idle)} changes nothing"):
        read(**fields, **idle)
    assert read(**fields).request.model_copy(update=idle).plan(FAMILY)


def test_a_stored_control_video_keeps_the_audio_that_it_was_made_with():
    request = read(**body_for("ic_lora")).request
    record, media = dump_request(request)
    assert "keep_sound" not in record and not load_request(record, media=media.__getitem__, family=FAMILY).keep_sound
