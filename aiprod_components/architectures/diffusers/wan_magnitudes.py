"""Find the calibration table that the authors of MagCache have published for a Wan model.

MagCache skips passes by this table of residual magnitudes. Each file in `magnitudes/` names its source. For Wan 2.2 A14B text-to-video, the
authors' code retains one more pass of the second transformer than their fraction of 0.4, so that file says 0.43.
"""

from pathlib import Path

from aiprod_components.architectures.diffusers.kinds import LARGE
from aiprod_components.calls import Sample
from aiprod_components.families.magnitudes import Magnitudes, shipped_tables

FOLDER = Path(__file__).with_name("magnitudes")
BLOCKS_OF_14B = 40


def published_tables(title: str, call: Sample, *, blocks: int) -> tuple[Magnitudes, ...]:
    """Return the tables that fit a call, for the model with this `Kind.title` and this number of transformer blocks."""
    size = "14b" if blocks >= BLOCKS_OF_14B else "1.3b"
    is_720p = call.video.height * call.video.width > LARGE
    names = {
        "Wan 2.1": f"wan2.1-t2v-{size}",
        "Wan 2.1, from pictures": "wan2.1-i2v-720p" if is_720p else "wan2.1-i2v-480p",
        "Wan VACE": f"wan2.1-vace-{size}",
        "Wan 2.2 5B": "wan2.2-t2v-5b" if call.first_frame is None else "wan2.2-i2v-5b",
        "Wan 2.2 A14B": "wan2.2-t2v-a14b",
        "Wan 2.2 A14B, from pictures": "wan2.2-i2v-a14b",
    }
    return shipped_tables(FOLDER / f"{names[title]}.json") if title in names else ()
