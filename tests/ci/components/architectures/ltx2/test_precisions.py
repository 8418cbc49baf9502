"""Every version makes nearly the same video and audio in every precision, through all of its stages."""

import pytest

from aiprod_components.architectures.hf.options import PRECISIONS
from aiprod_components.families.options import FLOAT8, FLOAT8_PRODUCTS
from aiprod_components.local import LocalStages
from testbed.models.tiny_ltx2 import VERSIONS
from tests.support.components.architectures.ltx2.desk import family_of
from tests.support.components.architectures.ltx2.fixtures import FolderOf
from tests.support.small_videos import CPU, NEAR, distances, plan_small_video, run_steps


@pytest.mark.parametrize("version", VERSIONS)
@pytest.mark.slow
def test_every_step_in_every_precision_is_near_that_of_the_wider_one(version: str, folder_of: FolderOf) -> None:
    families = {precision: family_of(folder_of(version), precision=precision) for precision in PRECISIONS}
    made = {precision: run_steps(plan_small_video(family), LocalStages(family, device=CPU)) for precision, family in families.items()}
    for narrow, wide in (("bfloat16", "float32"), (FLOAT8, "bfloat16"), (FLOAT8_PRODUCTS, "bfloat16")):
        apart = distances(made[narrow], made[wide])
        assert max(apart.values()) < NEAR and apart["prompt"] > 0 and apart["draft"] > 0, (narrow, apart)
