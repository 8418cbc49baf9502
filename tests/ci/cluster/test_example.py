"""Bare hosts get the settings that pods get, so what is measured on hosts holds for the manifests."""

import re

import yaml

from tests.support.cluster.network import ROOT
from tests.support.cluster.nodes import example_environment

# These rely on NetworkPolicies, or on Kubernetes to collect logs, or are for HAProxy, which is off.
OF_PODS = re.compile("AUTH_SKIP_METRICS|LOG_TO_STDERR|LOG(GER)?_LEVEL|HA_?PROXY|DIRECT_INGRESS")


def test_the_example_for_hosts_has_rays_settings_of_the_configmap():
    pods = yaml.safe_load((ROOT / "k8s/base/configmap.yaml").read_text())["data"]
    settings = {name: value for name, value in pods.items() if name.startswith("RAY_") and not OF_PODS.search(name)}
    assert pods["RAY_SERVE_ENABLE_HA_PROXY"] == "0"
    assert "RAY_health_check_timeout_ms" in settings and settings.items() <= example_environment().items()
