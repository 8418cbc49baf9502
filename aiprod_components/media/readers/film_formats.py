"""List the formats that are accepted for video files on the user's own disk.

These lists extend the lists for uploads (`DEMUXERS`, `CODECS` and so on) with the formats of cameras,
broadcasters and video editors.
"""

from aiprod_components.media.readers.audio_probe import AUDIO_CODECS, PCM_CODECS
from aiprod_components.media.readers.video_probe import CODECS, DECODERS, DEMUXERS

FILM_ENDINGS = (
    *(".mp4", ".mov", ".m4v", ".webm", ".mkv", ".3gp", ".avi", ".mts", ".m2ts", ".m2t", ".ts", ".mxf"),
    *(".mpg", ".mpeg", ".vob", ".mod", ".dv", ".wmv", ".flv", ".ogv", ".y4m"),
)
# The accepted FFmpeg demuxers (readers of containers). None of them opens further files, unlike a playlist reader.
FILM_DEMUXERS = (*DEMUXERS, "avi", "mpegts", "mxf", "mpeg", "dv", "asf", "flv", "ogg", "yuv4mpegpipe")
# The accepted video codecs. Each maps FFmpeg's name to the name that messages show.
FILM_CODECS = {
    **CODECS,
    "mpeg1video": "MPEG-1",
    "mpeg2video": "MPEG-2",
    "mpeg4": "MPEG-4",
    "msmpeg4v3": "DivX 3",
    "h263": "H.263",
    "flv1": "Sorenson",
    "prores": "ProRes",
    "dnxhd": "DNxHD",
    "cfhd": "CineForm",
    "dvvideo": "DV",
    "mjpeg": "Motion JPEG",
    "jpeg2000": "JPEG 2000",
    "ffv1": "FFV1",
    "huffyuv": "HuffYUV",
    "utvideo": "Ut Video",
    "qtrle": "Animation",
    "png": "PNG",
    "v210": "v210",
    "rawvideo": "raw",
    "vc1": "VC-1",
    "wmv2": "WMV 8",
    "wmv3": "WMV 9",
    "theora": "Theora",
}
# The accepted FFmpeg decoders. Most have their codec's name, but "msmpeg4" decodes msmpeg4v3, and "flv" decodes flv1.
FILM_DECODERS = (*FILM_CODECS, *DECODERS, "msmpeg4", "flv")
FILM_AUDIO_CODECS = (*AUDIO_CODECS, *PCM_CODECS, "pcm_bluray", "pcm_dvd", "s302m", "adpcm_ima_wav", "adpcm_ms", "wmav2")
