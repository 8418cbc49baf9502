"""What phones take is read upright: HEIC, 48 megapixels, panoramas."""

import io

import numpy as np
import pytest
from PIL import ExifTags, Image

from aiprod_components.media.images import check_image, read_image, read_whole_image
from aiprod_components.media.readers.image_decoder import load_heic

TURN_RIGHT = 6
RED = (200, 30, 30)
BLUE = (30, 30, 200)


def lying_photo(size, format, **options):
    """Return a photo whose left half is red, and is shown at the top."""
    load_heic()
    image = Image.new("RGB", size, BLUE)
    image.paste(RED, (0, 0, size[0] // 2, size[1]))
    exif = Image.Exif()
    exif[ExifTags.Base.Orientation] = TURN_RIGHT
    image.save(file := io.BytesIO(), format, exif=exif.tobytes(), **options)
    return file.getvalue()


@pytest.mark.parametrize(
    ("size", "format", "options"),
    [((256, 192), "HEIF", {}), ((256, 192), "HEIF", {"tile_size": 128}), ((8064, 6048), "JPEG", {})],
    ids=["HEIC", "HEIC in tiles", "48 megapixels"],
)
def test_a_phones_photo_is_read_upright(size, format, options):
    photo = check_image(lying_photo(size, format, **options), field="image")
    assert photo.aspect == 3 / 4
    pixels = read_image(photo, height=32, width=24)[0, 0]
    assert np.abs(pixels[[4, 28], 12] - np.array([RED, BLUE])).max() <= 4  # both formats are lossy


def test_a_panorama_reaches_the_stages_at_half_size():
    photo = check_image(lying_photo((16_000, 40), "PNG"), field="image")
    assert read_whole_image(photo).shape == (8000, 20, 3)
