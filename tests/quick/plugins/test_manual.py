"""The examples of the manual's page on plugins, and the README's plugin."""

import tomllib

from aiprod import Shot, VideoGenerator, VideoSettings
from aiprod_components.architectures import make_family
from aiprod_components.media.decode import decode_video
from aiprod_components.miniature import SHIPPED_WEIGHTS
from aiprod_components.plugins.entry_points import GROUP
from deployments.service.parsing.body import Body
from deployments.service.parsing.request_reader import RequestReader
from tests.support.docs.pages import ROOT, read_blocks

BLOCKS = read_blocks("plugins", (ROOT / "docs/extending/plugins.md").read_text(encoding="utf-8"))


def block_with(text):
    (found,) = (block.code for block in BLOCKS if text in block.code)
    return found


def test_the_manuals_stage_enlarges_a_video(site):
    assert tomllib.loads(block_with("[project]"))["project"]["entry-points"] == {GROUP: {"acme": "acme:plugin"}}
    site.add("acme", block_with("class Enlarger"))
    with VideoGenerator("miniature", plugins=["acme"], device="cpu") as generator:
        video = generator.generate("a red ball", VideoSettings(pipeline="distilled", size="64x64", num_frames=5, more={"enlarge": 2}))
    assert decode_video(video.data).shape == (5, 128, 128, 3)


def test_the_readmes_plugin_mirrors_a_video(site):
    """It is a film, whose second shot must not begin with a frame that is mirrored already."""
    readme = read_blocks("README", (ROOT / "README.md").read_text(encoding="utf-8"))
    site.add("acme", next(block.code for block in readme if "class Mirror" in block.code))
    settings = VideoSettings(pipeline="distilled", num_frames=9, seed=1, shots=(Shot(), Shot(continues=True)))

    def frames(plugins):
        with VideoGenerator("miniature", plugins=plugins, device="cpu") as generator:
            return decode_video(generator.generate("a big red ball moves right on a navy background", settings).data).float()

    plain, mirrored = frames([]), frames(["acme"])
    assert (mirrored - plain.flip(2)).abs().mean() < (mirrored - plain).abs().mean() / 3  # the rest is the codec's error


def test_the_manuals_pipeline_is_one_plan_of_two_models(site):
    site.add("acme", block_with("def wan_then_detail"))
    stand_in_for_wan = make_family("wan", weights=str(SHIPPED_WEIGHTS))
    reader = RequestReader({"miniature": make_family("miniature", plugins=["acme"]), "wan": stand_in_for_wan})
    plan = reader.read(Body({"model": "miniature/wan_then_detail", "prompt": "a red ball"}, is_json=True)).plan
    assert [step.stage_id for step in plan.steps if step.call.stage == "vae_decoder"] == ["wan.vae_decoder", "vae_decoder"]
