"""The plugins that see to it that every test gets run."""

import subprocess
from collections import Counter

import pytest

from tests import rotation, skips

SUITE = """
import pytest

def test_quick(): ...

@pytest.mark.slow
@pytest.mark.parametrize("case", range(30))
def test_slow(case): ...
"""


@pytest.fixture
def run(pytester, monkeypatch):
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    monkeypatch.setattr(rotation, "PARTS", 3)
    pytester.makeini("[pytest]\nmarkers = slow")
    return lambda *options: pytester.inline_run(*options, plugins=[rotation, skips])


def git(*arguments):
    author = ["-c", "user.name=test", "-c", "user.email=test@example.com"]
    subprocess.run(["git", *author, *arguments], check=True, capture_output=True)


def test_consecutive_commits_run_each_slow_test_once_and_the_others_always(run, pytester):
    pytester.makepyfile(SUITE)
    git("init")
    runs = Counter()
    for _ in range(3):
        git("commit", "--allow-empty", "-m", "change")
        passed, _, _ = run("--slow-part=commit").listoutcomes()
        runs.update(report.head_line for report in passed)
    assert runs == {"test_quick": 3} | {f"test_slow[{case}]": 1 for case in range(30)}


@pytest.mark.parametrize(
    "source",
    [
        "def test(): pytest.skip('no nginx')",
        "@pytest.mark.skipif(True, reason='no nginx')\ndef test(): ...",
        "pytest.importorskip('no_such_package')",
    ],
    ids=["in the test", "by a mark", "of the module"],
)
def test_an_unexpected_skip_fails_in_ci_alone(source, run, pytester, monkeypatch):
    pytester.makepyfile(f"import pytest\n{source}")
    monkeypatch.delenv("CI", raising=False)
    run().assertoutcome(skipped=1)
    monkeypatch.setenv("CI", "true")
    result = run()
    result.assertoutcome(failed=1)
    assert result.ret != pytest.ExitCode.OK


def test_a_test_that_needs_the_hub_may_skip_in_ci(run, pytester, monkeypatch):
    pytester.makepyfile("import pytest\ndef test(): pytest.skip('the hub is not reachable: timed out')")
    monkeypatch.setenv("CI", "true")
    run().assertoutcome(skipped=1)
