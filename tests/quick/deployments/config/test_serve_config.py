"""serve_config.yaml: mistakes, and the options that Serve uses where it sets none."""

import pytest
import yaml
from ray.serve._private.application_state import override_deployment_info
from ray.serve._private.build_app import build_app
from ray.serve._private.config import ReplicaConfig
from ray.serve._private.deployment_info import DeploymentInfo
from ray.serve.schema import ServeApplicationSchema

from aiprod_components.errors import ConfigError
from deployments.config.defaults import with_defaults
from deployments.config.serve_config import check_config
from deployments.config.settings import ApiArgs, FamilyArgs
from deployments.graph import api, family
from tests.support.graph import CONFIG
from tests.support.stage_classes import REQUIRED
from tests.support.wording import mentions


def deployments(config):
    return {deployment["name"]: deployment for application in config["applications"] for deployment in application["deployments"]}


def test_the_config_as_it_stands_is_accepted_and_names_every_stage_that_needs_nothing_of_the_user():
    stages = {*REQUIRED, "audio_encoder", "audio_decoder", "reward"}
    assert set(deployments(check_config(CONFIG))) == {*stages, "family", "ingress", "dispatcher"}


def test_the_config_as_it_stands_fits_a_machine_of_two_cpus():
    options = map(with_defaults, deployments(check_config(CONFIG)).values())
    cpus = [each.get("num_replicas", 1) * each["ray_actor_options"]["num_cpus"] for each in options]
    assert sum(cpus) <= 2


def test_a_number_of_replicas_may_stand_in_quotes_and_another_text_is_shown_as_one(tmp_path):
    file = tmp_path / "config.yaml"
    file.write_text(CONFIG.read_text().replace("num_replicas: 1", 'num_replicas: "1"', 1))
    assert check_config(file) == check_config(CONFIG)
    file.write_text(CONFIG.read_text().replace("num_replicas: 1", "num_replicas: two", 1))
    with pytest.raises(ConfigError, match=r"line \d+: miniature.text_encoder.num_replicas is the text 'two'; write a whole number"):
        check_config(file)


def test_the_config_as_it_stands_listens_on_loopback_alone():
    assert check_config(CONFIG)["http_options"] == {"host": "127.0.0.1", "port": 8000}


def options_on_serve(config):
    """The options that Serve's controller derives from the graph's code and a config."""
    options = {}
    miniature = FamilyArgs(name="miniature")
    graphs = (family(miniature), api(ApiArgs(families=[miniature])))
    for application, graph in zip(config["applications"], graphs, strict=True):
        built = build_app(graph, name=application["name"]).deployments
        infos = {
            each.name: DeploymentInfo(each._deployment_config, ReplicaConfig.create(dict, ray_actor_options=each.ray_actor_options), 0, "")
            for each in built
        }
        for name, info in override_deployment_info(infos, ServeApplicationSchema.model_validate(application)).items():
            options[name] = info.deployment_config.model_dump(exclude={"user_configured_option_names"}) | {
                "ray_actor_options": info.replica_config.ray_actor_options
            }
    return options


def test_serve_uses_the_defaults_and_what_a_config_sets_replaces_them():
    config = yaml.safe_load(CONFIG.read_text())
    stage(config).update(max_queued_requests=7)
    options = options_on_serve(config)
    assert options["denoiser"]["max_queued_requests"] == 7
    for name, deployment in deployments(config).items():
        deployment.pop("autoscaling_config", None)  # to which Serve adds defaults of its own
        expected = with_defaults(deployment)
        assert expected.pop("request_router_config", {}).items() <= options[name]["request_router_config"].items(), name
        assert expected.items() <= (options[name] | {"name": name}).items(), name


def test_a_familys_root_has_no_process_until_it_is_called():
    scaling = options_on_serve(check_config(CONFIG))["family"]["autoscaling_config"]
    assert (scaling["min_replicas"], scaling["initial_replicas"], scaling["max_replicas"]) == (0, 0, 1)


def stage(config):
    return deployments(config)["denoiser"]


MISTAKES = {
    "a misspelt option": (lambda c: stage(c).update(max_ongoing_request=1), "miniature.denoiser.max_ongoing_request is not an option"),
    "a misspelt actor option": (lambda c: stage(c).update(ray_actor_options={"num_cpu": 1}), "ray_actor_options.num_cpu is not an option"),
    "a misspelt scaling option": (
        lambda c: stage(c).update(num_replicas="auto", autoscaling_config={"min_replica": 0}),
        "miniature.denoiser.autoscaling_config.min_replica is not an option",
    ),
    "a misspelt user config": (lambda c: stage(c).update(user_config={"thread": 1}), "miniature.denoiser.user_config.thread"),
    "no threads": (lambda c: stage(c).update(user_config={"threads": 0}), "miniature.denoiser.user_config.threads"),
    "weights that are not there": (
        lambda c: stage(c)["user_config"].update(weights="/nowhere"),
        "miniature.denoiser.user_config.weights: /nowhere is no folder",
    ),
    "another stage's weights": (
        lambda c: stage(c)["user_config"].update(weights=str(CONFIG.parent / "docs")),
        "miniature.denoiser.user_config.weights: " + str(CONFIG.parent / "docs/denoiser.safetensors") + " is missing",
    ),
    "no name of weights": (lambda c: stage(c)["user_config"].update(weights=""), "miniature.denoiser.user_config.weights"),
    "weights of an API": (
        lambda c: deployments(c)["dispatcher"].update(user_config={"weights": "x"}),
        "api.dispatcher.user_config.weights",
    ),
    "an unknown stage": (lambda c: stage(c).update(name="denoizer"), "miniature.denoizer ... mean denoiser"),
    "a misspelt top level": (lambda c: c.update(http_option={}), "config.http_option is not an option"),
    "a misspelt http option": (lambda c: c["http_options"].update(prot=1), "http_options.prot is not an option"),
    "a misspelt key that must be there": (
        lambda c: c["applications"][0].update(import_pat=c["applications"][0].pop("import_path")),
        "applications.0.import_path is missing; correct import_pat",
    ),
    "an unknown builder": (lambda c: c["applications"][0].update(import_path="graph:family"), "the builders are deployments.graph:family"),
    "a misspelt argument": (lambda c: c["applications"][0].update(args={"name": "miniature", "wights": "x"}), "miniature.args.wights"),
    "an unknown family": (lambda c: c["applications"][0].update(args={"name": "mini"}), "family 'mini' is unknown; the families are"),
    "a folder without its weights": (
        lambda c: [part.update(name="miniature", weights="/nowhere") for part in (c["applications"][0]["args"],)],
        "miniature.args.weights is '/nowhere' ... lacks text_encoder, vae, denoiser",
    ),
    "args that the API has otherwise": (
        lambda c: c["applications"][0]["args"].update(watermark="visible"),
        "application miniature ... 'watermark': 'visible' ... the same",
    ),
    "a number in letters": (
        lambda c: [each.update(num_replicas="two") for each in deployments(c).values() if each["name"] != "family"],
        "num_replicas is the text 'two'",
    ),
    "a family without weights": (lambda c: c["applications"][0].update(name="aiprod", args={"name": "aiprod"}), "aiprod.args: "),
    "no API": (
        lambda c: c["applications"].pop(),
        "exactly one ... deployments.graph:api ... route_prefix /",
    ),
    "an API elsewhere": (lambda c: c["applications"][1].update(route_prefix="/v2"), "with route_prefix /"),
    "an API without its family": (lambda c: c["applications"][1].update(args={"families": [{"name": "ltx"}]}), "no application here has"),
    "an application without a name": (lambda c: c["applications"][0].pop("name"), "give the application the family's name"),
    "an API by another name": (lambda c: c["applications"][1].update(name="front"), "front.name must be 'api'"),
    "the world without keys": (
        lambda c: c["http_options"].update(host="0.0.0.0"),
        "http_options.host is 0.0.0.0 while api.args.keys is off",
    ),
    "links to no address": (lambda c: c["applications"][1]["args"].update(links="files.example"), "api.args.links"),
    "a misspelt grpc option": (lambda c: c["grpc_options"].update(prt=1), "grpc_options.prt is not an option"),
    "a misspelt slot": (lambda c: deployments(c)["dispatcher"].update(user_config={"slot": 1}), "api.dispatcher.user_config.slot"),
    "an unknown watermark": (lambda c: [a["args"].update(watermark="stamp") for a in (c["applications"][0],)], "miniature.args: "),
    "no families": (lambda c: c["applications"][1].update(args={"families": None}), "api.args.families"),
    "no applications": (lambda c: c.pop("applications"), "applications is missing; add it"),
    "a misspelt choice": (
        lambda c: c.update(proxy_location="Head"),
        "proxy_location: ... 'HeadOnly'",
    ),
    "no value": (
        lambda c: deployments(c)["dispatcher"].update(user_config={"slots": None}),
        "api.dispatcher.user_config.slots has no value",
    ),
}


@pytest.mark.parametrize("mistake", MISTAKES)
def test_a_mistake_that_serve_would_pass_over_is_named(mistake, refusal_of):
    make, message = MISTAKES[mistake]
    config = yaml.safe_load(CONFIG.read_text())
    make(config)
    assert mentions(refusal_of(config), message)


def test_every_argument_of_the_api_takes_what_yaml_can_write(tmp_path):
    config = yaml.safe_load(CONFIG.read_text())
    config["applications"][1]["args"] |= {
        "outgoing": {"enabled": True, "allow_networks": ["10.0.0.0/8"], "deny_networks": ["10.1.0.0/16"]},
        "links": False,
    }
    (tmp_path / "config.yaml").write_text(yaml.safe_dump(config))
    assert check_config(tmp_path / "config.yaml")


@pytest.mark.parametrize(
    ("right", "wrong", "said"),
    [
        ("slots: 16", "slots: 0", "api.dispatcher.user_config.slots: ... 1, got 0"),
        ("num_replicas:", "num_replica:", "miniature.text_encoder.num_replica is ... mean num_replicas"),
        (
            "{families: [{name: miniature}]}",
            "{families: [{name: miniature}], rate: fast}",
            "api.args.rate: ... 600/minute, got 'fast'",
        ),
        (
            "{families: [{name: miniature}]}",
            "{families: [{name: miniature}], allowed_origins: [a.io]}",
            "api.args.allowed_origins: ... https://app.example ... got ['a.io']",
        ),
    ],
)
def test_a_mistake_is_said_once_with_its_lines(right, wrong, said, tmp_path, refusal_of):
    text = CONFIG.read_text().replace(right, wrong)
    numbers = [str(number) for number, line in enumerate(text.splitlines(), 1) if wrong in line]
    (fault,) = refusal_of(text).splitlines()
    assert mentions(fault, f"{tmp_path}/config.yaml: line{'s' if len(numbers) > 1 else ''} {', '.join(numbers)}: {said}")
    assert fault.count(said.split(" ... ")[-1]) == 1


def with_options(*, own: str = "", offered: str = "") -> str:
    """Return the config's text with more args of the miniature, in its own application and in the API's."""
    text = CONFIG.read_text().replace("args: {name: miniature}", f"args: {{name: miniature, {own}}}")
    return text.replace("[{name: miniature}]", f"[{{name: miniature, {offered}}}]")


@pytest.mark.parametrize("switch", ["off", "'off'", "on"])
def test_a_switch_as_cache_is_refused_with_the_number_to_write(switch, refusal_of):
    assert mentions(refusal_of(with_options(own=f"cache: {switch}")), "miniature.args.cache: ... 0 for off")


def test_serve_itself_takes_false_as_no_cache():
    assert FamilyArgs.model_validate({"name": "miniature", "cache": False}).cache == 0


@pytest.mark.parametrize("side", ["own", "offered"])
@pytest.mark.parametrize("default", ["cache: 0", "cache: '0'", "compile: false", "precision: float32"])
def test_a_default_may_be_written_out_in_one_application_alone(side, default, tmp_path):
    (tmp_path / "config.yaml").write_text(with_options(**{side: default}))
    assert check_config(tmp_path / "config.yaml")


@pytest.mark.parametrize("side", ["own", "offered"])
def test_a_threshold_in_one_application_alone_is_refused(side, refusal_of):
    assert "write the same" in refusal_of(with_options(**{side: "cache: 0.1"}))


def test_a_family_that_cannot_be_built_is_said_once(refusal_of):
    said = refusal_of(CONFIG.read_text().replace("args: {name: miniature}", "args: {name: minature}"))
    assert said.count("family 'minature' is unknown") == 1


def test_a_file_that_is_no_config_is_refused(tmp_path, refusal_of):
    assert "is not a Ray Serve config" in refusal_of("- 1")
    with pytest.raises(ConfigError, match="cannot be read: No such file"):
        check_config(tmp_path / "absent.yaml")


@pytest.mark.parametrize("name", ["wan2.2-5b", "my wan"])
def test_a_mistakes_line_is_found_whatever_its_application_is_called(name, tmp_path):
    applications = [
        f"  - name: {each}\n    import_path: deployments.graph:family\n"
        f"    deployments:\n      - {{name: denoiser, num_replicas: {count}}}\n"
        for each, count in (("first", "1"), (name, "two"))
    ]
    (file := tmp_path / "config.yaml").write_text(f"applications:\n{''.join(applications)}")
    with pytest.raises(ConfigError, match=f"line 9: {name}.denoiser.num_replicas"):
        check_config(file)
