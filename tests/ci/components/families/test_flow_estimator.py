"""Which weights estimate a family's optical flow. A server on loopback stands in for download.pytorch.org, with weights of a formula."""

import hashlib
import shutil
import threading
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer

import pytest
import torch

from aiprod_components.architectures import make_family
from aiprod_components.errors import CheckpointError, ConfigError
from aiprod_components.families.stage_weights import with_weights
from aiprod_components.local import NoProgress
from aiprod_components.miniature import SHIPPED_WEIGHTS
from aiprod_components.models.configs import RAFT_SMALL
from aiprod_components.models.flow import raft_published
from aiprod_components.models.flow.raft import RAFT
from aiprod_components.pipelines import pipelines_of
from aiprod_components.stages import make_stage
from deployments.config.settings import FamilyArgs
from tests.support.components.models.torchvision_raft import fill

CPU = torch.device("cpu")
FRAMES = torch.randint(256, (1, 2, 128, 128, 3), dtype=torch.uint8, generator=torch.Generator().manual_seed(0))


@pytest.fixture(autouse=True)
def published(tmp_path, monkeypatch):
    """The file that the server has as `raft_small`."""
    (served := tmp_path / "served").mkdir()
    torch.save(fill(RAFT(RAFT_SMALL)).state_dict(), file := served / "weights")
    digest = hashlib.sha256(file.read_bytes()).hexdigest()[:8]
    monkeypatch.setitem(raft_published.DIGESTS, "raft_small_C_T_V2", digest)
    monkeypatch.setenv("TORCH_HOME", str(tmp_path / "torch"))
    monkeypatch.setenv("no_proxy", "127.0.0.1")
    with ThreadingHTTPServer(("127.0.0.1", 0), partial(SimpleHTTPRequestHandler, directory=served)) as server:
        monkeypatch.setattr(raft_published, "ADDRESS", f"http://127.0.0.1:{server.server_port}")
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        yield file.rename(served / f"raft_small_C_T_V2-{digest}.pth")
        server.shutdown()


def named():
    return FamilyArgs(name="miniature", flow_estimator="raft_small").make()


def flow_of(family):
    return make_stage("optical_flow", family, device=CPU).flow_of(FRAMES, both_ways=False, progress=NoProgress()).forward[0].float()


def test_a_family_without_weights_for_it_has_the_shipped_ones(tmp_path):
    family = make_family("aiprod", weights=str(tmp_path))
    assert "optical_flow" in pipelines_of(family)
    assert torch.equal(flow_of(family), flow_of(make_family("miniature")))


def test_named_weights_are_fetched_once_and_give_the_flow_of_their_network(published):
    named().pull()
    published.unlink()
    first, second = FRAMES[0].permute(0, 3, 1, 2).split(1)
    with torch.no_grad():
        expected = fill(RAFT(RAFT_SMALL)).eval()(first / 255, second / 255)
    torch.testing.assert_close(flow_of(named()), expected, rtol=2e-3, atol=2e-3 * expected.abs().max().item())  # flow travels in float16


def test_a_file_that_torchvision_has_fetched_is_taken(published, tmp_path):
    (cache := tmp_path / "torch" / "hub" / "checkpoints").mkdir(parents=True)
    shutil.move(published, cache)
    named().pull()
    (cache / published.name).write_bytes(b"cut")
    with pytest.raises(CheckpointError, match=r"is damaged: .* delete it"):
        named().pull()


def test_planning_and_rehearsing_fetch_nothing(tmp_path):
    assert named().fingerprint != make_family("miniature").fingerprint
    make_stage("optical_flow", named(), device=torch.device("meta"))
    assert not (tmp_path / "torch").exists()


@pytest.mark.parametrize(
    ("spoil", "said"), [(lambda file: file.unlink(), "404"), (lambda file: file.write_bytes(b"<html>"), "another SHA")]
)
def test_a_failed_download_names_the_way_out_and_leaves_no_file(spoil, said, published, tmp_path):
    spoil(published)
    with pytest.raises(CheckpointError, match=f"{published.name} .*{said}.* put that file into {tmp_path}/torch/hub/checkpoints"):
        named().pull()
    assert not (tmp_path / "torch").exists()


def test_an_unknown_name_is_refused_with_the_known_ones():
    with pytest.raises(ConfigError, match=r"flow_estimator 'raft'.*raft_large, raft_small, raft_large_C_T_V1"):
        make_family("miniature", flow_estimator="raft")


def test_the_stage_takes_no_folder_beside_named_weights():
    with pytest.raises(CheckpointError, match="leave weights out"):
        with_weights(named(), "optical_flow", SHIPPED_WEIGHTS)
