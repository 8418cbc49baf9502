"""Install the previous release's service on the node, with that release's own commands, image and libraries."""

from tests.support.kuberay.images import PREVIOUS, import_aiprod
from tests.support.kuberay.site import IMAGE, Site


def install_previous_release(overlay):
    """Let it serve a backlog on up to three GPUs."""
    image = f"{IMAGE}:previous"
    import_aiprod(image, source=PREVIOUS / "source", environment=PREVIOUS / "venv")
    released = Site(overlay, environment=PREVIOUS / "venv")
    released.init_for_backlog("--image", image)
    released.serve()
