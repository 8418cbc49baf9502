"""Plugins that are declared wrongly, raise, or return something else than they declare."""

import pytest

from aiprod import AiprodError, ConfigError, DeviceMemoryError, VideoGenerator, VideoSettings
from aiprod_components.errors import PluginError

SMALL = {"pipeline": "ti2vid_one_stage", "size": "32x32", "num_frames": 5, "num_inference_steps": 2, "guidance_scale": 2.0, "seed": 3}


def make(site, source, *, more=None, settings=SMALL, **options):
    site.add("acme", source)
    with VideoGenerator("miniature", **{"plugins": ["acme"], **options}, device="cpu") as generator:
        return generator.generate("a red ball", VideoSettings(**settings, more=more or {}))


def stage(takes, body):
    return f"""
import torch
class Odd(Bare):
    def run(self, value, call):
        {body}
plugin = Plugin(stages=[Stage("odd", Odd, takes="{takes}")])
"""


@pytest.mark.parametrize(
    ("takes", "body", "said"),
    [
        ("frames", "raise KeyError('/home/operator/secret')", "failed with KeyError; the log has the traceback$"),
        ("frames", "yield next(value)[:1]; raise SystemExit", "failed with SystemExit"),
        ("frames", "yield from (piece.float() for piece in value)", r"returned a float32 tensor \[5, 32, 32, 3\] instead of uint8"),
        ("frames", "yield from (piece[:, ::2] for piece in value)", r"\[5, 16, 32, 3\] instead of uint8 tensors \[frames, 32, 32, 3\]"),
        ("frames", "yield from (piece[1:] for piece in value)", "returned 4 frames instead of the 5"),
        ("frames", "yield from [*value] * 1000", "returned more frames instead of the 5"),
        ("frames", "return None", "failed with TypeError"),
        ("latents", "return value[:, :1]", r"returned a float32 tensor \[1, 1,"),
        ("latents", "return value / 0", "returned infinite numbers"),
        ("file", "return 'done'", "returned a value of the type str"),
        ("file", "return value[:100]", "returned a file whose frames cannot be decoded"),
    ],
)
def test_a_faulty_stage_fails_by_its_name(site, takes, body, said):
    with pytest.raises(PluginError, match=f"^stage odd of plugin acme .*{said}"):
        make(site, stage(takes, body))


def test_a_stage_that_runs_out_of_memory_fails_by_its_name(site):
    with pytest.raises(DeviceMemoryError, match="stage odd of miniature ran out of"):
        make(site, stage("frames", "yield torch.empty(2**60, dtype=torch.uint8)"))


REENCODES = """
from aiprod_components.media.decode import decode_video
from aiprod_components.media.output.encode import encode_chunks
class Inverts(Bare):
    def run(self, file, call):
        return encode_chunks([255 - decode_video(file)[None]], frame_rate=call.video.frame_rate, audio=None)
plugin = Plugin(stages=[Stage("inverts", Inverts, takes="file")])
"""


def test_a_stage_on_the_file_may_change_frames_only_without_a_watermark(site):
    with VideoGenerator("miniature", device="cpu") as plain:
        assert make(site, REENCODES).frames_sha256 != plain.generate("a red ball", VideoSettings(**SMALL)).frames_sha256
    with pytest.raises(PluginError, match="changed the frames, which carry the watermark"):
        make(site, REENCODES, watermark="visible")


@pytest.mark.parametrize(
    ("declared", "more", "said"),
    [
        ("schedulers={'odd': lambda steps, shift: [1, 0]}", {"scheduler": "odd"}, "scheduler odd .* 2 steps need 3, got 2"),
        ("schedulers={'odd': lambda steps, shift: [1, 2, 0]}", {"scheduler": "odd"}, "scheduler odd of plugin acme gave invalid"),
        ("samplers={'odd': Sampler(lambda x, **_: x)}", {"sampler": "odd"}, "sampler odd of plugin acme failed with AttributeError"),
        ("samplers={'odd': Sampler(lambda x, sigma, **_: ((x, sigma) for _ in range(9)))}", {"sampler": "odd"}, "more than its 1"),
        ("samplers={'odd': Sampler(lambda x, sigma, **_: ((x, sigma) for _ in range(1)))}", {"sampler": "odd"}, "return a Point"),
        ("guiders={'odd': lambda one, other, **_: one.double()}", {"guider": "odd"}, "gave latents of torch.float64"),
        ("guiders={'odd': lambda one, other, **_: one[0]}", {"guider": "odd"}, "guider odd of plugin acme gave the shape"),
        ("stages=[Stage('odd', Bare, takes='frames', when=lambda fields: fields.x)]", {}, "`when` of stage odd of plugin acme failed"),
        ("stages=[Stage('odd', Bare, takes='frames', shape=lambda video, _: replace(video, width=1.5))]", {}, "whole frames and pixels"),
        ("stages=[Stage('odd', Bare, takes='frames', shape=lambda video, _: replace(video, width=33))]", {}, "33x32, and the sides"),
    ],
)
def test_other_faulty_parts_fail_by_their_names(site, declared, more, said):
    with pytest.raises(AiprodError, match=said):
        make(site, f"plugin = Plugin({declared})", more=more)


@pytest.mark.parametrize(
    ("source", "said"),
    [
        ("import absent_library", "acme cannot be imported from plugin_acme:plugin .*absent_library"),
        ("plugin = 3", "plugin_acme:plugin is a int"),
        ("plugin = Plugin(stages=[Stage('upsampler', Bare, takes='frames')])", "there is a stage upsampler already"),
        ("plugin = Plugin(stages=[Stage('ingress', Bare, takes='frames')])", "there is a stage ingress already"),
        ("plugin = Plugin(stages=[Stage('my.stage', Bare, takes='frames')])", "cannot name a stage"),
        ("plugin = Plugin(stages=[Stage('odd', Bare, takes='pixels')])", "takes 'pixels'; write one of latents, frames, file"),
        ("plugin = Plugin(stages=[Stage('odd', 'plugin_acme:Absent', takes='file')])", "stage odd of plugin acme cannot start"),
        ("plugin = Plugin(pipelines=[Pipeline('distilled', print)])", "there is a pipeline distilled already"),
        ("plugin = Plugin(schedulers={'karras': print})", "AIPROD has a scheduler karras already"),
        ("class F(BaseModel):\n x: int\nplugin = Plugin(fields=F)", "field x has no default"),
        ("class F(BaseModel):\n upscale: int = 1\nplugin = Plugin(fields=F)", "has a field upscale already; call it acme_upscale"),
        ("class F(BaseModel):\n priority: int = 1\nplugin = Plugin(fields=F)", "the API has a field priority already"),
        ("class F(BaseModel):\n until: float = float('inf')\nplugin = Plugin(fields=F)", "field until changes when it is stored"),
        ("class O(BaseModel):\n weights: Path\nplugin = Plugin(options=O)", "option weights of plugin acme: Field required"),
    ],
)
def test_a_wrong_declaration_is_refused_with_the_way_out(site, source, said):
    with pytest.raises(ConfigError, match=said):
        make(site, source)


@pytest.mark.parametrize(
    ("plugins", "said"),
    [
        (["acne"], "plugin 'acne' is not installed .* installed are acme"),
        ({"acme": {"weight": "x"}}, "has no option weight; its options are weights"),
        ({"acme": {"weights": "/absent.pt"}}, "option acme.weights is /absent.pt, which does not exist"),
    ],
)
def test_wrong_args_are_refused_with_the_way_out(site, plugins, said):
    with pytest.raises(ConfigError, match=said):
        make(site, "class O(BaseModel):\n weights: Path | None = None\nplugin = Plugin(options=O)", plugins=plugins)


def test_two_plugins_cannot_add_the_same_part(site):
    site.add("other", stage("file", "return value"))
    with pytest.raises(ConfigError, match="plugins acme and other both add the stage odd"):
        make(site, stage("file", "return value"), plugins=["acme", "other"])


def test_a_validator_that_changes_its_own_result_is_refused_rather_than_applied_twice(site):
    source = """
    from pydantic import field_validator
    class Fields(BaseModel):
        percent: float = 0
        @field_validator("percent")
        def as_fraction(cls, value):
            return value / 100
    plugin = Plugin(fields=Fields)
    """
    with pytest.raises(PluginError, match="field percent changes when it is stored"):
        make(site, source, more={"percent": 50})


RETIMED = """
class Fields(BaseModel):
    speed: float = 1.0
class Same(Bare):
    def run(self, frames, call):
        return frames
retimed = lambda video, fields: replace(video, frame_rate=video.frame_rate * fields.speed)
plugin = Plugin(fields=Fields, stages=[Stage("retimer", Same, takes="frames", shape=retimed)])
"""


def test_a_stage_that_would_put_the_audio_out_of_step_is_refused_unless_the_video_is_muted(site):
    with pytest.raises(AiprodError, match=r"stage retimer of plugin acme makes .* audio.*set mute") as refusal:
        make(site, RETIMED, more={"speed": 0.5})
    assert refusal.value.field == "mute"
    for accepted in ({"speed": 0.5, "mute": True}, {"speed": 1.01}):
        assert "audio" not in " ".join(make(site, RETIMED, more=accepted).warnings)


def test_a_guider_that_gives_nan_fails_by_its_name(site):
    source = 'plugin = Plugin(guiders={"odd": lambda conditional, unconditional, **_: conditional / 0})'
    with pytest.raises(PluginError, match="guider odd of plugin acme gave infinite numbers"):
        make(site, source, more={"guider": "odd"})


def test_a_schedule_may_miss_zero_by_rounding(site):
    source = """
    import math
    cosine = lambda steps, shift: [math.cos(math.pi / 2 * step / steps) for step in range(steps + 1)]
    plugin = Plugin(schedulers={"rounded": cosine, "exact": lambda steps, shift: [*cosine(steps, shift)[:-1], 0]})
    """
    rounded, exact = (make(site, source, more={"scheduler": name}).frames_sha256 for name in ("rounded", "exact"))
    assert rounded == exact
