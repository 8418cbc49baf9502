"""Requests, jobs and batches wait for a LoRA that is being copied, and fail on one that stays cut off."""

import os

import pytest
from openai import APIStatusError

from aiprod_components.architectures import make_family
from aiprod_components.errors import LoraChangingError
from aiprod_components.miniature import SHIPPED_WEIGHTS
from aiprod_components.pipelines import parse_request
from deployments.config.settings import FamilyArgs
from deployments.dispatcher import retry_rules
from deployments.service.parsing.request_reader import RequestReader
from tests.support.deployments.batches.fixtures import SMALL, line, until

WHOLE = (SHIPPED_WEIGHTS / "loras/patterns.safetensors").read_bytes()
LORAS = [{"name": "mine"}]


@pytest.fixture
def file(tmp_path):
    (tmp_path / "loras").mkdir()
    (path := tmp_path / "loras/mine.safetensors").write_bytes(WHOLE)
    return path


@pytest.fixture
def world(make_world, file, monkeypatch):
    monkeypatch.setattr(retry_rules, "WAIT_SECONDS", 0.05)
    args = FamilyArgs(name="miniature", loras=str(file.parent))
    return make_world(families=[args], reader=RequestReader({"miniature": args.make()}))


def create(world):
    return world.openai.post("/videos", body={"prompt": "a red ball", **SMALL, "loras": LORAS}, cast_to=object)


def wait_for_obstacle(world, count):
    batch = world.send([line(str(number), loras=LORAS) for number in range(count)])
    world.start_dispatcher()
    assert until(lambda: world.openai.batches.retrieve(batch.id).obstacle)["code"] == "lora_changing"
    return batch


def test_no_line_and_no_job_fails_while_a_lora_is_copied(world, file):
    video = create(world)
    file.write_bytes(WHOLE[:5000])
    with pytest.raises(APIStatusError, match="still being copied") as caught:
        create(world)
    assert caught.value.status_code == 503 and str(file.parent) not in caught.value.message
    batch = wait_for_obstacle(world, 3)
    until(lambda: world.storage.jobs.get(video["id"]).attempt > 1)
    file.write_bytes(WHOLE)
    assert world.ended(batch)[0].request_counts.completed == 3
    until(lambda: world.storage.jobs.get(video["id"]).status == "completed")


def test_a_lora_that_stays_cut_off_fails_its_lines(world, file, monkeypatch):
    file.write_bytes(WHOLE[:-1])
    batch = wait_for_obstacle(world, 1)
    monkeypatch.setattr("aiprod_components.files.file_changes.COPY_SECONDS", 0)
    (refused,) = world.ended(batch)[2]
    assert refused["error"]["code"] == "invalid_request" and refused["error"]["message"].endswith("); replace it with an intact copy")


@pytest.mark.parametrize("emptied", ["camera_jib_up.safetensors", "camera_jib_up.json"])
def test_a_camera_move_is_not_left_out_while_its_lora_is_copied(file, emptied):
    name = "camera_jib_up.safetensors"
    file.with_name(name).write_bytes((SHIPPED_WEIGHTS / "loras" / name).read_bytes())
    os.utime(file.with_name(name), (1, 1))
    family = make_family("miniature", loras=str(file.parent))
    prompt = f"a red ball, {family.lora('camera_jib_up').phrases[0]}"
    file.with_name(emptied).write_bytes(b"")
    with pytest.raises(LoraChangingError):
        parse_request({"prompt": prompt}, family=family).plan(family)
