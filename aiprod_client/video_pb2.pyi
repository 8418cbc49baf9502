from google.protobuf import struct_pb2 as _struct_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class CreateVideoRequest(_message.Message):
    __slots__ = ("prompt", "model", "pipeline", "negative_prompt", "size", "seconds", "num_frames", "fps", "num_inference_steps", "guidance_scale", "seed", "priority", "draft", "settings", "files")
    class FilesEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: bytes
        def __init__(self, key: _Optional[str] = ..., value: _Optional[bytes] = ...) -> None: ...
    PROMPT_FIELD_NUMBER: _ClassVar[int]
    MODEL_FIELD_NUMBER: _ClassVar[int]
    PIPELINE_FIELD_NUMBER: _ClassVar[int]
    NEGATIVE_PROMPT_FIELD_NUMBER: _ClassVar[int]
    SIZE_FIELD_NUMBER: _ClassVar[int]
    SECONDS_FIELD_NUMBER: _ClassVar[int]
    NUM_FRAMES_FIELD_NUMBER: _ClassVar[int]
    FPS_FIELD_NUMBER: _ClassVar[int]
    NUM_INFERENCE_STEPS_FIELD_NUMBER: _ClassVar[int]
    GUIDANCE_SCALE_FIELD_NUMBER: _ClassVar[int]
    SEED_FIELD_NUMBER: _ClassVar[int]
    PRIORITY_FIELD_NUMBER: _ClassVar[int]
    DRAFT_FIELD_NUMBER: _ClassVar[int]
    SETTINGS_FIELD_NUMBER: _ClassVar[int]
    FILES_FIELD_NUMBER: _ClassVar[int]
    prompt: str
    model: str
    pipeline: str
    negative_prompt: str
    size: str
    seconds: float
    num_frames: int
    fps: float
    num_inference_steps: int
    guidance_scale: float
    seed: int
    priority: int
    draft: bool
    settings: _struct_pb2.Struct
    files: _containers.ScalarMap[str, bytes]
    def __init__(self, prompt: _Optional[str] = ..., model: _Optional[str] = ..., pipeline: _Optional[str] = ..., negative_prompt: _Optional[str] = ..., size: _Optional[str] = ..., seconds: _Optional[float] = ..., num_frames: _Optional[int] = ..., fps: _Optional[float] = ..., num_inference_steps: _Optional[int] = ..., guidance_scale: _Optional[float] = ..., seed: _Optional[int] = ..., priority: _Optional[int] = ..., draft: _Optional[bool] = ..., settings: _Optional[_Union[_struct_pb2.Struct, _Mapping]] = ..., files: _Optional[_Mapping[str, bytes]] = ...) -> None: ...

class CreateVideoResponse(_message.Message):
    __slots__ = ("video", "replayed")
    VIDEO_FIELD_NUMBER: _ClassVar[int]
    REPLAYED_FIELD_NUMBER: _ClassVar[int]
    video: Video
    replayed: bool
    def __init__(self, video: _Optional[_Union[Video, _Mapping]] = ..., replayed: _Optional[bool] = ...) -> None: ...

class CreateVideosRequest(_message.Message):
    __slots__ = ("request", "idempotency_key", "results_read")
    REQUEST_FIELD_NUMBER: _ClassVar[int]
    IDEMPOTENCY_KEY_FIELD_NUMBER: _ClassVar[int]
    RESULTS_READ_FIELD_NUMBER: _ClassVar[int]
    request: CreateVideoRequest
    idempotency_key: str
    results_read: int
    def __init__(self, request: _Optional[_Union[CreateVideoRequest, _Mapping]] = ..., idempotency_key: _Optional[str] = ..., results_read: _Optional[int] = ...) -> None: ...

class CreateVideosResponse(_message.Message):
    __slots__ = ("index", "created", "refused", "waiting")
    INDEX_FIELD_NUMBER: _ClassVar[int]
    CREATED_FIELD_NUMBER: _ClassVar[int]
    REFUSED_FIELD_NUMBER: _ClassVar[int]
    WAITING_FIELD_NUMBER: _ClassVar[int]
    index: int
    created: CreateVideoResponse
    refused: Refusal
    waiting: Refusal
    def __init__(self, index: _Optional[int] = ..., created: _Optional[_Union[CreateVideoResponse, _Mapping]] = ..., refused: _Optional[_Union[Refusal, _Mapping]] = ..., waiting: _Optional[_Union[Refusal, _Mapping]] = ...) -> None: ...

class Refusal(_message.Message):
    __slots__ = ("status", "code", "message", "param", "retry_after")
    STATUS_FIELD_NUMBER: _ClassVar[int]
    CODE_FIELD_NUMBER: _ClassVar[int]
    MESSAGE_FIELD_NUMBER: _ClassVar[int]
    PARAM_FIELD_NUMBER: _ClassVar[int]
    RETRY_AFTER_FIELD_NUMBER: _ClassVar[int]
    status: int
    code: str
    message: str
    param: str
    retry_after: int
    def __init__(self, status: _Optional[int] = ..., code: _Optional[str] = ..., message: _Optional[str] = ..., param: _Optional[str] = ..., retry_after: _Optional[int] = ...) -> None: ...

class FollowVideosRequest(_message.Message):
    __slots__ = ("ids", "results_read")
    IDS_FIELD_NUMBER: _ClassVar[int]
    RESULTS_READ_FIELD_NUMBER: _ClassVar[int]
    ids: _containers.RepeatedScalarFieldContainer[str]
    results_read: int
    def __init__(self, ids: _Optional[_Iterable[str]] = ..., results_read: _Optional[int] = ...) -> None: ...

class FollowVideosResponse(_message.Message):
    __slots__ = ("ended", "missing")
    ENDED_FIELD_NUMBER: _ClassVar[int]
    MISSING_FIELD_NUMBER: _ClassVar[int]
    ended: _containers.RepeatedCompositeFieldContainer[Video]
    missing: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, ended: _Optional[_Iterable[_Union[Video, _Mapping]]] = ..., missing: _Optional[_Iterable[str]] = ...) -> None: ...

class RemixVideoRequest(_message.Message):
    __slots__ = ("id", "prompt", "settings")
    ID_FIELD_NUMBER: _ClassVar[int]
    PROMPT_FIELD_NUMBER: _ClassVar[int]
    SETTINGS_FIELD_NUMBER: _ClassVar[int]
    id: str
    prompt: str
    settings: _struct_pb2.Struct
    def __init__(self, id: _Optional[str] = ..., prompt: _Optional[str] = ..., settings: _Optional[_Union[_struct_pb2.Struct, _Mapping]] = ...) -> None: ...

class FinishVideoRequest(_message.Message):
    __slots__ = ("id", "settings")
    ID_FIELD_NUMBER: _ClassVar[int]
    SETTINGS_FIELD_NUMBER: _ClassVar[int]
    id: str
    settings: _struct_pb2.Struct
    def __init__(self, id: _Optional[str] = ..., settings: _Optional[_Union[_struct_pb2.Struct, _Mapping]] = ...) -> None: ...

class EditVideoRequest(_message.Message):
    __slots__ = ("video_id", "prompt", "settings", "files")
    class FilesEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: bytes
        def __init__(self, key: _Optional[str] = ..., value: _Optional[bytes] = ...) -> None: ...
    VIDEO_ID_FIELD_NUMBER: _ClassVar[int]
    PROMPT_FIELD_NUMBER: _ClassVar[int]
    SETTINGS_FIELD_NUMBER: _ClassVar[int]
    FILES_FIELD_NUMBER: _ClassVar[int]
    video_id: str
    prompt: str
    settings: _struct_pb2.Struct
    files: _containers.ScalarMap[str, bytes]
    def __init__(self, video_id: _Optional[str] = ..., prompt: _Optional[str] = ..., settings: _Optional[_Union[_struct_pb2.Struct, _Mapping]] = ..., files: _Optional[_Mapping[str, bytes]] = ...) -> None: ...

class ExtendVideoRequest(_message.Message):
    __slots__ = ("video_id", "prompt", "seconds", "settings")
    VIDEO_ID_FIELD_NUMBER: _ClassVar[int]
    PROMPT_FIELD_NUMBER: _ClassVar[int]
    SECONDS_FIELD_NUMBER: _ClassVar[int]
    SETTINGS_FIELD_NUMBER: _ClassVar[int]
    video_id: str
    prompt: str
    seconds: float
    settings: _struct_pb2.Struct
    def __init__(self, video_id: _Optional[str] = ..., prompt: _Optional[str] = ..., seconds: _Optional[float] = ..., settings: _Optional[_Union[_struct_pb2.Struct, _Mapping]] = ...) -> None: ...

class GenerateImagesRequest(_message.Message):
    __slots__ = ("prompt", "model", "n", "size", "seed", "output_format", "settings", "files")
    class FilesEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: bytes
        def __init__(self, key: _Optional[str] = ..., value: _Optional[bytes] = ...) -> None: ...
    PROMPT_FIELD_NUMBER: _ClassVar[int]
    MODEL_FIELD_NUMBER: _ClassVar[int]
    N_FIELD_NUMBER: _ClassVar[int]
    SIZE_FIELD_NUMBER: _ClassVar[int]
    SEED_FIELD_NUMBER: _ClassVar[int]
    OUTPUT_FORMAT_FIELD_NUMBER: _ClassVar[int]
    SETTINGS_FIELD_NUMBER: _ClassVar[int]
    FILES_FIELD_NUMBER: _ClassVar[int]
    prompt: str
    model: str
    n: int
    size: str
    seed: int
    output_format: str
    settings: _struct_pb2.Struct
    files: _containers.ScalarMap[str, bytes]
    def __init__(self, prompt: _Optional[str] = ..., model: _Optional[str] = ..., n: _Optional[int] = ..., size: _Optional[str] = ..., seed: _Optional[int] = ..., output_format: _Optional[str] = ..., settings: _Optional[_Union[_struct_pb2.Struct, _Mapping]] = ..., files: _Optional[_Mapping[str, bytes]] = ...) -> None: ...

class GenerateImagesResponse(_message.Message):
    __slots__ = ("image", "chunk")
    IMAGE_FIELD_NUMBER: _ClassVar[int]
    CHUNK_FIELD_NUMBER: _ClassVar[int]
    image: Image
    chunk: VideoChunk
    def __init__(self, image: _Optional[_Union[Image, _Mapping]] = ..., chunk: _Optional[_Union[VideoChunk, _Mapping]] = ...) -> None: ...

class Image(_message.Message):
    __slots__ = ("id", "seed", "size", "revised_prompt", "url", "warnings")
    ID_FIELD_NUMBER: _ClassVar[int]
    SEED_FIELD_NUMBER: _ClassVar[int]
    SIZE_FIELD_NUMBER: _ClassVar[int]
    REVISED_PROMPT_FIELD_NUMBER: _ClassVar[int]
    URL_FIELD_NUMBER: _ClassVar[int]
    WARNINGS_FIELD_NUMBER: _ClassVar[int]
    id: str
    seed: int
    size: str
    revised_prompt: str
    url: str
    warnings: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, id: _Optional[str] = ..., seed: _Optional[int] = ..., size: _Optional[str] = ..., revised_prompt: _Optional[str] = ..., url: _Optional[str] = ..., warnings: _Optional[_Iterable[str]] = ...) -> None: ...

class PlanVideoResponse(_message.Message):
    __slots__ = ("plan", "seed")
    PLAN_FIELD_NUMBER: _ClassVar[int]
    SEED_FIELD_NUMBER: _ClassVar[int]
    plan: _struct_pb2.Struct
    seed: int
    def __init__(self, plan: _Optional[_Union[_struct_pb2.Struct, _Mapping]] = ..., seed: _Optional[int] = ...) -> None: ...

class GetVideoRequest(_message.Message):
    __slots__ = ("id",)
    ID_FIELD_NUMBER: _ClassVar[int]
    id: str
    def __init__(self, id: _Optional[str] = ...) -> None: ...

class ListVideosRequest(_message.Message):
    __slots__ = ("after", "limit", "order", "status", "model", "id")
    AFTER_FIELD_NUMBER: _ClassVar[int]
    LIMIT_FIELD_NUMBER: _ClassVar[int]
    ORDER_FIELD_NUMBER: _ClassVar[int]
    STATUS_FIELD_NUMBER: _ClassVar[int]
    MODEL_FIELD_NUMBER: _ClassVar[int]
    ID_FIELD_NUMBER: _ClassVar[int]
    after: str
    limit: int
    order: str
    status: Video.Status
    model: str
    id: str
    def __init__(self, after: _Optional[str] = ..., limit: _Optional[int] = ..., order: _Optional[str] = ..., status: _Optional[_Union[Video.Status, str]] = ..., model: _Optional[str] = ..., id: _Optional[str] = ...) -> None: ...

class ListVideosResponse(_message.Message):
    __slots__ = ("data", "first_id", "last_id", "has_more")
    DATA_FIELD_NUMBER: _ClassVar[int]
    FIRST_ID_FIELD_NUMBER: _ClassVar[int]
    LAST_ID_FIELD_NUMBER: _ClassVar[int]
    HAS_MORE_FIELD_NUMBER: _ClassVar[int]
    data: _containers.RepeatedCompositeFieldContainer[Video]
    first_id: str
    last_id: str
    has_more: bool
    def __init__(self, data: _Optional[_Iterable[_Union[Video, _Mapping]]] = ..., first_id: _Optional[str] = ..., last_id: _Optional[str] = ..., has_more: _Optional[bool] = ...) -> None: ...

class CancelVideoRequest(_message.Message):
    __slots__ = ("id",)
    ID_FIELD_NUMBER: _ClassVar[int]
    id: str
    def __init__(self, id: _Optional[str] = ...) -> None: ...

class DeleteVideoRequest(_message.Message):
    __slots__ = ("id",)
    ID_FIELD_NUMBER: _ClassVar[int]
    id: str
    def __init__(self, id: _Optional[str] = ...) -> None: ...

class DeleteVideoResponse(_message.Message):
    __slots__ = ("id", "deleted")
    ID_FIELD_NUMBER: _ClassVar[int]
    DELETED_FIELD_NUMBER: _ClassVar[int]
    id: str
    deleted: bool
    def __init__(self, id: _Optional[str] = ..., deleted: _Optional[bool] = ...) -> None: ...

class WatchVideoRequest(_message.Message):
    __slots__ = ("id", "previews")
    ID_FIELD_NUMBER: _ClassVar[int]
    PREVIEWS_FIELD_NUMBER: _ClassVar[int]
    id: str
    previews: bool
    def __init__(self, id: _Optional[str] = ..., previews: _Optional[bool] = ...) -> None: ...

class DownloadVideoRequest(_message.Message):
    __slots__ = ("id", "variant", "offset", "length")
    ID_FIELD_NUMBER: _ClassVar[int]
    VARIANT_FIELD_NUMBER: _ClassVar[int]
    OFFSET_FIELD_NUMBER: _ClassVar[int]
    LENGTH_FIELD_NUMBER: _ClassVar[int]
    id: str
    variant: str
    offset: int
    length: int
    def __init__(self, id: _Optional[str] = ..., variant: _Optional[str] = ..., offset: _Optional[int] = ..., length: _Optional[int] = ...) -> None: ...

class StreamVideoRequest(_message.Message):
    __slots__ = ("id", "offset", "length", "heartbeats")
    ID_FIELD_NUMBER: _ClassVar[int]
    OFFSET_FIELD_NUMBER: _ClassVar[int]
    LENGTH_FIELD_NUMBER: _ClassVar[int]
    HEARTBEATS_FIELD_NUMBER: _ClassVar[int]
    id: str
    offset: int
    length: int
    heartbeats: bool
    def __init__(self, id: _Optional[str] = ..., offset: _Optional[int] = ..., length: _Optional[int] = ..., heartbeats: _Optional[bool] = ...) -> None: ...

class CreateLinksRequest(_message.Message):
    __slots__ = ("id", "expires_in")
    ID_FIELD_NUMBER: _ClassVar[int]
    EXPIRES_IN_FIELD_NUMBER: _ClassVar[int]
    id: str
    expires_in: int
    def __init__(self, id: _Optional[str] = ..., expires_in: _Optional[int] = ...) -> None: ...

class VideoLinks(_message.Message):
    __slots__ = ("id", "expires_at", "ends_with_key", "video", "thumbnail", "spritesheet", "preview", "stream", "events")
    ID_FIELD_NUMBER: _ClassVar[int]
    EXPIRES_AT_FIELD_NUMBER: _ClassVar[int]
    ENDS_WITH_KEY_FIELD_NUMBER: _ClassVar[int]
    VIDEO_FIELD_NUMBER: _ClassVar[int]
    THUMBNAIL_FIELD_NUMBER: _ClassVar[int]
    SPRITESHEET_FIELD_NUMBER: _ClassVar[int]
    PREVIEW_FIELD_NUMBER: _ClassVar[int]
    STREAM_FIELD_NUMBER: _ClassVar[int]
    EVENTS_FIELD_NUMBER: _ClassVar[int]
    id: str
    expires_at: int
    ends_with_key: bool
    video: str
    thumbnail: str
    spritesheet: str
    preview: str
    stream: str
    events: str
    def __init__(self, id: _Optional[str] = ..., expires_at: _Optional[int] = ..., ends_with_key: _Optional[bool] = ..., video: _Optional[str] = ..., thumbnail: _Optional[str] = ..., spritesheet: _Optional[str] = ..., preview: _Optional[str] = ..., stream: _Optional[str] = ..., events: _Optional[str] = ...) -> None: ...

class VideoChunk(_message.Message):
    __slots__ = ("data", "offset", "size", "media_type", "etag", "warnings")
    DATA_FIELD_NUMBER: _ClassVar[int]
    OFFSET_FIELD_NUMBER: _ClassVar[int]
    SIZE_FIELD_NUMBER: _ClassVar[int]
    MEDIA_TYPE_FIELD_NUMBER: _ClassVar[int]
    ETAG_FIELD_NUMBER: _ClassVar[int]
    WARNINGS_FIELD_NUMBER: _ClassVar[int]
    data: bytes
    offset: int
    size: int
    media_type: str
    etag: str
    warnings: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, data: _Optional[bytes] = ..., offset: _Optional[int] = ..., size: _Optional[int] = ..., media_type: _Optional[str] = ..., etag: _Optional[str] = ..., warnings: _Optional[_Iterable[str]] = ...) -> None: ...

class VideoEvent(_message.Message):
    __slots__ = ("video", "preview")
    VIDEO_FIELD_NUMBER: _ClassVar[int]
    PREVIEW_FIELD_NUMBER: _ClassVar[int]
    video: Video
    preview: Preview
    def __init__(self, video: _Optional[_Union[Video, _Mapping]] = ..., preview: _Optional[_Union[Preview, _Mapping]] = ...) -> None: ...

class GenerateVideoResponse(_message.Message):
    __slots__ = ("video", "preview", "chunk")
    VIDEO_FIELD_NUMBER: _ClassVar[int]
    PREVIEW_FIELD_NUMBER: _ClassVar[int]
    CHUNK_FIELD_NUMBER: _ClassVar[int]
    video: Video
    preview: Preview
    chunk: VideoChunk
    def __init__(self, video: _Optional[_Union[Video, _Mapping]] = ..., preview: _Optional[_Union[Preview, _Mapping]] = ..., chunk: _Optional[_Union[VideoChunk, _Mapping]] = ...) -> None: ...

class Preview(_message.Message):
    __slots__ = ("data", "media_type")
    DATA_FIELD_NUMBER: _ClassVar[int]
    MEDIA_TYPE_FIELD_NUMBER: _ClassVar[int]
    data: bytes
    media_type: str
    def __init__(self, data: _Optional[bytes] = ..., media_type: _Optional[str] = ...) -> None: ...

class Video(_message.Message):
    __slots__ = ("id", "status", "model", "pipeline", "prompt", "progress", "created_at", "completed_at", "expires_at", "seconds", "size", "num_frames", "fps", "seed", "error", "remixed_from_video_id", "priority", "queue_position", "current", "stages", "cost", "media_type", "frames_sha256", "warnings", "findings", "quality", "draft", "finished_from_video_id", "extended_from_video_id", "stream_broken", "num_outputs", "stage_durations", "inference_time_s", "queue_hold", "metadata", "deadline_seconds", "stream", "input_video_ids", "waiting_for")
    class Status(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
        __slots__ = ()
        STATUS_UNSPECIFIED: _ClassVar[Video.Status]
        QUEUED: _ClassVar[Video.Status]
        IN_PROGRESS: _ClassVar[Video.Status]
        COMPLETED: _ClassVar[Video.Status]
        FAILED: _ClassVar[Video.Status]
        CANCELLED: _ClassVar[Video.Status]
    STATUS_UNSPECIFIED: Video.Status
    QUEUED: Video.Status
    IN_PROGRESS: Video.Status
    COMPLETED: Video.Status
    FAILED: Video.Status
    CANCELLED: Video.Status
    class StageDurationsEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: float
        def __init__(self, key: _Optional[str] = ..., value: _Optional[float] = ...) -> None: ...
    class MetadataEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: str
        def __init__(self, key: _Optional[str] = ..., value: _Optional[str] = ...) -> None: ...
    ID_FIELD_NUMBER: _ClassVar[int]
    STATUS_FIELD_NUMBER: _ClassVar[int]
    MODEL_FIELD_NUMBER: _ClassVar[int]
    PIPELINE_FIELD_NUMBER: _ClassVar[int]
    PROMPT_FIELD_NUMBER: _ClassVar[int]
    PROGRESS_FIELD_NUMBER: _ClassVar[int]
    CREATED_AT_FIELD_NUMBER: _ClassVar[int]
    COMPLETED_AT_FIELD_NUMBER: _ClassVar[int]
    EXPIRES_AT_FIELD_NUMBER: _ClassVar[int]
    SECONDS_FIELD_NUMBER: _ClassVar[int]
    SIZE_FIELD_NUMBER: _ClassVar[int]
    NUM_FRAMES_FIELD_NUMBER: _ClassVar[int]
    FPS_FIELD_NUMBER: _ClassVar[int]
    SEED_FIELD_NUMBER: _ClassVar[int]
    ERROR_FIELD_NUMBER: _ClassVar[int]
    REMIXED_FROM_VIDEO_ID_FIELD_NUMBER: _ClassVar[int]
    PRIORITY_FIELD_NUMBER: _ClassVar[int]
    QUEUE_POSITION_FIELD_NUMBER: _ClassVar[int]
    CURRENT_FIELD_NUMBER: _ClassVar[int]
    STAGES_FIELD_NUMBER: _ClassVar[int]
    COST_FIELD_NUMBER: _ClassVar[int]
    MEDIA_TYPE_FIELD_NUMBER: _ClassVar[int]
    FRAMES_SHA256_FIELD_NUMBER: _ClassVar[int]
    WARNINGS_FIELD_NUMBER: _ClassVar[int]
    FINDINGS_FIELD_NUMBER: _ClassVar[int]
    QUALITY_FIELD_NUMBER: _ClassVar[int]
    DRAFT_FIELD_NUMBER: _ClassVar[int]
    FINISHED_FROM_VIDEO_ID_FIELD_NUMBER: _ClassVar[int]
    EXTENDED_FROM_VIDEO_ID_FIELD_NUMBER: _ClassVar[int]
    STREAM_BROKEN_FIELD_NUMBER: _ClassVar[int]
    NUM_OUTPUTS_FIELD_NUMBER: _ClassVar[int]
    STAGE_DURATIONS_FIELD_NUMBER: _ClassVar[int]
    INFERENCE_TIME_S_FIELD_NUMBER: _ClassVar[int]
    QUEUE_HOLD_FIELD_NUMBER: _ClassVar[int]
    METADATA_FIELD_NUMBER: _ClassVar[int]
    DEADLINE_SECONDS_FIELD_NUMBER: _ClassVar[int]
    STREAM_FIELD_NUMBER: _ClassVar[int]
    INPUT_VIDEO_IDS_FIELD_NUMBER: _ClassVar[int]
    WAITING_FOR_FIELD_NUMBER: _ClassVar[int]
    id: str
    status: Video.Status
    model: str
    pipeline: str
    prompt: str
    progress: int
    created_at: int
    completed_at: int
    expires_at: int
    seconds: str
    size: str
    num_frames: int
    fps: float
    seed: int
    error: VideoError
    remixed_from_video_id: str
    priority: int
    queue_position: int
    current: CurrentStep
    stages: _containers.RepeatedCompositeFieldContainer[StepReceipt]
    cost: float
    media_type: str
    frames_sha256: str
    warnings: _containers.RepeatedScalarFieldContainer[str]
    findings: _containers.RepeatedCompositeFieldContainer[Finding]
    quality: float
    draft: bool
    finished_from_video_id: str
    extended_from_video_id: str
    stream_broken: bool
    num_outputs: int
    stage_durations: _containers.ScalarMap[str, float]
    inference_time_s: float
    queue_hold: str
    metadata: _containers.ScalarMap[str, str]
    deadline_seconds: float
    stream: bool
    input_video_ids: _containers.RepeatedScalarFieldContainer[str]
    waiting_for: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, id: _Optional[str] = ..., status: _Optional[_Union[Video.Status, str]] = ..., model: _Optional[str] = ..., pipeline: _Optional[str] = ..., prompt: _Optional[str] = ..., progress: _Optional[int] = ..., created_at: _Optional[int] = ..., completed_at: _Optional[int] = ..., expires_at: _Optional[int] = ..., seconds: _Optional[str] = ..., size: _Optional[str] = ..., num_frames: _Optional[int] = ..., fps: _Optional[float] = ..., seed: _Optional[int] = ..., error: _Optional[_Union[VideoError, _Mapping]] = ..., remixed_from_video_id: _Optional[str] = ..., priority: _Optional[int] = ..., queue_position: _Optional[int] = ..., current: _Optional[_Union[CurrentStep, _Mapping]] = ..., stages: _Optional[_Iterable[_Union[StepReceipt, _Mapping]]] = ..., cost: _Optional[float] = ..., media_type: _Optional[str] = ..., frames_sha256: _Optional[str] = ..., warnings: _Optional[_Iterable[str]] = ..., findings: _Optional[_Iterable[_Union[Finding, _Mapping]]] = ..., quality: _Optional[float] = ..., draft: _Optional[bool] = ..., finished_from_video_id: _Optional[str] = ..., extended_from_video_id: _Optional[str] = ..., stream_broken: _Optional[bool] = ..., num_outputs: _Optional[int] = ..., stage_durations: _Optional[_Mapping[str, float]] = ..., inference_time_s: _Optional[float] = ..., queue_hold: _Optional[str] = ..., metadata: _Optional[_Mapping[str, str]] = ..., deadline_seconds: _Optional[float] = ..., stream: _Optional[bool] = ..., input_video_ids: _Optional[_Iterable[str]] = ..., waiting_for: _Optional[_Iterable[str]] = ...) -> None: ...

class Finding(_message.Message):
    __slots__ = ("kind", "at_seconds", "text")
    KIND_FIELD_NUMBER: _ClassVar[int]
    AT_SECONDS_FIELD_NUMBER: _ClassVar[int]
    TEXT_FIELD_NUMBER: _ClassVar[int]
    kind: str
    at_seconds: float
    text: str
    def __init__(self, kind: _Optional[str] = ..., at_seconds: _Optional[float] = ..., text: _Optional[str] = ...) -> None: ...

class VideoError(_message.Message):
    __slots__ = ("code", "message")
    CODE_FIELD_NUMBER: _ClassVar[int]
    MESSAGE_FIELD_NUMBER: _ClassVar[int]
    code: str
    message: str
    def __init__(self, code: _Optional[str] = ..., message: _Optional[str] = ...) -> None: ...

class CurrentStep(_message.Message):
    __slots__ = ("step", "stage", "done", "total")
    STEP_FIELD_NUMBER: _ClassVar[int]
    STAGE_FIELD_NUMBER: _ClassVar[int]
    DONE_FIELD_NUMBER: _ClassVar[int]
    TOTAL_FIELD_NUMBER: _ClassVar[int]
    step: str
    stage: str
    done: int
    total: int
    def __init__(self, step: _Optional[str] = ..., stage: _Optional[str] = ..., done: _Optional[int] = ..., total: _Optional[int] = ...) -> None: ...

class StepReceipt(_message.Message):
    __slots__ = ("step", "stage", "replica", "queued_seconds", "run_seconds", "cache_hit", "attempt", "verdict", "host_seconds", "ended_at", "loras", "left_out", "ranks")
    STEP_FIELD_NUMBER: _ClassVar[int]
    STAGE_FIELD_NUMBER: _ClassVar[int]
    REPLICA_FIELD_NUMBER: _ClassVar[int]
    QUEUED_SECONDS_FIELD_NUMBER: _ClassVar[int]
    RUN_SECONDS_FIELD_NUMBER: _ClassVar[int]
    CACHE_HIT_FIELD_NUMBER: _ClassVar[int]
    ATTEMPT_FIELD_NUMBER: _ClassVar[int]
    VERDICT_FIELD_NUMBER: _ClassVar[int]
    HOST_SECONDS_FIELD_NUMBER: _ClassVar[int]
    ENDED_AT_FIELD_NUMBER: _ClassVar[int]
    LORAS_FIELD_NUMBER: _ClassVar[int]
    LEFT_OUT_FIELD_NUMBER: _ClassVar[int]
    RANKS_FIELD_NUMBER: _ClassVar[int]
    step: str
    stage: str
    replica: str
    queued_seconds: float
    run_seconds: float
    cache_hit: bool
    attempt: int
    verdict: Verdict
    host_seconds: float
    ended_at: float
    loras: _containers.RepeatedCompositeFieldContainer[AppliedLora]
    left_out: str
    ranks: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, step: _Optional[str] = ..., stage: _Optional[str] = ..., replica: _Optional[str] = ..., queued_seconds: _Optional[float] = ..., run_seconds: _Optional[float] = ..., cache_hit: _Optional[bool] = ..., attempt: _Optional[int] = ..., verdict: _Optional[_Union[Verdict, _Mapping]] = ..., host_seconds: _Optional[float] = ..., ended_at: _Optional[float] = ..., loras: _Optional[_Iterable[_Union[AppliedLora, _Mapping]]] = ..., left_out: _Optional[str] = ..., ranks: _Optional[_Iterable[int]] = ...) -> None: ...

class AppliedLora(_message.Message):
    __slots__ = ("name", "scale", "transformer")
    NAME_FIELD_NUMBER: _ClassVar[int]
    SCALE_FIELD_NUMBER: _ClassVar[int]
    TRANSFORMER_FIELD_NUMBER: _ClassVar[int]
    name: str
    scale: float
    transformer: str
    def __init__(self, name: _Optional[str] = ..., scale: _Optional[float] = ..., transformer: _Optional[str] = ...) -> None: ...

class Verdict(_message.Message):
    __slots__ = ("flagged", "subject", "categories", "scores", "checked")
    class ScoresEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: float
        def __init__(self, key: _Optional[str] = ..., value: _Optional[float] = ...) -> None: ...
    FLAGGED_FIELD_NUMBER: _ClassVar[int]
    SUBJECT_FIELD_NUMBER: _ClassVar[int]
    CATEGORIES_FIELD_NUMBER: _ClassVar[int]
    SCORES_FIELD_NUMBER: _ClassVar[int]
    CHECKED_FIELD_NUMBER: _ClassVar[int]
    flagged: bool
    subject: str
    categories: _containers.RepeatedScalarFieldContainer[str]
    scores: _containers.ScalarMap[str, float]
    checked: int
    def __init__(self, flagged: _Optional[bool] = ..., subject: _Optional[str] = ..., categories: _Optional[_Iterable[str]] = ..., scores: _Optional[_Mapping[str, float]] = ..., checked: _Optional[int] = ...) -> None: ...

class UploadMediaRequest(_message.Message):
    __slots__ = ("data", "size", "filename", "expires_after")
    DATA_FIELD_NUMBER: _ClassVar[int]
    SIZE_FIELD_NUMBER: _ClassVar[int]
    FILENAME_FIELD_NUMBER: _ClassVar[int]
    EXPIRES_AFTER_FIELD_NUMBER: _ClassVar[int]
    data: bytes
    size: int
    filename: str
    expires_after: int
    def __init__(self, data: _Optional[bytes] = ..., size: _Optional[int] = ..., filename: _Optional[str] = ..., expires_after: _Optional[int] = ...) -> None: ...

class CreateFileRequest(_message.Message):
    __slots__ = ("content", "filename", "expires_after")
    CONTENT_FIELD_NUMBER: _ClassVar[int]
    FILENAME_FIELD_NUMBER: _ClassVar[int]
    EXPIRES_AFTER_FIELD_NUMBER: _ClassVar[int]
    content: bytes
    filename: str
    expires_after: int
    def __init__(self, content: _Optional[bytes] = ..., filename: _Optional[str] = ..., expires_after: _Optional[int] = ...) -> None: ...

class File(_message.Message):
    __slots__ = ("id", "filename", "bytes", "expires_at", "created_at", "purpose")
    ID_FIELD_NUMBER: _ClassVar[int]
    FILENAME_FIELD_NUMBER: _ClassVar[int]
    BYTES_FIELD_NUMBER: _ClassVar[int]
    EXPIRES_AT_FIELD_NUMBER: _ClassVar[int]
    CREATED_AT_FIELD_NUMBER: _ClassVar[int]
    PURPOSE_FIELD_NUMBER: _ClassVar[int]
    id: str
    filename: str
    bytes: int
    expires_at: int
    created_at: int
    purpose: str
    def __init__(self, id: _Optional[str] = ..., filename: _Optional[str] = ..., bytes: _Optional[int] = ..., expires_at: _Optional[int] = ..., created_at: _Optional[int] = ..., purpose: _Optional[str] = ...) -> None: ...

class GetFileRequest(_message.Message):
    __slots__ = ("id",)
    ID_FIELD_NUMBER: _ClassVar[int]
    id: str
    def __init__(self, id: _Optional[str] = ...) -> None: ...

class ListFilesRequest(_message.Message):
    __slots__ = ("after", "limit", "order", "purpose")
    AFTER_FIELD_NUMBER: _ClassVar[int]
    LIMIT_FIELD_NUMBER: _ClassVar[int]
    ORDER_FIELD_NUMBER: _ClassVar[int]
    PURPOSE_FIELD_NUMBER: _ClassVar[int]
    after: str
    limit: int
    order: str
    purpose: str
    def __init__(self, after: _Optional[str] = ..., limit: _Optional[int] = ..., order: _Optional[str] = ..., purpose: _Optional[str] = ...) -> None: ...

class ListFilesResponse(_message.Message):
    __slots__ = ("data", "first_id", "last_id", "has_more")
    DATA_FIELD_NUMBER: _ClassVar[int]
    FIRST_ID_FIELD_NUMBER: _ClassVar[int]
    LAST_ID_FIELD_NUMBER: _ClassVar[int]
    HAS_MORE_FIELD_NUMBER: _ClassVar[int]
    data: _containers.RepeatedCompositeFieldContainer[File]
    first_id: str
    last_id: str
    has_more: bool
    def __init__(self, data: _Optional[_Iterable[_Union[File, _Mapping]]] = ..., first_id: _Optional[str] = ..., last_id: _Optional[str] = ..., has_more: _Optional[bool] = ...) -> None: ...

class DownloadFileRequest(_message.Message):
    __slots__ = ("id",)
    ID_FIELD_NUMBER: _ClassVar[int]
    id: str
    def __init__(self, id: _Optional[str] = ...) -> None: ...

class DeleteFileRequest(_message.Message):
    __slots__ = ("id",)
    ID_FIELD_NUMBER: _ClassVar[int]
    id: str
    def __init__(self, id: _Optional[str] = ...) -> None: ...

class DeleteFileResponse(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class CreateBatchRequest(_message.Message):
    __slots__ = ("input_file_id", "completion_window", "metadata", "endpoint", "output_expires_after")
    class MetadataEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: str
        def __init__(self, key: _Optional[str] = ..., value: _Optional[str] = ...) -> None: ...
    INPUT_FILE_ID_FIELD_NUMBER: _ClassVar[int]
    COMPLETION_WINDOW_FIELD_NUMBER: _ClassVar[int]
    METADATA_FIELD_NUMBER: _ClassVar[int]
    ENDPOINT_FIELD_NUMBER: _ClassVar[int]
    OUTPUT_EXPIRES_AFTER_FIELD_NUMBER: _ClassVar[int]
    input_file_id: str
    completion_window: str
    metadata: _containers.ScalarMap[str, str]
    endpoint: str
    output_expires_after: int
    def __init__(self, input_file_id: _Optional[str] = ..., completion_window: _Optional[str] = ..., metadata: _Optional[_Mapping[str, str]] = ..., endpoint: _Optional[str] = ..., output_expires_after: _Optional[int] = ...) -> None: ...

class GetBatchRequest(_message.Message):
    __slots__ = ("id",)
    ID_FIELD_NUMBER: _ClassVar[int]
    id: str
    def __init__(self, id: _Optional[str] = ...) -> None: ...

class CancelBatchRequest(_message.Message):
    __slots__ = ("id",)
    ID_FIELD_NUMBER: _ClassVar[int]
    id: str
    def __init__(self, id: _Optional[str] = ...) -> None: ...

class ListBatchesRequest(_message.Message):
    __slots__ = ("after", "limit", "id")
    AFTER_FIELD_NUMBER: _ClassVar[int]
    LIMIT_FIELD_NUMBER: _ClassVar[int]
    ID_FIELD_NUMBER: _ClassVar[int]
    after: str
    limit: int
    id: str
    def __init__(self, after: _Optional[str] = ..., limit: _Optional[int] = ..., id: _Optional[str] = ...) -> None: ...

class ListBatchesResponse(_message.Message):
    __slots__ = ("data", "last_id", "has_more", "first_id")
    DATA_FIELD_NUMBER: _ClassVar[int]
    LAST_ID_FIELD_NUMBER: _ClassVar[int]
    HAS_MORE_FIELD_NUMBER: _ClassVar[int]
    FIRST_ID_FIELD_NUMBER: _ClassVar[int]
    data: _containers.RepeatedCompositeFieldContainer[Batch]
    last_id: str
    has_more: bool
    first_id: str
    def __init__(self, data: _Optional[_Iterable[_Union[Batch, _Mapping]]] = ..., last_id: _Optional[str] = ..., has_more: _Optional[bool] = ..., first_id: _Optional[str] = ...) -> None: ...

class ListBatchResultsRequest(_message.Message):
    __slots__ = ("id", "after")
    ID_FIELD_NUMBER: _ClassVar[int]
    AFTER_FIELD_NUMBER: _ClassVar[int]
    id: str
    after: int
    def __init__(self, id: _Optional[str] = ..., after: _Optional[int] = ...) -> None: ...

class ListBatchResultsResponse(_message.Message):
    __slots__ = ("data",)
    DATA_FIELD_NUMBER: _ClassVar[int]
    data: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, data: _Optional[_Iterable[str]] = ...) -> None: ...

class Batch(_message.Message):
    __slots__ = ("id", "status", "request_counts", "input_file_id", "output_file_id", "error_file_id", "created_at", "expires_at", "metadata", "obstacle", "endpoint", "completion_window", "errors", "in_progress_at", "finalizing_at", "cancelling_at", "completed_at", "expired_at", "failed_at", "cancelled_at")
    class MetadataEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: str
        def __init__(self, key: _Optional[str] = ..., value: _Optional[str] = ...) -> None: ...
    ID_FIELD_NUMBER: _ClassVar[int]
    STATUS_FIELD_NUMBER: _ClassVar[int]
    REQUEST_COUNTS_FIELD_NUMBER: _ClassVar[int]
    INPUT_FILE_ID_FIELD_NUMBER: _ClassVar[int]
    OUTPUT_FILE_ID_FIELD_NUMBER: _ClassVar[int]
    ERROR_FILE_ID_FIELD_NUMBER: _ClassVar[int]
    CREATED_AT_FIELD_NUMBER: _ClassVar[int]
    EXPIRES_AT_FIELD_NUMBER: _ClassVar[int]
    METADATA_FIELD_NUMBER: _ClassVar[int]
    OBSTACLE_FIELD_NUMBER: _ClassVar[int]
    ENDPOINT_FIELD_NUMBER: _ClassVar[int]
    COMPLETION_WINDOW_FIELD_NUMBER: _ClassVar[int]
    ERRORS_FIELD_NUMBER: _ClassVar[int]
    IN_PROGRESS_AT_FIELD_NUMBER: _ClassVar[int]
    FINALIZING_AT_FIELD_NUMBER: _ClassVar[int]
    CANCELLING_AT_FIELD_NUMBER: _ClassVar[int]
    COMPLETED_AT_FIELD_NUMBER: _ClassVar[int]
    EXPIRED_AT_FIELD_NUMBER: _ClassVar[int]
    FAILED_AT_FIELD_NUMBER: _ClassVar[int]
    CANCELLED_AT_FIELD_NUMBER: _ClassVar[int]
    id: str
    status: str
    request_counts: RequestCounts
    input_file_id: str
    output_file_id: str
    error_file_id: str
    created_at: int
    expires_at: int
    metadata: _containers.ScalarMap[str, str]
    obstacle: Obstacle
    endpoint: str
    completion_window: str
    errors: _struct_pb2.Struct
    in_progress_at: int
    finalizing_at: int
    cancelling_at: int
    completed_at: int
    expired_at: int
    failed_at: int
    cancelled_at: int
    def __init__(self, id: _Optional[str] = ..., status: _Optional[str] = ..., request_counts: _Optional[_Union[RequestCounts, _Mapping]] = ..., input_file_id: _Optional[str] = ..., output_file_id: _Optional[str] = ..., error_file_id: _Optional[str] = ..., created_at: _Optional[int] = ..., expires_at: _Optional[int] = ..., metadata: _Optional[_Mapping[str, str]] = ..., obstacle: _Optional[_Union[Obstacle, _Mapping]] = ..., endpoint: _Optional[str] = ..., completion_window: _Optional[str] = ..., errors: _Optional[_Union[_struct_pb2.Struct, _Mapping]] = ..., in_progress_at: _Optional[int] = ..., finalizing_at: _Optional[int] = ..., cancelling_at: _Optional[int] = ..., completed_at: _Optional[int] = ..., expired_at: _Optional[int] = ..., failed_at: _Optional[int] = ..., cancelled_at: _Optional[int] = ...) -> None: ...

class Obstacle(_message.Message):
    __slots__ = ("code", "message", "param", "line")
    CODE_FIELD_NUMBER: _ClassVar[int]
    MESSAGE_FIELD_NUMBER: _ClassVar[int]
    PARAM_FIELD_NUMBER: _ClassVar[int]
    LINE_FIELD_NUMBER: _ClassVar[int]
    code: str
    message: str
    param: str
    line: int
    def __init__(self, code: _Optional[str] = ..., message: _Optional[str] = ..., param: _Optional[str] = ..., line: _Optional[int] = ...) -> None: ...

class RequestCounts(_message.Message):
    __slots__ = ("total", "completed", "failed")
    TOTAL_FIELD_NUMBER: _ClassVar[int]
    COMPLETED_FIELD_NUMBER: _ClassVar[int]
    FAILED_FIELD_NUMBER: _ClassVar[int]
    total: int
    completed: int
    failed: int
    def __init__(self, total: _Optional[int] = ..., completed: _Optional[int] = ..., failed: _Optional[int] = ...) -> None: ...

class ListModelsRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class ListModelsResponse(_message.Message):
    __slots__ = ("models",)
    MODELS_FIELD_NUMBER: _ClassVar[int]
    models: _containers.RepeatedCompositeFieldContainer[Model]
    def __init__(self, models: _Optional[_Iterable[_Union[Model, _Mapping]]] = ...) -> None: ...

class GetModelRequest(_message.Message):
    __slots__ = ("id",)
    ID_FIELD_NUMBER: _ClassVar[int]
    id: str
    def __init__(self, id: _Optional[str] = ...) -> None: ...

class Model(_message.Message):
    __slots__ = ("id", "title", "licence", "default_pipeline", "details")
    ID_FIELD_NUMBER: _ClassVar[int]
    TITLE_FIELD_NUMBER: _ClassVar[int]
    LICENCE_FIELD_NUMBER: _ClassVar[int]
    DEFAULT_PIPELINE_FIELD_NUMBER: _ClassVar[int]
    DETAILS_FIELD_NUMBER: _ClassVar[int]
    id: str
    title: str
    licence: str
    default_pipeline: str
    details: _struct_pb2.Struct
    def __init__(self, id: _Optional[str] = ..., title: _Optional[str] = ..., licence: _Optional[str] = ..., default_pipeline: _Optional[str] = ..., details: _Optional[_Union[_struct_pb2.Struct, _Mapping]] = ...) -> None: ...

class GetUsageRequest(_message.Message):
    __slots__ = ("since", "until", "group_by", "tenant", "key", "user", "model")
    SINCE_FIELD_NUMBER: _ClassVar[int]
    UNTIL_FIELD_NUMBER: _ClassVar[int]
    GROUP_BY_FIELD_NUMBER: _ClassVar[int]
    TENANT_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    USER_FIELD_NUMBER: _ClassVar[int]
    MODEL_FIELD_NUMBER: _ClassVar[int]
    since: str
    until: str
    group_by: _containers.RepeatedScalarFieldContainer[str]
    tenant: str
    key: str
    user: str
    model: str
    def __init__(self, since: _Optional[str] = ..., until: _Optional[str] = ..., group_by: _Optional[_Iterable[str]] = ..., tenant: _Optional[str] = ..., key: _Optional[str] = ..., user: _Optional[str] = ..., model: _Optional[str] = ...) -> None: ...

class UsageReport(_message.Message):
    __slots__ = ("since", "until", "columns", "gpu_hour_price", "warnings", "data")
    SINCE_FIELD_NUMBER: _ClassVar[int]
    UNTIL_FIELD_NUMBER: _ClassVar[int]
    COLUMNS_FIELD_NUMBER: _ClassVar[int]
    GPU_HOUR_PRICE_FIELD_NUMBER: _ClassVar[int]
    WARNINGS_FIELD_NUMBER: _ClassVar[int]
    DATA_FIELD_NUMBER: _ClassVar[int]
    since: float
    until: float
    columns: _containers.RepeatedScalarFieldContainer[str]
    gpu_hour_price: float
    warnings: _containers.RepeatedScalarFieldContainer[str]
    data: _containers.RepeatedCompositeFieldContainer[UsageRow]
    def __init__(self, since: _Optional[float] = ..., until: _Optional[float] = ..., columns: _Optional[_Iterable[str]] = ..., gpu_hour_price: _Optional[float] = ..., warnings: _Optional[_Iterable[str]] = ..., data: _Optional[_Iterable[_Union[UsageRow, _Mapping]]] = ...) -> None: ...

class UsageRow(_message.Message):
    __slots__ = ("tenant", "key", "key_name", "user", "model", "day", "completed", "failed", "cancelled", "cost", "replica_seconds", "gpu_seconds", "money", "metadata")
    class MetadataEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: str
        def __init__(self, key: _Optional[str] = ..., value: _Optional[str] = ...) -> None: ...
    TENANT_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    KEY_NAME_FIELD_NUMBER: _ClassVar[int]
    USER_FIELD_NUMBER: _ClassVar[int]
    MODEL_FIELD_NUMBER: _ClassVar[int]
    DAY_FIELD_NUMBER: _ClassVar[int]
    COMPLETED_FIELD_NUMBER: _ClassVar[int]
    FAILED_FIELD_NUMBER: _ClassVar[int]
    CANCELLED_FIELD_NUMBER: _ClassVar[int]
    COST_FIELD_NUMBER: _ClassVar[int]
    REPLICA_SECONDS_FIELD_NUMBER: _ClassVar[int]
    GPU_SECONDS_FIELD_NUMBER: _ClassVar[int]
    MONEY_FIELD_NUMBER: _ClassVar[int]
    METADATA_FIELD_NUMBER: _ClassVar[int]
    tenant: str
    key: str
    key_name: str
    user: str
    model: str
    day: str
    completed: int
    failed: int
    cancelled: int
    cost: float
    replica_seconds: float
    gpu_seconds: float
    money: float
    metadata: _containers.ScalarMap[str, str]
    def __init__(self, tenant: _Optional[str] = ..., key: _Optional[str] = ..., key_name: _Optional[str] = ..., user: _Optional[str] = ..., model: _Optional[str] = ..., day: _Optional[str] = ..., completed: _Optional[int] = ..., failed: _Optional[int] = ..., cancelled: _Optional[int] = ..., cost: _Optional[float] = ..., replica_seconds: _Optional[float] = ..., gpu_seconds: _Optional[float] = ..., money: _Optional[float] = ..., metadata: _Optional[_Mapping[str, str]] = ...) -> None: ...

class HealthRequest(_message.Message):
    __slots__ = ()
    def __init__(self) -> None: ...

class HealthResponse(_message.Message):
    __slots__ = ("status", "applications")
    class ApplicationsEntry(_message.Message):
        __slots__ = ("key", "value")
        KEY_FIELD_NUMBER: _ClassVar[int]
        VALUE_FIELD_NUMBER: _ClassVar[int]
        key: str
        value: str
        def __init__(self, key: _Optional[str] = ..., value: _Optional[str] = ...) -> None: ...
    STATUS_FIELD_NUMBER: _ClassVar[int]
    APPLICATIONS_FIELD_NUMBER: _ClassVar[int]
    status: str
    applications: _containers.ScalarMap[str, str]
    def __init__(self, status: _Optional[str] = ..., applications: _Optional[_Mapping[str, str]] = ...) -> None: ...
