"""The benchmark beside SGLang tells the right video from one with less work, and counts what fast ones leave out."""

import io

import av
import numpy as np
import pytest
import torch

from aiprod_components.media.output.encode import encode_chunks
from aiprod_components.media.readers.colours import as_rgb
from testbed.instruments.equal_work import SAME, WRONG, check_frames
from testbed.models.wide_wans import MEASURED
from testbed.servers.fast_videos import acceleration_of_aiprod, cache_of_sglang


def noise(seed, *, levels):
    return np.random.default_rng(seed).normal(0, levels, (5, 96, 96, 3))


# As with a random model, the codec changes these frames by far more than a step does.
RIGHT = 128 + noise(0, levels=20)
REFERENCES = {
    SAME: RIGHT,
    "a step fewer": RIGHT + noise(1, levels=3),
    "no guidance": RIGHT + noise(2, levels=6),
    "another seed": 128 + noise(3, levels=20),
}


def through_x264(frames):
    content = encode_chunks([torch.as_tensor(frames).byte()[None]], frame_rate=16.0)
    with av.open(io.BytesIO(content)) as file:
        return np.stack([as_rgb(frame).to_ndarray() for frame in file.decode(video=0)])


def test_the_right_video_passes_in_spite_of_the_codec():
    assert check_frames(through_x264(RIGHT), REFERENCES, server="ours")["a step fewer"] == pytest.approx(0, abs=0.1)


@pytest.mark.parametrize("frames", [*(REFERENCES[name] for name in WRONG), 0 * RIGHT], ids=[*WRONG, "black"])
def test_another_video_is_refused(frames):
    with pytest.raises(RuntimeError, match="ours does other work"):
        check_frames(through_x264(frames), REFERENCES, server="ours")


def test_a_fast_video_counts_only_with_skipped_passes_and_the_tiny_decoder():
    skipping = {"stage": "denoiser", "left_out": "8 of 16 passes"}
    tiny = {"stage": "vae_decoder", "left_out": "the VAE's decoder"}
    count = acceleration_of_aiprod().count_skipped
    assert count([{"stages": [skipping, tiny]}]) == 8
    for receipts in ([{"stage": "denoiser"}, tiny], [skipping, {"stage": "vae_decoder"}]):
        with pytest.raises(RuntimeError, match="must leave out"):
            count([{"stages": receipts}])


def test_sglangs_skipped_passes_are_counted_for_its_latest_videos(tmp_path):
    def lines(verb):
        return "".join(
            f"[Cache-DiT] {verb} blocks_{name}_buffer, step: 1\n" for name in ("Fn_residual", "Bn_residual", "Bn_residual_encoder")
        )

    (log := tmp_path / "log").write_text(3 * lines("get") + 10 * lines("set") + 6 * lines("get"))
    count = cache_of_sglang(log, MEASURED["1.3b"]).count_skipped
    assert count([{}]) == 6
    with pytest.raises(RuntimeError, match=r"19 passes .* instead of 32"):
        count([{}, {}])
