"""A cluster of release 0.2.0, which has no supervisor, is upgraded to this one without a spare GPU."""

import pytest

from tests.support.kuberay.clients import Clients
from tests.support.kuberay.releases import install_release
from tests.support.kuberay.site import TAG

pytestmark = [pytest.mark.kuberay, pytest.mark.timeout(3600)]


@pytest.mark.usefixtures("storage")
def test_its_overlay_takes_the_new_tag_while_jobs_run(site, tmp_path):
    old = install_release("0d5c9b2", site.overlay, tmp_path)
    assert site.items("deployments", "--selector", "app.kubernetes.io/part-of=aiprod") == []

    site.set_denoisers(1)
    site.set_tag(TAG)
    with Clients(site, may_cut=True):  # its pods cannot tell connections to move
        site.serve()
        assert site.await_one_cluster() != old
