"""Pipelines of a plugin, which chain two models and the plugin's stages. The second model is the miniature under another name."""

import io

import av
import numpy as np
import pytest
from PIL import Image

from aiprod import InvalidRequestError, VideoGenerator, VideoSettings
from aiprod_components.architectures import make_family
from aiprod_components.devices.detection import CPU
from aiprod_components.local import LocalStages, run_plan
from aiprod_components.miniature import SHIPPED_WEIGHTS
from aiprod_components.pipelines.features.moderation import with_moderation_checks
from deployments.service.parsing.body import Body
from deployments.service.parsing.request_reader import RequestReader

SOURCE = """
class Fields(BaseModel):
    mood: str = ""
    amount: int = 1
class Brighten(Bare):
    def run(self, frames, call):
        yield from (piece + call.fields.amount for piece in frames)
SMALL = {"size": "32x32", "num_inference_steps": 2}
def animated(graph):
    still = graph.generate("other/ti2vid_one_stage", graph.prompt + graph.fields.mood, num_frames=1, **SMALL)
    return graph.generate("miniature/ti2vid_one_stage", graph.prompt, input_reference=still, num_frames=5, **SMALL)
def by_other(graph):
    return graph.generate("other/ti2vid_one_stage", graph.prompt, num_frames=65, **SMALL)
def twice(graph):
    still = graph.generate("miniature/ti2vid_one_stage", graph.prompt, num_frames=1, **SMALL)
    return graph.run("brighten", graph.run("brighten", still, amount=10), amount=20)
def redrawn(graph):
    sketch = graph.generate("miniature/ti2vid_one_stage", graph.prompt, num_frames=9, **SMALL)
    return graph.generate("miniature/ic_lora", graph.prompt, reference_video=sketch, control="detail", size="64x64")
def retaken(graph):
    clip = graph.generate("miniature/ti2vid_one_stage", graph.prompt, num_frames=17, size="64x64", num_inference_steps=2)
    return graph.generate("miniature/retake", graph.prompt, reference_video=clip, from_seconds=0.5, to_seconds=1, size="64x64")
def misspelt(graph):
    return graph.run("brighten", graph.generate("miniature", graph.prompt), amont=2)
def misplaced(graph):
    return graph.generate("miniature", graph.prompt, amount=2)
def timed(graph):
    return graph.generate("miniature/ti2vid_one_stage", graph.prompt, seconds=1, fps=12, **SMALL)
def drafted(graph):
    return graph.generate("miniature", graph.prompt, draft=True)
def overdone(graph):
    return graph.generate("miniature", graph.prompt, guidance_scale=1000)
PIPELINES = (animated, by_other, twice, redrawn, retaken, misspelt, misplaced, timed, drafted, overdone)
plugin = Plugin(
    fields=Fields,
    stages=[Stage("brighten", Brighten, takes="frames", when=lambda fields: fields.amount > 0)],
    pipelines=[Pipeline(each.__name__, each) for each in PIPELINES],
)
"""


@pytest.fixture
def read(site):
    site.add("acme", SOURCE)

    def read(pipeline, *, marked=(), **fields):
        families = {
            name: make_family(name, weights=str(SHIPPED_WEIGHTS), plugins=["acme"], watermark="visible" if name in marked else None)
            for name in ("miniature", "other")
        }
        return RequestReader(families).read(Body({"model": f"miniature/{pipeline}", "prompt": "a red ball", **fields}, is_json=True))

    return read


@pytest.mark.parametrize(("marked", "amount"), [("miniature", 0), ("other", 1)])
def test_no_request_loses_a_watermark_between_two_models(read, marked, amount):
    with pytest.raises(InvalidRequestError, match=f"would lose the watermark of {marked}"):
        read("by_other", marked=[marked], amount=amount)
    assert read("by_other", marked=["miniature", "other"], amount=amount).plan.other_families == ["other"]


@pytest.mark.parametrize(
    ("pipeline", "said"),
    [("misspelt", "the field amont, which acme lacks"), ("misplaced", "give it to `run`"), ("drafted", "gives draft to `generate`")],
)
def test_a_field_that_would_be_ignored_is_refused(read, pipeline, said):
    with pytest.raises(InvalidRequestError, match=said):
        read(pipeline)


def test_a_pipeline_is_named_for_a_setting_that_the_client_has_not_sent(read):
    with pytest.raises(InvalidRequestError, match="pipeline overdone asks miniature: guidance_scale") as refusal:
        read("overdone")
    assert refusal.value.field == "pipeline"


def test_a_pipeline_can_ask_for_seconds(read):
    assert read("timed").plan.shape.num_frames == 13  # the miniature makes 1 + a multiple of 4


@pytest.mark.parametrize(
    ("pipeline", "fields", "streams"),
    [
        ("timed", {}, ["h264", "aac"]),
        ("timed", {"mute": True}, ["h264"]),
        ("timed", {"mute": True, "amount": 0}, ["h264"]),
        ("twice", {}, ["png"]),
        ("twice", {"output_format": "webp"}, ["webp"]),
        ("twice", {"output_format": "mp4"}, ["h264"]),
    ],
)
def test_the_result_has_the_format_and_the_audio_that_the_request_asks_for(read, pipeline, fields, streams):
    planned = read(pipeline, **fields)
    video = run_plan(planned.plan, stages=LocalStages(planned.family, device=CPU))
    with av.open(io.BytesIO(video.data)) as file:
        assert [stream.codec_context.name for stream in file.streams] == streams


def test_an_image_format_is_refused_for_a_pipeline_that_makes_a_video(read):
    with pytest.raises(InvalidRequestError, match=r"output_format png cannot hold .* 13 frames"):
        read("timed", output_format="png")


def test_a_clip_as_a_reference_brings_its_audio(site):
    site.add("acme", SOURCE)
    with VideoGenerator("miniature", plugins=["acme"], device="cpu") as generator:
        video = generator.generate("a red ball", VideoSettings(pipeline="retaken", seed=1))
    with av.open(io.BytesIO(video.data)) as file:
        assert len(file.streams.audio) == 1


def test_each_step_goes_to_its_own_model_and_only_the_last_clip_passes_through_the_stages(read):
    plan = read("animated").plan
    stages = [step.stage_id for step in plan.steps]
    assert plan.other_families == ["other"]
    assert stages.index("other.vae_decoder") < stages.index("vae_encoder") < stages.index("denoiser")
    assert [stage for stage in stages if "brighten" in stage] == stages[-1:] == ["brighten"]
    assert (plan.shape.num_frames, plan.shape.width) == (5, 32)


def test_moderation_reads_a_prompt_that_the_pipeline_has_written(read):
    planned = read("animated", mood=", gory")
    checked = with_moderation_checks(planned.plan, planned.request, of_text=True, of_images=True)
    assert checked.steps[0].call.prompts == ("a red ball", "a red ball, gory")
    assert checked.steps[-1].inputs == ("brighten",)


def test_a_prompt_that_one_of_the_models_would_cut_is_refused(read, monkeypatch):
    monkeypatch.setattr(type(make_family("miniature")), "text_window", ("bytes", 20))
    with pytest.raises(InvalidRequestError, match="other reads 20 tokens of a prompt"):
        read("animated", mood=", in a very long mood")


def test_a_stream_never_sends_one_models_latents_to_anothers_decoder(read):
    plan = read("by_other", stream=True, amount=0).plan
    assert all(step.other_family is not None for step in plan.steps)


def test_a_stage_that_the_pipeline_runs_itself_is_not_added_again(site):
    site.add("acme", SOURCE)
    with VideoGenerator("miniature", plugins=["acme"], device="cpu") as generator:
        one_stage = {"pipeline": "ti2vid_one_stage", "size": "32x32", "num_frames": 1, "num_inference_steps": 2}
        plain, brightened = (
            np.array(Image.open(io.BytesIO(generator.generate("a red ball", settings).data)).convert("RGB"))
            for settings in (VideoSettings(**one_stage, seed=1, more={"amount": 0}), VideoSettings(pipeline="twice", seed=1))
        )
    assert np.array_equal(brightened, plain + 30)


def test_a_clip_as_a_reference_gives_the_video_that_its_upload_gives(site):
    site.add("acme", SOURCE)
    same = {"seed": 1, "more": {"amount": 0}}
    with VideoGenerator("miniature", plugins=["acme"], device="cpu") as generator:
        small = VideoSettings(pipeline="ti2vid_one_stage", size="32x32", num_frames=9, num_inference_steps=2, **same)
        sketch = generator.generate("a red ball", small)
        by_hand = VideoSettings(pipeline="ic_lora", reference_video=sketch.data, control="detail", size="64x64", **same)
        expected = generator.generate("a red ball", by_hand)
        assert generator.generate("a red ball", VideoSettings(pipeline="redrawn", **same)).frames_sha256 == expected.frames_sha256
