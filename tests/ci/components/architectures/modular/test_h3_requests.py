"""What MiniMax-H3 takes and refuses, and what is fetched for it."""

import json
import shutil

import pytest

from aiprod_components.architectures import make_family, name_family
from aiprod_components.devices.detection import CPU
from aiprod_components.errors import CheckpointError, ConfigError, InvalidRequestError
from aiprod_components.hub.catalogue import CATALOGUE
from aiprod_components.pipelines.features.first_frame import can_generate_images
from aiprod_components.pipelines.features.step_skipping import warn_of_acceleration
from aiprod_components.stages import make_stage
from aiprod_components.values import VideoShape
from tests.support.components.architectures.diffusers.asking import pattern, sent
from tests.support.hub import running_hub

PICTURE = sent(pattern(64))


def test_a_prompt_alone_gets_the_published_settings(served):
    call = served().call(size=None, num_frames=None)
    work = call.work(served().family.grid)
    assert call.video == VideoShape(124, 768, 1344, 24.0) and work.network_calls == 49
    assert work.tokens == pytest.approx(37 * 24 * 42 + 2 * 207, abs=1)


@pytest.mark.parametrize(("seconds", "frames"), [(5, 124), (8, 192), (14.3, 345)])
def test_seconds_become_whole_clips(seconds, frames, served):
    assert served().call(seconds=seconds, num_frames=None).video.num_frames == frames


@pytest.mark.parametrize(
    ("workflow", "field", "value"),
    [
        ("fl2va", "fps", 16),
        ("fl2va", "num_frames", 4000),
        ("fl2va", "guidance_scale", 4.0),
        ("fl2va", "sampler", "euler"),
        ("fl2va", "reference_images", [PICTURE]),
        ("ref2va", "reference_images", None),
        ("ref2va", "reference_images", []),
        ("ref2va", "reference_images", [sent(pattern(100).crop((0, 0, 100, 20)))]),
        ("ref2va", "last_frame", PICTURE),
    ],
)
def test_a_field_that_it_cannot_follow_is_refused(workflow, field, value, served):
    with pytest.raises(InvalidRequestError) as raised:
        served(workflow).read(**{field: value})
    assert raised.value.field == field


def test_a_prompt_with_a_reserved_token_fails_as_the_clients_fault(served):
    with pytest.raises(InvalidRequestError) as raised:
        served().make(prompt="a <|image_pad|>")
    assert raised.value.field == "prompt"


def test_it_offers_no_stills_and_skips_passes_only_with_a_table(served):
    family = served().family
    (warning,) = warn_of_acceleration(served().read(acceleration="regular").plan, family)
    assert not can_generate_images(family) and "aiprod calibrate" in warning


@pytest.mark.parametrize("args", [{"compile": True}, {"tiling": "never"}, {"transformer_2": "a.safetensors"}, {"workflow": "all"}])
def test_an_option_that_it_lacks_is_refused(args, h3):
    with pytest.raises(ConfigError, match=next(iter(args))):
        make_family("it", weights=str(h3), **args)


def test_a_vae_of_another_geometry_is_refused(h3, tmp_path):
    config = shutil.copytree(h3, tmp_path / "other") / "vae/config.json"
    config.write_text(json.dumps(json.loads(config.read_text()) | {"clip_length": 33}))
    with pytest.raises(CheckpointError, match="clip_length 33"):
        make_family("it", weights=str(tmp_path / "other"))


def test_by_its_name_only_the_served_weights_are_fetched(h3, tmp_path, monkeypatch):
    published = shutil.copytree(h3, tmp_path / "published")
    shutil.copy(published / "modular_model_index.json", published / "model_index.json")  # its repository has both
    with running_hub(tmp_path / "cache", monkeypatch) as hub:

        def fetched():
            return {file.partition("/")[0] for file in hub.sent if file.endswith(".safetensors")}

        hub.publish(repository := CATALOGUE["minimax-h3"].repository, published)
        family = make_family(name_family(repository))
        assert family.name == "minimax-h3" and not fetched()
        make_stage("audio_decoder", family, device=CPU)
        assert fetched() == {"audio_vae"}
        family.pull()
        assert fetched() == {"text_encoder", "transformer", "vae", "audio_vae"}
