"""LTX-2 with a tiny decoder."""

import pytest
import torch

from aiprod_components.calls import DecodeTiny
from aiprod_components.errors import CheckpointError
from aiprod_components.local import NoProgress
from aiprod_components.stages import make_stage
from aiprod_components.values import VideoShape
from tests.support.components.architectures.ltx2.counting import CPU, Counting
from tests.support.components.architectures.ltx2.desk import family_of
from tests.support.components.models.taehv import decoded_whole, differ_by_rounding, write_taehv


def test_the_video_and_its_last_preview_are_decoded_from_the_transformers_own_latents(folder_of, tmp_path):
    family = family_of(folder_of("2.3"), precision="float32", tiny_decoder=write_taehv(tmp_path, "taeltx2_3_wide"))
    here = Counting(family)
    first = here.start(steps=2)
    (second,) = here.step(first)
    (last,) = here.step(second)
    latents = here.stage.finish(last)
    call = DecodeTiny((latents,), VideoShape(9, 64, 64, 24.0))
    frames = torch.cat([*make_stage("vae_decoder", family, device=CPU).frames(call, NoProgress())], dim=1)[0]
    assert differ_by_rounding(frames, decoded_whole(family, latents.video))
    assert differ_by_rounding(here.stage.preview(second, last), frames[::8])


def test_the_file_of_another_version_is_refused(folder_of, tmp_path):
    (file := tmp_path / "taeltx_2.pth").touch()
    with pytest.raises(CheckpointError, match=r"take taeltx2_3\.pth"):
        family_of(folder_of("2.3"), tiny_decoder=str(file))
