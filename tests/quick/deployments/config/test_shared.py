"""Configs with shared processes are accepted, and their mistakes are named with the way out."""

import pytest
import yaml

from aiprod_components.errors import ConfigError
from deployments.config.serve_config import read_config
from tests.support.wording import mentions

MINIATURE = {"name": "miniature"}
SAMPLING = ["denoiser", "refiner"]
OTHERS = ["text_encoder", "vae_encoder", "audio_encoder", "reward", "upsampler", "audio_decoder", "vae_decoder", "optical_flow"]


def process(name="card", *, families=(MINIATURE,), stages=None, more=None, **deployment):
    args = {"families": [dict(each) for each in families]} | ({} if stages is None else {"stages": stages})
    application = {"name": name, "route_prefix": None, "import_path": "deployments.graph:shared", "args": args}
    return application | {"deployments": [{"name": "stages", **deployment}]} | (more or {})


def read(applications, folder):
    api = {"name": "api", "route_prefix": "/", "import_path": "deployments.graph:api", "args": {"families": [dict(MINIATURE)]}}
    (folder / "config.yaml").write_text(yaml.safe_dump({"applications": [*applications, api]}), encoding="utf-8")
    return read_config(folder / "config.yaml")


@pytest.mark.parametrize(
    "applications",
    [[process(user_config={"jobs_per_round": 2})], [process(stages=SAMPLING, num_replicas=2), process("small", stages=OTHERS)]],
)
def test_a_family_is_in_one_shared_process_or_divided_among_several(applications, tmp_path):
    assert [family.name for family in read(applications, tmp_path)[1]] == ["miniature"]


POOLS = {"name": "miniature", "route_prefix": None, "import_path": "deployments.graph:family", "args": dict(MINIATURE)}
POLICY = {"autoscaling_policy": {"policy_function": "deployments.autoscaling:WorkPolicy"}}
SHARING = POOLS | {"args": MINIATURE | {"shared_stages": ["text_encoder"]}}
AT_ONCE = {"max_replicas": 3, "upscale_delay_s": 0, "downscale_delay_s": 0}


def on_gpus(*, count=4, named="miniature.denoiser", gpus=1, **scaling):
    """Return a family and a shared pool that divide fixed cards."""
    cards = {"count": count, "deployments": {named: 1, "card.stages": 1}}
    policy = {"autoscaling_policy": POLICY["autoscaling_policy"] | {"policy_kwargs": {"cards": [cards]}}}
    denoiser = {
        "name": "denoiser",
        "autoscaling_config": AT_ONCE | scaling,
        "ray_actor_options": {"num_gpus": gpus},
    }
    pool = process(stages=["text_encoder"], more=policy, autoscaling_config=AT_ONCE)
    return [SHARING | policy | {"deployments": [denoiser]}, pool]


def test_a_family_and_its_shared_pool_divide_fixed_gpus(tmp_path):
    assert [family.name for family in read(on_gpus(), tmp_path)[1]] == ["miniature"]


@pytest.mark.parametrize(
    ("applications", "message"),
    [
        ([process(stages=OTHERS)], "card.args.stages lacks denoiser, refiner of miniature"),
        ([process(), process("second", stages=["denoiser"])], "second.args: denoiser of miniature ... card too"),
        ([process(), process("second", stages=["engine"])], "second.args.stages has no stage of miniature"),
        ([process(stages=["denoizer"])], "denoizer is no stage ... prompt_enhancer"),
        ([process(), POOLS], "card.args.families.0 is miniature ... an application"),
        ([process(families=[MINIATURE, MINIATURE])], "card.args.families has miniature twice"),
        ([process(families=[MINIATURE | {"cache": 0.1}])], "api.args.families has {'name': 'miniature'}, but"),
        ([process(families=[MINIATURE | {"cache": 0.1}], stages=SAMPLING), process("small", stages=OTHERS)], "but elsewhere miniature has"),
        ([process(families=[MINIATURE | {"loras": "/nowhere"}])], "card.args.families.0"),
        ([process(families=[{}])], "card.args.families.0"),
        ([process(more={"deployments": [{"name": "denoiser"}]})], "card.denoiser is not a deployment"),
        ([process(user_config={"weights": "/other"})], "would be for one stage of several"),
        ([process(stages=SAMPLING, user_config={"prompts": ["a"]})], "these stages encode no prompts"),
        ([process(ray_actor_options={"num_gpus": 2})], "num_gpus is 2 ... one device"),
        ([process(placement_group_bundles=[{"CPU": 1}] * 2, placement_group_strategy="STRICT_PACK")], "denoiser ... works in one process"),
        (
            [
                process(
                    families=[MINIATURE, {"name": "aiprod"}],
                    placement_group_bundles=[{"CPU": 1}] * 2,
                    placement_group_strategy="STRICT_PACK",
                )
            ],
            "has 2 ranks ... one family",
        ),
        ([process(more=POLICY)], "card.stages.autoscaling_config is missing"),
        ([process(more=POLICY, autoscaling_config={"max_replicas": 5})], "max_replicas is 5 ... slots"),
        ([SHARING], "miniature.args.shared_stages has text_encoder"),
        ([POOLS | {"args": MINIATURE | {"shared_stages": ["vae"]}}], "vae is no stage"),
        ([SHARING | {"deployments": [{"name": "text_encoder"}]}], "miniature.text_encoder ... shared_stages"),
        ([SHARING, process(families=[MINIATURE | {"cache": 0.1}], stages=["text_encoder"])], "but elsewhere"),
        (on_gpus(count=0), "cards.0.count"),
        (on_gpus(count=1), "cards.0.count is 1 ... 2 GPUs"),
        (on_gpus(count=3, initial_replicas=3), "cards.0.count is 3 ... initial_replicas"),
        (on_gpus(named="miniature.denoizer"), "miniature.denoizer ... miniature.denoiser"),
        (on_gpus(downscale_delay_s=60), "denoiser.autoscaling_config.downscale_delay_s is 60"),
        (on_gpus(gpus=2), "miniature.denoiser takes 2 GPUs"),
        ([on_gpus()[0], on_gpus(count=5)[1]], "cards.0.deployments has card.stages"),
    ],
)
def test_a_mistake_is_named_with_its_place(applications, message, tmp_path):
    with pytest.raises(ConfigError, match=r"lines? [\d, ]+: ") as caught:
        read(applications, tmp_path)
    assert mentions(caught.value.message, f"line ... {message}")
