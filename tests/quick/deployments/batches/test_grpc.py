"""Files and batches over gRPC."""

import json

import pytest

from aiprod_client import AiprodClientError
from aiprod_client.grpc_client import GrpcClient
from tests.support.deployments.api.grpc.serving import serving_grpc
from tests.support.deployments.batches.fixtures import line, until


def test_a_batch_is_created_followed_cancelled_and_read(world):
    world.start_dispatcher()
    with serving_grpc(world.api, local_only=True) as target, GrpcClient(target) as client:
        file = client.upload_file(f"{line('ball')}\n{line('late', 'wait')}".encode())
        batch = client.create_batch(file.id, hours=2, idempotency_key="one")
        assert client.create_batch(file.id, hours=2, idempotency_key="one").id == batch.id
        assert (batch.request_counts.total, batch.expires_at - batch.created_at) == (2, 7200)
        until(lambda: client.get_batch(batch.id).request_counts.completed)
        assert [result["custom_id"] for result in client.batch_results(batch.id)] == ["ball"]
        assert client.batch_results(batch.id, after=1) == []
        assert client.cancel_batch(batch.id).status == "cancelling"
        until(lambda: client.get_batch(batch.id).status == "cancelled")
        (batch,) = client.batches()
        assert [json.loads(client.download_file(each))["custom_id"] for each in (batch.output_file_id, batch.error_file_id)] == [
            "ball",
            "late",
        ]
        client.delete_file(file.id)
        with pytest.raises(AiprodClientError, match="there is no file"):
            client.download_file(file.id)
