"""The audio stream beside the video stream: what each stream takes from the other."""

from dataclasses import replace

import pytest
import torch

from aiprod_components.models.aiprod_v2.audio_stream import SoundStream, Velocities, audio_tokens_of
from aiprod_components.models.aiprod_v2.backbone import BackboneConfig, HybridBackbone, Tokens
from aiprod_components.models.configs import AudioStreamConfig
from tests.support.components.models.backbone import CONFIG, some_context, some_tokens
from tests.support.components.models.untrained import randomized
from tests.support.seeds import seeded as seeded

AUDIO = BackboneConfig(latent_channels=6, width=24, heads=2, attention_blocks=1, convolution_blocks=0, text_width=CONFIG.text_width)


@pytest.fixture(scope="module")
def backbone() -> HybridBackbone:
    torch.manual_seed(0)
    return randomized(HybridBackbone(CONFIG), std=0.15)


@pytest.fixture(scope="module")
def stream() -> SoundStream:
    torch.manual_seed(1)
    return randomized(SoundStream(AudioStreamConfig(AUDIO, video_width=CONFIG.width, bridge_width=16)), std=0.15)


def some_audio(seed: int = 0) -> Tokens:
    values = torch.randn(2, 5, 6, generator=torch.Generator().manual_seed(seed))
    return audio_tokens_of(values, levels=torch.full((2, 5), 0.5), rate=16.0)


def ask(stream: SoundStream, backbone: HybridBackbone, *, pictures: Tokens | None = None, sound: Tokens | None = None, **how) -> Velocities:
    return stream(backbone, pictures or some_tokens(), sound or some_audio(), some_context(), **how)


def louder(tokens: Tokens) -> Tokens:
    return replace(tokens, values=tokens.values + 1)


def test_images_and_audio_take_notice_of_each_other(stream: SoundStream, backbone: HybridBackbone):
    plain = ask(stream, backbone)
    assert not torch.allclose(ask(stream, backbone, sound=louder(some_audio())).video, plain.video)
    assert not torch.allclose(ask(stream, backbone, pictures=louder(some_tokens())).audio, plain.audio)


def test_apart_each_is_what_it_is_alone(stream: SoundStream, backbone: HybridBackbone):
    apart = ask(stream, backbone, joined=torch.zeros(2))
    torch.testing.assert_close(apart.video, backbone(some_tokens(), some_context()))
    torch.testing.assert_close(apart.audio, stream.sound(some_audio(), some_context()))


def test_an_audio_can_follow_images_that_do_not_hear_it(stream: SoundStream, backbone: HybridBackbone):
    seen = stream.watch(backbone, some_tokens(), some_context())
    followed = stream.follow(seen, some_tokens(), some_audio(), some_context())
    assert not torch.allclose(followed, stream.sound(some_audio(), some_context()))
    deaf = SoundStream(stream.config)
    deaf.load_state_dict({name: 0 * weight if name.startswith("listen") else weight for name, weight in stream.state_dict().items()})
    torch.testing.assert_close(followed, ask(deaf, backbone).audio)


def test_before_training_the_images_are_those_of_the_backbone(backbone: HybridBackbone):
    new = SoundStream(AudioStreamConfig(AUDIO, video_width=CONFIG.width, bridge_width=16))
    torch.testing.assert_close(ask(new, backbone).video, backbone(some_tokens(), some_context()))


@pytest.mark.parametrize(("lag", "level"), [(1.0, 0.5), (4.0, 0.8)])
def test_the_audio_s_noise_lags_between_the_same_ends(lag: float, level: float):
    config = AudioStreamConfig(AUDIO, video_width=8, bridge_width=16, lag=lag)
    assert [config.lagging(sigma) for sigma in (0.0, 0.5, 1.0)] == [0.0, pytest.approx(level), 1.0]
