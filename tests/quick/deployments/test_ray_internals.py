"""Ray's private names exist, stand in one module, and nothing of Ray is patched."""

import ast
import dataclasses
import inspect
import re
from importlib.util import find_spec
from pathlib import Path

import pytest
from ray._private import ray_constants
from ray.job_config import JobConfig
from ray.serve._private.grpc_util import gRPCGenericServer
from ray.serve.context import ReplicaContext
from ray.serve.handle import DeploymentResponse

from aiprod_components.families.architecture import Lazy
from deployments import ray_internals
from tests.support.sources import SOURCES

NAMES = {name: value for name, value in vars(ray_internals).items() if isinstance(value, Lazy | str) and not name.startswith("_")}
TEXTS = {
    "accepted_call_method": lambda name: hasattr(DeploymentResponse, name),
    "deployment_config": lambda name: name in {field.name for field in dataclasses.fields(ReplicaContext)},
    "dashboard_key": lambda key: key.encode() == ray_constants.DASHBOARD_ADDRESS.encode() == ray_constants.KV_NAMESPACE_DASHBOARD,
    "without_current_folder": lambda name: name in inspect.signature(JobConfig).parameters,
    "services_logger": find_spec,
    "keep_handlers_method": lambda name: hasattr(gRPCGenericServer, name),
    "make_handler_method": lambda name: name in inspect.signature(gRPCGenericServer).parameters,
}
PRODUCT = {
    path: source
    for path, source in SOURCES.items()
    if path.parts[0] not in ("testbed", "tests") and path != Path("deployments/ray_internals.py")
}
OF_PYTHON = ("_replace", "_asdict", "_exit", "_value2member_map_")
PRIVATE = re.compile(r"(^|[.:])(_[a-zA-Z]|internal_kv)")


@pytest.mark.parametrize("name", NAMES)
def test_each_private_name_exists(name):
    value = NAMES[name]
    assert value.load() if isinstance(value, Lazy) else TEXTS[name](value)


def private_names(source):
    """Yield private paths below `ray`, and in a module that imports Ray also private options and attributes of other objects."""
    nodes = list(ast.walk(ast.parse(source)))
    imported = [f"{getattr(node, 'module', None) or ''}.{each.name}".lstrip(".") for node in nodes for each in aliases(node)]
    texts = [node.value for node in nodes if isinstance(node, ast.Constant) and isinstance(node.value, str)]
    yield from (path for path in imported + texts if re.fullmatch(r"ray\.[\w.:]+", path) and PRIVATE.search(path))
    if any(path.partition(".")[0] == "ray" for path in imported):
        attributes = [node.attr for node in nodes if isinstance(node, ast.Attribute) and ast.unparse(node.value) not in ("self", "cls")]
        options = [node.arg for node in nodes if isinstance(node, ast.keyword) and node.arg]
        keys = [key.value for node in nodes if isinstance(node, ast.Dict) for key in node.keys if isinstance(key, ast.Constant)]
        yield from (name for name in map(str, attributes + options + keys) if re.match("_[a-z]", name) and name not in OF_PYTHON)


def aliases(node):
    return node.names if isinstance(node, ast.Import | ast.ImportFrom) else []


def test_no_other_module_has_a_private_name_of_ray():
    found = {str(path): list(private_names(source)) for path, source in PRODUCT.items() if re.search(r"\bray\b", source)}
    assert {path: names for path, names in found.items() if names} == {}


def test_the_product_uses_no_mock():
    mocking = [path for path, source in PRODUCT.items() if re.search(r"^\s*(from|import) (unittest|mock)\b", source, re.MULTILINE)]
    assert [str(path) for path in mocking if path.parts[0] != "benchmarks"] == []
