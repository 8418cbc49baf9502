"""The text of every Python file in the repository."""

from pathlib import Path

ROOT = Path(__file__).parents[2]
FOLDERS = (
    "aiprod",
    "aiprod_client",
    "aiprod_components",
    "benchmarks",
    "deployments",
    "k8s",
    "loadtests",
    "testbed",
    "tests",
)
GENERATED = "_pb2"
SOURCES = {
    path.relative_to(ROOT): path.read_text(encoding="utf-8")
    for folder in FOLDERS
    for path in sorted((ROOT / folder).rglob("*.py"))
    if GENERATED not in path.name
}
