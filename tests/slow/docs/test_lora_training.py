"""docs/training/training.md leads from real film to a LoRA that a running server uses."""

import pytest

from testbed.models.tiny_aiprod import write_model
from tests.support.aiprod.training.new_models import write_footage
from tests.support.docs.reader import runs
from tests.support.footage import footage
from tests.support.hub import TOKEN
from tests.support.published import published

PHASES = ("1-simple", "2-compound", "3-complex", "4-edge-cases", "5-best")


@pytest.mark.cluster
@pytest.mark.timeout(1800)
@runs("training: data split")
def test_film_becomes_a_published_lora(user):
    captioner = "HuggingFaceTB/SmolVLM-256M-Instruct"
    user.hub.publish(captioner, published(captioner))
    user.variables["HF_TOKEN"] = TOKEN
    user.copy(footage("carphone_pristine"), "film.mp4")
    user.type_all(shorten={"aiprod train": "--steps 40"})  # a LoRA without a visible effect is refused
    assert [job.prompt for job in user.finished_jobs()] == ["a zorb moves left"]
    assert list(user.hub.uploads.glob("USER/zorb/*.safetensors"))


@runs("training: curriculum")
def test_the_curriculum_trains_its_five_phases(reader):
    reader.copy("examples")
    write_model(reader.folder / "my-model")
    clips = write_footage(reader.home / "footage")
    for phase in PHASES:
        reader.copy(clips, f"clips/{phase}")
    reader.type_all(shorten={"aiprod train": "--steps 1 size.width=64 size.height=64"})
    assert len({file.parent for file in reader.folder.glob("runs/aiprod-v2/*/*.safetensors")}) == 5
