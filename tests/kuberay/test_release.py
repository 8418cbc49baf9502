"""A cluster of release 0.2.0, which has no supervisor, is upgraded to this one without a spare card."""

import io
import subprocess
import tarfile

import pytest

from tests.support.kuberay.clients import Clients
from tests.support.kuberay.images import ROOT, import_aiprod
from tests.support.kuberay.site import IMAGE, TAG, Site

pytestmark = [pytest.mark.kuberay, pytest.mark.timeout(3600)]

RELEASED = "0d5c9b2"


@pytest.mark.usefixtures("storage")
def test_its_overlay_takes_the_new_tag_while_jobs_run(site, tmp_path):
    with tarfile.open(fileobj=io.BytesIO(subprocess.check_output(["git", "archive", RELEASED], cwd=ROOT))) as archive:
        archive.extractall(tmp_path, filter="data")
    import_aiprod(f"{IMAGE}:{RELEASED}", source=tmp_path)
    released = Site(site.overlay, source=tmp_path)
    released.init("--gpus", "H100:3", "--storage-class", "standard-rwx", "--image", f"{IMAGE}:{RELEASED}")
    released.keep_one_api_pod()
    old = released.fill_cards()
    assert site.items("deployments", "--selector", "app.kubernetes.io/part-of=aiprod") == []

    site.set_denoisers(1)
    site.set_tag(TAG)
    with Clients(site, may_cut=True):  # its pods cannot tell connections to move
        site.serve()
        assert site.await_one_cluster() != old
