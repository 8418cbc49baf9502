"""A cluster of release 0.3.0 is upgraded to this one without a spare GPU. Its supervisor is replaced meanwhile."""

import pytest

from tests.support.kuberay.clients import Clients
from tests.support.kuberay.releases import install_release
from tests.support.kuberay.site import TAG

pytestmark = [pytest.mark.kuberay, pytest.mark.timeout(3600)]


@pytest.mark.usefixtures("storage")
def test_its_overlay_takes_the_new_tag_and_no_call_fails(site, tmp_path):
    old = install_release("5dccb85", site.overlay, tmp_path)
    site.set_denoisers(1)
    site.set_tag(TAG)
    with Clients(site):
        site.serve()
        assert site.await_one_cluster() != old
    site.await_health()
