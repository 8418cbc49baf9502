"""The blocks that compute in the reader's own process."""

import torch

from aiprod_components.models.configs import RAFT_LARGE
from aiprod_components.models.flow.raft import RAFT
from testbed.models.tiny_aiprod import write_model
from tests.support.aiprod.training.awkward import moving, write
from tests.support.components.models.t5 import write_mt5
from tests.support.docs.hub_models import hub_path, publish_tiny
from tests.support.docs.reader import runs
from tests.support.footage import footage


@runs("python-api")
def test_the_python_api(reader):
    publish_tiny(reader, "wan2.2-5b")
    *_, refusal = reader.type_all()
    assert [len(reader.frames(f"{name}.mp4")) for name in ("ball-3", "ball-7", "fox")] == [9, 9, 5]
    assert refusal.split()[1] == "size"


@runs("judging")
def test_two_folders_are_compared(reader):
    for folder, film in (("before", "carphone_pristine"), ("after", "carphone_distorted")):
        (reader.folder / folder).mkdir()
        reader.copy(footage(film), f"{folder}/car.mp4")
    pairs, *distances = (float(line.split()[-1]) for line in reader.type_next().splitlines())
    assert pairs == 1 and min(distances) > 0


@runs("installing")
def test_a_model_is_pulled_into_a_folder(reader):
    publish_tiny(reader, "wan2.2-5b")
    reader.type_all()
    assert list(reader.folder.glob("hub-cache/**/transformer/*.safetensors"))


@runs("controls: aiprod convert")
def test_weights_of_raft_are_converted(reader):
    torch.save(RAFT(RAFT_LARGE).state_dict(), reader.folder / "my_raft_large.pth")
    model = write_model(reader.folder / "my-model")
    reader.type_all(fill={"FOLDER": "my-model"})
    assert (model / "raft.safetensors").exists()


@runs("hardware", "own-model: --plan")
def test_training_is_planned_without_clips_and_with_them(reader):
    write_mt5(hub_path(reader, "google/mt5-base/config.json").parent)
    reader.type_next()
    for name, colour in (("dark", 100), ("bright", 200)):
        frames = moving(100, colour=colour, height=512, width=768)
        write(reader.folder / f"clips/{name}.mp4", frames, caption=f"a {name} square", heard=False)
    assert "GTX 1070" in reader.type_next()
    assert not (reader.folder / "my-model").exists()
