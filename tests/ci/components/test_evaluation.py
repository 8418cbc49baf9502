"""Folders of videos are as far apart as they look, and what cannot be compared is refused."""

import json
from functools import partial
from pathlib import Path

import numpy as np
import pytest
import torch
from matplotlib.cbook import get_sample_data
from PIL import Image
from torchmetrics.functional.image import lpips

from aiprod.training.miniature.dataset import render_clips, scenes_from_seeds
from aiprod.training.miniature.world.scenes import SceneMix
from aiprod_components import evaluation
from aiprod_components.errors import CheckpointError, InvalidMediaError, InvalidRequestError
from aiprod_components.evaluation import compare_videos, frechet, motion_features, pair_up
from aiprod_components.media.output.encode import encode_mp4
from aiprod_components.models.dinov2 import DINOv2
from aiprod_components.models.lpips import load_lpips
from aiprod_components.tensors import Frames
from tests.support.commands import refused, run
from tests.support.components.models.judges import write_alexnet, write_i3d
from tests.support.published import published


@pytest.fixture(autouse=True)
def _small_clips(monkeypatch: pytest.MonkeyPatch) -> None:
    """As many, and as large, as show the difference."""
    monkeypatch.setattr(evaluation, "CLIP_FRAMES", 5)
    monkeypatch.setattr(evaluation, "INPUT_SIDE", 96)


@pytest.fixture(scope="module")
def folders(tmp_path_factory: pytest.TempPathFactory) -> dict[str, Path]:
    """Two clips, the same a little darker, and two others."""
    clips, others = (render_clips(scenes_from_seeds(seeds, mix=SceneMix()), num_frames=5, size=96) for seeds in ((1, 2), (4, 5)))
    root = tmp_path_factory.mktemp("folders")
    for name, frames in {"clips": clips, "darker": clips - clips // 16, "others": others}.items():
        (root / name).mkdir()
        for place, clip in enumerate(frames):
            (root / name / f"{place}.mp4").write_bytes(encode_mp4(Frames(clip[None], 16.0)))
    return {path.name: path for path in root.iterdir()}


@pytest.fixture(scope="module")
def files(tmp_path_factory: pytest.TempPathFactory) -> dict[str, Path]:
    folder = tmp_path_factory.mktemp("weights")
    return {"i3d": write_i3d(folder / "i3d.pt"), "alexnet": write_alexnet(folder / "alexnet.pth")}


def test_what_looks_alike_is_near_and_what_does_not_is_far(folders: dict[str, Path], files: dict[str, Path]) -> None:
    near, far = (compare_videos(pair_up(folders["clips"], folders[name]), **files) for name in ("darker", "others"))
    for name in ("frechet", "paired", "reward_frechet", "reward_perceptual", "fvd", "lpips"):
        assert 0 < getattr(near, name) < getattr(far, name), name


def test_a_folder_is_equal_to_itself_and_without_weights_there_is_no_fvd(folders: dict[str, Path]) -> None:
    found = run("evaluate", str(folders["clips"]), str(folders["clips"]), "--json")
    equal = dict.fromkeys(("frechet", "reward_frechet"), pytest.approx(0, abs=1e-6)) | {"paired": 0, "reward_perceptual": 0}
    absent = dict.fromkeys(("fvd", "lpips", "dinov2_frechet", "dinov2_paired"))
    assert json.loads(found.stdout) == {"pairs": 2, **equal, **absent, "shows_world": True}


def test_the_frechet_distance_of_normal_distributions_is_known() -> None:
    """Of N(0, 1) and N(3, 4): 9 + 1 + 4 - 2 * 2 = 10, in each dimension."""
    draws = torch.randn(2, 100_000, 2, generator=torch.Generator().manual_seed(0), dtype=torch.float64)
    assert frechet(draws[0], 3 + 2 * draws[1]) == pytest.approx(20, abs=0.3)


def test_lpips_is_that_of_torchmetrics(files: dict[str, Path], monkeypatch: pytest.MonkeyPatch) -> None:
    ours = load_lpips(files["alexnet"])
    monkeypatch.setattr(lpips, "_get_tv_model_features", lambda net, pretrained: ours.features)  # which would need torchvision
    monkeypatch.setattr(torch, "load", partial(torch.load, weights_only=False))  # for its own weights, in torch's old format
    theirs = lpips._LPIPS(net="alex", pnet_rand=True)
    one, other = torch.rand(2, 3, 3, 96, 64, generator=torch.Generator().manual_seed(0))
    torch.testing.assert_close(ours(one, other), theirs(one, other, normalize=True).flatten(), rtol=1e-3, atol=1e-6)


def test_videos_are_not_paired_with_others_where_both_folders_have_their_name(tmp_path: Path) -> None:
    for name in ("one/a.mp4", "one/b.mp4", "other/b.mp4", "other/c.mp4"):
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).touch()
    with pytest.raises(InvalidRequestError, match="both folders have b"):
        pair_up(tmp_path / "one", tmp_path / "other")


def test_folders_without_videos_or_of_different_numbers_are_refused(folders: dict[str, Path], tmp_path: Path) -> None:
    with pytest.raises(InvalidRequestError, match=r"has no videos \(\.mp4, \.mov, \.webm\)"):
        pair_up(folders["clips"], tmp_path)
    with pytest.raises(InvalidRequestError, match="missing is no folder"):
        pair_up(tmp_path / "missing", folders["clips"])
    (tmp_path / "one.mp4").touch()
    with pytest.raises(InvalidRequestError, match=r"clips has 2 videos and .* has 1"):
        pair_up(folders["clips"], tmp_path)
    with pytest.raises(InvalidMediaError, match=r"one\.mp4 is empty"):
        compare_videos(pair_up(tmp_path, tmp_path))


def test_files_that_are_not_the_networks_are_refused(tmp_path: Path) -> None:
    (tmp_path / "weights.pt").write_bytes(b"something else")
    torch.save({"features.0.weight": torch.zeros(64, 3, 11, 11)}, tmp_path / "part.pth")
    with pytest.raises(CheckpointError, match="is not the TorchScript of I3D"):
        motion_features(tmp_path / "weights.pt")
    for name in ("weights.pt", "part.pth"):
        with pytest.raises(CheckpointError, match=f"{name} is not torchvision's AlexNet"):
            load_lpips(tmp_path / name)


def photograph() -> Image.Image:
    with get_sample_data("grace_hopper.jpg") as file:
        return Image.open(file).convert("RGB")


@pytest.fixture(scope="module")
def filmed(tmp_path_factory: pytest.TempPathFactory) -> dict[str, Path]:
    """Pans over a face, over the same a little lower, and over a uniform."""
    root, photo = tmp_path_factory.mktemp("filmed"), torch.from_numpy(np.array(photograph()))
    for name, top in {"face": 60, "lower": 76, "uniform": 370}.items():
        (root / name).mkdir()
        pan = torch.stack([photo[top : top + 224, left : left + 224] for left in range(140, 160, 4)])
        (root / name / "0.mp4").write_bytes(encode_mp4(Frames(pan[None], 16.0)))
    return {path.name: path for path in root.iterdir()}


def test_the_miniatures_distances_of_real_footage_come_with_a_warning(filmed: dict[str, Path], folders: dict[str, Path]) -> None:
    assert "add --dinov2 default" in run("evaluate", str(filmed["face"]), str(filmed["lower"])).stderr
    assert "--dinov2" not in run("evaluate", str(folders["clips"]), str(folders["others"])).stderr


def test_a_folder_that_is_no_dinov2_is_refused(folders: dict[str, Path], tmp_path: Path) -> None:
    from transformers import ViTConfig, ViTModel

    ViTModel(ViTConfig(hidden_size=8, num_hidden_layers=1, num_attention_heads=1, intermediate_size=8)).save_pretrained(tmp_path)
    for folder, said in ((tmp_path, "is a vit; name a DINOv2"), (tmp_path / "absent", "there is no such folder")):
        assert said in refused(run("evaluate", str(folders["clips"]), str(folders["others"]), "--dinov2", str(folder)), code=1)


@pytest.mark.slow
def test_the_published_dinov2_finds_a_moved_face_near_and_a_uniform_far(filmed: dict[str, Path], monkeypatch: pytest.MonkeyPatch) -> None:
    from transformers import AutoImageProcessor, AutoModel

    monkeypatch.setattr(evaluation, "INPUT_SIDE", 224)
    folder = published(name := "facebook/dinov2-small")
    same, near, far = (
        json.loads(run("evaluate", str(filmed["face"]), str(filmed[other]), "--dinov2", name, "--json").stdout)
        for other in ("face", "lower", "uniform")
    )
    for distance in ("dinov2_frechet", "dinov2_paired"):
        assert same[distance] < 1e-3 < near[distance] < far[distance] / 3
    image = photograph().resize((224, 224))
    given = AutoImageProcessor.from_pretrained(folder)(image, do_resize=False, return_tensors="pt")
    ours = DINOv2(folder, device=torch.device("cpu")).features(torch.from_numpy(np.array(image))[None])
    torch.testing.assert_close(ours, AutoModel.from_pretrained(folder)(**given).pooler_output.detach(), atol=1e-3, rtol=1e-3)
