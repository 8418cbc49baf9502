"""What a model on the generic path has beside its frames: fields, jobs, progress, LoRAs, plugins and a layout."""

import io
import json
import os
import re
import shutil
import subprocess
import sys
from dataclasses import replace

import diffusers
import numpy as np
import pytest
import torch
from diffusers.hooks import HookRegistry, ModelHook

from aiprod import VideoGenerator, VideoSettings
from aiprod.capacity.gpus import GPUS
from aiprod.cli.serving import generated_config
from aiprod.cli.serving.planned_start import planned_config
from aiprod_components.architectures import make_family
from aiprod_components.architectures.generic.inspection import makes_video
from aiprod_components.architectures.generic.network_state import restoring
from aiprod_components.architectures.generic.parameters import read_signature
from aiprod_components.architectures.hf import placement
from aiprod_components.errors import CancelledError, CheckpointError, ConfigError, InvalidRequestError
from aiprod_components.media.decode import decode_video
from aiprod_components.pipelines.features.moderation import with_moderation_checks
from aiprod_components.watermarks import make_watermark
from deployments.config.serve_config import check_config
from deployments.service.parsing.body import Body
from deployments.service.parsing.request_reader import RequestReader
from testbed.models.tiny_diffusers import ltx_video, wan
from testbed.models.tiny_untuned import FORBIDDEN_WORD
from tests.support.components.architectures.diffusers.damage import with_json
from tests.support.components.architectures.generic.fixtures import (
    ASKED,
    IMAGE,
    PROMPT,
    SEED,
    Served,
    clip,
    digest_of,
    frames_of,
    load,
    sent_clip,
    sent_image,
)
from tests.support.hub import running_hub
from tests.support.whole_server import whole_server

WAN, SVD = "wan-video-to-video", "stable-video-diffusion"


def edit(**fields):
    return {"prompt": PROMPT, "reference_video": sent_clip(5), "strength": 1.0, **fields}


def edited_by(pipeline):
    return frames_of(pipeline, prompt=PROMPT, video=clip(5), strength=1.0)


@pytest.fixture(scope="module")
def served(untuned):
    return Served(untuned(WAN))


@pytest.fixture(scope="module")
def expected(untuned):
    return edited_by(load(untuned(WAN)))


@pytest.mark.parametrize(
    ("fields", "said"),
    [
        ({"strength": "much"}, "strength"),
        ({"num_inference_steps": 10**6}, "num_inference_steps.*200"),
        ({"latents": [1.0]}, "latents"),
        ({"num_videos_per_prompt": 2}, "num_videos_per_prompt"),
        ({"flow_shift": 3}, "flow_shift"),
        ({"reference_strength": 0.5}, "reference_strength"),
        ({"input_reference": sent_image()}, "input_reference.*no use for it"),
        ({"reference_video": None}, "reference_video"),
        ({"num_frames": 13}, "reference_video must last"),
        ({"negative_prompt": "blurry", "guidance_scale": 1}, "negative_prompt changes nothing"),
        ({"timesteps": [900, 400]}, "num_inference_steps changes nothing"),
        ({"prompt": "x y " * 500}, "reads 512 tokens"),
    ],
)
def test_what_the_pipeline_would_not_use_is_refused(fields, said, served):
    with pytest.raises(InvalidRequestError, match=said):
        served.read(edit(**fields))


@pytest.mark.parametrize(("name", "tokens"), [("latte", 120), ("animatediff", 77)])
def test_a_prompt_is_refused_beyond_a_limit_that_no_parameter_states(name, tokens, untuned):
    with pytest.raises(InvalidRequestError, match=f"reads {tokens} tokens"):
        Served(untuned(name)).read({"prompt": "x y " * 100})


def test_a_prompt_is_refused_by_a_pipeline_that_reads_none(untuned):
    served = Served(untuned(SVD))
    body = {"input_reference": sent_image(), "prompt": PROMPT}
    with pytest.raises(InvalidRequestError, match="reads no prompt"):
        served.read(body)
    assert "reads no prompt" in served.read(body | {"allow_partial": True}).warnings[0]


@pytest.mark.slow
def test_python_makes_a_video_without_a_prompt(untuned):
    IMAGE.save(file := io.BytesIO(), "PNG")
    settings = VideoSettings(size="32x32", seed=SEED, num_inference_steps=2, image=file.getvalue(), more={"motion_bucket_id": 9})
    with pytest.warns(UserWarning, match="generic path"), VideoGenerator(str(untuned(SVD)), precision="float32") as generator:
        video = generator.generate("", settings)
    assert video.frames_sha256 == digest_of(frames_of(load(untuned(SVD)), image=IMAGE, motion_bucket_id=9))


def test_an_option_of_tuned_models_is_refused(untuned):
    with pytest.raises(ConfigError, match=r"compile is no option.*generic path.*offload"):
        Served(untuned(WAN), compile=True)


@pytest.mark.parametrize(
    ("damage", "said"),
    [
        ({"model_index": {"_class_name": "SanaPipeline"}}, "SanaPipeline, which makes no video"),
        ({"model_index": {"_class_name": "Mine"}}, "Mine.*not installed.*plugin"),
        ({"model_index": {"vae": ["mine", "VAE"]}}, "VAE of mine.*not installed"),
        ({"model_index": {"vae": ["vae.mine", "VAE"]}}, "code is only taken from"),
        ({"model_index": {"vae": ["diffusers", "AutoModel"]}}, "AutoModel.*no such class"),
        ({"vae__config": {"auto_map": {"AutoModel": "mine.VAE"}}}, "code of its own"),
    ],
)
def test_no_code_comes_from_the_folder(damage, said, untuned, tmp_path):
    with_json(**damage)(folder := shutil.copytree(untuned(WAN), tmp_path / "model"))
    for place in (folder, folder / "vae"):
        (place / "mine.py").write_text("raise SystemExit('it ran')")
    with pytest.raises(CheckpointError, match=said):
        Served(folder)


@pytest.mark.usefixtures("guardrail")
def test_the_guardrail_of_cosmos_refuses_a_prompt(untuned):
    with pytest.raises(InvalidRequestError, match="Guardrail detected unsafe text"):
        Served(untuned("cosmos")).make({"prompt": FORBIDDEN_WORD, "num_frames": 9})


def test_cosmos_does_not_start_without_its_guardrail(untuned):
    with pytest.raises(CheckpointError, match="pip install cosmos_guardrail"):
        Served(untuned("cosmos")).stages["denoiser"]


class Watcher:
    def __init__(self, cancels_at=None):
        self.reports = []
        self._cancels_at = cancels_at

    def advance(self, done, total):
        self.reports.append((done, total))
        if (done, total) == self._cancels_at:
            raise CancelledError("cancelled")


def test_each_step_is_reported(served):
    watchers = {}
    served.make(edit(num_inference_steps=3), watch=lambda step: watchers.setdefault(step.name, Watcher()))
    assert [done for done, total in dict.fromkeys(watchers["draft"].reports) if total == 3] == [0, 1, 2, 3]


def test_a_cancelled_call_ends_there_and_does_not_change_the_next(served, expected):
    watcher = Watcher(cancels_at=(1, 3))
    with pytest.raises(CancelledError):
        served.make(edit(num_inference_steps=3), watch=lambda step: watcher)
    assert (2, 3) not in watcher.reports
    assert served.make(edit()).frames_digest == digest_of(expected)


def as_class(name, folder, tmp_path):
    """Return a copy of a folder whose index names another pipeline."""
    with_json(model_index={"_class_name": name})(copy := shutil.copytree(folder, tmp_path / name))
    return copy


def test_a_field_that_the_pipeline_writes_into_its_network_does_not_change_the_next_call(untuned):
    served = Served(untuned("skyreels-diffusion-forcing"))
    body = {"prompt": PROMPT, "num_frames": 13}
    plain = served.make(body).frames_digest
    assert served.make(body | {"causal_block_size": 2}).frames_digest != plain
    assert served.make(body).frames_digest == plain


@pytest.mark.slow
def test_a_cancelled_call_leaves_no_attention_processors_behind(untuned, tmp_path):
    served = Served(as_class("AnimateDiffPAGPipeline", untuned("animatediff"), tmp_path))
    body = {"prompt": PROMPT, "num_frames": 2}
    plain = served.make(body | {"pag_scale": 0.0}).frames_digest
    with pytest.raises(CancelledError):
        served.make(body, watch=lambda step: Watcher(cancels_at=(1, 2)))
    assert served.make(body | {"pag_scale": 0.0}).frames_digest == plain


@pytest.mark.slow
def test_a_parameter_named_seed_gets_the_requests_seed(tmp_path):
    ltx_video().save_pretrained(tmp_path / "ltx")
    served = Served(as_class("LTXI2VLongMultiPromptPipeline", tmp_path / "ltx", tmp_path))
    tiles = {"decode_horizontal_tiles": 1, "decode_vertical_tiles": 1}
    body = {"prompt": PROMPT, "num_frames": 9, "size": "64x64", "num_inference_steps": 3, "decode_noise_scale": 0.0, **tiles}
    first, second, again = (served.make(body | {"seed": seed}).frames_digest for seed in (1, 2, 1))
    assert first == again != second


def with_signature(served, name):
    """Return the description of a served model, as if it had another pipeline."""
    return replace(served.family.description, signature=read_signature(getattr(diffusers, name)))


@pytest.mark.parametrize(
    ("name", "fields", "said"),
    [
        ("HeliosPipeline", {"num_latent_frames_per_chunk": 1025}, "num_latent_frames_per_chunk.*256"),
        ("HeliosPipeline", {"history_sizes": [100_000] * 3}, "history_sizes.*256"),
        ("HeliosPipeline", {"history_sizes": [200] * 3}, "history_sizes.*256"),
        ("HeliosPipeline", {"history_sizes": [200, 200, -200]}, "history_sizes"),
        ("SkyReelsV2DiffusionForcingPipeline", {"ar_step": 100_000}, "ar_step.*200"),
        ("LTXImageToVideoPipeline", {}, "input_reference"),
    ],
)
def test_huge_sizes_and_a_missing_first_frame_are_refused(name, fields, said, served):
    reader = RequestReader({"model": replace(served.family, description=with_signature(served, name))})
    with pytest.raises(InvalidRequestError, match=said):
        reader.read(Body(ASKED | {"prompt": PROMPT, "num_frames": 5} | fields, is_json=True))


def test_a_pipeline_whose_text_sizes_a_tensor_does_not_start():
    with pytest.raises(CheckpointError, match="needs the argument action"):
        read_signature(diffusers.SanaWMPipeline)


def test_the_warning_names_the_media_that_no_field_sends(served, tmp_path):
    assert "no field" not in served.family.warning
    ltx_video().save_pretrained(tmp_path / "ltx")
    assert "no field sends its cond_image" in Served(as_class("LTXI2VLongMultiPromptPipeline", tmp_path / "ltx", tmp_path)).family.warning
    assert read_signature(diffusers.EasyAnimateControlPipeline).unfilled_media == ("control_video", "control_camera_video", "ref_image")
    assert read_signature(diffusers.EasyAnimateInpaintPipeline).unfilled_media == ("video", "mask_video")


def test_an_index_without_a_class_is_damaged(untuned, tmp_path):
    file = shutil.copytree(untuned(WAN), tmp_path / "model") / "model_index.json"
    file.write_text(json.dumps({key: value for key, value in json.loads(file.read_text()).items() if key != "_class_name"}))
    with pytest.raises(CheckpointError, match=r"model_index\.json names no pipeline"):
        Served(file.parent)


@pytest.mark.slow
def test_a_lora_gives_the_frames_of_diffusers_and_leaves_no_trace(untuned, expected, tmp_path):
    from safetensors.torch import save_file

    generator = torch.Generator().manual_seed(0)
    shapes = {"lora_A": (2, 24), "lora_B": (24, 2)}
    layers = [f"transformer.blocks.{block}.attn1.to_v" for block in range(2)]
    factors = {f"{layer}.{name}.weight": torch.randn(shape, generator=generator) for layer in layers for name, shape in shapes.items()}
    save_file(factors, file := tmp_path / "style.safetensors")
    os.utime(file, (1, 1))  # or it may still be being copied
    pipeline = load(untuned(WAN))
    pipeline.load_lora_weights(file, adapter_name="style")
    pipeline.set_adapters("style", 0.5)
    served = Served(untuned(WAN), loras=str(tmp_path))
    styled = served.make(edit(loras=[{"name": "style", "scale": 0.5}])).frames_digest
    assert styled == digest_of(edited_by(pipeline)) != digest_of(expected)
    assert served.make(edit()).frames_digest == digest_of(expected)


def test_offloading_changes_no_frame(untuned, expected, monkeypatch):
    # The CPU stands in for a GPU, so the same hooks run without CUDA streams.
    offload = placement.offload_blocks
    offloaded = []
    monkeypatch.setattr(placement, "check_device", lambda options, device: None)
    monkeypatch.setattr(
        placement, "offload_blocks", lambda network, device, in_stream: offloaded.append(offload(network, device, in_stream=False))
    )
    assert Served(untuned(WAN), offload="group").make(edit()).frames_digest == digest_of(expected)
    assert len(offloaded) == 1


STAGES = """
class Fields(BaseModel):
    invert: bool = False
    silence: bool = False
class Invert(Bare):
    def run(self, frames, call):
        yield from (255 - piece for piece in frames)
class Silence(Bare):
    def run(self, latents, call):
        return 0 * latents
plugin = Plugin(fields=Fields, stages=[
    Stage("invert", Invert, takes="frames", when=lambda fields: fields.invert),
    Stage("silence", Silence, takes="latents", when=lambda fields: fields.silence),
])
"""


def test_a_stage_on_frames_and_then_the_watermark_apply(untuned, site):
    site.add("acme", STAGES)
    served = Served(untuned(SVD), plugins=["acme"], watermark="visible")
    frames = frames_of(load(untuned(SVD)), image=IMAGE)
    for invert, pixels in ((False, frames), (True, 255 - frames)):
        marked = make_watermark("visible").apply(torch.from_numpy(pixels)[None], start=0)
        assert served.make({"input_reference": sent_image(), "invert": invert}).frames_digest == digest_of(marked.numpy())


@pytest.mark.slow
def test_a_stage_on_latents_needs_a_decoder_of_its_own(untuned, site, expected):
    site.add("acme", STAGES)
    assert Served(untuned(WAN), plugins=["acme"]).make(edit(silence=True)).frames_digest != digest_of(expected)
    with pytest.raises(InvalidRequestError, match="works on latents"):
        Served(untuned(SVD), plugins=["acme"]).read({"input_reference": sent_image(), "silence": True})


@pytest.mark.slow
def test_moderation_sees_the_video_and_every_text_that_steers(untuned):
    planned = Served(untuned("sana-video")).read({"prompt": PROMPT, "complex_human_instruction": ["show this"], "negative_prompt": "no"})
    first, *_, last = with_moderation_checks(planned.plan, planned.request, of_text=True, of_images=True).steps
    assert first.call.prompts == (PROMPT, "show this")
    assert last.inputs == ("video",)


CLASSES = """
import diffusers
class AcmeScheduler(diffusers.UniPCMultistepScheduler):
    def set_timesteps(self, num_inference_steps=None, device=None):
        super().set_timesteps(num_inference_steps + 1, device)
class AcmeTransformer(diffusers.WanTransformer3DModel):
    def forward(self, *args, **kwargs):
        return (0.5 * super().forward(*args, **kwargs)[0],)
class AcmeWanPipeline(diffusers.WanPipeline):
    def __call__(self, *args, mood: str = "calm", drop: int = 0, **kwargs):
        kwargs["prompt"] += " " + mood
        kwargs["num_frames"] -= drop
        kwargs.setdefault("guidance_scale", 2.0)
        return super().__call__(*args, **kwargs)
plugin = Plugin(diffusers=[AcmeWanPipeline, "plugin_acme:AcmeScheduler", AcmeTransformer])
"""
OWN_PARTS = {"scheduler": ["plugin_acme", "AcmeScheduler"], "transformer": ["plugin_acme", "AcmeTransformer"]}


@pytest.fixture
def wan_folder(site, tmp_path):
    site.add("acme", CLASSES)
    wan().save_pretrained(tmp_path / "wan")
    return tmp_path / "wan"


def test_a_plugins_pipeline_makes_a_job_on_a_server(wan_folder, tmp_path):
    plain = load(wan_folder)
    with_json(model_index={"_class_name": "AcmeWanPipeline"})(wan_folder)
    with pytest.raises(CheckpointError, match=r"AcmeWanPipeline.*plugin"):
        make_family("acme", weights=str(wan_folder))
    families = [{"name": "acme", "weights": str(wan_folder), "precision": "float32", "plugins": ["acme"]}]
    with whole_server(tmp_path, families=families) as server:
        body = ASKED | {"prompt": PROMPT, "num_frames": 5, "mood": "wild"}
        for sent, scale in (({}, 2.0), ({"guidance_scale": 5.0}, 5.0)):  # 5 is the parent's default
            frames = frames_of(plain, prompt=f"{PROMPT} wild", num_frames=5, guidance_scale=scale)
            assert server.make(body | sent).get("frames_sha256") == digest_of(frames)
        for _ in range(2):  # the second comes from the result cache
            shorter = server.make(body | {"num_frames": 9, "drop": 4})
            assert (shorter["num_frames"], shorter["warnings"]) == (5, ["num_frames: 9 became 5 in acme's pipeline"])


@pytest.mark.slow
def test_another_length_than_asked_for_is_told_and_never_given_to_a_stage(wan_folder, site):
    site.add("stages", STAGES)
    with_json(model_index={"_class_name": "AcmeWanPipeline"})(wan_folder)
    served = Served(wan_folder, plugins=["acme", "stages"])
    body = {"prompt": PROMPT, "num_frames": 9, "drop": 4}
    warnings = []
    assert served.make(body, warn=warnings.append).shape.num_frames == 5
    assert warnings == ["32x32, 9 frames became 32x32, 5 frames in model's pipeline"]
    with pytest.raises(InvalidRequestError, match="made 32x32, 5 frames, and the next stage"):
        served.make(body | {"invert": True})


MEDDLING = """
import diffusers, torch
from diffusers.hooks import HookRegistry, ModelHook
class Halve(ModelHook):
    def post_forward(self, module, output):
        return 0.5 * output
class MeddlingPipeline(diffusers.WanPipeline):
    def __call__(self, *args, meddles: bool = False, **kwargs):
        if meddles:
            first, second = self.transformer.blocks
            HookRegistry.check_if_exists_or_initialize(first).register_hook(Halve(), "halve")
            second.register_forward_hook(lambda module, args, output: 0.5 * output)
            second.attn1.processor._attention_backend = "absent"
            second.ffn = torch.nn.Identity()
            self.transformer.norm_out.eps = 1.0
            self.vae.to(torch.bfloat16)
            raise ValueError("it has meddled")
        return super().__call__(*args, **kwargs)
plugin = Plugin(diffusers=[MeddlingPipeline])
"""


@pytest.mark.parametrize("options", [{}, {"offload": "group"}], ids=str)
def test_a_failed_call_leaves_no_hook_layer_attribute_or_dtype_behind(options, site, tmp_path, monkeypatch):
    offload = placement.offload_blocks  # the CPU stands in for a GPU
    monkeypatch.setattr(placement, "check_device", lambda options, device: None)
    monkeypatch.setattr(placement, "offload_blocks", lambda network, device, in_stream: offload(network, device, in_stream=False))
    site.add("meddling", MEDDLING)
    wan().save_pretrained(folder := tmp_path / "wan")
    served = Served(as_class("MeddlingPipeline", folder, tmp_path), plugins=["meddling"], **options)
    body = {"prompt": PROMPT, "num_frames": 5}
    with pytest.raises(InvalidRequestError, match="it has meddled"):
        served.make(body | {"meddles": True})
    assert served.make(body).frames_digest == digest_of(frames_of(load(folder), **body))


def test_a_hook_that_removes_itself_does_not_return():
    class Once(ModelHook):  # stands in for the hook with which offloading on a GPU learns the order of layers
        def post_forward(self, module, output):
            registry.remove_hook("once")
            return -output

    registry = HookRegistry.check_if_exists_or_initialize(network := torch.nn.Identity())
    registry.register_hook(Once(), "once")
    with restoring(network, is_offloaded=True):
        assert network(1) == -1
    assert network(1) == 1


def test_a_plugins_scheduler_and_model_replace_those_of_a_tuned_pipeline(wan_folder):
    plain = load(wan_folder)
    plain.transformer.register_forward_hook(lambda module, args, output: (0.5 * output[0],))
    with_json(model_index=OWN_PARTS)(wan_folder)
    video = Served(wan_folder, plugins=["acme"]).make({"prompt": PROMPT, "num_frames": 5})
    assert video.frames_digest == digest_of(frames_of(plain, prompt=PROMPT, num_frames=5, num_inference_steps=3))


def test_a_job_through_http_survives_a_lost_decoder(untuned, expected, tmp_path):
    with whole_server(tmp_path, families=[{"name": "edit", "weights": str(untuned(WAN)), "precision": "float32"}]) as server:
        server.lost.add("video")
        video = server.make(ASKED | edit())
        assert video.get("frames_sha256") == digest_of(expected), video
        assert server.runs == ["prompt", "draft", "video"]
        assert np.shape(decode_video(server.http.get(f"/v1/videos/{video['id']}/content").content)) == expected.shape
        document = json.dumps(server.http.get("/openapi.json").json())
        assert '"strength": {"default": 0.8' in document
        assert "The pipeline's `video`." in document


@pytest.mark.parametrize("gpus", [0, 1, 2])
@pytest.mark.parametrize("name", [WAN, SVD])
def test_serve_places_every_stage(name, gpus, untuned, tmp_path, monkeypatch):
    monkeypatch.setattr(generated_config, "find_gpus", lambda: [next(gpu for gpu in GPUS if "H100" in gpu.name)] * gpus)
    said = []
    path = tmp_path / "config.yaml"
    with planned_config(
        [{"name": "model", "weights": str(untuned(name))}], path, request={}, pools=gpus == 2, api_args={}, say=said.append
    ):
        model = check_config(path)["applications"][0]
    on_gpus = [each["name"] for each in model["deployments"] if each.get("ray_actor_options", {}).get("num_gpus")]
    assert bool(on_gpus) == bool(gpus)
    assert ("sizes of the weights" if gpus else "no GPU found") in said[0]


@pytest.mark.slow
def test_a_model_of_the_hub_is_served_by_its_name(untuned, expected, tmp_path, monkeypatch):
    with running_hub(tmp_path / "cache", monkeypatch) as hub:
        hub.publish("someone/edit", untuned(WAN))
        served = Served("someone/edit")
        assert not [file for file in hub.sent if file.endswith(".safetensors")]
        assert served.make(edit()).frames_digest == digest_of(expected)


@pytest.mark.slow
def test_other_video_pipelines_of_diffusers_get_fields_that_the_api_can_tell_from_its_own(served):
    kinds = [
        getattr(diffusers, name) for name in dir(diffusers) if re.search("(Video|World|WM|Animate|Cosmos|Helios|LTX).*Pipeline$", name)
    ]
    refused = set()
    for kind in (kind for kind in kinds if not kind.__name__.startswith("LTX2") and makes_video(kind)):
        try:
            description = with_signature(served, kind.__name__)
        except CheckpointError:
            refused.add(kind.__name__)
        else:
            assert RequestReader({"model": replace(served.family, description=description)}).schemas
    assert refused == {"Cosmos2_5_TransferPipeline", "SanaWMPipeline"}


@pytest.mark.slow
def test_a_process_that_plans_loads_no_torch(untuned, tmp_path):
    program = f"""
import sys
from aiprod_components.architectures import make_family
from deployments.service.parsing.request_reader import RequestReader
family = make_family("model", weights={str(untuned(WAN))!r})
assert "strength" in RequestReader({{"model": family}}).schemas["model", "native"]["properties"]
assert "torch" not in sys.modules
"""
    subprocess.run([sys.executable, "-c", program], env=os.environ | {"AIPROD_START_CACHE": str(tmp_path)}, check=True)
