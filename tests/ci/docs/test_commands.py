"""Every command of the manual is well-formed, also where it cannot run. Nothing is started here."""

import re
import subprocess
import tomllib
from importlib.util import find_spec
from pathlib import Path

import pytest

from tests.support.docs.checks import CLI, parse
from tests.support.docs.pages import PAGES, ROOT, blocks, commands

FOREIGN = (
    *("aws", "cd", "cp", "createdb", "curl", "docker", "export", "git", "grpcurl", "helm", "hf", "install", "kind", "kubectl"),
    *(
        "base64",
        "cat",
        "openssl",
        "pg_dump",
        "pg_restore",
        "printf",
        "python3",
        "python3.14",
        "ray",
        "rsync",
        "serve",
        "sh",
        "systemctl",
        "useradd",
    ),
)
OWN_FILE = re.compile(r"(?:/app/)?((?:examples|k8s|compose|docs|aiprod_components)/[\w./-]+)")
COMMANDS = [(block.page, words) for block in blocks("sh") for words in commands(block.code)]


def each(*programs):
    found = [(page, words) for page, words in COMMANDS if words[0].removeprefix(".venv/bin/") in programs]
    return pytest.mark.parametrize("words", [pytest.param(words, id=f"{page}: {' '.join(words[:3])}") for page, words in found])


def test_shell_blocks_call_only_known_programs():
    called = {words[0].removeprefix(".venv/bin/") for _, words in COMMANDS}
    assert called <= {"aiprod", "make", "python", "pip", *FOREIGN}


def test_shell_blocks_are_valid_and_name_only_files_that_exist():
    for block in blocks("sh"):
        subprocess.run(["sh", "-n"], input=block.code, text=True, check=True)
    named = {found[1] for _, words in COMMANDS for word in words if (found := OWN_FILE.fullmatch(word))}
    assert len(named) > 10 and {path for path in named if not (ROOT / path).exists()} == set()


@each("aiprod")
def test_the_command_line_parses(words):
    parse(words)


@pytest.mark.parametrize("wrong", ["aiprod generate ball --colour red", "aiprod jobs polish last", "aiprod jobs extend last ball"])
def test_a_wrong_command_is_not_parsed(wrong):
    with pytest.raises(Exception, match=r"(?i)no such|seconds"):
        parse(wrong.split())


def test_commands_in_running_text_have_only_options_that_exist():
    mentioned = [text.split() for page in PAGES.values() for text in re.findall(r"(?<!`)`(aiprod [^`\n]+)`", page)]
    for _, *rest in mentioned:
        command = CLI
        while rest and hasattr(command, "commands") and not rest[0].startswith("-"):
            command = command.commands[rest.pop(0)]
        assert {word for word in rest if word.startswith("-")} <= {name for option in command.params for name in option.opts}, rest
    assert len(mentioned) > 30


@each("make")
def test_the_makefile_has_the_target(words):
    assert re.search(rf"^{words[1]}:", (ROOT / "Makefile").read_text(), re.MULTILINE)


@each("python")
def test_the_module_exists_and_has_the_options(words):
    module = find_spec(words[2])
    if module.submodule_search_locations:
        module = find_spec(f"{module.name}.__main__")
    source = Path(module.origin).read_text()
    assert (
        words[1] == "-m" and [word for word in words if word.startswith("--") and not re.search(rf'"{word}"|\b{word[2:]}=', source)] == []
    )


@each("pip")
def test_the_project_has_the_extras(words):
    project = tomllib.loads((ROOT / ("client" if "/client" in words[-1] else "") / "pyproject.toml").read_text())["project"]
    assert set(re.findall(r"\[(\w+)\]", words[-1])) <= project["optional-dependencies"].keys()
