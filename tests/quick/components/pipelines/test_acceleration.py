"""`acceleration: regular` plans skipped passes, prices them, and says when it changes nothing."""

import json
import random
from dataclasses import replace

import pytest

from aiprod_client import VideoSettings
from aiprod_client.grpc_client import ask_for
from aiprod_components.architectures import make_family
from aiprod_components.architectures.diffusers.family import describe_model
from aiprod_components.architectures.diffusers.kinds import KINDS
from aiprod_components.errors import ConfigError, InvalidRequestError
from aiprod_components.families.magnitudes import Magnitudes, read_tables
from aiprod_components.pipelines import parse_request
from aiprod_components.pipelines.request.storage import dump_request, load_request
from aiprod_components.plan import cost_of, describe, identify
from aiprod_components.values import InputImage
from deployments.api.proto.messages import read_body
from deployments.service.parsing.body import parse_json
from deployments.service.parsing.request_reader import RequestReader
from tests.support.skipping import table_of, write_tables

FAST = {"acceleration": "regular"}
PICTURE = {"image": {"picture": InputImage(b"a picture")}}
TRANSFORMER = ("diffusers", "WanTransformer3DModel")
# What the authors' magcache_forward computed (c) and skipped (-) with their tables: with the prompt, and with the negative one.
PUBLISHED = [
    ("Wan 2.2 5B", None, {}, *["cccccccccc--c--c--c--c--c--c--c--c--c-c-c-c-c-c-c-"] * 2),
    ("Wan 2.2 5B", None, PICTURE, *["cccccccccc--c--c--c--c--c--c--c--c--c-c-c-c-c-ccc-"] * 2),
    ("Wan 2.2 5B", None, {}, "ccccccc--c--c--c--c--c--c-c-c-c-c", "cccccc--c--c--c--c--c--c-c-c-c-c-"),
    ("Wan 2.2 A14B", 0.875, {}, *["cccccccccc--c--c--c--c--c-cccccc-c-c-ccc"] * 2),
    ("Wan 2.2 A14B, image-to-video", 0.9, PICTURE, "cccccccccccccccccc--c--c--c-c-c-c-cccccc", "ccccccccccccccccc--c--c--c--c-c-c-cccccc"),
    ("Wan 2.1", None, {}, *["cccccccccc--c--c--c--c--c--c--c--c--c--c--c-c-c-cc"] * 2),
    ("Wan 2.1, image-to-video", None, PICTURE, *["cccccccc--c--c--c--c--c--c--c--c--c-c-c-"] * 2),
    ("Wan VACE", None, {}, *["cccccccccc---c---c---c--c--c--c--c-c-c-c-ccccccccc"] * 2),
]


def wan(title, boundary=None):
    names = ("transformer",) if boundary is None else ("transformer", "transformer_2")
    parts = dict.fromkeys(names, TRANSFORMER) | {"vae": ("diffusers", "AutoencoderKLWan")}
    family = describe_model("wan", next(kind for kind in KINDS if kind.title == title), parts=parts)
    return replace(family, boundary=boundary, own_shift=3.0)


def plan_of(family, **fields):
    return parse_request({"prompt": "a fox", "seed": 1, **fields}, family=family).plan(family)


def draft_of(plan):
    return next(step for step in plan.steps if step.name == "draft")


def read(family, **fields):
    return RequestReader({family.name: family}).read(parse_json(json.dumps({"prompt": "a red ball", **fields}).encode()))


@pytest.mark.parametrize(("title", "boundary", "fields", "conditional", "unconditional"), PUBLISHED)
def test_wan_skips_and_is_priced_as_the_authors_code_skips(title, boundary, fields, conditional, unconditional):
    plan = plan_of(wan(title, boundary), num_inference_steps=len(conditional), **FAST, **fields)
    draft = draft_of(plan)
    skips = draft.call.schedule.skips
    assert skips.conditional == tuple(step for step, letter in enumerate(conditional) if letter == "-")
    assert skips.unconditional == tuple(step for step, letter in enumerate(unconditional) if letter == "-")
    assert plan.work_of(draft).network_calls == (conditional + unconditional).count("c")


def test_a_plan_says_what_it_leaves_out_and_shares_no_result_with_the_exact_one():
    exact, fast = plan_of(wan("Wan 2.2 5B")), plan_of(wan("Wan 2.2 5B"), **FAST)
    assert [step.get("left_out") for step in describe(fast)["steps"]] == [None, "50 of 100 passes", None]
    assert '"skips": {' not in json.dumps(describe(exact)) and '"skips": {' in json.dumps(describe(fast))
    assert cost_of(fast) < 0.55 * cost_of(exact)
    assert identify(fast, fingerprint="f")["draft"] != identify(exact, fingerprint="f")["draft"]


def test_the_models_default_yields_to_the_request_and_changes_no_stored_job():
    family = replace(wan("Wan 2.2 5B"), acceleration="regular")
    assert plan_of(family) == plan_of(wan("Wan 2.2 5B"), **FAST)
    assert plan_of(family, acceleration="none") == plan_of(wan("Wan 2.2 5B"))
    record, media = dump_request(parse_request({"prompt": "a fox", "acceleration": "none"}, family=family))
    assert "acceleration" not in record
    assert load_request(record, media=media.__getitem__, family=family).acceleration == "none"


def test_a_transformer_without_guidance_is_priced_with_one_pass_a_step():
    plan = plan_of(wan("Wan 2.2 A14B", 0.875), num_inference_steps=30, guidance_scale=3.5, guidance_scale_2=1, **FAST)
    assert draft_of(plan).call.left_out == "18 of 49 passes"  # 19 of the 30 levels are above the boundary
    assert plan.work_of(draft_of(plan)).network_calls == 31


def test_grpc_carries_the_setting():
    family = wan("Wan 2.2 5B")
    assert RequestReader({"wan": family}).read(read_body(ask_for("a fox", VideoSettings(**FAST)))).request.acceleration == "regular"


@pytest.mark.parametrize(
    ("family", "fields", "said"),
    [
        (wan("FastWan 2.1"), {}, "sampler lcm needs all of its passes"),
        (wan("FastWan 2.1"), {}, "needs the arg tiny_decoder; take taew2_1.pth"),
        (wan("Wan 2.2 5B"), {"num_inference_steps": 29}, "wan has no table of magnitudes for 29 steps with guidance"),
        (wan("Wan 2.2 5B"), {"guidance_scale": 1}, "no table of magnitudes for 50 steps without guidance"),
        (wan("SkyReels V2"), {}, "aiprod calibrate"),
        (replace(wan("SkyReels V2"), magnitudes=(table_of("cc", "cc"),)), {}, "lets it skip no pass of 50 steps"),
        (make_family("miniature", cache=0.1), {}, "served with the option cache"),
        (make_family("miniature"), {"sampler": "heun"}, "sampler heun"),
        (make_family("h3", url="http://h3/v1", engine="vllm-omni"), {}, "pipeline remote has no work"),
    ],
)
def test_a_request_that_cannot_be_faster_is_exact_and_told_why(family, fields, said):
    fast = read(family, seed=1, **FAST, **fields)
    assert fast.plan == read(family, seed=1, **fields).plan
    assert [said in warning for warning in fast.warnings if warning.startswith("acceleration")] == [True]


def test_a_draft_that_ends_before_the_first_skip_gets_no_warning():
    assert read(wan("Wan 2.2 5B"), draft=True, **FAST).warnings == ()


def test_the_operators_table_with_the_nearest_number_of_steps_counts():
    family = replace(wan("Wan 2.2 5B"), magnitudes=(table_of("c-c-", "cc--"), table_of("c--c"), table_of("c" * 49 + "-", "c" * 50)))
    asked = [{"num_inference_steps": 4}, {"num_inference_steps": 4, "guidance_scale": 1}, {}]
    left_out = [draft_of(plan_of(family, **FAST, **fields)).call.left_out for fields in asked]
    assert left_out == ["4 of 8 passes", "2 of 4 passes", "1 of 100 passes"]


def test_every_skipped_pass_follows_one_of_its_own_kind_and_transformer():
    rng = random.Random(0)
    for _ in range(300):
        ratios = [[rng.uniform(0.9, 1.1) for _ in range(7)] for _ in range(2)]
        rule = {"threshold": rng.random(), "most_in_a_row": rng.randint(1, 3), "retention": (rng.random() ** 3, rng.random() ** 3)}
        table = Magnitudes(conditional=ratios[0], unconditional=ratios[1], **rule)
        guided = [rng.random() < 0.8 for _ in range(rng.randint(1, 20))]
        second = rng.randint(0, len(guided))
        skips = table.choose_skips(guided, second_from=second)
        assert all(guided[step - 1] and guided[step] for step in skips.unconditional)
        for steps in (skips.conditional, skips.unconditional):
            assert {0, second}.isdisjoint(steps)
            assert not any(set(range(step, step + table.most_in_a_row + 1)) <= set(steps) for step in steps)


def test_tables_are_read_as_they_were_written(tmp_path):
    tables = (table_of("c-c").model_copy(update={"source": 'a "model", 球'}), table_of("c-", "cc"))
    assert make_family("miniature", magnitudes=write_tables(tmp_path / "tables.json", *tables)).magnitudes == tables


@pytest.mark.parametrize(
    ("text", "said"),
    [
        ('{"conditional": [1, 1]}', "its content: .*aiprod calibrate"),
        ('[{"conditional": [1, 0]}]', r"0\.conditional\.1: .* got 0"),
        ('[{"conditional": [1, 1], "treshold": 0.1}]', r"0\.treshold"),
        ('[{"conditional": [1, 1], "unconditional": [1, 1, 1]}]', "unconditional has 3 steps, and conditional 2"),
        ("[{", "tables.json"),
    ],
)
def test_a_faulty_file_is_refused_by_its_fault(text, said, tmp_path):
    (file := tmp_path / "tables.json").write_text(text)
    with pytest.raises(ConfigError, match=said):
        read_tables(file)


def test_wrong_values_are_refused_with_the_right_ones(tmp_path):
    with pytest.raises(InvalidRequestError, match=r"acceleration.* none, regular"):
        read(wan("Wan 2.1"), acceleration="high")
    with pytest.raises(ConfigError, match="acceleration 'fast' is unknown; write none"):
        make_family("miniature", acceleration="fast")
    with pytest.raises(ConfigError, match=r"magnitudes .*absent\.json is no file.*aiprod calibrate"):
        make_family("miniature", magnitudes=str(tmp_path / "absent.json"))
    with pytest.raises(ConfigError, match=r"magnitudes and cache 0\.1"):
        make_family("miniature", cache=0.1, magnitudes=write_tables(tmp_path / "tables.json"))
