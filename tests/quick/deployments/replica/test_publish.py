"""Test which files are written to the artifact store for a finished video."""

import pytest
import torch

from aiprod_components.media.output.encode import encode_audio, encode_mp4
from aiprod_components.tensors import Frames, Waveform
from aiprod_components.values import AUDIO_TYPES, Video, VideoShape
from deployments.messages.orders import Publish
from deployments.replica.publish import publish
from deployments.storage.artifacts import ArtifactStore

DETAILS = Publish("videos/video_1/1", "video_1", "miniature", "any")


def test_a_video_is_published_with_a_thumbnail_and_a_sprite_sheet(tmp_path):
    store = ArtifactStore(f"file://{tmp_path}")
    data = encode_mp4(Frames(torch.zeros(1, 5, 32, 32, 3, dtype=torch.uint8), 16.0))
    published = publish(Video(data, VideoShape(5, 32, 32, 16.0), "digest"), store=store, details=DETAILS)
    assert {name: kind for name, (kind, _) in published.files.items()} == {
        "thumbnail": "image/webp",
        "spritesheet": "image/jpeg",
        "video": "video/mp4",
    }
    assert sorted(store.keys_under(DETAILS.prefix)) == [f"{DETAILS.prefix}/{name}" for name in ("spritesheet", "thumbnail", "video")]


@pytest.mark.parametrize("container", AUDIO_TYPES)
def test_an_audio_is_published_alone(container, tmp_path):
    store = ArtifactStore(f"file://{tmp_path}")
    data = encode_audio(Waveform(torch.zeros(1, 2, 4800), 48_000), container=container)
    published = publish(Video(data, VideoShape(2, 0, 0, 20.0), "digest", AUDIO_TYPES[container]), store=store, details=DETAILS)
    assert published.files == {"video": (AUDIO_TYPES[container], len(data))}
    assert store.keys_under(DETAILS.prefix) == [f"{DETAILS.prefix}/video"] and store.get(f"{DETAILS.prefix}/video") == data
