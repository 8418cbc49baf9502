"""Draw a contact sheet of a dataset: a few frames of each clip, as the model will see them, above its caption."""

import os
from collections.abc import Sequence
from itertools import count
from math import ceil
from pathlib import Path

from PIL import Image, ImageDraw, PngImagePlugin

from aiprod.training.data.check import Clip
from aiprod.training.data.files import SHEET_ENDING, SHEET_MARK, has_sheet_mark
from aiprod.training.data.inspection import THUMBNAILS_PER_CLIP
from aiprod.training.data.rows import Row
from aiprod_components.errors import InvalidRequestError
from aiprod_components.files.user_files import check_output, writing
from aiprod_components.media.readers.image_decoder import fit_image

FRAME_HEIGHT = 120  # height of a frame on the sheet, in pixels
TEXT_HEIGHT = 28  # height of the two text lines below a clip's frames, in pixels
MAX_STRIP_WIDTH = 640  # max width of one clip's frames together, in pixels
MAX_CLIPS = 300  # max clips on a sheet; from a larger dataset, clips are picked at even intervals
SHEET_ASPECT = 1.6  # width / height that the whole sheet should roughly have


def make_sheet(clips: Sequence[Clip]) -> Image.Image | None:
    """Draw the sheet of the clips that are used in training. Return None if no clip is used."""
    used = [clip for clip in clips if clip.bucket is not None]  # a bucket is a training size; a clip without one is left out
    if not used:
        return None
    shown = used if len(used) <= MAX_CLIPS else [used[index * len(used) // MAX_CLIPS] for index in range(MAX_CLIPS)]
    width = max(_frame_width(clip) * THUMBNAILS_PER_CLIP for clip in shown)  # the column width
    # The sheet is columns * width wide, and len(shown) / columns rows high. Set its width / height to SHEET_ASPECT, and
    # solve for `columns`.
    columns = max(round((len(shown) * (FRAME_HEIGHT + TEXT_HEIGHT) * SHEET_ASPECT / width) ** 0.5), 1)
    sheet = Image.new("RGB", (columns * width, ceil(len(shown) / columns) * (FRAME_HEIGHT + TEXT_HEIGHT)), "white")
    for number, clip in enumerate(shown):
        sheet.paste(_draw_strip(clip, width), (number % columns * width, number // columns * (FRAME_HEIGHT + TEXT_HEIGHT)))
    return sheet


def choose_sheet_path(dataset: Path, rows: Sequence[Row], *, requested: Path | None) -> Path:
    """Return the path to write the sheet to: `requested` if given, or else a path beside the `dataset`.

    The default path is NAME-sheet.png. If that file exists and is not an earlier sheet, the path is NAME-2-sheet.png,
    and so on. Raises InvalidRequestError if `requested` cannot be used.
    """
    if requested is not None:
        inputs = (file for row in rows for file in (row.video, row.reference, row.mask, row.first_frame))
        # A sheet must not overwrite the dataset's files. It may overwrite an earlier sheet, which has a mark in its header.
        check_output(requested, inputs=() if has_sheet_mark(requested) else (dataset, *inputs), field="sheet")
        return requested
    source = Path(os.path.normpath(dataset.absolute()))
    stems = (source.stem if number == 1 else f"{source.stem}-{number}" for number in count(1))
    files = (source.parent / f"{stem}{SHEET_ENDING}" for stem in stems)
    return next(file for file in files if not os.path.lexists(file) or has_sheet_mark(file))


def save_sheet(sheet: Image.Image, file: Path) -> None:
    """Write a sheet with a mark, so that it is never taken for an image to train on. Raises InvalidRequestError."""
    header = PngImagePlugin.PngInfo()
    header.add_text("Software", SHEET_MARK)
    try:
        with writing(file) as stream:
            sheet.save(stream, Image.registered_extensions().get(file.suffix.lower()), pnginfo=header, comment=SHEET_MARK)
    except (OSError, ValueError) as error:
        raise InvalidRequestError(f"{file} cannot be written ({error}); name another .png with --sheet", field="sheet") from error


def _frame_width(clip: Clip) -> int:
    """Return the width of a frame on the sheet."""
    assert clip.bucket is not None
    return min(round(FRAME_HEIGHT * clip.bucket.width / clip.bucket.height), MAX_STRIP_WIDTH // THUMBNAILS_PER_CLIP)


def _draw_strip(clip: Clip, column: int) -> Image.Image:
    """Return the frames of a clip beside each other, with its caption."""
    bucket = clip.bucket
    width = _frame_width(clip)
    assert bucket is not None
    strip = Image.new("RGB", (column, FRAME_HEIGHT + TEXT_HEIGHT), "white")
    height = round(width * bucket.height / bucket.width)
    for place, pixels in enumerate(clip.images):
        trained = fit_image(Image.fromarray(pixels), height=min(height, bucket.height), width=min(width, bucket.width))
        strip.paste(trained.resize((width, height), Image.Resampling.NEAREST), (place * width, 0))
    draw = ImageDraw.Draw(strip)
    draw.text((2, FRAME_HEIGHT + 1), f"{clip.row.name}: {bucket.width}x{bucket.height}, {bucket.num_frames} frames", fill="#555555")
    draw.text((2, FRAME_HEIGHT + 13), clip.row.caption[: column // 6], fill="black")
    return strip
