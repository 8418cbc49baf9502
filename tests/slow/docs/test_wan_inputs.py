"""Wan gets a first frame, a mask or an enhanced prompt, with tiny weights from a stand-in hub."""

import pytest
from PIL import Image

from tests.support.docs.hub_models import SHORT, hub_path, make_video, publish_tiny
from tests.support.docs.reader import runs
from tests.support.footage import footage

pytestmark = pytest.mark.cluster


@runs("models: --first-frame-model")
def test_another_model_makes_the_first_frame(reader):
    publish_tiny(reader, "wan2.2-5b")
    publish_tiny(reader, "flux.1-schnell")
    reader.serve("aiprod serve wan2.2-5b flux.1-schnell")
    reader.type_all(shorten={"aiprod generate": SHORT})
    assert len(reader.frames("fox.mp4")) == 9


@runs("edits")
def test_inpainting(reader):
    publish_tiny(reader, "wan2.1-vace-1.3b")
    reader.copy(footage("carphone_pristine"), "street.mp4")
    mask = Image.new("L", (176, 144))
    mask.paste(255, (40, 40, 120, 100))
    mask.save(reader.folder / "car.png")
    reader.serve("aiprod serve vace=wan2.1-vace-1.3b")
    reader.type_all(shorten={"curl": "-F size=96x80 -F num_frames=9 -F num_inference_steps=2"})
    assert [job.model for job in reader.finished_jobs()] == ["vace"]


@runs("operations: prompt_enhancer")
def test_the_default_prompt_enhancer(reader):
    from tests.support.components.stages.language_model import GOOD, learn, make_tokenizer, save

    publish_tiny(reader, "wan2.2-5b")
    tokenizer = make_tokenizer(chats=True)
    save(learn([("a fox", GOOD)], tokenizer), tokenizer, hub_path(reader, "Qwen/Qwen3-1.7B"))
    reader.type_all()
    assert make_video(reader, f"{SHORT} --set enhance_prompt=true") == 9
