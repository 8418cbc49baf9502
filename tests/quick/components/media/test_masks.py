"""A mask selects what its author meant, however it was drawn and saved, or a warning names it."""

import io

import av
import numpy as np
import pytest
from PIL import Image

from aiprod_components.media.films import read_film_mask
from aiprod_components.media.mask_meaning import MIN_SELECTED_WEIGHT, interpret_mask
from aiprod_components.media.masks import read_mask, validate_mask
from aiprod_components.media.readers.colour_profiles import make_profile
from aiprod_components.media.readers.colour_tags import BT709, PRIMARIES
from aiprod_components.values import Footage, InputImage, VideoShape
from tests.support.components.hostile.forged_images import drawn
from tests.support.components.media.clips import as_file

VIDEO = VideoShape(3, 64, 64, 16.0)
SPOT = np.zeros((64, 64), bool)
SPOT[16:48, 16:32] = True
PHOTO = np.array(Image.open(io.BytesIO(drawn("PNG", width=64, height=64))))
CLEAR, BLACK, WHITE, RED = (0, 0, 0, 0), (0, 0, 0, 255), (255, 255, 255, 255), (200, 0, 0, 255)


def painted(inside, outside, dtype=np.uint8):
    return np.where(SPOT[..., None], inside, outside).astype(dtype).squeeze()


def saved(pixels, format="PNG", **options):
    return as_file(Image.fromarray(pixels), format, **options)


def with_palette(colours, format="PNG", **options):
    image = Image.frombytes("P", (64, 64), painted(1, 0).tobytes())
    image.putpalette(colours)
    return as_file(image, format, **options)


def filmed(frames, *, codec="libx264", pixels="yuv420p", kind="mp4"):
    with av.open(file := io.BytesIO(), "w", format=kind) as container:
        stream = container.add_stream(codec, rate=16, options={"auto-alt-ref": "0"} if "vpx" in codec else {})
        stream.width, stream.height, stream.pix_fmt = 64, 64, pixels
        for frame in frames:
            container.mux(stream.encode(av.VideoFrame.from_ndarray(frame, format="rgba")))
        container.mux(stream.encode(None))
    return file.getvalue()


def read(mask):
    found = read_mask(mask, VIDEO, field="mask")
    assert validate_mask(mask, VIDEO, field="mask") == found.warnings
    return np.stack(found.frames) >= MIN_SELECTED_WEIGHT, found.warnings


HOLED = np.dstack([PHOTO, painted(0, 255)])
PLAIN = {
    "white on black": saved(painted(255, 0)),
    "one bit": as_file(Image.fromarray(SPOT)),
    "a JPEG": saved(painted(255, 0), "JPEG", quality=50),
    "0 and 1": saved(painted(1, 0)),
    "16 bits": saved(painted(65_535, 0, np.uint16)),
    "0 and 1 in 16 bits": saved(painted(1, 0, np.uint16)),
    "0 and 255 in 16 bits": saved(painted(255, 0, np.uint16)),
    "limited range": saved(painted(235, 16)),
    "dark red of a palette": with_palette([0, 0, 0, 128, 0, 0]),
    "blue on black": saved(painted((0, 0, 255), 0)),
    "a profile that darkens": saved(painted((255,) * 3, 0), icc_profile=make_profile(PRIMARIES[BT709], lambda signal: 0.0)),
    "white strokes": saved(painted(WHITE, CLEAR)),
    "strokes on transparent white": saved(painted(RED, (255, 255, 255, 0))),
    "faint strokes": saved(painted((0, 200, 0, 90), CLEAR)),
    "grey with alpha": saved(painted((255, 255), 0)),
    "strokes in WebP": saved(painted(RED, CLEAR), "WEBP"),
    "strokes in AVIF": saved(painted(WHITE, CLEAR), "AVIF"),
    "strokes in a GIF": with_palette([255, 255, 255, 0, 0, 255], "GIF", transparency=0),
    "strokes in a palette": with_palette([255, 255, 255, 0, 0, 255], transparency=0),
    "a hole in a photo": saved(HOLED),
    "a hole in a WebP": saved(HOLED, "WEBP"),
    "larger and wider": saved(np.pad(painted(255, 0), ((0, 0), (16, 16)), constant_values=255).repeat(3, 0).repeat(3, 1)),
}
FEW_GREYS = painted(255, 0)
FEW_GREYS[:2, :2] = 60
MARGIN = painted(WHITE, BLACK)
MARGIN[:4] = CLEAR
DOUBTFUL = {
    "black strokes": (saved(painted(BLACK, CLEAR)), SPOT, "opaque part"),
    "a hole in black": (saved(painted(CLEAR, BLACK)), SPOT, "transparent part"),
    "a small photo on a clear canvas": (saved(np.dstack([PHOTO, painted(255, 0)])), ~SPOT, "transparent part"),
    "a transparent margin": (saved(MARGIN), SPOT, "white part"),
    "a third level": (saved(FEW_GREYS), SPOT, "greys"),
    "a photo": (saved(PHOTO), None, "greys"),
    "black": (saved(painted(0, 0)), False, "nothing"),
    "white": (saved(painted(255, 255)), True, "everything"),
    "red on white": (saved(painted(RED, WHITE)), True, "everything"),
    "an empty layer": (saved(painted(CLEAR, CLEAR)), False, "transparent everywhere"),
    "cropped away": (saved(np.pad(painted(0, 0), ((0, 0), (8, 8)), constant_values=255)), False, "nothing"),
    **{
        f"an animated {kind}": (saved(painted(255, 0), kind, save_all=True, append_images=[Image.new("L", (64, 64))]), SPOT, "animated")
        for kind in ("GIF", "PNG", "WEBP")
    },
}


@pytest.mark.usefixtures("no_sandbox")
@pytest.mark.parametrize("name", PLAIN)
def test_a_clear_mask_selects_its_spot_without_a_warning(name):
    selected, warnings = read(InputImage(PLAIN[name]))
    assert (selected == SPOT).all() and warnings == []


@pytest.mark.usefixtures("no_sandbox")
@pytest.mark.parametrize("name", DOUBTFUL)
def test_a_doubtful_mask_gets_a_warning_that_says_what_is_selected(name):
    data, right, word = DOUBTFUL[name]
    selected, (warning,) = read(InputImage(data))
    assert right is None or (selected == right).all()
    assert warning.startswith("mask ") and word in warning


SEE_THROUGH = {"codec": "libvpx-vp9", "pixels": "yuva420p", "kind": "webm"}


@pytest.mark.usefixtures("no_sandbox")
@pytest.mark.parametrize(
    ("empty", "marked", "options"),
    [
        (painted(BLACK, BLACK), painted(WHITE, BLACK), {}),
        (painted(BLACK, BLACK), painted(WHITE, BLACK), {"pixels": "gray"}),
        (painted(CLEAR, CLEAR), painted(RED, CLEAR), SEE_THROUGH),
        (np.dstack([PHOTO, painted(255, 255)]), HOLED, SEE_THROUGH | {"codec": "libvpx"}),
    ],
    ids=["limited range", "grey", "strokes", "a hole"],
)
def test_one_reading_holds_for_all_frames_of_a_video(empty, marked, options):
    selected, warnings = read(Footage(filmed([empty, marked, marked], **options)))
    assert not selected[0].any() and (selected[1:] == SPOT).all() and warnings == []


def test_the_sandbox_reads_masks_of_training(tmp_path):
    """Whatever it imports late would fail there."""
    files = {"a.png": PLAIN["0 and 1 in 16 bits"], "b.webm": filmed([painted(WHITE, CLEAR)] * 3, **SEE_THROUGH)}
    for name, data in files.items():
        (tmp_path / name).write_bytes(data)
        assert ((np.stack(read_film_mask(tmp_path / name, VIDEO).frames) >= MIN_SELECTED_WEIGHT) == SPOT).all()


def test_any_mask_that_selects_all_or_nothing_has_a_doubt():
    source = np.random.default_rng(0)
    for _ in range(60):
        counts = np.zeros((256, 256), np.int64)
        for _ in range(source.integers(1, 5)):
            alpha, level = source.choice([0, 1, 31, 32, 127, 128, 255], 2)
            counts[alpha, level] += source.integers(1, 1000)
        meaning = interpret_mask(counts)
        assert meaning.warning or 0 < counts[meaning.weights >= MIN_SELECTED_WEIGHT].sum() < counts.sum()
