"""Whatever writes a user's file does it through `aiprod_components.files.user_files`."""

import ast
import re

from tests.support.sources import SOURCES

PACKAGES = ("aiprod", "aiprod_client", "aiprod_components")
WRITERS = re.compile(r"(.*\.)?(write_text|write_bytes|save_file|rmtree)|shutil\.(copy(2|file|tree)?|move)|os\.(replace|rename)|torch\.save")
MAY_WRITE = re.compile(r"write_|save|shutil|rename|replace\(|open\(")
# The beginning of a path -> why it writes by itself.
EXCEPTIONS = {
    "aiprod_components/files/user_files.py": "the one way",
    "aiprod_client/files.py": "its counterpart in the client, which is installed alone",
    "aiprod/training/miniature/": "pages and data of this repository",
    "aiprod/training/": "folders of runs and caches, which it has checked to be its own",
    "aiprod_components/architectures/ltx2/convert.py": "the inside of a folder from `replacing`",
    "aiprod_components/models/checkpoint.py": "a format; its callers choose the place",
    "aiprod_components/lora/files.py": "a format",
    "aiprod_components/models/tiny_decoder.py": "a format",
    "aiprod_components/families/model_file.py": "a format",
    "aiprod_components/lora/trained.py": "the data folder",
    "aiprod_components/architectures/ltx2/negative_prompt.py": "a cache",
    "aiprod_components/models/flow/raft_published.py": "a cache",
    "aiprod_components/files/digests.py": "a cache",
    "aiprod_components/hub": "a cache",
    "aiprod_components/start_cache.py": "a cache",
    "aiprod/capacity/shipped_configs.py": "a temporary folder",
    "aiprod/training/estimate/host.py": "a cache",
    "aiprod/cli/gpu_check/gpu_speeds.py": "a temporary folder",
    "aiprod/cli/gpu_check/processes.py": "a temporary folder",
    "aiprod/cli/gpu_check/small_models.py": "a temporary folder",
    "aiprod/cli/gpu_check/vae_checks.py": "a temporary folder",
    "aiprod/kubernetes/overlay/config_check.py": "a temporary folder",
    "aiprod/cli/serving/local_server.py": "a temporary folder",
    "aiprod/cli/serving/ray_folder.py": "Ray's folders, which it has marked as its own",
}


def is_write(call):
    name = ast.unparse(call.func)
    if name == "open" or (name.endswith(".open") and name not in ("av.open", "wave.open")):
        modes = [*call.args[:2], *(keyword.value for keyword in call.keywords if keyword.arg == "mode")]
        return any(isinstance(mode, ast.Constant) and re.fullmatch(r"[wax][bt+]*|r[bt]?\+[bt]?", str(mode.value)) for mode in modes)
    is_move = name.endswith((".rename", ".replace")) and len(call.args) == 1 and not call.keywords and name != "dataclasses.replace"
    return is_move or bool(WRITERS.fullmatch(name))


def writes_in(source):
    return [node.lineno for node in ast.walk(ast.parse(source)) if isinstance(node, ast.Call) and is_write(node)]


def test_the_ways_to_write_are_told_from_reading():
    source = 'p.write_text("")\nopen(p, "w")\np.open(mode="ab")\np.replace(q)\nshutil.copy(p, q)\np.open("rb")\ntext.replace("a", "b")'
    assert writes_in(source) == [1, 2, 3, 4, 5]


def test_no_other_module_writes_a_file_by_itself():
    checked = {
        path: source
        for path, source in SOURCES.items()
        if path.parts[0] in PACKAGES and not path.as_posix().startswith(tuple(EXCEPTIONS)) and MAY_WRITE.search(source)
    }
    assert [f"{path}:{line}" for path, source in checked.items() for line in writes_in(source)] == []
