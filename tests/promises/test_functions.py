"""Call functions and classes as programs written for earlier releases do."""

from pathlib import Path

import pytest
from alembic import command
from alembic.config import Config
from fastapi import FastAPI
from fastapi.testclient import TestClient
from pydantic import BaseModel, ValidationError
from sqlalchemy import create_engine, text

from aiprod_capacity.cards import find_card
from aiprod_components.errors import InvalidRequestError
from aiprod_components.families import make_family
from aiprod_components.pipelines import build_request, choose_pipeline, explain
from aiprod_components.pipelines.field_types import LoraChoice
from deployments.jobs import migrations
from deployments.playground import mount
from k8s.alerts import ALERTS, Alert
from k8s.dashboards import Dashboard, Panel, model


def test_make_family_takes_every_keyword_of_the_first_release(tmp_path) -> None:
    unset = dict.fromkeys(("variant", "precision", "compile", "attention", "offload", "tiling"))
    family = make_family("miniature", weights=None, loras=str(tmp_path), cache=0.9, **unset)
    assert family.lora_folder == tmp_path
    assert "cache 0.9" in family.warning


def test_build_request_adds_the_defaults_to_validated_fields() -> None:
    family = make_family("miniature")
    loras = (LoraChoice(name="distilled", scale=0.5),)
    request = build_request("ti2vid_one_stage", {"prompt": "a ball", "loras": loras}, family=family)
    assert request.pipeline == "ti2vid_one_stage"
    assert request.loras == loras
    assert request.num_frames == family.video.num_frames


def test_build_request_names_a_missing_field() -> None:
    with pytest.raises(InvalidRequestError, match="prompt is required"):
        build_request("distilled", {}, family=make_family("miniature"))


def test_explain_names_the_field_and_its_value() -> None:
    class Request(BaseModel):
        seed: int

    with pytest.raises(ValidationError) as caught:
        Request(seed="many")
    explained = explain(caught.value, known=["seed"])
    assert explained.field == "seed"
    assert "got 'many'" in str(explained)


def test_choose_pipeline_needs_no_families() -> None:
    assert choose_pipeline("miniature") == ("miniature", "ti2vid_two_stages")


def test_the_playground_is_mounted_by_its_first_name() -> None:
    app = FastAPI()
    mount(app, video_origins=["https://bucket.example"])
    page = TestClient(app).get("/")
    assert page.status_code == 200
    assert "https://bucket.example" in page.headers["content-security-policy"]


@pytest.mark.parametrize("by_name", [False, True])
def test_migrate_takes_a_connection_from_the_first_revision_to_the_newest(by_name: bool) -> None:
    revision = text("SELECT version_num FROM alembic_version")
    new = create_engine("sqlite://")
    migrations.migrate(engine=new, shown="new")
    with create_engine("sqlite://").begin() as old, new.begin() as newest:
        config = Config(attributes={"connection": old})
        config.set_main_option("script_location", str(Path(migrations.__file__).parent))
        command.upgrade(config, "+1")
        if by_name:
            migrations.migrate(connection=old, shown="old")
        else:
            migrations.migrate(old, shown="old")
        assert old.scalar(revision) == newest.scalar(revision)


def test_a_panel_takes_its_queries_by_either_name() -> None:
    queries = (("up", "servers"),)
    panel = Panel("Up", "short", shows=queries)
    assert panel == Panel("Up", "short", queries) == Panel("Up", "short", queries=queries)
    (drawn,) = model(Dashboard("own", "Own", (panel,)))["panels"]
    assert drawn["targets"][0]["expr"] == "up"


def test_a_card_tells_the_seconds_of_a_kernel() -> None:
    card = find_card("H100")  # whose data sheet has 989 TFLOP/s and 3,350 GB/s
    assert 1 < card.seconds(flops=989e12, moved=0) < 2
    assert 1 < card.seconds(flops=0, moved=3350e9) < 2


def test_the_alerts_are_offered_as_values() -> None:
    (alert,) = [each for each in ALERTS if each.name == "AiprodNoDispatcher"]
    assert alert == Alert(alert.name, "max(aiprod_dispatchers) == 0", "2m", "page", alert.summary)
