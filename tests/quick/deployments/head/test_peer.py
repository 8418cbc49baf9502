"""A peer has a handle of its own."""

import asyncio

from ray.serve.handle import DeploymentHandle

from deployments.head import peer


def test_a_peer_does_not_connect_the_handle_that_serves_proxy_will_use(monkeypatch):
    of_process = DeploymentHandle("ingress", "api")
    monkeypatch.setattr(peer.ray, "is_initialized", lambda: True)
    monkeypatch.setattr(peer.serve, "get_deployment_handle", lambda name, app_name: of_process)
    monkeypatch.setattr(peer, "connect_handle", lambda handle: handle)
    found = asyncio.run(peer.PeerDeployment("ingress").handle())
    assert found is not of_process and found.deployment_id == of_process.deployment_id
