"""The manual's configs for MiniMax-H3 pass the checks of both engines, and the stand-ins refuse what the originals refuse.

An original runs where $AIPROD_TEST_SGLANG names the program `sglang`, or $AIPROD_TEST_VLLM_OMNI a Python that has vLLM-Omni.
Its worker is replaced, so no model runs. For vLLM-Omni on a CPU, add these to SGLang's environment with `pip install --no-deps`:

    vllm-omni==0.30.0 vllm==0.30.0 torchaudio==2.11.0 antlr4-python3-runtime==4.9.3 aenum cachetools cbor2 gguf ijson janus
    llguidance mistral_common model-hosting-container-standards omegaconf openai-harmony prettytable prometheus-fastapi-instrumentator
    py-cpuinfo pycountry pydantic-extra-types pydantic-settings python-dotenv soundfile soxr tiktoken xgrammar
"""

import os
import random
from io import BytesIO

import pytest
import yaml
from PIL import Image

from aiprod_components.errors import EngineError
from deployments.config.settings import FamilyArgs
from deployments.service.parsing.body import Body
from deployments.service.parsing.request_reader import RequestReader
from tests.support.components.architectures.remote import originals
from tests.support.components.architectures.remote.asking import Until, start
from tests.support.components.architectures.remote.engines import running
from tests.support.components.architectures.remote.h3 import STAND_INS
from tests.support.docs.pages import blocks
from tests.support.graph import ROOT

PROGRAMS = {"sglang": os.environ.get("AIPROD_TEST_SGLANG"), "vllm-omni": os.environ.get("AIPROD_TEST_VLLM_OMNI")}
CONFIGS = [yaml.safe_load(block.code)["applications"][0]["args"] for block in blocks("yaml") if block.page == "other-engines"]
ARGS = {args["engine"]: args for args in CONFIGS}
SGLANG = ARGS["sglang"]["dialect"]
SERVERS = [(engine, "stand-in") for engine in ARGS] + [(engine, "original") for engine in ARGS if PROGRAMS[engine]]


def sending(field):
    return SGLANG | {"omit": [each for each in SGLANG["omit"] if each != field]}


# What is changed, and a word of the refusal.
REFUSED = {
    "vllm-omni": [
        ({"dialect": {}}, "aspect_ratio"),
        ({"dialect": {"add": {"aspect_ratio": "7:4"}}}, "aspect_ratio"),
        ({"fps": 16}, "fps"),
        ({"seconds": 3}, "duration"),
        ({"picture": (128, 128), "size": "128x128"}, "image"),
    ],
    "sglang": [
        ({"dialect": {}}, "task"),
        ({"dialect": sending("num_frames")}, "num_frames"),
        ({"dialect": sending("fps")}, "fps"),
        ({"dialect": sending("guidance_scale"), "guidance_scale": 4}, "guidance_scale"),
        ({"dialect": SGLANG | {"add": {"task": "t2va"}}}, "target"),
        ({"dialect": SGLANG | {"add": SGLANG["add"] | {"task": "fl2va"}}}, "conditions"),
        ({"dialect": SGLANG | {"body": "form"}, "picture": (768, 768), "size": "768x768"}, "maximum size"),
        ({"seconds": 16}, "duration"),
    ],
}


@pytest.fixture(scope="module", params=SERVERS, ids="-".join)
def args(request, tmp_path_factory):
    engine, kind = request.param
    if kind == "original":
        with originals.h3_checks(engine, PROGRAMS[engine], tmp_path_factory.mktemp(engine)) as url:
            yield ARGS[engine] | {"url": f"{url}/v1"}
    else:
        with running(STAND_INS[engine]()) as server:
            yield ARGS[engine] | {"url": f"{server.url}/v1"}


def noise(width, height):
    """A PNG that, like a photograph, has over 1 MiB at H3's sizes."""
    file = BytesIO()
    Image.frombytes("RGB", (width, height), random.Random(0).randbytes(3 * width * height)).save(file, "PNG", compress_level=0)
    return file.getvalue()


def verdict(args, *, dialect=None, picture=None, **fields):
    family = FamilyArgs.model_validate(args if dialect is None else args | {"dialect": dialect}).make()
    files = {} if picture is None else {"input_reference": noise(*picture)}
    body = Body({"prompt": "a red ball", "seed": 3, **fields}, files=files, is_json=True)
    (step,) = RequestReader({"h3": family}).read(body).request.plan(family).steps
    with pytest.raises(EngineError) as ended:
        start(family).run(step.call, Until())
    return ended.value.message


@pytest.mark.parametrize(
    ("fields", "made"),
    [
        ({}, "t2va 1344x768, 124 frames, 0 pictures"),
        ({"size": "768x1344", "seconds": 15, "num_inference_steps": 8}, "t2va 768x1344, 362 frames, 0 pictures"),
        ({"picture": (1344, 768)}, "fl2va 1344x768, 124 frames, 1 pictures"),
    ],
)
def test_the_manuals_config_gets_the_video_that_was_asked_for(args, fields, made):
    assert verdict(args, **fields).endswith(f"accepted {made}")


def test_a_request_that_h3_cannot_take_fails_with_the_servers_reason(args):
    for change, word in REFUSED[args["engine"]]:
        assert word in verdict(args, **change), change


def test_the_example_file_has_the_manuals_dialect():
    example = yaml.safe_load((ROOT / "examples/other-engines.yaml").read_text(encoding="utf-8"))["applications"][0]["args"]
    assert example["dialect"] == ARGS[example["engine"]]["dialect"]
