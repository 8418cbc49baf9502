"""A cluster of the previous release is upgraded to this one, while a backlog keeps every GPU in use."""

import json

import pytest

from deployments.version import RELEASE
from tests.support.kuberay.clients import BACKLOG, Clients
from tests.support.kuberay.releases import install_previous_release
from tests.support.kuberay.site import TAG

pytestmark = [pytest.mark.kuberay, pytest.mark.timeout(3600)]


def restart_trial_database(site):
    """Give it this release's args now. The upgrade would restart it for them, as its notes say, and calls would fail meanwhile."""
    args = {"op": "add", "path": "/spec/template/spec/containers/0/args", "value": ["-c", "log_error_verbosity=terse"]}
    site.kubectl("patch", "deployment", "postgresql", "--type", "json", "--patch", json.dumps([args]))
    site.kubectl("rollout", "status", "deployment/postgresql")
    site.await_health()


@pytest.mark.usefixtures("storage")
def test_its_overlay_takes_the_new_tag_and_no_call_or_job_fails(site):
    install_previous_release(site.overlay)
    restart_trial_database(site)
    with Clients(site, backlog=BACKLOG):
        old = site.await_one_cluster(holding=3)
        assert RELEASE not in site.in_pod("aiprod-api=yes", "aiprod", "--version")
        site.set_tag(TAG)
        site.serve()
        assert site.await_one_cluster(holding=3) != old
    assert RELEASE in site.in_pod("aiprod-api=yes", "aiprod", "--version")
    site.await_health()
