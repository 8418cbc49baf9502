"""A later commit has a higher version, however its source arrives. Every copy of the release's number agrees."""

import os
import shutil
import subprocess
from pathlib import Path

import pytest
from packaging.specifiers import SpecifierSet
from packaging.version import Version

from deployments.version import RELEASE, ROOT, STAMP, compute_version
from release import rewrite_copies


def git(folder: Path, *arguments: str, date: str = "2027-01-31T11:30:00+02:00") -> str:
    environment = {"PATH": os.environ["PATH"], "GIT_COMMITTER_DATE": date}
    command = ["git", "-c", "user.name=Test", "-c", "user.email=test@example.com", *arguments]
    return subprocess.check_output(command, cwd=folder, env=environment, text=True)


@pytest.fixture
def repository(tmp_path: Path) -> Path:
    """Make a repository with two commits and no tag."""
    if shutil.which("git") is None:
        pytest.skip("needs git")
    folder = tmp_path / "repository"
    git(tmp_path, "init", folder.name)
    shutil.copy(ROOT / ".gitattributes", folder)
    stamp = (ROOT / STAMP).read_text()
    is_filled_in = stamp[0].isdigit()  # these tests run from an archive
    (folder / STAMP).write_text("$Format:%ct %H$" if is_filled_in else stamp)
    for name in (".gitattributes", STAMP):
        git(folder, "add", name)
        git(folder, "commit", "-m", name)
    return folder


def test_a_version_names_the_release_and_the_commit_with_its_time_in_utc(repository: Path) -> None:
    commit = git(repository, "rev-parse", "HEAD")[:8]
    assert compute_version(repository) == f"{RELEASE}+20270131093000.g{commit}"
    assert compute_version(repository) in SpecifierSet(f"=={RELEASE}")


def test_a_later_commit_has_a_higher_version(repository: Path) -> None:
    earlier = compute_version(repository)
    git(repository, "commit", "--allow-empty", "-m", "a second later", date="2027-01-31T01:30:01-08:00")
    assert Version("0.1.0") < Version(earlier) < Version(compute_version(repository))


def test_a_shallow_clone_has_the_same_version(repository: Path, tmp_path: Path) -> None:
    git(tmp_path, "clone", "--depth=1", repository.as_uri(), "shallow")
    assert compute_version(tmp_path / "shallow") == compute_version(repository)


def test_an_archive_has_the_same_version(repository: Path, tmp_path: Path) -> None:
    git(repository, "archive", "--output=../source.zip", "HEAD")
    shutil.unpack_archive(tmp_path / "source.zip", tmp_path / "source")
    assert compute_version(tmp_path / "source") == compute_version(repository)


def test_a_copy_does_not_take_the_commit_of_a_repository_around_it(repository: Path) -> None:
    copy = repository / "vendored"
    copy.mkdir()
    shutil.copy(repository / STAMP, copy)
    assert compute_version(copy) == RELEASE


def test_without_git_a_clone_has_the_release_alone(repository: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", str(repository))
    assert compute_version(repository) == RELEASE


def test_every_copy_names_this_release() -> None:
    assert list(rewrite_copies(RELEASE)) == [], "run `python release.py`"


def test_a_new_release_reaches_the_image_of_compose_and_of_every_overlay() -> None:
    changed = rewrite_copies("99.0.0")
    assert "image: aiprod:99.0.0-cpu" in changed[ROOT / "compose.yaml"]
    for folder in (ROOT / "k8s/training", *ROOT.glob("k8s/overlays/*")):
        assert "newTag: 99.0.0-" in changed[folder / "kustomization.yaml"]


def test_a_new_release_leaves_no_old_image_tag_in_the_manual() -> None:
    changed = rewrite_copies("99.0.0")
    texts = {page: changed.get(page) or page.read_text(encoding="utf-8") for page in ROOT.glob("docs/**/*.md")}
    assert [page for page, text in texts.items() if f"aiprod:{RELEASE}-" in text] == []
