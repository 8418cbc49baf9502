"""An image with the example plugin serves that plugin's stages, as the manual says."""

import io

import av
import pytest

from tests.support.kuberay.clients import SMALL, Clients
from tests.support.kuberay.images import import_aiprod
from tests.support.kuberay.site import IMAGE
from tests.support.plugins import plugin_site

pytestmark = [pytest.mark.kuberay, pytest.mark.timeout(3600)]


@pytest.mark.usefixtures("storage")
def test_its_stages_enlarge_and_title_a_video(site, tmp_path):
    image = f"{IMAGE}-example:1.0"
    with plugin_site(tmp_path / "plugins") as installed:
        installed.add_example()
        import_aiprod(image, plugins=installed.folder)
        site.init("--gpus", "H100:3", "--storage-class", "standard-rwx", "--plugin", "example", "--image", image)
        site.keep_one_api_pod()
        site.serve()

    clients = Clients(site)
    clients.close()
    job = clients.create(SMALL | {"enlarge": 2, "title": "Ein Ball"})
    clients.await_videos()
    with av.open(io.BytesIO(clients.download(job))) as video:
        assert [frame.to_image().size for frame in video.decode(video=0)] == [(128, 128)] * SMALL["num_frames"]
        assert video.metadata["title"] == "Ein Ball"
    site.await_health()
