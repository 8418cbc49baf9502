"""Read the parts of a stream."""

import io

import av

from deployments.storage import artifacts
from tests.support.deployments.api.asking import eventually


def times_of(data, kind):
    with av.open(io.BytesIO(data)) as container:
        return [frame.time for frame in container.decode(**{kind: 0})]


def first_part(server, video_id):
    eventually(lambda: any(name.endswith("stream/0") for name in server.files(video_id)))
    return server.api.storage.artifacts.get(artifacts.part_key(video_id, 0, is_checked=server.api.args.checks_frames))
