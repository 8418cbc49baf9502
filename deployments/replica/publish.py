"""Put a finished video into the artifact store, with a thumbnail and a sprite sheet unless it is only audio.

If the server has a certificate for provenance, the video first gets a signed C2PA manifest, which states its origin.
"""

from aiprod_components.media.output.thumbnails import thumbnail_and_sheet
from aiprod_components.values import AUDIO_TYPES, NPY_TYPE, Video
from deployments.messages.orders import Publish, Published
from deployments.replica.signature import sign_video
from deployments.storage.artifacts import ArtifactStore, file_key


def publish(video: Video, *, store: ArtifactStore, details: Publish) -> Published:
    """Store a video, its thumbnail and its sprite sheet. `details` has the prefix of their keys, and what signing needs.

    The video is written last, so if the video exists, all files exist.
    """
    data = video.data
    if details.provenance is not None and video.media_type != NPY_TYPE:  # an npy has no place for a manifest
        data = sign_video(data, video.media_type, details=details, credentials=details.provenance)
    files = {**_images(video), "video": (video.media_type, data)}  # by name: media type and content
    store.put_durably({file_key(details.prefix, name): file for name, file in files.items()})
    sizes = {name: (media_type, len(content)) for name, (media_type, content) in files.items()}
    return Published(details.prefix, sizes, video.frames_digest, video.findings, video.quality)


def _images(video: Video) -> dict[str, tuple[str, bytes]]:
    """Return the media type and bytes of the thumbnail and the sprite sheet, by name. Audio has neither."""
    if video.media_type in AUDIO_TYPES.values():
        return {}
    thumbnail, sheet = video.thumbnails or thumbnail_and_sheet(video.data, video.media_type)
    return {"thumbnail": ("image/webp", thumbnail), "spritesheet": ("image/jpeg", sheet)}
