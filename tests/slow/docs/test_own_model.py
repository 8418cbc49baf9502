"""The main job: real film becomes two trained models, which one server offers with five pipelines.

The captioner and the text encoder are the published ones. Only the number of steps is shortened.
"""

import pytest

from testbed.footage import phone_clip
from tests.support.docs.reader import Reader, runs
from tests.support.published import published

pytestmark = [pytest.mark.cluster, pytest.mark.long, pytest.mark.timeout(3600)]

VIDEOS = {
    "ti2vid_two_stages": "two-stages.mp4",
    "ti2vid_one_stage": "one-stage.mp4",
    "distilled": "distilled.mp4",
    "keyframe_interpolation": "between.mp4",
    "ic_lora": "followed.mp4",
}
STAGES = {"text_encoder", "optical_flow", "denoiser", "upsampler", "refiner", "vae_decoder"}


@pytest.fixture
def owner(tmp_path):
    published("google/flan-t5-small", with_weights=False)
    with Reader(tmp_path / "home", real_hub=True) as reader:
        # Eight seconds give two clips, of which one is held out.
        (reader.folder / "film.mp4").write_bytes(phone_clip(200, width=1280, height=720, frame_rate=25, has_sound=True))
        frames = reader.frames("film.mp4")
        frames[0].to_image().save(reader.folder / "first.png")
        frames[50].to_image().save(reader.folder / "last.png")
        del frames
        yield reader


@runs("own-model: data split", "own-model: --output trial", "own-model: serve my-model trial")
def test_film_becomes_two_models_and_a_video_of_each_pipeline(owner):
    owner.type_next(shorten={"aiprod train": "--steps 1"})
    owner.stop_server()
    captions = [clip.with_suffix(".txt").read_text() for clip in owner.folder.glob("clips/*.mp4")]
    assert captions and all(len(caption.split()) > 3 for caption in captions)

    owner.type_all()
    *of_trial, other = owner.finished_jobs()
    assert other.model == "my-model"
    assert {(job.model, job.pipeline) for job in of_trial} == {("trial", name) for name in VIDEOS}
    assert [len(owner.frames(file)) for file in VIDEOS.values()] == [33] * 5

    receipts = [receipt for job in of_trial for receipt in job.record["stages"]]
    stages = {receipt["replica"]: receipt["stage"] for receipt in receipts if receipt.get("replica")}
    assert set(stages.values()) >= STAGES  # so no replica has served two of them
