"""A finished LoRA or model goes to the hub with its model card. The hub is a stand-in, which takes all files in the commit itself."""

import base64
import hashlib
import json
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from threading import Thread
from typing import Any

import pytest
import torch
import yaml
from safetensors.torch import save_file
from typer.testing import CliRunner

from aiprod.cli.main import app
from aiprod.training.finetune.planner import plan_run
from aiprod.training.finetune.run import train_run
from aiprod.training.model_upload import model_files
from testbed.models.tiny_aiprod import write_model
from tests.support.aiprod.training.runs import QUICK, Quiet

COMMIT = "1" * 40
MANIFEST = ".aiprod-published.json"


class Hub(BaseHTTPRequestHandler):
    """Answers as the hub does to those who have the token."""

    made: dict[str, Any]
    files: dict[str, bytes]

    def do_GET(self) -> None:
        if self.headers.get("Authorization") != "Bearer right":
            return self._answer({"error": "Invalid credentials"}, status=401)
        if "/resolve/" in self.path:
            content = self.files[self.path.partition(f"/resolve/{COMMIT}/")[2]]
            return self._answer(content, headers={"X-Repo-Commit": COMMIT, "ETag": f'"{hashlib.sha1(content).hexdigest()}"'})
        siblings = [{"rfilename": name} for name in self.files]
        return self._answer({"id": "me/zorb", "sha": COMMIT, "private": self.made["visibility"] == "private", "siblings": siblings})

    do_HEAD = do_GET  # noqa: N815

    def do_POST(self) -> None:
        data = self.rfile.read(int(self.headers["Content-Length"]))
        if self.headers.get("Authorization") == "Bearer cut":
            return None  # without an answer
        if self.headers.get("Authorization") != "Bearer right":
            return self._answer({"error": "Invalid credentials"}, status=401)
        if self.path == "/api/repos/create":
            self.made.update(json.loads(data) | self.made)  # one that exists stays as it is
        elif "/preupload/" in self.path:
            files = [{"path": file["path"], "uploadMode": "regular", "shouldIgnore": False} for file in json.loads(data)["files"]]
            return self._answer({"files": files})
        elif "/commit/" in self.path:
            added = [line["value"] for line in map(json.loads, data.splitlines()) if line["key"] == "file"]
            self.files.update({file["path"]: base64.b64decode(file["content"]) for file in added})
        place = f"http://{self.headers['Host']}/me/zorb"
        return self._answer({"url": place, "commitUrl": f"{place}/commit/1", "commitOid": "1", "errors": []})

    def _answer(self, content: Any, status: int = 200, headers: dict[str, str] | None = None) -> None:
        body = content if isinstance(content, bytes) else json.dumps(content).encode()
        self.send_response(status)
        for name, value in (headers or {}).items():
            self.send_header(name, value)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(b"" if self.command == "HEAD" else body)

    def log_message(self, format: str, *args: Any) -> None:
        pass


@pytest.fixture
def hub(monkeypatch: pytest.MonkeyPatch) -> Iterator[type[Hub]]:
    class Own(Hub):
        made, files = dict[str, Any](), dict[str, bytes]()

    with ThreadingHTTPServer(("127.0.0.1", 0), Own) as server:
        Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        monkeypatch.setenv("HF_ENDPOINT", f"http://127.0.0.1:{server.server_port}")
        yield Own
        server.shutdown()


def test_a_lora_is_published_with_its_samples_and_the_licence_of_its_base(
    clips: Path, hub: type[Hub], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    user_settings = QUICK | {
        "trigger": "zorb",
        "steps": 1,
        "batch": 1,
        "learning_rate": 0.1,
        "samples": {"count": 1, "pipeline": "distilled"},
    }
    run = plan_run(clips, user_settings, folder=tmp_path / "run", watcher=Quiet())
    command = ["publish", str(run.folder), "--to", "me/zorb"]
    assert "is no run" in CliRunner().invoke(app, command).stderr
    file = train_run(run, watcher=Quiet())

    monkeypatch.setenv("HF_TOKEN", "wrong")
    refused = CliRunner().invoke(app, command)
    assert refused.exit_code == 2 and "run `hf auth login`, or set HF_TOKEN" in refused.stderr and not hub.files
    monkeypatch.setenv("HF_TOKEN", "cut")
    lost = CliRunner().invoke(app, command)
    assert lost.exit_code == 1 and "does not answer" in lost.stderr and "name another one with --hub" in lost.stderr
    monkeypatch.setenv("HF_TOKEN", "right")
    published = CliRunner().invoke(app, command)
    assert published.exit_code == 0, published.output
    assert hub.made["visibility"] == "private" and hub.files.keys() == {"README.md", "zorb.safetensors", MANIFEST}
    assert hub.files["zorb.safetensors"] == file.read_bytes()
    _, facts, text = hub.files["README.md"].decode().split("---\n", 2)
    assert yaml.safe_load(facts)["instance_prompt"] == "zorb"
    assert "all rights reserved" in text and "a square" not in text and str(clips) not in text

    train_run(plan_run(run.folder, {"samples": {"prompts": ["[trigger] in public"]}}, folder=None, watcher=Quiet()), watcher=Quiet())
    assert CliRunner().invoke(app, command).exit_code == 0
    assert b"zorb in public" in hub.files["README.md"] and "samples/1.mp4" in hub.files


PRIVATE = (
    "captions.json",
    "optimizer.safetensors",
    "checkpoints/denoiser.safetensors",
    "loras/notes.txt",
    "samples/1.txt",
    "samples/footage.mp4",
    "tokenizer/captions.txt",
)


@pytest.fixture
def model(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("HF_TOKEN", "right")
    return write_model(tmp_path / "model")


def add_files(folder: Path, *names: str) -> None:
    for name in names:
        (folder / name).parent.mkdir(exist_ok=True)
        (folder / name).write_text(name)


def test_a_model_is_published_without_what_else_lies_in_its_folder(model: Path, hub: type[Hub]) -> None:
    add_files(model, "samples/1.mp4")
    (model / "README.md").write_text("USER/NAME shows samples/1.mp4")
    own = {file.relative_to(model).as_posix(): file.read_bytes() for file in model.rglob("*") if file.is_file()}
    add_files(model, *PRIVATE, "report.html")
    published = CliRunner().invoke(app, ["publish", str(model), "--to", "me/zorb"])
    assert published.exit_code == 0, published.output
    assert hub.files == own | {"README.md": b"me/zorb shows samples/1.mp4", MANIFEST: hub.files[MANIFEST]}
    assert (model / "README.md").read_bytes() == own["README.md"]


def publish(model: Path, *options: str) -> Any:
    return CliRunner().invoke(app, ["publish", str(model), "--to", "me/zorb", *options])


def test_a_public_repository_gets_nothing_unless_that_is_asked_for(model: Path, hub: type[Hub]) -> None:
    hub.made["visibility"] = "public"
    assert "add --public" in publish(model).stderr and not hub.files
    assert publish(model, "--public").exit_code == 0 and hub.files


def test_only_what_was_uploaded_and_is_unedited_is_replaced(model: Path, hub: type[Hub]) -> None:
    publish(model)
    (model / "README.md").write_text("second")
    assert publish(model).exit_code == 0 and hub.files["README.md"] == b"second"
    hub.files["README.md"] = b"edited"
    assert "keeps its own README.md" in publish(model).stderr and hub.files["README.md"] == b"edited"
    hub.files["model.json"] = b"edited"
    assert "add --replace" in publish(model).stderr and hub.files["model.json"] == b"edited"
    assert publish(model, "--replace").exit_code == 0 and b"edited" not in hub.files.values()


def test_paths_in_configs_and_captions_in_the_header_of_a_lora_are_not_uploaded(model: Path, hub: type[Hub]) -> None:
    (model / "tokenizer/tokenizer_config.json").write_text(json.dumps({"name_or_path": "/home/anna/t5", "eos_token": "</s>"}))
    save_file({"a": torch.ones(1)}, model / "loras/mine.safetensors", {"ss_tag_frequency": "anna at home", "component": "denoiser"})
    assert publish(model).exit_code == 0
    assert not any(b"anna" in hub.files[name] for name in ("tokenizer/tokenizer_config.json", "loras/mine.safetensors"))
    assert b"</s>" in hub.files["tokenizer/tokenizer_config.json"] and b"denoiser" in hub.files["loras/mine.safetensors"]


def test_the_weights_of_a_model_are_not_read_into_memory(model: Path) -> None:
    files = model_files(model, repository="me/zorb")
    assert [name for name, content in files.items() if not isinstance(content, Path)] == ["README.md"]


@pytest.mark.parametrize(
    ("damage", "said"),
    [
        (lambda model: (model / "README.md").unlink(), "has no README.md; run the `aiprod train` command that began it again"),
        (lambda model: (model / "denoiser.safetensors").unlink(), "is not finished: it has no denoiser"),
        (lambda model: (model / "refiner.safetensors").write_bytes(b"cut"), "refiner.safetensors is not a whole"),
        (lambda model: (model / "tokenizer").rename(model / "elsewhere"), "copy its files to"),
    ],
    ids=["card", "network", "cut", "tokenizer"],
)
def test_an_incomplete_model_is_refused_before_the_hub_is_asked(model: Path, hub: type[Hub], damage: Any, said: str) -> None:
    damage(model)
    refused = CliRunner().invoke(app, ["publish", str(model), "--to", "me/zorb"])
    assert refused.exit_code and said in refused.stderr and not hub.made
