"""Media that are read, kept or sent in parts equal those that are handled whole."""

from concurrent.futures import ThreadPoolExecutor
from fractions import Fraction

import numpy as np
import pytest
import torch
from torch.nn.functional import interpolate

from aiprod_components.architectures import make_family
from aiprod_components.architectures.diffusers.kinds import KINDS
from aiprod_components.architectures.ltx2.family import ltx2_without_weights
from aiprod_components.calls import EncodeFootage
from aiprod_components.errors import CancelledError, InvalidMediaError
from aiprod_components.local import NoProgress
from aiprod_components.media.audio import read_audio
from aiprod_components.media.controls import CONTROLS
from aiprod_components.media.flow_images import draw_flow, draw_grids
from aiprod_components.media.footage import check_footage, read_footage
from aiprod_components.media.frames import split_frames, write_normalized
from aiprod_components.media.image_cache import MIN_BYTES, ImageCache
from aiprod_components.media.readers import video_probe
from aiprod_components.stages import reference
from aiprod_components.values import Footage, InputAudio, VideoShape
from tests.support.components.media.audio import audio_file, tone
from tests.support.components.media.clips import encoded, gray
from tests.support.components.stages.watching import Counter

NOISE = torch.randint(256, (1, 5, 32, 48, 3), dtype=torch.uint8, generator=torch.Generator().manual_seed(0))
VIDEO = VideoShape(5, 32, 48, 16.0)


@pytest.fixture
def prepare(monkeypatch):
    monkeypatch.setattr(reference, "read_reference", lambda *_: NOISE.clone())
    monkeypatch.setattr(reference, "PIXELS_PER_CPU_CHUNK", 2 * 32 * 48)
    family = make_family("miniature")
    return lambda control, progress: reference.prepare_frames(EncodeFootage(Footage(b""), 0, VIDEO, control), progress, family=family)


@pytest.mark.parametrize("control", CONTROLS)
def test_a_control_sees_in_pieces_what_it_sees_in_the_clip(control, prepare):
    assert torch.equal(prepare(control, NoProgress()).pixels, CONTROLS[control](NOISE))


def test_a_control_can_be_cancelled(prepare):
    with pytest.raises(CancelledError):
        prepare("canny", Counter(stop_at=0))


@pytest.mark.parametrize("dtype", [torch.float32, torch.bfloat16])
def test_widened_pieces_have_the_values_of_the_clip(dtype):
    wide = torch.empty(NOISE[0].shape, dtype=dtype)
    write_normalized(split_frames(NOISE[0], pixels=2 * 32 * 48), into=wide)
    assert torch.equal(wide, (2 * (NOISE[0] / 255) - 1).to(dtype))


def test_a_coarse_flow_is_drawn_like_its_enlargement():
    grids = torch.randn(5, 3, 7, 2, generator=torch.Generator().manual_seed(0))
    large = interpolate(grids.movedim(-1, 1), size=(32, 48), mode="nearest-exact")
    assert torch.equal(draw_grids(grids, start=0, video=VIDEO), draw_flow(large[None], frame_rate=16.0))


def test_reading_can_start_within_a_repeated_frame(tmp_path):
    footage = check_footage(encoded(gray([20, 80, 140, 200]), tmp_path, rate=Fraction(8)), field="video")
    size = {"height": 16, "width": 16, "frame_rate": 24.0}
    whole = read_footage(footage, num_frames=11, **size)
    assert np.array_equal(read_footage(footage, start=6, num_frames=5, **size), whole[:, 6:])


def test_the_beginning_of_an_audio_does_not_depend_on_how_much_is_read():
    audio = InputAudio(audio_file(tone(4.0)))
    short, whole = (read_audio(audio, sample_rate=22_050, start=0.0, seconds=seconds) for seconds in (1.0, 4.0))
    assert np.array_equal(short, whole[:, :22_050])


def test_threads_share_an_image_until_newer_ones_take_its_bytes():
    memory = ImageCache(2 * MIN_BYTES)

    def get(key):
        return memory.get(key, lambda: np.zeros(MIN_BYTES, np.uint8))

    with ThreadPoolExecutor(4) as threads:
        first, *others = threads.map(get, "aaaa")
    second = get("b")
    assert all(each is first for each in [*others, get("a")])
    get("c")
    assert get("a") is first and get("b") is not second


def test_an_image_that_could_not_be_read_is_read_again():
    def refuse():
        raise InvalidMediaError("no", field="image")

    memory = ImageCache()
    with pytest.raises(InvalidMediaError):
        memory.get("a", refuse)
    assert memory.get("a", lambda: np.ones(1)) == 1


def test_the_limits_admit_the_largest_and_the_longest_video_of_every_model():
    own = [make_family(name, weights="random") for name in ("miniature", "aiprod")]
    for family in [*own, ltx2_without_weights("2.3", "distilled")]:
        limits = family.limits
        doubled = 2 * limits.max_frames - 1
        assert doubled <= video_probe.MAX_FRAMES and doubled * limits.max_pixels <= video_probe.MAX_DECODED_PIXELS
        assert limits.max_side <= video_probe.MAX_SIDE
        assert min(limits.max_frames, limits.max_seconds) <= video_probe.MAX_SECONDS  # at one frame a second
    for kind in KINDS:
        assert kind.max_frames <= video_probe.MAX_SECONDS and kind.max_pixels <= video_probe.MAX_PIXELS
