# Written by python -m tests.promises.surface, which says what the words mean.
http:
  POST /v1/videos:
    parameters:
      header idempotency-key: string null
    takes:
      application/json: VideoRequest
      multipart/form-data: VideoForm
    answers:
      200 application/json: Video object
  GET /v1/videos:
    parameters:
      query after: string null
      query limit: integer
      query order: string asc desc
      query status: string queued in_progress completed failed cancelled null
      query model: string null
    answers:
      200 application/json: VideoPage object
  POST /v1/videos/sync:
    parameters:
      header idempotency-key: string null
    takes:
      application/json: VideoRequest
      multipart/form-data: VideoForm
    answers:
      200 video/mp4: string
      200 image/png: string
      200 image/webp: string
      200 image/jpeg: string
      200 audio/mp4: string
      200 audio/wav: string
  POST /v1/videos/edits:
    parameters:
      header idempotency-key: string null
    takes:
      application/json: EditRequest
      multipart/form-data: EditForm
    answers:
      200 application/json: Video object
  POST /v1/videos/extensions:
    parameters:
      header idempotency-key: string null
    takes:
      application/json: ExtensionRequest
      multipart/form-data: ExtensionRequest
    answers:
      200 application/json: Video object
  POST /v1/videos/wait:
    parameters:
      query wait: number
    takes:
      application/json: VideoIds
    answers:
      200 application/json: EndedVideos object
  POST /v1/videos/characters: {}
  GET /v1/videos/characters/{character_id}:
    parameters:
      path character_id: string required
  GET /v1/videos/{video_id}:
    parameters:
      path video_id: string required
      query wait: number
    answers:
      200 application/json: Video object
  DELETE /v1/videos/{video_id}:
    parameters:
      path video_id: string required
    answers:
      200 application/json: DeletedVideo object
  POST /v1/videos/{video_id}/cancel:
    parameters:
      path video_id: string required
    answers:
      200 application/json: Video object
  POST /v1/videos/{video_id}/remix:
    parameters:
      path video_id: string required
      header idempotency-key: string null
    takes:
      application/json: RemixFields
      multipart/form-data: RemixFields
    answers:
      200 application/json: Video object
  POST /v1/videos/{video_id}/finish:
    parameters:
      path video_id: string required
      header idempotency-key: string null
    takes:
      application/json: FinishFields
    answers:
      200 application/json: Video object
  POST /v1/plans:
    takes:
      application/json: VideoRequest
      multipart/form-data: VideoForm
    answers:
      200 application/json: VideoPlan object
  GET /v1/videos/{video_id}/content:
    parameters:
      path video_id: string required
      query variant: string video thumbnail spritesheet preview
      header range: string null
      header if-range: string null
      header if-none-match: string null
      query token: string
    answers:
      200 video/mp4: string
      200 image/png: string
      200 image/webp: string
      200 image/jpeg: string
      200 audio/mp4: string
      200 audio/wav: string
      206 video/mp4: string
      206 image/png: string
      206 image/webp: string
      206 image/jpeg: string
      206 audio/mp4: string
      206 audio/wav: string
      '302': ''
      '304': ''
  GET /v1/videos/{video_id}/stream:
    parameters:
      path video_id: string required
      query offset: integer
      query length: integer null
      query token: string
    answers:
      200 video/mp4: string
      200 image/png: string
      200 image/webp: string
      200 image/jpeg: string
      200 audio/mp4: string
      200 audio/wav: string
  GET /v1/videos/{video_id}/events:
    parameters:
      path video_id: string required
      query previews: boolean
      query token: string
    answers:
      200 text/event-stream: object
  POST /v1/videos/{video_id}/links:
    parameters:
      path video_id: string required
    takes:
      application/json: LinkFields
    answers:
      200 application/json: VideoLinks object
  POST /v1/openrouter/videos:
    parameters:
      header idempotency-key: string null
    takes:
      application/json: VideoRequest
    answers:
      202 application/json: OpenRouterVideo object
  GET /v1/openrouter/videos/{video_id}:
    parameters:
      path video_id: string required
    answers:
      200 application/json: OpenRouterVideo object
  GET /v1/openrouter/videos/{video_id}/content:
    parameters:
      path video_id: string required
      query index: integer
    answers:
      '307': ''
  POST /v1/images/generations:
    parameters:
      header idempotency-key: string null
    takes:
      application/json: ImageFields
    answers:
      200 application/json: Images object
  GET /v1/images/{image_id}/content:
    parameters:
      path image_id: string required
    answers:
      200 video/mp4: string
      200 image/png: string
      200 image/webp: string
      200 image/jpeg: string
      200 audio/mp4: string
      200 audio/wav: string
  POST /v1/files:
    takes:
      multipart/form-data: FileForm
    answers:
      200 application/json: File object
  GET /v1/files:
    parameters:
      query after: string null
      query limit: integer
      query order: string asc desc
      query purpose: string null
    answers:
      200 application/json: FilePage object
  GET /v1/files/{file_id}:
    parameters:
      path file_id: string required
    answers:
      200 application/json: File object
  DELETE /v1/files/{file_id}:
    parameters:
      path file_id: string required
    answers:
      200 application/json: DeletedFile object
  GET /v1/files/{file_id}/content:
    parameters:
      path file_id: string required
    answers:
      200 application/jsonl: string
      200 application/octet-stream: string
  POST /v1/batches:
    parameters:
      header idempotency-key: string null
    takes:
      application/json: BatchFields
    answers:
      200 application/json: Batch object
  GET /v1/batches:
    parameters:
      query after: string null
      query limit: integer
    answers:
      200 application/json: BatchPage object
  GET /v1/batches/{batch_id}:
    parameters:
      path batch_id: string required
    answers:
      200 application/json: Batch object
  POST /v1/batches/{batch_id}/cancel:
    parameters:
      path batch_id: string required
    answers:
      200 application/json: Batch object
  GET /v1/batches/{batch_id}/results:
    parameters:
      path batch_id: string required
      query after: integer
    answers:
      200 application/json: BatchResults object
  GET /v1/models:
    answers:
      200 application/json: ModelList object
  GET /v1/models/{model}:
    parameters:
      path model: string required
    answers:
      200 application/json: Model object
  GET /v1/model_info:
    answers:
      200 application/json: ModelInfo object
  GET /v1/usage:
    parameters:
      query since: string null
      query until: string null
      query group_by: array
      query tenant: string null
      query key: string null
      query user: string null
      query model: string null
      query format: string json csv
    answers:
      200 application/json: UsageReport object
      200 text/csv: string
  GET /v1/names:
    parameters:
      query tenant: string null
      query key: string null
      query user: string null
      query model: string null
      query error: string null
    answers:
      200 application/json: Names object
  GET /v1/operator/status:
    answers:
      200 application/json: OperatorStatus object
  GET /v1/operator/jobs:
    parameters:
      query id: string null
      query tenant: string null
      query key: string null
      query user: string null
      query model: string null
      query status: string queued in_progress completed failed cancelled null
      query error: string null
      query since: string null
      query until: string null
      query after: string null
      query limit: integer
    answers:
      200 application/json: OperatorJobPage object
  GET /v1/operator/jobs/{video_id}:
    parameters:
      path video_id: string required
    answers:
      200 application/json: OperatorJob object
  POST /v1/operator/cancel:
    takes:
      application/json: BulkFields
    answers:
      200 application/json: BulkResult object
  POST /v1/operator/retry:
    takes:
      application/json: BulkFields
    answers:
      200 application/json: BulkResult object
  POST /v1/operator/pause:
    answers:
      200 application/json: OperatorStatus object
  DELETE /v1/operator/pause:
    answers:
      200 application/json: OperatorStatus object
  POST /v1/operator/drain:
    answers:
      200 application/json: OperatorStatus object
  DELETE /v1/operator/drain:
    answers:
      200 application/json: OperatorStatus object
  GET /v1/operator/log:
    parameters:
      query after: string null
      query limit: integer
      query action: string list show cancel retry pause resume drain undrain erase null
    answers:
      200 application/json: OperatorActPage object
  GET /v1/graph:
    answers:
      200 application/json: Graph object
  GET /v1/timelines:
    parameters:
      query limit: integer
    answers:
      200 application/json: TimelineList object
  GET /v1/timelines/{video_id}:
    parameters:
      path video_id: string required
    answers:
      200 application/json: Timeline object
  GET /v1/analytics:
    parameters:
      query days: integer
      query since: string null
      query until: string null
    answers:
      200 application/json: Analytics object
  GET /metrics:
    answers:
      200 text/plain: string
  GET /healthz:
    answers:
      200 application/json: Liveness object
  GET /readyz:
    answers:
      200 application/json: Readiness object
      503 application/json: Readiness object
http types:
  Analytics:
    since: string always
    until: string always
    tenant: string null always
    gpu_hour_price: number null always
    days: array always
    days[]: object
    days[].day: string always
    days[].completed: integer always
    days[].failed: integer always
    days[].cancelled: integer always
    families: array always
    families[]: object
    families[].family: string always
    families[].waited: object always
    families[].waited.count: integer always
    families[].waited.p50_seconds: number null always
    families[].waited.p95_seconds: number null always
    families[].completed: object always
    families[].completed.count: integer always
    families[].completed.p50_seconds: number null always
    families[].completed.p95_seconds: number null always
    families[].stages: array always
    families[].stages[]: object
    families[].stages[].stage: string always
    families[].stages[].ran: object always
    families[].stages[].ran.count: integer always
    families[].stages[].ran.p50_seconds: number null always
    families[].stages[].ran.p95_seconds: number null always
    families[].stages[].cache_hits: integer always
    families[].stages[].waited: object always
    families[].stages[].waited.count: integer always
    families[].stages[].waited.p50_seconds: number null always
    families[].stages[].waited.p95_seconds: number null always
    families[].waited_at_stages: object always
    families[].waited_at_stages.count: integer always
    families[].waited_at_stages.p50_seconds: number null always
    families[].waited_at_stages.p95_seconds: number null always
    usage: array always
    usage[]: object
    usage[].tenant: string always
    usage[].family: string always
    usage[].jobs: integer always
    usage[].replica_seconds: number always
    usage[].gpu_seconds: number always
    usage[].cost: number always
    usage[].money: number null always
    failures: array always
    failures[]: object
    failures[].family: string always
    failures[].code: string always
    failures[].count: integer always
    findings: array always
    findings[]: object
    findings[].family: string always
    findings[].kind: string always
    findings[].count: integer always
  Batch:
    id: string always
    object: string batch always
    endpoint: string always
    input_file_id: string always
    completion_window: string always
    status: string in_progress finalizing completed expired failed cancelling cancelled always
    request_counts: object always
    request_counts.total: integer always
    request_counts.completed: integer always
    request_counts.failed: integer always
    output_file_id: string null always
    error_file_id: string null always
    errors: object null always
    obstacle: object null always
    obstacle.code: string always
    obstacle.message: string always
    obstacle.param: string null always
    obstacle.line: integer null always
    metadata: object null always
    metadata.*: string
    created_at: integer always
    in_progress_at: integer always
    expires_at: integer always
    finalizing_at: integer null always
    cancelling_at: integer null always
    completed_at: integer null always
    expired_at: integer null always
    failed_at: integer null always
    cancelled_at: integer null always
  BatchFields:
    input_file_id: string required
    endpoint: string /v1/videos /v1/images/generations required
    completion_window: string
    metadata: object null
    metadata.*: string
    output_expires_after: object
    output_expires_after.anchor: string created_at
    output_expires_after.seconds: integer
  BatchPage:
    object: string list always
    data: array always
    data[]: object
    data[].id: string always
    data[].object: string batch always
    data[].endpoint: string always
    data[].input_file_id: string always
    data[].completion_window: string always
    data[].status: string in_progress finalizing completed expired failed cancelling cancelled always
    data[].request_counts: object always
    data[].request_counts.total: integer always
    data[].request_counts.completed: integer always
    data[].request_counts.failed: integer always
    data[].output_file_id: string null always
    data[].error_file_id: string null always
    data[].errors: object null always
    data[].obstacle: object null always
    data[].obstacle.code: string always
    data[].obstacle.message: string always
    data[].obstacle.param: string null always
    data[].obstacle.line: integer null always
    data[].metadata: object null always
    data[].metadata.*: string
    data[].created_at: integer always
    data[].in_progress_at: integer always
    data[].expires_at: integer always
    data[].finalizing_at: integer null always
    data[].cancelling_at: integer null always
    data[].completed_at: integer null always
    data[].expired_at: integer null always
    data[].failed_at: integer null always
    data[].cancelled_at: integer null always
    first_id: string null always
    last_id: string null always
    has_more: boolean always
  BatchResults:
    object: string list always
    data: array always
    data[]: object
  BulkFields:
    id: string null
    tenant: string null
    key: string null
    user: string null
    model: string null
    status: string queued in_progress completed failed cancelled null
    error: string null
    since: string null
    until: string null
    ids: array null
    ids[]: string
    all: boolean
    dry_run: boolean
    after: string null
  BulkResult:
    jobs: integer always
    batches: integer always
    ids: array always
    ids[]: string
    next_after: string null always
  DeletedFile:
    id: string always
    object: string file always
    deleted: boolean True always
  DeletedVideo:
    id: string always
    object: string video.deleted always
    deleted: boolean True always
  EditForm:
    prompt: string required
    video: object string required
    video.id: string
  EditRequest:
    prompt: string required
    video: object required
    video.id: string required
  EndedVideos:
    ended: array always
    ended[]: object
    ended[].prompt: string always
    ended[].seconds: string always
    ended[].size: string null always
    ended[].num_frames: integer always
    ended[].fps: number always
    ended[].seed: integer always
    ended[].warnings: array always
    ended[].warnings[]: string
    ended[].stream: boolean
    ended[].deadline_seconds: number
    ended[].draft: boolean always
    ended[].id: string always
    ended[].object: string video always
    ended[].model: string always
    ended[].pipeline: string always
    ended[].status: string queued in_progress completed failed cancelled always
    ended[].progress: integer always
    ended[].created_at: integer always
    ended[].completed_at: integer null always
    ended[].expires_at: integer null always
    ended[].error: object null always
    ended[].error.code: string always
    ended[].error.message: string always
    ended[].remixed_from_video_id: string null always
    ended[].finished_from_video_id: string null always
    ended[].extended_from_video_id: string null always
    ended[].stream_broken: boolean always
    ended[].priority: integer always
    ended[].metadata: object always
    ended[].metadata.*: string
    ended[].queue_position: integer null always
    ended[].queue_hold: string paused tenant_held null always
    ended[].current: object null always
    ended[].current.step: string always
    ended[].current.stage: string always
    ended[].current.done: integer always
    ended[].current.total: integer always
    ended[].stages: array always
    ended[].stages[]: object
    ended[].stages[].step: string always
    ended[].stages[].stage: string always
    ended[].stages[].replica: string always
    ended[].stages[].queued_seconds: number always
    ended[].stages[].run_seconds: number always
    ended[].stages[].host_seconds: number
    ended[].stages[].ended_at: number
    ended[].stages[].gpus: integer
    ended[].stages[].cache_hit: boolean always
    ended[].stages[].attempt: integer always
    ended[].stages[].text: string null
    ended[].stages[].warning: string null
    ended[].stages[].verdict: object null
    ended[].stages[].verdict.flagged: boolean always
    ended[].stages[].verdict.subject: string null always
    ended[].stages[].verdict.categories: array always
    ended[].stages[].verdict.categories[]: string
    ended[].stages[].verdict.scores: object always
    ended[].stages[].verdict.scores.*: number
    ended[].stages[].verdict.checked: integer always
    ended[].stages[].shape: object null
    ended[].stages[].loras: array
    ended[].stages[].loras[]: object
    ended[].stages[].loras[].name: string always
    ended[].stages[].loras[].scale: number always
    ended[].stages[].loras[].transformer: string
    ended[].stages[].left_out: string
    ended[].stages[].ranks: array
    ended[].stages[].ranks[]: integer
    ended[].cost: number always
    ended[].media_type: string null always
    ended[].frames_sha256: string null always
    ended[].quality: number null always
    ended[].findings: array null always
    ended[].findings[]: object
    ended[].findings[].kind: string always
    ended[].findings[].at_seconds: number always
    ended[].findings[].text: string always
    ended[].num_outputs: integer always
    ended[].stage_durations: object always
    ended[].stage_durations.*: number
    ended[].inference_time_s: number null always
    missing: array always
    missing[]: string
  ExtensionRequest:
    priority: integer
    deadline_seconds: number null
    webhook_url: string
    stream: boolean
    user: string
    metadata: object
    metadata.*: string
    prompt: string required
    seconds: string number required
    strict: boolean
    video: object required
    video.id: string required
  File:
    id: string always
    object: string file always
    bytes: integer always
    created_at: integer always
    expires_at: integer always
    filename: string always
    purpose: string batch batch_output vision user_data always
    status: string processed always
  FileForm:
    file: string required
    purpose: string batch vision user_data required
    expires_after: object
    expires_after.anchor: string created_at
    expires_after.seconds: integer
  FilePage:
    object: string list always
    data: array always
    data[]: object
    data[].id: string always
    data[].object: string file always
    data[].bytes: integer always
    data[].created_at: integer always
    data[].expires_at: integer always
    data[].filename: string always
    data[].purpose: string batch batch_output vision user_data always
    data[].status: string processed always
    first_id: string null always
    last_id: string null always
    has_more: boolean always
  FinishFields:
    priority: integer
    deadline_seconds: number null
    webhook_url: string
    stream: boolean
    user: string
    metadata: object
    metadata.*: string
  Graph:
    families: object always
    families.*: object
    families.*.status: string always
    families.*.stages: array always
    families.*.stages[]: object
    families.*.stages[].replicas: integer always
    families.*.stages[].running: integer always
    families.*.stages[].queued: integer always
    families.*.stages[].busy: number null always
    families.*.stages[].wait_seconds: number null always
    families.*.stages[].name: string always
    families.*.stages[].pool: string always
    families.*.stages[].feeds: array always
    families.*.stages[].feeds[]: string
    families.*.stages[].weights: string
    families.*.stages[].fault: string
    families.*.bottleneck: string null always
    families.*.jobs: object always
    families.*.jobs.queued: integer always
    families.*.jobs.in_progress: integer always
    families.*.jobs.completed: integer always
    families.*.jobs.failed: integer always
    families.*.fault: string
    pools: object always
    pools.*: object
    pools.*.replicas: integer always
    pools.*.running: integer always
    pools.*.queued: integer always
    pools.*.busy: number null always
    pools.*.wait_seconds: number null always
    pools.*.state: string serving asleep loading down always
    pools.*.reason: string null always
    jobs: object always
    jobs.queued: integer always
    jobs.in_progress: integer always
    dispatchers: integer always
    paused: boolean always
    head_silent_seconds: number always
  ImageFields:
    prompt: string required
    model: string null
    n: integer
    size: string null
    seed: integer
    output_format: string png webp jpeg
    response_format: string b64_json url
    quality: string auto default standard low medium high xhigh max hd lossless exact extra-high
    background: string auto opaque
    moderation: string auto low
    stream: boolean False
    user: string null
    safety_identifier: string null
  Images:
    id: string always
    created: integer always
    size: string always
    output_format: string always
    warnings: array always
    warnings[]: string
    data: array always
    data[]: object
    data[].b64_json: string null
    data[].url: string null
    data[].revised_prompt: string null always
    data[].id: string always
    data[].seed: integer always
  LinkFields:
    expires_in: integer
  Liveness:
    status: string alive always
  Model:
    id: string always
    object: string model always
    created: integer always
    owned_by: string always
    aliases: array always
    aliases[]: string
    title: string always
    licence: string always
    demo: boolean always
    default_pipeline: string always
    pipelines: object always
    pipelines.*: object
    pipelines.*.description: string null always
    pipelines.*.fields: object always
    defaults: object always
    abilities: object always
    abilities.upscale: array always
    abilities.upscale[]: number
    abilities.control: array always
    abilities.control[]: string
    abilities.camera: array always
    abilities.camera[]: string
    abilities.double_frame_rate: boolean always
    abilities.keep_sound: boolean always
    abilities.enhance_prompt: boolean always
    loras: array always
    loras[]: object
    loras[].name: string always
    loras[].component: string always
    loras[].stages: array always
    loras[].stages[]: string
    loras[].control: string null always
    loras[].fault: string null always
    loras[].transformer: string
    loras[].settings: object
    loras[].skipped: array
    loras[].skipped[]: string
    limits: object always
    limits.min_frames: integer always
    limits.max_frames: integer always
    limits.min_side: integer always
    limits.max_side: integer always
    limits.max_pixels: integer always
    limits.min_steps: integer always
    limits.max_steps: integer always
    limits.max_prompt_bytes: integer always
    limits.max_seconds: number always
    limits.uploads: object always
    limits.uploads.*: number
    grid: object always
    grid.time: integer always
    grid.space: integer always
    grid.channels: integer always
    grid.audio_rate: number always
  ModelInfo:
    model_path: string null always
  ModelList:
    object: string list always
    data: array always
    data[]: object
    data[].id: string always
    data[].object: string model always
    data[].created: integer always
    data[].owned_by: string always
    data[].aliases: array always
    data[].aliases[]: string
    data[].title: string always
    data[].licence: string always
    data[].demo: boolean always
    data[].default_pipeline: string always
    data[].pipelines: object always
    data[].pipelines.*: object
    data[].pipelines.*.description: string null always
    data[].pipelines.*.fields: object always
    data[].defaults: object always
    data[].abilities: object always
    data[].abilities.upscale: array always
    data[].abilities.upscale[]: number
    data[].abilities.control: array always
    data[].abilities.control[]: string
    data[].abilities.camera: array always
    data[].abilities.camera[]: string
    data[].abilities.double_frame_rate: boolean always
    data[].abilities.keep_sound: boolean always
    data[].abilities.enhance_prompt: boolean always
    data[].loras: array always
    data[].loras[]: object
    data[].loras[].name: string always
    data[].loras[].component: string always
    data[].loras[].stages: array always
    data[].loras[].stages[]: string
    data[].loras[].control: string null always
    data[].loras[].fault: string null always
    data[].loras[].transformer: string
    data[].loras[].settings: object
    data[].loras[].skipped: array
    data[].loras[].skipped[]: string
    data[].limits: object always
    data[].limits.min_frames: integer always
    data[].limits.max_frames: integer always
    data[].limits.min_side: integer always
    data[].limits.max_side: integer always
    data[].limits.max_pixels: integer always
    data[].limits.min_steps: integer always
    data[].limits.max_steps: integer always
    data[].limits.max_prompt_bytes: integer always
    data[].limits.max_seconds: number always
    data[].limits.uploads: object always
    data[].limits.uploads.*: number
    data[].grid: object always
    data[].grid.time: integer always
    data[].grid.space: integer always
    data[].grid.channels: integer always
    data[].grid.audio_rate: number always
    unavailable: array always
    unavailable[]: object
    unavailable[].id: string always
    unavailable[].reason: string always
  Names:
    tenant: string null always
    key: string null always
    user: string null always
    model: string null always
    error: string null always
  OpenRouterVideo:
    id: string always
    status: string pending in_progress completed failed cancelled always
    polling_url: string always
    unsigned_urls: array
    unsigned_urls[]: string
    error: string
    warnings: array always
    warnings[]: string
  OperatorActPage:
    object: string list always
    data: array always
    data[]: object
    data[].id: string always
    data[].object: string operator.act always
    data[].created_at: integer always
    data[].action: string list show cancel retry pause resume drain undrain erase always
    data[].tenant: string always
    data[].key: string null always
    data[].key_name: string null always
    data[].selection: object always
    data[].selection.*: string array
    data[].selection.*[]: string
    data[].changed: array always
    data[].changed[]: string
    first_id: string null always
    last_id: string null always
    has_more: boolean always
  OperatorJob:
    prompt: string always
    seconds: string always
    size: string null always
    num_frames: integer always
    fps: number always
    seed: integer always
    warnings: array always
    warnings[]: string
    stream: boolean
    deadline_seconds: number
    draft: boolean always
    id: string always
    object: string video always
    model: string always
    pipeline: string always
    status: string queued in_progress completed failed cancelled always
    progress: integer always
    created_at: integer always
    completed_at: integer null always
    expires_at: integer null always
    error: object null always
    error.code: string always
    error.message: string always
    remixed_from_video_id: string null always
    finished_from_video_id: string null always
    extended_from_video_id: string null always
    stream_broken: boolean always
    priority: integer always
    metadata: object always
    metadata.*: string
    queue_position: integer null always
    queue_hold: string paused tenant_held null always
    current: object null always
    current.step: string always
    current.stage: string always
    current.done: integer always
    current.total: integer always
    stages: array always
    stages[]: object
    stages[].step: string always
    stages[].stage: string always
    stages[].replica: string always
    stages[].queued_seconds: number always
    stages[].run_seconds: number always
    stages[].host_seconds: number
    stages[].ended_at: number
    stages[].gpus: integer
    stages[].cache_hit: boolean always
    stages[].attempt: integer always
    stages[].text: string null
    stages[].warning: string null
    stages[].verdict: object null
    stages[].verdict.flagged: boolean always
    stages[].verdict.subject: string null always
    stages[].verdict.categories: array always
    stages[].verdict.categories[]: string
    stages[].verdict.scores: object always
    stages[].verdict.scores.*: number
    stages[].verdict.checked: integer always
    stages[].shape: object null
    stages[].loras: array
    stages[].loras[]: object
    stages[].loras[].name: string always
    stages[].loras[].scale: number always
    stages[].loras[].transformer: string
    stages[].left_out: string
    stages[].ranks: array
    stages[].ranks[]: integer
    cost: number always
    media_type: string null always
    frames_sha256: string null always
    quality: number null always
    findings: array null always
    findings[]: object
    findings[].kind: string always
    findings[].at_seconds: number always
    findings[].text: string always
    num_outputs: integer always
    stage_durations: object always
    stage_durations.*: number
    inference_time_s: number null always
    tenant: string always
    key: string null always
    user: string null always
    in_batch: boolean always
    attempts: integer always
    ended_at: integer null always
    retried_at: integer null always
  OperatorJobPage:
    object: string list always
    data: array always
    data[]: object
    data[].prompt: string always
    data[].seconds: string always
    data[].size: string null always
    data[].num_frames: integer always
    data[].fps: number always
    data[].seed: integer always
    data[].warnings: array always
    data[].warnings[]: string
    data[].stream: boolean
    data[].deadline_seconds: number
    data[].draft: boolean always
    data[].id: string always
    data[].object: string video always
    data[].model: string always
    data[].pipeline: string always
    data[].status: string queued in_progress completed failed cancelled always
    data[].progress: integer always
    data[].created_at: integer always
    data[].completed_at: integer null always
    data[].expires_at: integer null always
    data[].error: object null always
    data[].error.code: string always
    data[].error.message: string always
    data[].remixed_from_video_id: string null always
    data[].finished_from_video_id: string null always
    data[].extended_from_video_id: string null always
    data[].stream_broken: boolean always
    data[].priority: integer always
    data[].metadata: object always
    data[].metadata.*: string
    data[].queue_position: integer null always
    data[].queue_hold: string paused tenant_held null always
    data[].current: object null always
    data[].current.step: string always
    data[].current.stage: string always
    data[].current.done: integer always
    data[].current.total: integer always
    data[].stages: array always
    data[].stages[]: object
    data[].stages[].step: string always
    data[].stages[].stage: string always
    data[].stages[].replica: string always
    data[].stages[].queued_seconds: number always
    data[].stages[].run_seconds: number always
    data[].stages[].host_seconds: number
    data[].stages[].ended_at: number
    data[].stages[].gpus: integer
    data[].stages[].cache_hit: boolean always
    data[].stages[].attempt: integer always
    data[].stages[].text: string null
    data[].stages[].warning: string null
    data[].stages[].verdict: object null
    data[].stages[].verdict.flagged: boolean always
    data[].stages[].verdict.subject: string null always
    data[].stages[].verdict.categories: array always
    data[].stages[].verdict.categories[]: string
    data[].stages[].verdict.scores: object always
    data[].stages[].verdict.scores.*: number
    data[].stages[].verdict.checked: integer always
    data[].stages[].shape: object null
    data[].stages[].loras: array
    data[].stages[].loras[]: object
    data[].stages[].loras[].name: string always
    data[].stages[].loras[].scale: number always
    data[].stages[].loras[].transformer: string
    data[].stages[].left_out: string
    data[].stages[].ranks: array
    data[].stages[].ranks[]: integer
    data[].cost: number always
    data[].media_type: string null always
    data[].frames_sha256: string null always
    data[].quality: number null always
    data[].findings: array null always
    data[].findings[]: object
    data[].findings[].kind: string always
    data[].findings[].at_seconds: number always
    data[].findings[].text: string always
    data[].num_outputs: integer always
    data[].stage_durations: object always
    data[].stage_durations.*: number
    data[].inference_time_s: number null always
    data[].tenant: string always
    data[].key: string null always
    data[].user: string null always
    data[].in_batch: boolean always
    data[].attempts: integer always
    data[].ended_at: integer null always
    data[].retried_at: integer null always
    first_id: string null always
    last_id: string null always
    has_more: boolean always
  OperatorStatus:
    paused: boolean always
    paused_at: integer null always
    draining: boolean null always
    held_jobs: integer null always
    claimed_jobs: integer always
    tenants: array always
    tenants[]: object
    tenants[].tenant: string always
    tenants[].queued: integer always
    tenants[].in_progress: integer always
    failures: array always
    failures[]: object
    failures[].model: string always
    failures[].error: string always
    failures[].jobs: integer always
    held_tenants: array always
    held_tenants[]: string
  Problem:
    type: string always
    title: string always
    status: integer always
    detail: string always
    error: object always
    error.message: string always
    error.type: string always
    error.param: string null always
    error.code: string always
  Readiness:
    status: string ready starting always
    applications: object always
    applications.*: string
    unplaced: object
    unplaced.*: string
    warning: string
  RemixFields:
    priority: integer
    deadline_seconds: number null
    webhook_url: string
    stream: boolean
    user: string
    metadata: object
    metadata.*: string
    prompt: string required
  Timeline:
    id: string always
    tenant: string always
    model: string always
    pipeline: string always
    status: string queued in_progress completed failed cancelled always
    error: string null always
    queued_at: number always
    seconds: number always
    queue_seconds: number always
    steps: array always
    steps[]: object
    steps[].step: string always
    steps[].stage: string always
    steps[].state: string waiting running done cached always
    steps[].attempt: integer always
    steps[].replica: string null always
    steps[].at_seconds: number always
    steps[].waited_seconds: number always
    steps[].ran_seconds: number always
  TimelineList:
    object: string list always
    tenant: string null always
    data: array always
    data[]: object
    data[].id: string always
    data[].tenant: string always
    data[].model: string always
    data[].pipeline: string always
    data[].status: string queued in_progress completed failed cancelled always
    data[].error: string null always
    data[].queued_at: number always
    data[].seconds: number always
    data[].queue_seconds: number always
    data[].steps: array always
    data[].steps[]: object
    data[].steps[].step: string always
    data[].steps[].stage: string always
    data[].steps[].state: string waiting running done cached always
    data[].steps[].attempt: integer always
    data[].steps[].replica: string null always
    data[].steps[].at_seconds: number always
    data[].steps[].waited_seconds: number always
    data[].steps[].ran_seconds: number always
  UsageReport:
    object: string usage always
    since: number always
    until: number always
    columns: array always
    columns[]: string
    gpu_hour_price: number null always
    warnings: array always
    warnings[]: string
    data: array always
    data[]: object
    data[].tenant: string
    data[].key: string null
    data[].key_name: string null
    data[].user: string null
    data[].model: string
    data[].day: string
    data[].completed: integer always
    data[].failed: integer always
    data[].cancelled: integer always
    data[].cost: number always
    data[].replica_seconds: number always
    data[].gpu_seconds: number always
    data[].money: number null always
  Video:
    prompt: string always
    seconds: string always
    size: string null always
    num_frames: integer always
    fps: number always
    seed: integer always
    warnings: array always
    warnings[]: string
    stream: boolean
    deadline_seconds: number
    draft: boolean always
    id: string always
    object: string video always
    model: string always
    pipeline: string always
    status: string queued in_progress completed failed cancelled always
    progress: integer always
    created_at: integer always
    completed_at: integer null always
    expires_at: integer null always
    error: object null always
    error.code: string always
    error.message: string always
    remixed_from_video_id: string null always
    finished_from_video_id: string null always
    extended_from_video_id: string null always
    stream_broken: boolean always
    priority: integer always
    metadata: object always
    metadata.*: string
    queue_position: integer null always
    queue_hold: string paused tenant_held null always
    current: object null always
    current.step: string always
    current.stage: string always
    current.done: integer always
    current.total: integer always
    stages: array always
    stages[]: object
    stages[].step: string always
    stages[].stage: string always
    stages[].replica: string always
    stages[].queued_seconds: number always
    stages[].run_seconds: number always
    stages[].host_seconds: number
    stages[].ended_at: number
    stages[].gpus: integer
    stages[].cache_hit: boolean always
    stages[].attempt: integer always
    stages[].text: string null
    stages[].warning: string null
    stages[].verdict: object null
    stages[].verdict.flagged: boolean always
    stages[].verdict.subject: string null always
    stages[].verdict.categories: array always
    stages[].verdict.categories[]: string
    stages[].verdict.scores: object always
    stages[].verdict.scores.*: number
    stages[].verdict.checked: integer always
    stages[].shape: object null
    stages[].loras: array
    stages[].loras[]: object
    stages[].loras[].name: string always
    stages[].loras[].scale: number always
    stages[].loras[].transformer: string
    stages[].left_out: string
    stages[].ranks: array
    stages[].ranks[]: integer
    cost: number always
    media_type: string null always
    frames_sha256: string null always
    quality: number null always
    findings: array null always
    findings[]: object
    findings[].kind: string always
    findings[].at_seconds: number always
    findings[].text: string always
    num_outputs: integer always
    stage_durations: object always
    stage_durations.*: number
    inference_time_s: number null always
  VideoForm:
    prompt: string required
    model: string
    input_reference: string
    last_frame: string
    mask: string
    reference_video: string
    mask_video: string
    sound: string
  VideoIds:
    ids: array required
    ids[]: string
  VideoLinks:
    id: string always
    object: string video.links always
    expires_at: integer always
    ends_with_key: boolean always
    video: string always
    thumbnail: string always
    spritesheet: string always
    preview: string always
    stream: string always
    events: string always
  VideoPage:
    object: string list always
    data: array always
    data[]: object
    data[].prompt: string always
    data[].seconds: string always
    data[].size: string null always
    data[].num_frames: integer always
    data[].fps: number always
    data[].seed: integer always
    data[].warnings: array always
    data[].warnings[]: string
    data[].stream: boolean
    data[].deadline_seconds: number
    data[].draft: boolean always
    data[].id: string always
    data[].object: string video always
    data[].model: string always
    data[].pipeline: string always
    data[].status: string queued in_progress completed failed cancelled always
    data[].progress: integer always
    data[].created_at: integer always
    data[].completed_at: integer null always
    data[].expires_at: integer null always
    data[].error: object null always
    data[].error.code: string always
    data[].error.message: string always
    data[].remixed_from_video_id: string null always
    data[].finished_from_video_id: string null always
    data[].extended_from_video_id: string null always
    data[].stream_broken: boolean always
    data[].priority: integer always
    data[].metadata: object always
    data[].metadata.*: string
    data[].queue_position: integer null always
    data[].queue_hold: string paused tenant_held null always
    data[].current: object null always
    data[].current.step: string always
    data[].current.stage: string always
    data[].current.done: integer always
    data[].current.total: integer always
    data[].stages: array always
    data[].stages[]: object
    data[].stages[].step: string always
    data[].stages[].stage: string always
    data[].stages[].replica: string always
    data[].stages[].queued_seconds: number always
    data[].stages[].run_seconds: number always
    data[].stages[].host_seconds: number
    data[].stages[].ended_at: number
    data[].stages[].gpus: integer
    data[].stages[].cache_hit: boolean always
    data[].stages[].attempt: integer always
    data[].stages[].text: string null
    data[].stages[].warning: string null
    data[].stages[].verdict: object null
    data[].stages[].verdict.flagged: boolean always
    data[].stages[].verdict.subject: string null always
    data[].stages[].verdict.categories: array always
    data[].stages[].verdict.categories[]: string
    data[].stages[].verdict.scores: object always
    data[].stages[].verdict.scores.*: number
    data[].stages[].verdict.checked: integer always
    data[].stages[].shape: object null
    data[].stages[].loras: array
    data[].stages[].loras[]: object
    data[].stages[].loras[].name: string always
    data[].stages[].loras[].scale: number always
    data[].stages[].loras[].transformer: string
    data[].stages[].left_out: string
    data[].stages[].ranks: array
    data[].stages[].ranks[]: integer
    data[].cost: number always
    data[].media_type: string null always
    data[].frames_sha256: string null always
    data[].quality: number null always
    data[].findings: array null always
    data[].findings[]: object
    data[].findings[].kind: string always
    data[].findings[].at_seconds: number always
    data[].findings[].text: string always
    data[].num_outputs: integer always
    data[].stage_durations: object always
    data[].stage_durations.*: number
    data[].inference_time_s: number null always
    first_id: string null always
    last_id: string null always
    has_more: boolean always
  VideoPlan:
    prompt: string always
    seconds: string always
    size: string null always
    num_frames: integer always
    fps: number always
    seed: integer always
    warnings: array always
    warnings[]: string
    stream: boolean
    deadline_seconds: number
    draft: boolean always
    family: string always
    pipeline: string always
    output: string always
    steps: array always
    steps[]: object
    steps[].name: string always
    steps[].stage: string always
    steps[].family: string
    steps[].call: string always
    steps[].inputs: array always
    steps[].inputs[]: string
    steps[].after: array
    steps[].after[]: string
    steps[].arguments: object always
    steps[].left_out: string
    steps[].cost: number always
    steps[].work: object always
    steps[].work.network_calls: integer always
    steps[].work.tokens: integer always
    steps[].work.output_bytes: integer always
    totals: object always
    totals.network_calls: integer always
    totals.tokens: integer always
    totals.output_bytes: integer always
    expected: object null always
    expected.seconds: number always
    expected.gpu_seconds: number always
    expected.money: number null always
  VideoRequest:
    priority: integer
    deadline_seconds: number null
    webhook_url: string
    stream: boolean
    user: string
    metadata: object
    metadata.*: string
    model: string
    seconds: string number null
    strict: boolean
    size: string
    pipeline: string ti2vid_two_stages ti2vid_one_stage distilled ic_lora keyframe_interpolation retake audio_to_video text_to_audio optical_flow
    prompt: string
    num_frames: integer
    fps: number
    seed: integer
    enhance_prompt: boolean
    acceleration: string none regular
    first_frame_model: string null
    loras: array
    loras[]: object
    loras[].name: string
    loras[].scale: number
    camera: string auto none dolly_in dolly_out dolly_left dolly_right jib_up jib_down static
    output_format: string mp4 png webp jpeg m4a wav
    draft: boolean
    double_frame_rate: boolean
    next_prompts: array
    next_prompts[]: string
    best_of: integer
    quality_threshold: number null
    negative_prompt: string
    num_inference_steps: integer
    guidance_scale: number
    guidance_rescale: number
    guidance_interval: array
    skip_guidance: object null
    skip_guidance.scale: number
    skip_guidance.blocks: array
    skip_guidance.blocks[]: integer
    projected_guidance: object null
    projected_guidance.parallel: number
    projected_guidance.threshold: number
    projected_guidance.momentum: number
    sampler: string euler euler_ancestral heun dpmpp_2m res_2s gradient_estimation
    scheduler: string shifted_flow stretched_flow linear_quadratic cosine karras
    sigmas: array null
    sigmas[]: number
    modality_guidance_scale: number
    audio_guidance: object
    audio_guidance.scale: number
    audio_guidance.skip_scale: number
    audio_guidance.modality_scale: number
    audio_guidance.rescale: number
    upscale: number 2.0 1.5 0.75 4.0
    input_reference: object string
    input_reference.image_url: string
    image_strength: number
    reference_shows: string scene control
    tracks: array
    tracks[]: array
    tracks[][]: array
    flow: string null
    control: string
    control_scale: number
    control_strength: number
    reference_video: object string
    reference_video.video_url: string
    reference_strength: number
    keyframes: array null
    keyframes[]: object
    keyframes[].image_url: string null
    keyframes[].file: string null
    keyframes[].frame: integer
    keyframes[].strength: number
    from_seconds: number
    to_seconds: number
    keep_sound: boolean
    sound: object string
    sound.audio_url: string
    mark_hidden: boolean
http answers without a type:
  POST /v1/plans:
    family: always
    pipeline: always
    output: always
    steps: always
    steps[]: always
    steps[].name: always
    steps[].stage: always
    steps[].call: always
    steps[].inputs: always
    steps[].arguments: always
    steps[].arguments.prompt: always
    steps[].arguments.negative_prompt: always
    steps[].cost: always
    steps[].work: always
    steps[].work.network_calls: always
    steps[].work.tokens: always
    steps[].work.output_bytes: always
    totals: always
    totals.network_calls: always
    totals.tokens: always
    totals.output_bytes: always
  GET /v1/models:
    object: always
    data: always
    data[]: always
    data[].id: always
    data[].object: always
    data[].created: always
    data[].owned_by: always
    data[].aliases: always
    data[].title: always
    data[].licence: always
    data[].demo: always
    data[].default_pipeline: always
    data[].pipelines: always
    data[].pipelines.NAME: always
    data[].pipelines.NAME.description: always
    data[].pipelines.NAME.fields: always
    data[].defaults: always
    data[].defaults.num_frames: always
    data[].defaults.height: always
    data[].defaults.width: always
    data[].defaults.frame_rate: always
    data[].defaults.negative_prompt: always
    data[].defaults.num_inference_steps: always
    data[].defaults.guidance_scale: always
    data[].defaults.guidance_rescale: always
    data[].defaults.skip_guidance: always
    data[].defaults.modality_guidance_scale: always
    data[].defaults.audio_guidance: always
    data[].defaults.audio_guidance.scale: always
    data[].defaults.audio_guidance.skip_scale: always
    data[].defaults.audio_guidance.modality_scale: always
    data[].defaults.audio_guidance.rescale: always
    data[].defaults.scheduler: always
    data[].defaults.acceleration: always
    data[].abilities: always
    data[].abilities.upscale: always
    data[].abilities.upscale[]: always
    data[].abilities.control: always
    data[].abilities.control[]: always
    data[].abilities.camera: always
    data[].abilities.camera[]: always
    data[].abilities.double_frame_rate: always
    data[].abilities.keep_sound: always
    data[].abilities.enhance_prompt: always
    data[].loras: always
    data[].loras[]: always
    data[].loras[].name: always
    data[].loras[].component: always
    data[].loras[].stages: always
    data[].loras[].stages[]: always
    data[].loras[].control: always
    data[].loras[].fault: always
    data[].limits: always
    data[].limits.max_frames: always
    data[].limits.min_side: always
    data[].limits.max_side: always
    data[].limits.max_pixels: always
    data[].limits.max_steps: always
    data[].limits.max_prompt_bytes: always
    data[].limits.max_seconds: always
    data[].limits.min_frames: always
    data[].limits.min_steps: always
    data[].limits.uploads: always
    data[].limits.uploads.picture_bytes: always
    data[].limits.uploads.video_bytes: always
    data[].limits.uploads.side: always
    data[].limits.uploads.pixels: always
    data[].limits.uploads.seconds: always
    data[].grid: always
    data[].grid.time: always
    data[].grid.space: always
    data[].grid.channels: always
    data[].grid.audio_rate: always
    unavailable: always
error codes:
  artifact_missing: '500'
  batch_cancelled: ''
  batch_expired: ''
  batch_failed: ''
  body_too_large: '413'
  busy: '429'
  cancelled: '499'
  checkpoint_invalid: '500'
  config_invalid: '500'
  conflict: '409'
  engine_failed: '400'
  erased: ''
  forbidden: '403'
  idempotency_mismatch: '422'
  internal: '500'
  invalid_api_key: '401'
  invalid_environment: ''
  invalid_link: '403'
  invalid_media: '400'
  invalid_request: '400'
  invalid_url: ''
  invalid_webhook: ''
  link_expired: '403'
  lora_changing: '503'
  media_unavailable: ''
  method_not_allowed: '405'
  model_not_found: '404'
  moderation_blocked: '400'
  moderation_unavailable: '503'
  not_aiprod: ''
  not_finite: '400'
  not_found: '404'
  not_supported: ''
  out_of_memory: '400'
  overloaded: '429'
  queue_full: '429'
  quota_exceeded: '429'
  range_not_satisfiable: '416'
  rate_limited: '429'
  request_timeout: '408'
  storage_full: '507'
  store_refused: '503'
  store_unavailable: '503'
  timeout: ''
  unavailable: '503'
  unknown: ''
  unreachable: ''
  unsupported_media_type: '415'
  unwatched: '409'
  video_failed: '500'
  weights_changed: '503'
  worker_lost: ''
grpc:
  service aiprod.v1.VideoService:
    CreateVideo: aiprod.v1.CreateVideoRequest aiprod.v1.CreateVideoResponse
    GenerateVideo: aiprod.v1.CreateVideoRequest aiprod.v1.GenerateVideoResponse answers-stream
    CreateVideos: aiprod.v1.CreateVideosRequest aiprod.v1.CreateVideosResponse takes-stream answers-stream
    RemixVideo: aiprod.v1.RemixVideoRequest aiprod.v1.CreateVideoResponse
    FinishVideo: aiprod.v1.FinishVideoRequest aiprod.v1.CreateVideoResponse
    EditVideo: aiprod.v1.EditVideoRequest aiprod.v1.CreateVideoResponse
    ExtendVideo: aiprod.v1.ExtendVideoRequest aiprod.v1.CreateVideoResponse
    GenerateImages: aiprod.v1.GenerateImagesRequest aiprod.v1.GenerateImagesResponse answers-stream
    PlanVideo: aiprod.v1.CreateVideoRequest aiprod.v1.PlanVideoResponse
    GetVideo: aiprod.v1.GetVideoRequest aiprod.v1.Video
    ListVideos: aiprod.v1.ListVideosRequest aiprod.v1.ListVideosResponse
    CancelVideo: aiprod.v1.CancelVideoRequest aiprod.v1.Video
    DeleteVideo: aiprod.v1.DeleteVideoRequest aiprod.v1.DeleteVideoResponse
    WatchVideo: aiprod.v1.WatchVideoRequest aiprod.v1.VideoEvent answers-stream
    FollowVideos: aiprod.v1.FollowVideosRequest aiprod.v1.FollowVideosResponse takes-stream answers-stream
    DownloadVideo: aiprod.v1.DownloadVideoRequest aiprod.v1.VideoChunk answers-stream
    StreamVideo: aiprod.v1.StreamVideoRequest aiprod.v1.VideoChunk answers-stream
    CreateLinks: aiprod.v1.CreateLinksRequest aiprod.v1.VideoLinks
    UploadMedia: aiprod.v1.UploadMediaRequest aiprod.v1.File takes-stream
    CreateFile: aiprod.v1.CreateFileRequest aiprod.v1.File
    GetFile: aiprod.v1.GetFileRequest aiprod.v1.File
    ListFiles: aiprod.v1.ListFilesRequest aiprod.v1.ListFilesResponse
    DownloadFile: aiprod.v1.DownloadFileRequest aiprod.v1.VideoChunk answers-stream
    DeleteFile: aiprod.v1.DeleteFileRequest aiprod.v1.DeleteFileResponse
    CreateBatch: aiprod.v1.CreateBatchRequest aiprod.v1.Batch
    GetBatch: aiprod.v1.GetBatchRequest aiprod.v1.Batch
    ListBatches: aiprod.v1.ListBatchesRequest aiprod.v1.ListBatchesResponse
    ListBatchResults: aiprod.v1.ListBatchResultsRequest aiprod.v1.ListBatchResultsResponse
    CancelBatch: aiprod.v1.CancelBatchRequest aiprod.v1.Batch
    ListModels: aiprod.v1.ListModelsRequest aiprod.v1.ListModelsResponse
    GetModel: aiprod.v1.GetModelRequest aiprod.v1.Model
    GetUsage: aiprod.v1.GetUsageRequest aiprod.v1.UsageReport
    Health: aiprod.v1.HealthRequest aiprod.v1.HealthResponse
  message aiprod.v1.CreateVideoRequest:
    prompt: number-1 type-9
    model: number-2 type-9
    pipeline: number-3 type-9
    negative_prompt: number-4 type-9
    size: number-5 type-9
    seconds: number-6 type-1
    num_frames: number-7 type-3
    fps: number-8 type-1
    num_inference_steps: number-9 type-3
    guidance_scale: number-10 type-1
    seed: number-11 type-3
    priority: number-12 type-3
    draft: number-15 type-8
    settings: number-13 type-google.protobuf.Struct
    files: number-14 type-aiprod.v1.CreateVideoRequest.FilesEntry repeated
  message aiprod.v1.CreateVideoResponse:
    video: number-1 type-aiprod.v1.Video
    replayed: number-2 type-8
  message aiprod.v1.CreateVideosRequest:
    request: number-1 type-aiprod.v1.CreateVideoRequest
    idempotency_key: number-2 type-9
    results_read: number-3 type-3
  message aiprod.v1.CreateVideosResponse:
    index: number-1 type-3
    created: number-2 type-aiprod.v1.CreateVideoResponse
    refused: number-3 type-aiprod.v1.Refusal
    waiting: number-4 type-aiprod.v1.Refusal
  message aiprod.v1.Refusal:
    status: number-1 type-5
    code: number-2 type-9
    message: number-3 type-9
    param: number-4 type-9
    retry_after: number-5 type-5
  message aiprod.v1.FollowVideosRequest:
    ids: number-1 type-9 repeated
    results_read: number-2 type-3
  message aiprod.v1.FollowVideosResponse:
    ended: number-1 type-aiprod.v1.Video repeated
    missing: number-2 type-9 repeated
  message aiprod.v1.RemixVideoRequest:
    id: number-1 type-9
    prompt: number-2 type-9
    settings: number-3 type-google.protobuf.Struct
  message aiprod.v1.FinishVideoRequest:
    id: number-1 type-9
    settings: number-2 type-google.protobuf.Struct
  message aiprod.v1.EditVideoRequest:
    video_id: number-1 type-9
    prompt: number-2 type-9
    settings: number-3 type-google.protobuf.Struct
    files: number-4 type-aiprod.v1.EditVideoRequest.FilesEntry repeated
  message aiprod.v1.ExtendVideoRequest:
    video_id: number-1 type-9
    prompt: number-2 type-9
    seconds: number-3 type-1
    settings: number-4 type-google.protobuf.Struct
  message aiprod.v1.GenerateImagesRequest:
    prompt: number-1 type-9
    model: number-2 type-9
    n: number-3 type-3
    size: number-4 type-9
    seed: number-5 type-3
    output_format: number-6 type-9
    settings: number-7 type-google.protobuf.Struct
    files: number-8 type-aiprod.v1.GenerateImagesRequest.FilesEntry repeated
  message aiprod.v1.GenerateImagesResponse:
    image: number-1 type-aiprod.v1.Image
    chunk: number-2 type-aiprod.v1.VideoChunk
  message aiprod.v1.Image:
    id: number-1 type-9
    seed: number-2 type-3
    size: number-3 type-9
    revised_prompt: number-4 type-9
    url: number-5 type-9
    warnings: number-6 type-9 repeated
  message aiprod.v1.PlanVideoResponse:
    plan: number-1 type-google.protobuf.Struct
    seed: number-2 type-3
  message aiprod.v1.GetVideoRequest:
    id: number-1 type-9
  message aiprod.v1.ListVideosRequest:
    after: number-1 type-9
    limit: number-2 type-3
    order: number-3 type-9
    status: number-4 type-aiprod.v1.Video.Status
    model: number-5 type-9
  message aiprod.v1.ListVideosResponse:
    data: number-1 type-aiprod.v1.Video repeated
    first_id: number-2 type-9
    last_id: number-3 type-9
    has_more: number-4 type-8
  message aiprod.v1.CancelVideoRequest:
    id: number-1 type-9
  message aiprod.v1.DeleteVideoRequest:
    id: number-1 type-9
  message aiprod.v1.DeleteVideoResponse:
    id: number-1 type-9
    deleted: number-2 type-8
  message aiprod.v1.WatchVideoRequest:
    id: number-1 type-9
    previews: number-2 type-8
  message aiprod.v1.DownloadVideoRequest:
    id: number-1 type-9
    variant: number-2 type-9
    offset: number-3 type-3
    length: number-4 type-3
  message aiprod.v1.StreamVideoRequest:
    id: number-1 type-9
    offset: number-2 type-3
    length: number-3 type-3
    heartbeats: number-4 type-8
  message aiprod.v1.CreateLinksRequest:
    id: number-1 type-9
    expires_in: number-2 type-3
  message aiprod.v1.VideoLinks:
    id: number-1 type-9
    expires_at: number-2 type-3
    ends_with_key: number-3 type-8
    video: number-4 type-9
    thumbnail: number-5 type-9
    spritesheet: number-6 type-9
    preview: number-7 type-9
    stream: number-8 type-9
    events: number-9 type-9
  message aiprod.v1.VideoChunk:
    data: number-1 type-12
    offset: number-2 type-3
    size: number-3 type-3
    media_type: number-4 type-9
    etag: number-5 type-9
  message aiprod.v1.VideoEvent:
    video: number-1 type-aiprod.v1.Video
    preview: number-2 type-aiprod.v1.Preview
  message aiprod.v1.GenerateVideoResponse:
    video: number-1 type-aiprod.v1.Video
    preview: number-2 type-aiprod.v1.Preview
    chunk: number-3 type-aiprod.v1.VideoChunk
  message aiprod.v1.Preview:
    data: number-1 type-12
    media_type: number-2 type-9
  message aiprod.v1.Video:
    id: number-1 type-9
    status: number-2 type-aiprod.v1.Video.Status
    model: number-3 type-9
    pipeline: number-4 type-9
    prompt: number-5 type-9
    progress: number-6 type-5
    created_at: number-7 type-3
    completed_at: number-8 type-3
    expires_at: number-9 type-3
    seconds: number-10 type-9
    size: number-11 type-9
    num_frames: number-12 type-3
    fps: number-13 type-1
    seed: number-14 type-3
    error: number-15 type-aiprod.v1.VideoError
    remixed_from_video_id: number-16 type-9
    priority: number-17 type-5
    queue_position: number-18 type-3
    current: number-19 type-aiprod.v1.CurrentStep
    stages: number-20 type-aiprod.v1.StepReceipt repeated
    cost: number-21 type-1
    media_type: number-22 type-9
    frames_sha256: number-23 type-9
    warnings: number-24 type-9 repeated
    findings: number-25 type-aiprod.v1.Finding repeated
    quality: number-26 type-1
    draft: number-27 type-8
    finished_from_video_id: number-28 type-9
    extended_from_video_id: number-29 type-9
    stream_broken: number-30 type-8
    num_outputs: number-31 type-5
    stage_durations: number-32 type-aiprod.v1.Video.StageDurationsEntry repeated
    inference_time_s: number-33 type-1
    queue_hold: number-34 type-9
    metadata: number-35 type-aiprod.v1.Video.MetadataEntry repeated
    deadline_seconds: number-36 type-1
    stream: number-37 type-8
  message aiprod.v1.Finding:
    kind: number-1 type-9
    at_seconds: number-2 type-1
    text: number-3 type-9
  message aiprod.v1.VideoError:
    code: number-1 type-9
    message: number-2 type-9
  message aiprod.v1.CurrentStep:
    step: number-1 type-9
    stage: number-2 type-9
    done: number-3 type-3
    total: number-4 type-3
  message aiprod.v1.StepReceipt:
    step: number-1 type-9
    stage: number-2 type-9
    replica: number-3 type-9
    queued_seconds: number-4 type-1
    run_seconds: number-5 type-1
    cache_hit: number-6 type-8
    attempt: number-7 type-5
    verdict: number-8 type-aiprod.v1.Verdict
    host_seconds: number-9 type-1
    ended_at: number-10 type-1
    loras: number-11 type-aiprod.v1.AppliedLora repeated
    left_out: number-12 type-9
    ranks: number-13 type-5 repeated
  message aiprod.v1.AppliedLora:
    name: number-1 type-9
    scale: number-2 type-1
    transformer: number-3 type-9
  message aiprod.v1.Verdict:
    flagged: number-1 type-8
    subject: number-2 type-9
    categories: number-3 type-9 repeated
    scores: number-4 type-aiprod.v1.Verdict.ScoresEntry repeated
    checked: number-5 type-3
  message aiprod.v1.UploadMediaRequest:
    data: number-1 type-12
    size: number-2 type-3
    filename: number-3 type-9
    expires_after: number-4 type-3
  message aiprod.v1.CreateFileRequest:
    content: number-1 type-12
    filename: number-2 type-9
    expires_after: number-3 type-3
  message aiprod.v1.File:
    id: number-1 type-9
    filename: number-2 type-9
    bytes: number-3 type-3
    expires_at: number-4 type-3
    created_at: number-5 type-3
    purpose: number-6 type-9
  message aiprod.v1.GetFileRequest:
    id: number-1 type-9
  message aiprod.v1.ListFilesRequest:
    after: number-1 type-9
    limit: number-2 type-3
    order: number-3 type-9
    purpose: number-4 type-9
  message aiprod.v1.ListFilesResponse:
    data: number-1 type-aiprod.v1.File repeated
    first_id: number-2 type-9
    last_id: number-3 type-9
    has_more: number-4 type-8
  message aiprod.v1.DownloadFileRequest:
    id: number-1 type-9
  message aiprod.v1.DeleteFileRequest:
    id: number-1 type-9
  message aiprod.v1.DeleteFileResponse: {}
  message aiprod.v1.CreateBatchRequest:
    input_file_id: number-1 type-9
    completion_window: number-2 type-9
    metadata: number-3 type-aiprod.v1.CreateBatchRequest.MetadataEntry repeated
    endpoint: number-4 type-9
    output_expires_after: number-5 type-3
  message aiprod.v1.GetBatchRequest:
    id: number-1 type-9
  message aiprod.v1.CancelBatchRequest:
    id: number-1 type-9
  message aiprod.v1.ListBatchesRequest:
    after: number-1 type-9
    limit: number-2 type-3
  message aiprod.v1.ListBatchesResponse:
    data: number-1 type-aiprod.v1.Batch repeated
    last_id: number-2 type-9
    has_more: number-3 type-8
    first_id: number-4 type-9
  message aiprod.v1.ListBatchResultsRequest:
    id: number-1 type-9
    after: number-2 type-3
  message aiprod.v1.ListBatchResultsResponse:
    data: number-1 type-9 repeated
  message aiprod.v1.Batch:
    id: number-1 type-9
    status: number-2 type-9
    request_counts: number-3 type-aiprod.v1.RequestCounts
    input_file_id: number-4 type-9
    output_file_id: number-5 type-9
    error_file_id: number-6 type-9
    created_at: number-7 type-3
    expires_at: number-8 type-3
    metadata: number-9 type-aiprod.v1.Batch.MetadataEntry repeated
    obstacle: number-10 type-aiprod.v1.Obstacle
    endpoint: number-11 type-9
    completion_window: number-12 type-9
    errors: number-13 type-google.protobuf.Struct
    in_progress_at: number-14 type-3
    finalizing_at: number-15 type-3
    cancelling_at: number-16 type-3
    completed_at: number-17 type-3
    expired_at: number-18 type-3
    failed_at: number-19 type-3
    cancelled_at: number-20 type-3
  message aiprod.v1.Obstacle:
    code: number-1 type-9
    message: number-2 type-9
    param: number-3 type-9
    line: number-4 type-3
  message aiprod.v1.RequestCounts:
    total: number-1 type-5
    completed: number-2 type-5
    failed: number-3 type-5
  message aiprod.v1.ListModelsRequest: {}
  message aiprod.v1.ListModelsResponse:
    models: number-1 type-aiprod.v1.Model repeated
  message aiprod.v1.GetModelRequest:
    id: number-1 type-9
  message aiprod.v1.Model:
    id: number-1 type-9
    title: number-2 type-9
    licence: number-3 type-9
    default_pipeline: number-4 type-9
    details: number-5 type-google.protobuf.Struct
  message aiprod.v1.GetUsageRequest:
    since: number-1 type-9
    until: number-2 type-9
    group_by: number-3 type-9 repeated
    tenant: number-4 type-9
    key: number-5 type-9
    user: number-6 type-9
    model: number-7 type-9
  message aiprod.v1.UsageReport:
    since: number-1 type-1
    until: number-2 type-1
    columns: number-3 type-9 repeated
    gpu_hour_price: number-4 type-1
    warnings: number-5 type-9 repeated
    data: number-6 type-aiprod.v1.UsageRow repeated
  message aiprod.v1.UsageRow:
    tenant: number-1 type-9
    key: number-2 type-9
    key_name: number-3 type-9
    user: number-4 type-9
    model: number-5 type-9
    day: number-6 type-9
    completed: number-7 type-3
    failed: number-8 type-3
    cancelled: number-9 type-3
    cost: number-10 type-1
    replica_seconds: number-11 type-1
    gpu_seconds: number-12 type-1
    money: number-13 type-1
  message aiprod.v1.HealthRequest: {}
  message aiprod.v1.HealthResponse:
    status: number-1 type-9
    applications: number-2 type-aiprod.v1.HealthResponse.ApplicationsEntry repeated
pipelines:
  ti2vid_two_stages:
    pipeline: string ti2vid_two_stages
    prompt: string required
    num_frames: integer required
    frame_rate: number required
    seed: integer
    enhance_prompt: boolean
    acceleration: string none regular
    height: integer required
    width: integer required
    image: object null
    image.picture: string required
    image.strength: number
    first_frame_model: string null
    loras: array
    loras[]: object
    loras[].name: string required
    loras[].scale: number
    camera: string auto none dolly_in dolly_out dolly_left dolly_right jib_up jib_down static
    output_format: string mp4 png webp jpeg
    draft: boolean
    double_frame_rate: boolean
    next_prompts: array
    next_prompts[]: string
    extends: array
    extends[]: integer
    best_of: integer
    quality_threshold: number null
    negative_prompt: string
    num_inference_steps: integer required
    guidance_scale: number required
    guidance_rescale: number
    guidance_interval: array
    skip_guidance: object null
    skip_guidance.scale: number required
    skip_guidance.blocks: array
    skip_guidance.blocks[]: integer
    projected_guidance: object null
    projected_guidance.parallel: number
    projected_guidance.threshold: number
    projected_guidance.momentum: number
    sampler: string euler euler_ancestral heun dpmpp_2m res_2s gradient_estimation
    scheduler: string shifted_flow stretched_flow linear_quadratic cosine karras
    sigmas: array null
    sigmas[]: number
    modality_guidance_scale: number
    modality_direction: string both sound_to_pictures pictures_to_sound
    audio_guidance: object
    audio_guidance.scale: number
    audio_guidance.skip_scale: number
    audio_guidance.modality_scale: number
    audio_guidance.rescale: number
    upscale: number 2.0 1.5 0.75 4.0
  ti2vid_one_stage:
    pipeline: string ti2vid_one_stage
    prompt: string required
    num_frames: integer required
    frame_rate: number required
    seed: integer
    enhance_prompt: boolean
    acceleration: string none regular
    height: integer required
    width: integer required
    image: object null
    image.picture: string required
    image.strength: number
    first_frame_model: string null
    loras: array
    loras[]: object
    loras[].name: string required
    loras[].scale: number
    camera: string auto none dolly_in dolly_out dolly_left dolly_right jib_up jib_down static
    output_format: string mp4 png webp jpeg
    draft: boolean
    double_frame_rate: boolean
    next_prompts: array
    next_prompts[]: string
    extends: array
    extends[]: integer
    best_of: integer
    quality_threshold: number null
    negative_prompt: string
    num_inference_steps: integer required
    guidance_scale: number required
    guidance_rescale: number
    guidance_interval: array
    skip_guidance: object null
    skip_guidance.scale: number required
    skip_guidance.blocks: array
    skip_guidance.blocks[]: integer
    projected_guidance: object null
    projected_guidance.parallel: number
    projected_guidance.threshold: number
    projected_guidance.momentum: number
    sampler: string euler euler_ancestral heun dpmpp_2m res_2s gradient_estimation
    scheduler: string shifted_flow stretched_flow linear_quadratic cosine karras
    sigmas: array null
    sigmas[]: number
    modality_guidance_scale: number
    modality_direction: string both sound_to_pictures pictures_to_sound
    audio_guidance: object
    audio_guidance.scale: number
    audio_guidance.skip_scale: number
    audio_guidance.modality_scale: number
    audio_guidance.rescale: number
  distilled:
    pipeline: string distilled
    prompt: string required
    num_frames: integer required
    frame_rate: number required
    seed: integer
    enhance_prompt: boolean
    acceleration: string none regular
    height: integer required
    width: integer required
    image: object null
    image.picture: string required
    image.strength: number
    first_frame_model: string null
    loras: array
    loras[]: object
    loras[].name: string required
    loras[].scale: number
    camera: string auto none dolly_in dolly_out dolly_left dolly_right jib_up jib_down static
    output_format: string mp4 png webp jpeg
    draft: boolean
    double_frame_rate: boolean
    next_prompts: array
    next_prompts[]: string
    extends: array
    extends[]: integer
    best_of: integer
    quality_threshold: number null
    upscale: number 2.0 1.5 0.75 4.0
  ic_lora:
    pipeline: string ic_lora
    prompt: string required
    num_frames: integer required
    frame_rate: number required
    seed: integer
    enhance_prompt: boolean
    acceleration: string none regular
    height: integer required
    width: integer required
    image: object null
    image.picture: string required
    image.strength: number
    first_frame_model: string null
    loras: array
    loras[]: object
    loras[].name: string required
    loras[].scale: number
    camera: string auto none dolly_in dolly_out dolly_left dolly_right jib_up jib_down static
    output_format: string mp4 png webp jpeg
    draft: boolean
    double_frame_rate: boolean
    next_prompts: array
    next_prompts[]: string
    extends: array
    extends[]: integer
    best_of: integer
    quality_threshold: number null
    upscale: number 2.0 1.5 0.75 4.0
    reference_video: object null
    reference_video.footage: string required
    reference_video.strength: number
    reference_shows: string scene control
    tracks: array
    tracks[]: array
    tracks[][]: array
    flow: string null
    control: string
    control_scale: number
    control_strength: number
  keyframe_interpolation:
    pipeline: string keyframe_interpolation
    prompt: string required
    num_frames: integer required
    frame_rate: number required
    seed: integer
    enhance_prompt: boolean
    acceleration: string none regular
    height: integer required
    width: integer required
    image: object null
    image.picture: string required
    image.strength: number
    first_frame_model: string null
    loras: array
    loras[]: object
    loras[].name: string required
    loras[].scale: number
    camera: string auto none dolly_in dolly_out dolly_left dolly_right jib_up jib_down static
    output_format: string mp4 png webp jpeg
    draft: boolean
    double_frame_rate: boolean
    next_prompts: array
    next_prompts[]: string
    extends: array
    extends[]: integer
    best_of: integer
    quality_threshold: number null
    negative_prompt: string
    num_inference_steps: integer required
    guidance_scale: number required
    guidance_rescale: number
    guidance_interval: array
    skip_guidance: object null
    skip_guidance.scale: number required
    skip_guidance.blocks: array
    skip_guidance.blocks[]: integer
    projected_guidance: object null
    projected_guidance.parallel: number
    projected_guidance.threshold: number
    projected_guidance.momentum: number
    sampler: string euler euler_ancestral heun dpmpp_2m res_2s gradient_estimation
    scheduler: string shifted_flow stretched_flow linear_quadratic cosine karras
    sigmas: array null
    sigmas[]: number
    modality_guidance_scale: number
    modality_direction: string both sound_to_pictures pictures_to_sound
    audio_guidance: object
    audio_guidance.scale: number
    audio_guidance.skip_scale: number
    audio_guidance.modality_scale: number
    audio_guidance.rescale: number
    upscale: number 2.0 1.5 0.75 4.0
    keyframes: array required
    keyframes[]: object
    keyframes[].picture: string required
    keyframes[].frame: integer required
    keyframes[].strength: number
  retake:
    pipeline: string retake
    prompt: string required
    num_frames: integer required
    frame_rate: number required
    seed: integer
    enhance_prompt: boolean
    acceleration: string none regular
    height: integer required
    width: integer required
    image: object null
    image.picture: string required
    image.strength: number
    first_frame_model: string null
    loras: array
    loras[]: object
    loras[].name: string required
    loras[].scale: number
    camera: string auto none dolly_in dolly_out dolly_left dolly_right jib_up jib_down static
    output_format: string mp4 png webp jpeg
    draft: boolean
    double_frame_rate: boolean
    next_prompts: array
    next_prompts[]: string
    extends: array
    extends[]: integer
    best_of: integer
    quality_threshold: number null
    negative_prompt: string
    num_inference_steps: integer required
    guidance_scale: number required
    guidance_rescale: number
    guidance_interval: array
    skip_guidance: object null
    skip_guidance.scale: number required
    skip_guidance.blocks: array
    skip_guidance.blocks[]: integer
    projected_guidance: object null
    projected_guidance.parallel: number
    projected_guidance.threshold: number
    projected_guidance.momentum: number
    sampler: string euler euler_ancestral heun dpmpp_2m res_2s gradient_estimation
    scheduler: string shifted_flow stretched_flow linear_quadratic cosine karras
    sigmas: array null
    sigmas[]: number
    modality_guidance_scale: number
    modality_direction: string both sound_to_pictures pictures_to_sound
    audio_guidance: object
    audio_guidance.scale: number
    audio_guidance.skip_scale: number
    audio_guidance.modality_scale: number
    audio_guidance.rescale: number
    reference_video: object required
    reference_video.footage: string required
    reference_video.strength: number
    from_seconds: number required
    to_seconds: number required
    keep_sound: boolean
  audio_to_video:
    pipeline: string audio_to_video
    prompt: string required
    num_frames: integer required
    frame_rate: number required
    seed: integer
    enhance_prompt: boolean
    acceleration: string none regular
    height: integer required
    width: integer required
    image: object null
    image.picture: string required
    image.strength: number
    first_frame_model: string null
    loras: array
    loras[]: object
    loras[].name: string required
    loras[].scale: number
    camera: string auto none dolly_in dolly_out dolly_left dolly_right jib_up jib_down static
    output_format: string mp4 png webp jpeg
    draft: boolean
    double_frame_rate: boolean
    next_prompts: array
    next_prompts[]: string
    extends: array
    extends[]: integer
    best_of: integer
    quality_threshold: number null
    negative_prompt: string
    num_inference_steps: integer required
    guidance_scale: number required
    guidance_rescale: number
    guidance_interval: array
    skip_guidance: object null
    skip_guidance.scale: number required
    skip_guidance.blocks: array
    skip_guidance.blocks[]: integer
    projected_guidance: object null
    projected_guidance.parallel: number
    projected_guidance.threshold: number
    projected_guidance.momentum: number
    sampler: string euler euler_ancestral heun dpmpp_2m res_2s gradient_estimation
    scheduler: string shifted_flow stretched_flow linear_quadratic cosine karras
    sigmas: array null
    sigmas[]: number
    modality_guidance_scale: number
    modality_direction: string both sound_to_pictures pictures_to_sound
    audio_guidance: object
    audio_guidance.scale: number
    audio_guidance.skip_scale: number
    audio_guidance.modality_scale: number
    audio_guidance.rescale: number
    upscale: number 2.0 1.5 0.75 4.0
    sound: object required
    sound.sound: string required
  text_to_audio:
    pipeline: string text_to_audio
    prompt: string required
    num_frames: integer required
    frame_rate: number required
    seed: integer
    loras: array
    loras[]: object
    loras[].name: string required
    loras[].scale: number
    enhance_prompt: boolean
    acceleration: string none regular
    negative_prompt: string
    num_inference_steps: integer required
    guidance_scale: number required
    guidance_rescale: number
    guidance_interval: array
    skip_guidance: object null
    skip_guidance.scale: number required
    skip_guidance.blocks: array
    skip_guidance.blocks[]: integer
    projected_guidance: object null
    projected_guidance.parallel: number
    projected_guidance.threshold: number
    projected_guidance.momentum: number
    sampler: string euler euler_ancestral heun dpmpp_2m res_2s gradient_estimation
    scheduler: string shifted_flow stretched_flow linear_quadratic cosine karras
    sigmas: array null
    sigmas[]: number
    output_format: string m4a wav
  native:
    pipeline: string native
    prompt: string required
    num_frames: integer required
    frame_rate: number required
    seed: integer
    enhance_prompt: boolean
    acceleration: string none regular
    height: integer required
    width: integer required
    image: object null
    image.picture: string required
    image.strength: number
    first_frame_model: string null
    loras: array
    loras[]: object
    loras[].name: string required
    loras[].scale: number
    camera: string auto none dolly_in dolly_out dolly_left dolly_right jib_up jib_down static
    output_format: string mp4 png webp jpeg
    draft: boolean
    negative_prompt: string
    num_inference_steps: integer required
    guidance_scale: number
    guidance_scale_2: number null
    guidance_interval: array
    guidance_reuse_after: number
    boundary_ratio: number null
    flow_shift: number null
    sampler: string unipc euler lcm null
    sigmas: array null
    sigmas[]: number
    last_frame: string null
    reference_images: array
    reference_images[]: string
    reference_videos: array
    reference_videos[]: string
    reference_sounds: array
    reference_sounds[]: string
    reference_video: object null
    reference_video.footage: string required
    reference_video.strength: number
    mask: string null
    mask_video: string null
    show_masked: boolean
  remote:
    pipeline: string remote
    prompt: string required
    num_frames: integer required
    frame_rate: number required
    seed: integer
    enhance_prompt: boolean
    acceleration: string none regular
    height: integer required
    width: integer required
    image: object null
    image.picture: string required
    image.strength: number
    first_frame_model: string null
    output_format: string mp4
    negative_prompt: string null
    num_inference_steps: integer null
    guidance_scale: number null
  optical_flow:
    pipeline: string optical_flow
    prompt: string
    num_frames: integer required
    frame_rate: number required
    seed: integer
    height: integer required
    width: integer required
    output_format: string mp4
    reference_video: object required
    reference_video.footage: string required
    reference_video.strength: number
    mark_hidden: boolean
commands:
  aiprod:
    --version: flag
    --quiet: flag
    -q: flag
    --install-completion: flag
    --show-completion: flag
  aiprod serve:
    argument 1: ''
    --config: ''
    --model: ''
    --weights: ''
    --arg: ''
    --pools: flag
    --request: ''
    --slo: ''
    --save: ''
    --data: ''
    --keys: flag
    --allow-origin: ''
    --moderation: ''
    --port: ''
    --host: ''
    --grpc-port: ''
    --start-timeout: ''
    --verbose: flag
    --dashboard: flag
    --quiet: flag
    -q: flag
  aiprod generate:
    argument 1: required
    --output: ''
    -o: ''
    --server: ''
    --local: flag
    --weights: ''
    --arg: ''
    --json: flag
    --user: ''
    --model: ''
    --pipeline: ''
    --size: ''
    --frames: ''
    --seconds: ''
    --fps: ''
    --steps: ''
    --guidance-scale: ''
    --guidance-scale-2: ''
    --boundary-ratio: ''
    --guidance-interval: ''
    --guidance-reuse-after: ''
    --flow-shift: ''
    --negative-prompt: ''
    --seed: ''
    --acceleration: ''
    --draft: flag
    --best-of: ''
    --quality-threshold: ''
    --image: ''
    --image-strength: ''
    --first-frame-model: ''
    --last-frame: ''
    --reference-image: ''
    --reference-video: ''
    --reference-sound: ''
    --mask: ''
    --mask-video: ''
    --keyframe: ''
    --reference-strength: ''
    --control: ''
    --track: ''
    --control-strength: ''
    --sound: ''
    --camera: ''
    --lora: ''
    --output-format: ''
    --stream: flag
    --set: ''
    --quiet: flag
    -q: flag
  aiprod demo:
    --json: flag
    --quiet: flag
    -q: flag
  aiprod models:
    --server: ''
    --local: flag
    --json: flag
    --quiet: flag
    -q: flag
  aiprod doctor:
    --gpu: flag
    --out: ''
    --only: ''
    --json: flag
    --model: ''
    --arg: ''
    --request: ''
    --quiet: flag
    -q: flag
  aiprod jobs:
    --quiet: flag
    -q: flag
  aiprod jobs list:
    --limit: ''
    --after: ''
    --order: ''
    --server: ''
    --json: flag
    --quiet: flag
    -q: flag
  aiprod jobs show:
    argument 1: required
    --server: ''
    --json: flag
    --quiet: flag
    -q: flag
  aiprod jobs watch:
    argument 1: required
    --output: ''
    -o: ''
    --timeout: ''
    --server: ''
    --json: flag
    --quiet: flag
    -q: flag
  aiprod jobs cancel:
    argument 1: required
    --server: ''
    --json: flag
    --quiet: flag
    -q: flag
  aiprod jobs delete:
    argument 1: required
    --server: ''
    --json: flag
    --quiet: flag
    -q: flag
  aiprod jobs download:
    argument 1: required
    --output: ''
    -o: ''
    --variant: ''
    --server: ''
    --json: flag
    --quiet: flag
    -q: flag
  aiprod jobs link:
    argument 1: required
    --to: ''
    --expires-in: ''
    --server: ''
    --json: flag
    --quiet: flag
    -q: flag
  aiprod jobs play:
    argument 1: required
    --output: ''
    -o: ''
    --server: ''
    --quiet: flag
    -q: flag
  aiprod jobs create:
    argument 1: required
    --output: ''
    -o: ''
    --server: ''
    --json: flag
    --user: ''
    --metadata: ''
    --model: ''
    --pipeline: ''
    --size: ''
    --frames: ''
    --seconds: ''
    --fps: ''
    --steps: ''
    --guidance-scale: ''
    --guidance-scale-2: ''
    --boundary-ratio: ''
    --guidance-interval: ''
    --guidance-reuse-after: ''
    --flow-shift: ''
    --negative-prompt: ''
    --seed: ''
    --acceleration: ''
    --draft: flag
    --best-of: ''
    --quality-threshold: ''
    --image: ''
    --image-strength: ''
    --first-frame-model: ''
    --last-frame: ''
    --reference-image: ''
    --reference-video: ''
    --reference-sound: ''
    --mask: ''
    --mask-video: ''
    --keyframe: ''
    --reference-strength: ''
    --control: ''
    --track: ''
    --control-strength: ''
    --sound: ''
    --camera: ''
    --lora: ''
    --output-format: ''
    --stream: flag
    --set: ''
    --quiet: flag
    -q: flag
  aiprod jobs remix:
    argument 1: required
    argument 2: required
    --output: ''
    -o: ''
    --server: ''
    --json: flag
    --user: ''
    --metadata: ''
    --quiet: flag
    -q: flag
  aiprod jobs finish:
    argument 1: required
    --output: ''
    -o: ''
    --server: ''
    --json: flag
    --user: ''
    --metadata: ''
    --quiet: flag
    -q: flag
  aiprod jobs extend:
    argument 1: required
    argument 2: required
    --seconds: required
    --output: ''
    -o: ''
    --server: ''
    --json: flag
    --user: ''
    --metadata: ''
    --quiet: flag
    -q: flag
  aiprod batch:
    argument 1: required
    --output: required
    -o: required
    --hours: ''
    --server: ''
    --ignore-column: ''
    --prompt-column: ''
    --image-column: ''
    --plain-prompts: flag
    --json: flag
    --model: ''
    --pipeline: ''
    --size: ''
    --frames: ''
    --seconds: ''
    --fps: ''
    --steps: ''
    --guidance-scale: ''
    --guidance-scale-2: ''
    --boundary-ratio: ''
    --guidance-interval: ''
    --guidance-reuse-after: ''
    --flow-shift: ''
    --negative-prompt: ''
    --seed: ''
    --acceleration: ''
    --draft: flag
    --best-of: ''
    --quality-threshold: ''
    --image: ''
    --image-strength: ''
    --first-frame-model: ''
    --last-frame: ''
    --reference-image: ''
    --reference-video: ''
    --reference-sound: ''
    --mask: ''
    --mask-video: ''
    --keyframe: ''
    --reference-strength: ''
    --control: ''
    --track: ''
    --control-strength: ''
    --sound: ''
    --camera: ''
    --lora: ''
    --output-format: ''
    --stream: flag
    --set: ''
    --quiet: flag
    -q: flag
  aiprod batches:
    --quiet: flag
    -q: flag
  aiprod batches list:
    --limit: ''
    --server: ''
    --json: flag
    --quiet: flag
    -q: flag
  aiprod batches cancel:
    argument 1: required
    --server: ''
    --json: flag
    --quiet: flag
    -q: flag
  aiprod plan:
    argument 1: required
    --json: flag
    --model: ''
    --pipeline: ''
    --size: ''
    --frames: ''
    --seconds: ''
    --fps: ''
    --steps: ''
    --guidance-scale: ''
    --guidance-scale-2: ''
    --boundary-ratio: ''
    --guidance-interval: ''
    --guidance-reuse-after: ''
    --flow-shift: ''
    --negative-prompt: ''
    --seed: ''
    --acceleration: ''
    --draft: flag
    --best-of: ''
    --quality-threshold: ''
    --image: ''
    --image-strength: ''
    --first-frame-model: ''
    --last-frame: ''
    --reference-image: ''
    --reference-video: ''
    --reference-sound: ''
    --mask: ''
    --mask-video: ''
    --keyframe: ''
    --reference-strength: ''
    --control: ''
    --track: ''
    --control-strength: ''
    --sound: ''
    --camera: ''
    --lora: ''
    --output-format: ''
    --stream: flag
    --set: ''
    --quiet: flag
    -q: flag
  aiprod evaluate:
    argument 1: required
    argument 2: required
    --dinov2: ''
    --fvd: ''
    --lpips: ''
    --json: flag
    --quiet: flag
    -q: flag
  aiprod pull:
    argument 1: required
    --arg: ''
    --json: flag
    --quiet: flag
    -q: flag
  aiprod fit:
    argument 1: required
    --card: ''
    --size: ''
    --frames: ''
    --steps: ''
    --acceleration: ''
    --weights: ''
    --arg: ''
    --picture: flag
    --save: ''
    --count: ''
    --pools: flag
    --json: flag
    --quiet: flag
    -q: flag
  aiprod convert:
    argument 1: required
    argument 2: required
    --from: ''
    --variant: ''
    --version: ''
    --json: flag
    --quiet: flag
    -q: flag
  aiprod calibrate:
    argument 1: required
    --output: required
    -o: required
    --weights: ''
    --arg: ''
    --threshold: ''
    --most-in-a-row: ''
    --retention: ''
    --json: flag
    --model: ''
    --pipeline: ''
    --size: ''
    --frames: ''
    --seconds: ''
    --fps: ''
    --steps: ''
    --guidance-scale: ''
    --guidance-scale-2: ''
    --boundary-ratio: ''
    --guidance-interval: ''
    --guidance-reuse-after: ''
    --flow-shift: ''
    --negative-prompt: ''
    --seed: ''
    --acceleration: ''
    --draft: flag
    --best-of: ''
    --quality-threshold: ''
    --image: ''
    --image-strength: ''
    --first-frame-model: ''
    --last-frame: ''
    --reference-image: ''
    --reference-video: ''
    --reference-sound: ''
    --mask: ''
    --mask-video: ''
    --keyframe: ''
    --reference-strength: ''
    --control: ''
    --track: ''
    --control-strength: ''
    --sound: ''
    --camera: ''
    --lora: ''
    --output-format: ''
    --stream: flag
    --set: ''
    --quiet: flag
    -q: flag
  aiprod data:
    --quiet: flag
    -q: flag
  aiprod data check:
    argument 1: required
    --model: ''
    --sheet: ''
    --json: flag
    --quiet: flag
    -q: flag
  aiprod data cache:
    argument 1: required
    --model: ''
    --weights: ''
    --decode: ''
    --workers: ''
    --json: flag
    --quiet: flag
    -q: flag
  aiprod data split:
    argument 1: required
    --output: ''
    -o: ''
    --longest: ''
    --side: ''
    --workers: ''
    --json: flag
    --quiet: flag
    -q: flag
  aiprod data caption:
    argument 1: required
    --model: ''
    --url: ''
    --hint: ''
    --workers: ''
    --json: flag
    --languages: ''
    --quiet: flag
    -q: flag
  aiprod train:
    argument 1: ''
    argument 2: ''
    --model: ''
    --weights: ''
    --trigger: ''
    --control: ''
    --full: flag
    --from-lora: ''
    --steps: ''
    --caption: ''
    --prompt: ''
    --folder: ''
    --workers: ''
    --plan: flag
    --output: ''
    --new-model: ''
    --part: ''
    --anew: flag
    --json: flag
    --quiet: flag
    -q: flag
  aiprod publish:
    argument 1: required
    --to: required
    --public: flag
    --hub: ''
    --json: flag
    --quiet: flag
    -q: flag
  aiprod capacity:
    --model: ''
    --gpus: ''
    --arg: ''
    --request: ''
    --server: ''
    --traffic: ''
    --slo: ''
    --times: ''
    --pools: ''
    --config: ''
    --output: ''
    -o: ''
    --json: flag
    --quiet: flag
    -q: flag
  aiprod capacity calibrate:
    --output: required
    -o: required
    --result: ''
    --traffic: ''
    --pools: ''
    --config: ''
    --server: ''
    --json: flag
    --quiet: flag
    -q: flag
  aiprod k8s:
    --quiet: flag
    -q: flag
  aiprod k8s init:
    argument 1: required
    --gpus: ''
    --pools: ''
    --output: ''
    -o: ''
    --image: ''
    --database: ''
    --redis: ''
    --bucket: ''
    --trial-stores: flag
    --env: ''
    --storage-class: ''
    --one-node: flag
    --monitoring: flag
    --namespace: ''
    -n: ''
    --arg: ''
    --request: ''
    --slo: ''
    --traffic: ''
    --server: ''
    --force: flag
    --stores-class: ''
    --runtime-class: ''
    --json: flag
    --quiet: flag
    -q: flag
  aiprod k8s render:
    argument 1: required
    --json: flag
    --quiet: flag
    -q: flag
  aiprod k8s secret:
    argument 1: required
    argument 2: ''
    --context: ''
    --namespace: ''
    -n: ''
    --json: flag
    --quiet: flag
    -q: flag
  aiprod k8s apply:
    argument 1: required
    --context: ''
    --namespace: ''
    -n: ''
    --force: flag
    --dry-run: flag
    --wait: flag
    --timeout: ''
    --unchecked: flag
    --json: flag
    --quiet: flag
    -q: flag
  aiprod k8s status:
    --context: ''
    --namespace: ''
    -n: ''
    --name: ''
    --json: flag
    --check: flag
    --quiet: flag
    -q: flag
  aiprod k8s logs:
    argument 1: required
    --context: ''
    --namespace: ''
    -n: ''
    --name: ''
    --follow: flag
    -f: flag
    --tail: ''
    --container: ''
    --quiet: flag
    -q: flag
  aiprod k8s drain:
    --context: ''
    --namespace: ''
    -n: ''
    --name: ''
    --cluster: ''
    --undo: flag
    --wait: flag
    --timeout: ''
    --json: flag
    --quiet: flag
    -q: flag
  aiprod k8s supervise:
    --context: ''
    --namespace: ''
    -n: ''
    --name: ''
    --ready-file: ''
    --quiet: flag
    -q: flag
  aiprod keys:
    --quiet: flag
    -q: flag
  aiprod keys create:
    argument 1: required
    --name: ''
    --scope: ''
    --expires-in: ''
    --config: ''
    --json: flag
    --quiet: flag
    -q: flag
  aiprod keys list:
    argument 1: ''
    --config: ''
    --json: flag
    --quiet: flag
    -q: flag
  aiprod keys revoke:
    argument 1: required
    --config: ''
    --json: flag
    --quiet: flag
    -q: flag
  aiprod keys webhook-secret:
    argument 1: required
    --config: ''
    --json: flag
    --quiet: flag
    -q: flag
  aiprod tenants:
    --quiet: flag
    -q: flag
  aiprod tenants set:
    argument 1: required
    --weight: ''
    --max-queued: ''
    --max-running: ''
    --max-cost-per-day: ''
    --reset: flag
    --config: ''
    --json: flag
    --quiet: flag
    -q: flag
  aiprod tenants list:
    --config: ''
    --json: flag
    --quiet: flag
    -q: flag
  aiprod tenants erase:
    argument 1: required
    --user: ''
    --dry-run: flag
    --yes: flag
    -y: flag
    --config: ''
    --json: flag
    --quiet: flag
    -q: flag
  aiprod usage:
    --since: ''
    --until: ''
    --group-by: ''
    --tenant: ''
    --key: ''
    --user: ''
    --model: ''
    --server: ''
    --csv: flag
    --json: flag
    --quiet: flag
    -q: flag
  aiprod operator:
    --quiet: flag
    -q: flag
  aiprod operator status:
    --server: ''
    --json: flag
    --quiet: flag
    -q: flag
  aiprod operator jobs:
    --tenant: ''
    --key: ''
    --user: ''
    --model: ''
    --status: ''
    --error: ''
    --since: ''
    --until: ''
    --limit: ''
    --after: ''
    --server: ''
    --json: flag
    --quiet: flag
    -q: flag
  aiprod operator show:
    argument 1: required
    --server: ''
    --json: flag
    --quiet: flag
    -q: flag
  aiprod operator cancel:
    argument 1: ''
    --tenant: ''
    --key: ''
    --user: ''
    --model: ''
    --status: ''
    --since: ''
    --until: ''
    --all: flag
    --dry-run: flag
    --yes: flag
    -y: flag
    --server: ''
    --json: flag
    --quiet: flag
    -q: flag
  aiprod operator retry:
    argument 1: ''
    --tenant: ''
    --key: ''
    --user: ''
    --model: ''
    --status: ''
    --error: ''
    --since: ''
    --until: ''
    --all: flag
    --dry-run: flag
    --yes: flag
    -y: flag
    --server: ''
    --json: flag
    --quiet: flag
    -q: flag
  aiprod operator pause:
    --wait: flag
    --server: ''
    --json: flag
    --quiet: flag
    -q: flag
  aiprod operator resume:
    --server: ''
    --json: flag
    --quiet: flag
    -q: flag
  aiprod operator log:
    --action: ''
    --limit: ''
    --after: ''
    --server: ''
    --json: flag
    --quiet: flag
    -q: flag
  aiprod drain:
    --undo: flag
    --wait: flag
    --server: ''
    --json: flag
    --quiet: flag
    -q: flag
  aiprod webhooks:
    --quiet: flag
    -q: flag
  aiprod webhooks list:
    --limit: ''
    --config: ''
    --json: flag
    --quiet: flag
    -q: flag
python -m:
  benchmarks.autoscaling: []
  benchmarks.batches: []
  benchmarks.block_cache: []
  benchmarks.capacity: []
  benchmarks.control_plane: []
  benchmarks.curriculum: []
  benchmarks.dataset: []
  benchmarks.depth: []
  benchmarks.drafts: []
  benchmarks.fitting_configs: []
  benchmarks.full_card: []
  benchmarks.generalisation: []
  benchmarks.gpu.block_cache: []
  benchmarks.gpu.every_stage:
  - --model
  - ltx2
  - aiprod
  - --repeats
  - --size
  - --frames
  - --tiny
  - --out
  benchmarks.gpu.ltx2_training:
  - --memory
  - --steps
  - --tiny
  - --out
  benchmarks.growth: []
  benchmarks.idle_cards: []
  benchmarks.layouts:
  - --minutes
  - --faster
  benchmarks.loading: []
  benchmarks.lora_rounding: []
  benchmarks.ltx2_split: []
  benchmarks.memory: []
  benchmarks.new_word: []
  benchmarks.optical_flow: []
  benchmarks.page: []
  benchmarks.pipelines: []
  benchmarks.playing: []
  benchmarks.pools: []
  benchmarks.process_memory: []
  benchmarks.rivals: []
  benchmarks.scaling.ranks: []
  benchmarks.servers: []
  benchmarks.serving.encoding: []
  benchmarks.skipped_passes: []
  benchmarks.stage_costs: []
  benchmarks.startup: []
  benchmarks.stepping: []
  benchmarks.training.crops: []
  benchmarks.training.host: []
  benchmarks.training.splitting: []
  benchmarks.true_size: []
  benchmarks.unseen_films: []
  benchmarks.uploads: []
  k8s.render: []
  loadtests:
  - --host
  - --grpc
  - --config
  - --traffic
  - --face
  - http
  - grpc
  - both
  - --seconds
  - --rate
  - --slo
  - --out
  - --throttle
  loadtests.flood:
  - --host
  - --grpc
  - --face
  - http
  - grpc
  - --rate
  - --seconds
  - --video
  tests.long_runs.flat_disk:
  - --jobs
  - --retention-seconds
  - --sweep-seconds
python:
  aiprod.AiprodError:
    (…):
      message: at-1 named required
      field: named
    caught as:
    - AiprodError
    code: property
  aiprod.CheckpointError:
    (…):
      message: at-1 named required
      field: named
    caught as:
    - CheckpointError
    - AiprodError
    code: property
  aiprod.ConfigError:
    (…):
      message: at-1 named required
      field: named
    caught as:
    - ConfigError
    - AiprodError
    code: property
  aiprod.DeviceMemoryError:
    (…):
      message: at-1 named required
      field: named
    caught as:
    - DeviceMemoryError
    - InvalidRequestError
    - AiprodError
    code: property
  aiprod.GeneratedVideo:
    (…):
      data: at-1 named required
      seed: at-2 named required
      pipeline: at-3 named required
      frames_sha256: at-4 named required
      seconds: at-5 named required
      timings: at-6 named required
      media_type: at-7 named
      id: at-8 named
      warnings: at-9 named
    data: property
    frames_sha256: property
    id: property
    media_type: property
    pipeline: property
    save(…):
      path: at-1 named required
    seconds: property
    seed: property
    timings: property
    warnings: property
  aiprod.InvalidRequestError:
    (…):
      message: at-1 named required
      field: named
    caught as:
    - InvalidRequestError
    - AiprodError
    code: property
  aiprod.JobProgress:
    (…):
      step: at-1 named required
      stage: at-2 named required
      done: at-3 named
      total: at-4 named
    done: property
    stage: property
    step: property
    total: property
  aiprod.Keyframe:
    (…):
      picture: at-1 named required
      frame: at-2 named required
      strength: at-3 named
    frame: property
    picture: property
    strength: property
  aiprod.StageTime:
    (…):
      step: at-1 named required
      stage: at-2 named required
      seconds: at-3 named required
      left_out: at-4 named
    left_out: property
    seconds: property
    stage: property
    step: property
  aiprod.UnknownModelError:
    (…):
      message: at-1 named required
      field: named
    caught as:
    - UnknownModelError
    - InvalidRequestError
    - AiprodError
    code: property
  aiprod.VideoGenerator:
    (…):
      model: at-1 named
      weights: named
      device: named
      options: any
    __enter__: method
    close(…): {}
    describe(…): {}
    device: property
    from_pretrained(…):
      model: at-1 named
      weights: named
      device: named
      options: any
    generate(…):
      prompt: at-1 named required
      settings: at-2 named
      on_progress: named
    name: property
    plan(…):
      prompt: at-1 named required
      settings: at-2 named
  aiprod.VideoSettings:
    (…):
      model: named
      pipeline: named
      size: named
      num_frames: named
      seconds: named
      fps: named
      num_inference_steps: named
      guidance_scale: named
      guidance_scale_2: named
      boundary_ratio: named
      guidance_interval: named
      guidance_reuse_after: named
      flow_shift: named
      negative_prompt: named
      seed: named
      acceleration: named
      draft: named
      best_of: named
      quality_threshold: named
      image: named
      image_strength: named
      first_frame_model: named
      last_frame: named
      reference_images: named
      reference_videos: named
      reference_sounds: named
      mask: named
      mask_video: named
      keyframes: named
      reference_video: named
      reference_strength: named
      control: named
      tracks: named
      control_strength: named
      sound: named
      camera: named
      loras: named
      output_format: named
      stream: named
      more: named
    acceleration: property
    best_of: property
    body(…):
      prompt: at-1 named required
    boundary_ratio: property
    camera: property
    control: property
    control_strength: property
    draft: property
    first_frame_model: property
    flow_shift: property
    fps: property
    guidance_interval: property
    guidance_reuse_after: property
    guidance_scale: property
    guidance_scale_2: property
    image: property
    image_strength: property
    keyframes: property
    last_frame: property
    loras: property
    mask: property
    mask_video: property
    model: property
    more: property
    negative_prompt: property
    num_frames: property
    num_inference_steps: property
    output_format: property
    pipeline: property
    quality_threshold: property
    reference_images: property
    reference_sounds: property
    reference_strength: property
    reference_video: property
    reference_videos: property
    seconds: property
    seed: property
    size: property
    sound: property
    stream: property
    tracks: property
  aiprod_client.AiprodClientError:
    (…):
      message: at-1 named required
      code: named required
      param: named
      status: named
      request_id: named
      retry_after: named
    caught as:
    - AiprodClientError
    is_bad_input: property
  aiprod_client.AppliedLora:
    (…):
      name: at-1 named required
      scale: at-2 named
      transformer: at-3 named
    name: property
    scale: property
    transformer: property
  aiprod_client.AsyncClient:
    (…):
      base_url: at-1 named
      api_key: named
      timeout: named
      retries: named
    __aenter__: method
    applications(…):
      timeout: named
    calls: property
    cancel(…):
      video: at-1 named required
    cancel_batch(…):
      batch: at-1 named required
    cancel_jobs(…):
      where: at-1 named
      ids: named
      all: named
      dry_run: named
    close(…): {}
    create(…):
      prompt: at-1 named required
      settings: at-2 named
      webhook_url: named
      priority: named
      idempotency_key: named
      user: named
      metadata: named
      deadline_seconds: named
    create_batch(…):
      file_id: at-1 named required
      hours: named
      idempotency_key: named
    create_many(…):
      requests: at-1 named required
      idempotency_key: named
      patience: named
    delete(…):
      video: at-1 named required
    delete_file(…):
      file_id: at-1 named required
    download(…):
      video: at-1 named required
      target: at-2 named
      variant: named
    edit(…):
      prompt: at-1 named required
      video: at-2 named required
      settings: at-3 named
      webhook_url: named
      priority: named
      idempotency_key: named
      user: named
      metadata: named
      deadline_seconds: named
    extend(…):
      video: at-1 named required
      prompt: at-2 named required
      seconds: at-3 named required
      webhook_url: named
      priority: named
      idempotency_key: named
      user: named
      metadata: named
      deadline_seconds: named
    finish(…):
      video: at-1 named required
      webhook_url: named
      priority: named
      idempotency_key: named
      user: named
      metadata: named
      deadline_seconds: named
    follow(…):
      videos: at-1 named required
      in_flight: named
      patience: named
    follow_batch(…):
      batch: at-1 named required
      on_change: named
    generate(…):
      prompt: at-1 named required
      settings: at-2 named
      timeout: named
      on_change: named
      patience: named
    iterate(…):
      limit: named
      order: named
    links(…):
      video: at-1 named required
      expires_in: named
    list(…):
      limit: named
      after: named
      order: named
    list_batches(…):
      limit: named
      after: named
    list_jobs(…):
      where: at-1 named
      limit: named
      after: named
    models(…): {}
    operator_log(…):
      action: named
      limit: named
      after: named
    operator_status(…): {}
    perform(…):
      flow: at-1 named required
    plan(…):
      prompt: at-1 named required
      settings: at-2 named
    play(…):
      video: at-1 named required
      offset: named
      patience: named
    ready(…):
      timeout: named
    remix(…):
      video: at-1 named required
      prompt: at-2 named required
      webhook_url: named
      priority: named
      idempotency_key: named
      user: named
      metadata: named
      deadline_seconds: named
    resolve_names(…):
      where: at-1 named required
    retrieve(…):
      video: at-1 named required
    retrieve_batch(…):
      batch: at-1 named required
    retrieve_job(…):
      video_id: at-1 named required
    retry_jobs(…):
      where: at-1 named
      ids: named
      all: named
      dry_run: named
    set_draining(…):
      is_draining: at-1 named required
    set_paused(…):
      is_paused: at-1 named required
    stream(…):
      video: at-1 named required
    upload_media(…):
      media: at-1 named required
    upload_requests(…):
      requests: at-1 named required
    usage(…):
      where: at-1 named
      group_by: named
    usage_csv(…):
      where: at-1 named
      group_by: named
    wait(…):
      video: at-1 named required
      timeout: named
      on_change: named
      patience: named
  aiprod_client.Batch:
    (…):
      id: at-1 named required
      status: at-2 named required
      total: at-3 named required
      completed: at-4 named required
      failed: at-5 named required
      record: at-6 named required
    completed: property
    failed: property
    id: property
    is_final: property
    record: property
    status: property
    total: property
  aiprod_client.BatchResult:
    (…):
      custom_id: at-1 named required
      video: at-2 named required
      error: at-3 named required
    custom_id: property
    error: property
    video: property
  aiprod_client.Client:
    (…):
      base_url: at-1 named
      api_key: named
      timeout: named
      retries: named
    __enter__: method
    applications(…):
      timeout: named
    cancel(…):
      video: at-1 named required
    cancel_batch(…):
      batch: at-1 named required
    cancel_jobs(…):
      where: at-1 named
      ids: named
      all: named
      dry_run: named
    close(…): {}
    create(…):
      prompt: at-1 named required
      settings: at-2 named
      webhook_url: named
      priority: named
      idempotency_key: named
      user: named
      metadata: named
      deadline_seconds: named
    create_batch(…):
      file_id: at-1 named required
      hours: named
      idempotency_key: named
    create_many(…):
      requests: at-1 named required
      idempotency_key: named
      patience: named
    delete(…):
      video: at-1 named required
    delete_file(…):
      file_id: at-1 named required
    download(…):
      video: at-1 named required
      target: at-2 named
      variant: named
    edit(…):
      prompt: at-1 named required
      video: at-2 named required
      settings: at-3 named
      webhook_url: named
      priority: named
      idempotency_key: named
      user: named
      metadata: named
      deadline_seconds: named
    extend(…):
      video: at-1 named required
      prompt: at-2 named required
      seconds: at-3 named required
      webhook_url: named
      priority: named
      idempotency_key: named
      user: named
      metadata: named
      deadline_seconds: named
    finish(…):
      video: at-1 named required
      webhook_url: named
      priority: named
      idempotency_key: named
      user: named
      metadata: named
      deadline_seconds: named
    follow(…):
      videos: at-1 named required
      in_flight: named
      patience: named
    follow_batch(…):
      batch: at-1 named required
      on_change: named
    generate(…):
      prompt: at-1 named required
      settings: at-2 named
      timeout: named
      on_change: named
      patience: named
    iterate(…):
      limit: named
      order: named
    links(…):
      video: at-1 named required
      expires_in: named
    list(…):
      limit: named
      after: named
      order: named
    list_batches(…):
      limit: named
      after: named
    list_jobs(…):
      where: at-1 named
      limit: named
      after: named
    models(…): {}
    operator_log(…):
      action: named
      limit: named
      after: named
    operator_status(…): {}
    perform(…):
      flow: at-1 named required
    plan(…):
      prompt: at-1 named required
      settings: at-2 named
    play(…):
      video: at-1 named required
      offset: named
      patience: named
    ready(…):
      timeout: named
    remix(…):
      video: at-1 named required
      prompt: at-2 named required
      webhook_url: named
      priority: named
      idempotency_key: named
      user: named
      metadata: named
      deadline_seconds: named
    resolve_names(…):
      where: at-1 named required
    retrieve(…):
      video: at-1 named required
    retrieve_batch(…):
      batch: at-1 named required
    retrieve_job(…):
      video_id: at-1 named required
    retry_jobs(…):
      where: at-1 named
      ids: named
      all: named
      dry_run: named
    set_draining(…):
      is_draining: at-1 named required
    set_paused(…):
      is_paused: at-1 named required
    stream(…):
      video: at-1 named required
    upload_media(…):
      media: at-1 named required
    upload_requests(…):
      requests: at-1 named required
    usage(…):
      where: at-1 named
      group_by: named
    usage_csv(…):
      where: at-1 named
      group_by: named
    wait(…):
      video: at-1 named required
      timeout: named
      on_change: named
      patience: named
  aiprod_client.Content:
    (…):
      media_type: at-1 named required
      size: at-2 named required
      data: at-3 named
    data: property
    media_type: property
    size: property
  aiprod_client.Event: {}
  aiprod_client.Finding:
    (…):
      kind: at-1 named required
      at_seconds: at-2 named required
      text: at-3 named required
    at_seconds: property
    kind: property
    text: property
  aiprod_client.GeneratedVideo:
    (…):
      data: at-1 named required
      seed: at-2 named required
      pipeline: at-3 named required
      frames_sha256: at-4 named required
      seconds: at-5 named required
      timings: at-6 named required
      media_type: at-7 named
      id: at-8 named
      warnings: at-9 named
    data: property
    frames_sha256: property
    id: property
    media_type: property
    pipeline: property
    save(…):
      path: at-1 named required
    seconds: property
    seed: property
    timings: property
    warnings: property
  aiprod_client.JobError:
    (…):
      code: at-1 named required
      message: at-2 named required
    code: property
    message: property
  aiprod_client.JobFilter:
    (…):
      tenant: at-1 named
      key: at-2 named
      user: at-3 named
      model: at-4 named
      status: at-5 named
      error: at-6 named
      since: at-7 named
      until: at-8 named
      id: at-9 named
    error: property
    id: property
    key: property
    model: property
    since: property
    status: property
    tenant: property
    until: property
    user: property
  aiprod_client.JobProgress:
    (…):
      step: at-1 named required
      stage: at-2 named required
      done: at-3 named
      total: at-4 named
    done: property
    stage: property
    step: property
    total: property
  aiprod_client.Keyframe:
    (…):
      picture: at-1 named required
      frame: at-2 named required
      strength: at-3 named
    frame: property
    picture: property
    strength: property
  aiprod_client.NoAnswerError:
    (…):
      message: at-1 named required
      code: named required
      param: named
      status: named
      request_id: named
      retry_after: named
    caught as:
    - NoAnswerError
    - AiprodClientError
    is_bad_input: property
  aiprod_client.PreviewEvent:
    (…):
      image: at-1 named required
      media_type: at-2 named
    image: property
    media_type: property
  aiprod_client.Result:
    (…):
      index: at-1 named required
      video: at-2 named
      error: at-3 named
    error: property
    index: property
    video: property
  aiprod_client.Retries:
    (…):
      most: at-1 named
      first_delay: at-2 named
      longest_delay: at-3 named
    delay(…):
      failures: at-1 named required
      answer: at-2 named
    first_delay: property
    longest_delay: property
    most: property
  aiprod_client.StageReceipt:
    (…):
      step: at-1 named required
      stage: at-2 named required
      replica: at-3 named
      queued_seconds: at-4 named
      run_seconds: at-5 named
      cache_hit: at-6 named
      attempt: at-7 named
      verdict: at-8 named
      host_seconds: at-9 named
      loras: at-10 named
      left_out: at-11 named
      ranks: at-12 named
    attempt: property
    cache_hit: property
    host_seconds: property
    left_out: property
    loras: property
    queued_seconds: property
    ranks: property
    replica: property
    run_seconds: property
    stage: property
    step: property
    verdict: property
  aiprod_client.StageTime:
    (…):
      step: at-1 named required
      stage: at-2 named required
      seconds: at-3 named required
      left_out: at-4 named
    left_out: property
    seconds: property
    stage: property
    step: property
  aiprod_client.Verdict:
    (…):
      flagged: at-1 named required
      subject: at-2 named
      categories: at-3 named
      scores: at-4 named
      checked: at-5 named
    categories: property
    checked: property
    flagged: property
    scores: property
    subject: property
  aiprod_client.VideoCancelledError:
    (…):
      message: at-1 named required
      code: named required
      job: named required
    caught as:
    - VideoCancelledError
    - AiprodClientError
    is_bad_input: property
  aiprod_client.VideoEvent:
    (…):
      job: at-1 named required
    job: property
  aiprod_client.VideoFailedError:
    (…):
      message: at-1 named required
      code: named required
      job: named required
    caught as:
    - VideoFailedError
    - AiprodClientError
    is_bad_input: property
  aiprod_client.VideoJob:
    (…):
      id: at-1 named required
      status: at-2 named required
      object: at-3 named
      created_at: at-4 named
      completed_at: at-5 named
      expires_at: at-6 named
      model: at-7 named
      pipeline: at-8 named
      prompt: at-9 named
      progress: at-10 named
      seconds: at-11 named
      size: at-12 named
      num_frames: at-13 named
      fps: at-14 named
      seed: at-15 named
      error: at-16 named
      remixed_from_video_id: at-17 named
      priority: at-18 named
      queue_position: at-19 named
      current: at-20 named
      stages: at-21 named
      cost: at-22 named
      media_type: at-23 named
      frames_sha256: at-24 named
      record: at-25 named
      warnings: at-26 named
      findings: at-27 named
      quality: at-28 named
      draft: at-29 named
      finished_from_video_id: at-30 named
      extended_from_video_id: at-31 named
      stream_broken: at-32 named
      metadata: at-33 named
      queue_hold: at-34 named
      deadline_seconds: at-35 named
    completed_at: property
    cost: property
    created_at: property
    current: property
    deadline_seconds: property
    draft: property
    error: property
    expires_at: property
    extended_from_video_id: property
    findings: property
    finished_from_video_id: property
    fps: property
    frames_sha256: property
    id: property
    is_final: property
    media_type: property
    metadata: property
    model: property
    num_frames: property
    object: property
    pipeline: property
    priority: property
    progress: property
    prompt: property
    quality: property
    queue_hold: property
    queue_position: property
    record: property
    remixed_from_video_id: property
    seconds: property
    seed: property
    size: property
    stages: property
    status: property
    stream_broken: property
    warnings: property
  aiprod_client.VideoLinks:
    (…):
      id: at-1 named required
      expires_at: at-2 named required
      video: at-3 named required
      thumbnail: at-4 named required
      spritesheet: at-5 named required
      preview: at-6 named required
      stream: at-7 named required
      events: at-8 named required
      ends_with_key: at-9 named
    ends_with_key: property
    events: property
    expires_at: property
    id: property
    preview: property
    spritesheet: property
    stream: property
    thumbnail: property
    video: property
  aiprod_client.VideoPage:
    (…):
      data: at-1 named required
      first_id: at-2 named
      last_id: at-3 named
      has_more: at-4 named
    data: property
    first_id: property
    has_more: property
    last_id: property
  aiprod_client.VideoSettings:
    (…):
      model: named
      pipeline: named
      size: named
      num_frames: named
      seconds: named
      fps: named
      num_inference_steps: named
      guidance_scale: named
      guidance_scale_2: named
      boundary_ratio: named
      guidance_interval: named
      guidance_reuse_after: named
      flow_shift: named
      negative_prompt: named
      seed: named
      acceleration: named
      draft: named
      best_of: named
      quality_threshold: named
      image: named
      image_strength: named
      first_frame_model: named
      last_frame: named
      reference_images: named
      reference_videos: named
      reference_sounds: named
      mask: named
      mask_video: named
      keyframes: named
      reference_video: named
      reference_strength: named
      control: named
      tracks: named
      control_strength: named
      sound: named
      camera: named
      loras: named
      output_format: named
      stream: named
      more: named
    acceleration: property
    best_of: property
    body(…):
      prompt: at-1 named required
    boundary_ratio: property
    camera: property
    control: property
    control_strength: property
    draft: property
    first_frame_model: property
    flow_shift: property
    fps: property
    guidance_interval: property
    guidance_reuse_after: property
    guidance_scale: property
    guidance_scale_2: property
    image: property
    image_strength: property
    keyframes: property
    last_frame: property
    loras: property
    mask: property
    mask_video: property
    model: property
    more: property
    negative_prompt: property
    num_frames: property
    num_inference_steps: property
    output_format: property
    pipeline: property
    quality_threshold: property
    reference_images: property
    reference_sounds: property
    reference_strength: property
    reference_video: property
    reference_videos: property
    seconds: property
    seed: property
    size: property
    sound: property
    stream: property
    tracks: property
  aiprod_client.VideoTimeoutError:
    (…):
      message: at-1 named required
      code: named required
      param: named
      status: named
      request_id: named
      retry_after: named
    caught as:
    - VideoTimeoutError
    - AiprodClientError
    is_bad_input: property
  aiprod_client.WebhookVerificationError:
    (…):
      message: at-1 named required
      code: named required
      param: named
      status: named
      request_id: named
      retry_after: named
    caught as:
    - WebhookVerificationError
    - AiprodClientError
    is_bad_input: property
  aiprod_client.verify_webhook:
    payload: at-1 named required
    headers: at-2 named required
    secret: at-3 named required
  aiprod_client.grpc_client.ask_for:
    prompt: at-1 named required
    settings: at-2 named
  aiprod_client.grpc_client.GrpcClient:
    (…):
      target: at-1 named
      api_key: named
      application: named
      timeout: named
      tls: named
    __enter__: method
    batch_results(…):
      batch_id: at-1 named required
      after: named
    batches(…):
      limit: named
      after: named
    cancel(…):
      video_id: at-1 named required
    cancel_batch(…):
      batch_id: at-1 named required
    chunks(…):
      request: at-1 named required
    close(…): {}
    create(…):
      request: at-1 named required
      idempotency_key: named
    create_batch(…):
      file_id: at-1 named required
      hours: named
      idempotency_key: named
    create_many(…):
      requests: at-1 named required
      idempotency_key: named
      patience: named
    delete(…):
      video_id: at-1 named required
    delete_file(…):
      file_id: at-1 named required
    download(…):
      video_id: at-1 named required
      variant: named
    download_file(…):
      file_id: at-1 named required
    edit(…):
      request: at-1 named required
      idempotency_key: named
    extend(…):
      request: at-1 named required
      idempotency_key: named
    files(…):
      purpose: named
      page: named
    finish(…):
      video_id: at-1 named required
      idempotency_key: named
      user: named
      metadata: named
      deadline_seconds: named
    follow(…):
      videos: at-1 named required
      in_flight: named
      patience: named
    generate(…):
      request: at-1 named required
      idempotency_key: named
    generate_images(…):
      request: at-1 named required
      idempotency_key: named
    get(…):
      video_id: at-1 named required
    get_batch(…):
      batch_id: at-1 named required
    get_file(…):
      file_id: at-1 named required
    health(…): {}
    links(…):
      video_id: at-1 named required
      expires_in: named
    model(…):
      name: at-1 named required
    models(…): {}
    plan(…):
      request: at-1 named required
    play(…):
      video_id: at-1 named required
      offset: named
      patience: named
    remix(…):
      video_id: at-1 named required
      prompt: at-2 named required
      idempotency_key: named
      user: named
      metadata: named
      deadline_seconds: named
    upload_file(…):
      content: at-1 named required
    upload_media(…):
      media: at-1 named required
    usage(…):
      request: at-1 named
    videos(…):
      order: named
      page: named
      status: named
      model: named
    watch(…):
      video_id: at-1 named required
      previews: named
  aiprod_client.grpc_client.AsyncGrpcClient:
    (…):
      target: at-1 named
      api_key: named
      application: named
      timeout: named
      tls: named
    __aenter__: method
    close(…): {}
    create_many(…):
      requests: at-1 named required
      idempotency_key: named
      patience: named
    download(…):
      video_id: at-1 named required
      variant: named
    follow(…):
      videos: at-1 named required
      in_flight: named
      patience: named
  aiprod_components.watermarks.detect:
    frames: at-1 named required
    key: named required
serve_config:
  deployments.graph:family:
    args:
      name: string required
      weights: string null
      loras: string null
      prompt_enhancer: string null
      depth_estimator: string null
      pose_estimator: string null
      flow_estimator: string null
      reward: string null
      watermark: string null
      acceleration: string none regular null
      tiny_decoder: string null
      magnitudes: string null
      lora_gpu_bytes: integer null
      lora_host_bytes: integer null
      video_codec: string h264 h265 null
      video_preset: string null
      video_crf: number null
      nvenc: boolean null
      shared_stages: array null
      shared_stages[]: string
      url: string array null
      url[]: string
      engine: string null
      model: string null
      key_variable: string null
      in_flight: integer null
      size_multiple: integer null
      defaults: object null
      defaults.size: string required
      defaults.num_frames: integer required
      defaults.fps: number required
      dialect: object null
      dialect.add: object
      dialect.add_with_picture: object
      dialect.rename: object
      dialect.rename.*: string
      dialect.omit: array
      dialect.omit[]: string
      dialect.body: string form json
      precision: string null
      compile: boolean null
      cache: number null
      reference: boolean null
      attention: string null
      cuda_graphs: boolean null
      offload: string null
      tiling: string null
      transformer: string null
      transformer_2: string null
      text_encoder: string null
      vae: string null
      variant: string null
      upsampler: string null
      distilled_lora: string null
      workflow: string null
      audio_vae: string null
      max_reference_tokens: integer null
      text_model: string null
      sparsity: number null
      qkv_layout: string null
      parallel: string null
      split: boolean null
    deployments:
      family: &id002 {}
      prompt_enhancer: &id001
        threads: integer string auto
        batch: integer null
        min_ranks: integer null
        weights: string null
        prompts: array
        prompts[]: string
        hung_seconds: number
        max_step_seconds: number
        host_bytes: integer
      text_encoder: *id001
      vae_encoder: *id001
      audio_encoder: *id001
      denoiser: *id001
      denoiser_2: *id001
      reward: *id001
      upsampler: *id001
      refiner: *id001
      audio_decoder: *id001
      vae_decoder: *id001
      optical_flow: *id001
      engine: *id001
  deployments.graph:shared:
    args:
      families: array required
      families[]: object
      families[].name: string required
      families[].weights: string null
      families[].loras: string null
      families[].prompt_enhancer: string null
      families[].depth_estimator: string null
      families[].pose_estimator: string null
      families[].flow_estimator: string null
      families[].reward: string null
      families[].watermark: string null
      families[].acceleration: string none regular null
      families[].tiny_decoder: string null
      families[].magnitudes: string null
      families[].lora_gpu_bytes: integer null
      families[].lora_host_bytes: integer null
      families[].video_codec: string h264 h265 null
      families[].video_preset: string null
      families[].video_crf: number null
      families[].nvenc: boolean null
      families[].shared_stages: array null
      families[].shared_stages[]: string
      families[].url: string array null
      families[].url[]: string
      families[].engine: string null
      families[].model: string null
      families[].key_variable: string null
      families[].in_flight: integer null
      families[].size_multiple: integer null
      families[].defaults: object null
      families[].defaults.size: string required
      families[].defaults.num_frames: integer required
      families[].defaults.fps: number required
      families[].dialect: object null
      families[].dialect.add: object
      families[].dialect.add_with_picture: object
      families[].dialect.rename: object
      families[].dialect.rename.*: string
      families[].dialect.omit: array
      families[].dialect.omit[]: string
      families[].dialect.body: string form json
      families[].precision: string null
      families[].compile: boolean null
      families[].cache: number null
      families[].reference: boolean null
      families[].attention: string null
      families[].cuda_graphs: boolean null
      families[].offload: string null
      families[].tiling: string null
      families[].transformer: string null
      families[].transformer_2: string null
      families[].text_encoder: string null
      families[].vae: string null
      families[].variant: string null
      families[].upsampler: string null
      families[].distilled_lora: string null
      families[].workflow: string null
      families[].audio_vae: string null
      families[].max_reference_tokens: integer null
      families[].text_model: string null
      families[].sparsity: number null
      families[].qkv_layout: string null
      families[].parallel: string null
      families[].split: boolean null
      stages: array null
      stages[]: string
    deployments:
      stages:
        threads: integer string auto
        batch: integer null
        min_ranks: integer null
        weights: string null
        prompts: array
        prompts[]: string
        hung_seconds: number
        max_step_seconds: number
        host_bytes: integer
        jobs_per_round: integer
  deployments.graph:api:
    args:
      families: array required
      families[]: object
      families[].name: string required
      families[].weights: string null
      families[].loras: string null
      families[].prompt_enhancer: string null
      families[].depth_estimator: string null
      families[].pose_estimator: string null
      families[].flow_estimator: string null
      families[].reward: string null
      families[].watermark: string null
      families[].acceleration: string none regular null
      families[].tiny_decoder: string null
      families[].magnitudes: string null
      families[].lora_gpu_bytes: integer null
      families[].lora_host_bytes: integer null
      families[].video_codec: string h264 h265 null
      families[].video_preset: string null
      families[].video_crf: number null
      families[].nvenc: boolean null
      families[].shared_stages: array null
      families[].shared_stages[]: string
      families[].url: string array null
      families[].url[]: string
      families[].engine: string null
      families[].model: string null
      families[].key_variable: string null
      families[].in_flight: integer null
      families[].size_multiple: integer null
      families[].defaults: object null
      families[].defaults.size: string required
      families[].defaults.num_frames: integer required
      families[].defaults.fps: number required
      families[].dialect: object null
      families[].dialect.add: object
      families[].dialect.add_with_picture: object
      families[].dialect.rename: object
      families[].dialect.rename.*: string
      families[].dialect.omit: array
      families[].dialect.omit[]: string
      families[].dialect.body: string form json
      families[].precision: string null
      families[].compile: boolean null
      families[].cache: number null
      families[].reference: boolean null
      families[].attention: string null
      families[].cuda_graphs: boolean null
      families[].offload: string null
      families[].tiling: string null
      families[].transformer: string null
      families[].transformer_2: string null
      families[].text_encoder: string null
      families[].vae: string null
      families[].variant: string null
      families[].upsampler: string null
      families[].distilled_lora: string null
      families[].workflow: string null
      families[].audio_vae: string null
      families[].max_reference_tokens: integer null
      families[].text_model: string null
      families[].sparsity: number null
      families[].qkv_layout: string null
      families[].parallel: string null
      families[].split: boolean null
      data: string null
      database: string null
      artifacts: string null
      links: boolean string
      public_url: string null
      keys: boolean
      allowed_origins: array
      allowed_origins[]: string
      rate: string
      read_rate: string null
      retention_hours: number null
      draft_hours: number
      reserve_bytes: integer null
      aliases: object
      aliases.*: string
      cancelled_as: string cancelled failed
      queue: object
      queue.max_queued_of_all: integer
      queue.max_queued: integer
      queue.max_running: integer
      queue.max_cost_per_day: number
      queue.seconds_per_priority: number
      queue.max_batches: integer
      queue.max_file_bytes: integer
      cache: object
      cache.max_bytes: integer
      cache.share_prompts: boolean
      outgoing: object
      outgoing.enabled: boolean
      outgoing.allow_networks: array
      outgoing.allow_networks[]: string
      outgoing.deny_networks: array
      outgoing.deny_networks[]: string
      outgoing.max_bytes: integer
      outgoing.timeout_s: number
      outgoing.authorities: string null
      provenance: object null
      provenance.certificate: string required
      provenance.key: string required
      moderation: object null
      moderation.text: object null
      moderation.text.model: string null
      moderation.text.refuse: object
      moderation.text.refuse.*: number
      moderation.text.url: string null
      moderation.text.key_variable: string null
      moderation.text.timeout_s: number
      moderation.pictures: object null
      moderation.pictures.model: string null
      moderation.pictures.refuse: object
      moderation.pictures.refuse.*: number
      moderation.pictures.url: string null
      moderation.pictures.key_variable: string null
      moderation.pictures.timeout_s: number
      moderation.frames_per_second: number
      analytics: object
      analytics.gpu_hour_price: number null
      analytics.kept_days: integer
    deployments:
      ingress: *id002
      dispatcher:
        slots: integer
        lease_seconds: number
        max_attempts: integer
        refused_seconds: number
        max_wait_hours: number
        unserved_hours: number
        stall_seconds: number
      moderator: *id002
  deployments.autoscaling:WorkPolicy:
    horizon_seconds: number
    smoothing_seconds: number
    stale_seconds: number
    cards: array
    cards[]: object
    cards[].count: integer required
    cards[].deployments: object required
    cards[].deployments.*: integer
    cards[].start_seconds: number
files:
  traffic.yaml:
    name: string required
    seconds: number required
    seed: integer
    classes: array required
    classes[]: object
    classes[].name: string required
    classes[].persona: string steady burst long_video cancel_happy
    classes[].request: object required
    classes[].arrival: object required
    classes[].arrival.kind: string poisson required bursts at
    classes[].arrival.per_second: number
    classes[].arrival.every: number
    classes[].arrival.size: integer
    classes[].arrival.within: number
    classes[].arrival.seconds: array
    classes[].arrival.seconds[]: number
    classes[].cancels: number
    classes[].cancel_after: number
  times.yaml:
    source: string required
    stages: object required
    stages.*: object
    stages.*.*: object
    stages.*.*.seconds_per_unit: number
    stages.*.*.seconds_per_call: number
    stages.*.*.seconds_per_batch: number
    stages.*.*.points: array
    stages.*.*.points[]: array
    stages.*.*.spread: number
    stages.*.*.host: 'null'
    hop: object
    hop.seconds: number
    hop.seconds_per_megabyte: number
    overhead: object
    overhead.before: number
    overhead.held: number
    overhead.after: number
    contention: object
    contention.exponent: number
  pools.yaml: &id003
    source: string
    pools: array required
    pools[]: object
    pools[].name: string required
    pools[].accelerator: string null
    pools[].gpus: integer
    pools[].min: integer
    pools[].max: integer
    pools[].cpus: integer null
    pools[].memory: string null
    pools[].price_per_hour: number null
    pools[].stages: object
    pools[].stages.*: object
    pools[].stages.*.gpus: number
    pools[].stages.*.cpus: number
    pools[].stages.*.threads: integer
    pools[].stages.*.memory_gb: number
    pools[].cores: integer null
    pools[].speed: number
    pools[].node_selector: object
    pools[].node_selector.*: string
    pools[].part_of: string null
    pools[].idle_seconds: integer
    pools[].api: boolean
    pools[].notice_seconds: integer null
    monolith: object null
    monolith.accelerator: string required
    monolith.price_per_hour: number required
    monolith.memory_gb: number null
    monolith.speed: number
    models: string null
    cache: object null
    cache.gigabytes: integer required
    cache.storage_class: string null
    cache.one_node: boolean
    start_cache: object null
    start_cache.claim: string required
    start_cache.gigabytes: integer required
    runtime_class: string null
  k8s pools.yaml: *id003
  recipe of text_encoder:
    component: string text_encoder required
    schedule: object required
    schedule.steps: integer required
    schedule.learning_rate: number required
    schedule.warmup: number
    schedule.gradient_clip: number
    schedule.ema_decay: number
    schedule.checkpoint_every_seconds: number
    schedule.weight_decay: number
    schedule.share: number
    seed: integer
    threads: integer
    device: string
    precision: string fastest bfloat16 float32
    optimizer: string muon adamw
    accumulation: integer
    checkpointing: boolean
    offloaded: boolean
    model: object null
    model.tokenizer: string required
    model.vocabulary: integer required
    model.hidden: integer required
    model.layers: integer required
    model.heads: integer required
    model.head_width: integer required
    model.feed_forward: integer required
    model.max_tokens: integer required
    model.output_width: integer
    model.neighbours: integer
    model.known_words: integer
    model.word_width: integer
    model.late_terms: boolean
    model.published: object null
    pretrained: string null
    readers: array
    readers[]: string
    reading_weight: number
    scenes_for_words: integer
    batch: integer required
    pass_size: integer required
    mix: object required
    mix.two_objects: number
    mix.patterns: number
    mix.cameras: number
    mix.pairs: string
    mix.motions: array null
    mix.motions[]: string
    mix.shapes: array
    mix.shapes[]: string
    english_share: number required
    drop: number required
  recipe of vae:
    component: string vae required
    schedule: object required
    schedule.steps: integer required
    schedule.learning_rate: number required
    schedule.warmup: number
    schedule.gradient_clip: number
    schedule.ema_decay: number
    schedule.checkpoint_every_seconds: number
    schedule.weight_decay: number
    schedule.share: number
    seed: integer
    threads: integer
    device: string
    precision: string fastest bfloat16 float32
    optimizer: string muon adamw
    accumulation: integer
    checkpointing: boolean
    offloaded: boolean
    model: object required
    model.widths: array required
    model.widths[]: integer
    model.latent_channels: integer required
    model.attention_heads: integer required
    model.attention_window: integer required
    model.strides: array
    model.strides[]: array
    model.residual_blocks: array
    model.residual_blocks[]: integer
    model.linear_code: boolean
    model.pixel_filter: boolean
    start_from: string null required
    frozen_encoder: boolean
    mse_weight: number
    l1_weight: number
    kl_weight: number
    statistics_clips: integer
    fitted_batches: integer
    clips: array required
    clips[]: object
    clips[].batch: integer required
    clips[].num_frames: integer required
    clips[].size: integer required
    clips[].crop: integer null
    clips[].weight: number required
    clips[].final_weight: number required
    mixes: array required
    mixes[]: object
    mixes[].mix: object required
    mixes[].mix.two_objects: number
    mixes[].mix.patterns: number
    mixes[].mix.cameras: number
    mixes[].mix.pairs: string
    mixes[].mix.motions: array null
    mixes[].mix.motions[]: string
    mixes[].mix.shapes: array
    mixes[].mix.shapes[]: string
    mixes[].weight: number required
  recipe of audio_vae:
    component: string audio_vae required
    schedule: object required
    schedule.steps: integer required
    schedule.learning_rate: number required
    schedule.warmup: number
    schedule.gradient_clip: number
    schedule.ema_decay: number
    schedule.checkpoint_every_seconds: number
    schedule.weight_decay: number
    schedule.share: number
    seed: integer
    threads: integer
    device: string
    precision: string fastest bfloat16 float32
    optimizer: string muon adamw
    accumulation: integer
    checkpointing: boolean
    offloaded: boolean
    model: object required
    model.sample_rate: integer required
    model.window: integer required
    model.hop: integer required
    model.bands: integer required
    model.latent_channels: integer required
    model.width: integer required
    model.halvings: integer required
    start_from: string audio_vae null
    kept: number
    kl_weight: number required
    statistics_batches: integer
    sounds: object required
    sounds.batch: integer required
    sounds.latents: integer required
    sounds.sounding: number required
    sounds.foreign: number
    sounds.mix: object
    sounds.mix.two_objects: number
    sounds.mix.patterns: number
    sounds.mix.cameras: number
    sounds.mix.pairs: string
    sounds.mix.motions: array null
    sounds.mix.motions[]: string
    sounds.mix.shapes: array
    sounds.mix.shapes[]: string
  recipe of vocoder:
    component: string vocoder required
    schedule: object required
    schedule.steps: integer required
    schedule.learning_rate: number required
    schedule.warmup: number
    schedule.gradient_clip: number
    schedule.ema_decay: number
    schedule.checkpoint_every_seconds: number
    schedule.weight_decay: number
    schedule.share: number
    seed: integer
    threads: integer
    device: string
    precision: string fastest bfloat16 float32
    optimizer: string muon adamw
    accumulation: integer
    checkpointing: boolean
    offloaded: boolean
    model: object required
    model.sample_rate: integer required
    model.window: integer required
    model.hop: integer required
    model.bands: integer required
    model.width: integer required
    model.blocks: integer required
    start_from: string vocoder null
    blur: number required
    sounds: object required
    sounds.batch: integer required
    sounds.latents: integer required
    sounds.sounding: number required
    sounds.foreign: number
    sounds.mix: object
    sounds.mix.two_objects: number
    sounds.mix.patterns: number
    sounds.mix.cameras: number
    sounds.mix.pairs: string
    sounds.mix.motions: array null
    sounds.mix.motions[]: string
    sounds.mix.shapes: array
    sounds.mix.shapes[]: string
    compression: integer required
  recipe of sound_stream:
    component: string sound_stream required
    schedule: object required
    schedule.steps: integer required
    schedule.learning_rate: number required
    schedule.warmup: number
    schedule.gradient_clip: number
    schedule.ema_decay: number
    schedule.checkpoint_every_seconds: number
    schedule.weight_decay: number
    schedule.share: number
    seed: integer
    threads: integer
    device: string
    precision: string fastest bfloat16 float32
    optimizer: string muon adamw
    accumulation: integer
    checkpointing: boolean
    offloaded: boolean
    model: object required
    model.sound: object required
    model.sound.latent_channels: integer required
    model.sound.width: integer required
    model.sound.heads: integer required
    model.sound.attention_blocks: integer required
    model.sound.convolution_blocks: integer required
    model.sound.text_width: integer
    model.sound.feed_forward: integer
    model.sound.skip: number
    model.sound.periods: array
    model.sound.pixel_periods: array
    model.sound.patch: integer
    model.sound.passes_latents: boolean
    model.sound.cross_gate: boolean
    model.sound.input_scale: number
    model.video_width: integer required
    model.bridge_width: integer required
    model.lag: number
    start_from: string sound_stream null required
    listening: boolean required
    sigmas: object required
    sigmas.mean: number required
    sigmas.std: number required
    sigmas.highest: number
    given: number required
    apart: number required
    cache: string required
    clips: array required
    clips[]: object
    clips[].size: integer required
    clips[].num_frames: integer required
    clips[].count: integer required
    clips[].batch: integer required
    clips[].weight: number required
    clips[].mix: object
    clips[].mix.two_objects: number
    clips[].mix.patterns: number
    clips[].mix.cameras: number
    clips[].mix.pairs: string
    clips[].mix.motions: array null
    clips[].mix.motions[]: string
    clips[].mix.shapes: array
    clips[].mix.shapes[]: string
    clips[].shown: integer null
    clips[].half: integer
    captions: object required
    captions.english_share: number required
    captions.dropout: number required
    captions.attribute_drop: number required
    captions.other_motion: number
    captions.no_camera: number
    bouncing: number required
  recipe of denoiser: &id004
    component: string denoiser refiner canny controls flow depth detail pose camera required
    schedule: object required
    schedule.steps: integer required
    schedule.learning_rate: number required
    schedule.warmup: number
    schedule.gradient_clip: number
    schedule.ema_decay: number
    schedule.checkpoint_every_seconds: number
    schedule.weight_decay: number
    schedule.share: number
    seed: integer
    threads: integer
    device: string
    precision: string fastest bfloat16 float32
    optimizer: string muon adamw
    accumulation: integer
    checkpointing: boolean
    offloaded: boolean
    model: object required
    model.latent_channels: integer required
    model.width: integer required
    model.heads: integer required
    model.attention_blocks: integer required
    model.convolution_blocks: integer required
    model.text_width: integer
    model.feed_forward: integer
    model.skip: number
    model.periods: array
    model.pixel_periods: array
    model.patch: integer
    model.passes_latents: boolean
    model.cross_gate: boolean
    model.input_scale: number
    start_from: string null required
    sigmas: object required
    sigmas.mean: number required
    sigmas.std: number required
    sigmas.highest: number
    given: object required
    given.first: number required
    given.beginning: number required
    given.stills: number required
    drafts: object null
    drafts.blur: number required
    drafts.lowest: number required
    drafts.highest: number required
    control: object null
    control.rank: integer required
    control.modules: string required
    control.name: string required
    control.downscale: integer
    control.start_from: string null
    control.noisy: number
    control.own_steps: boolean
    camera: object null
    camera.rank: integer required
    camera.modules: string required
    camera.move: string required
    camera.start_from: string null
    stress: object
    stress.composition: number
    stress.motion: number
    stress.light: number
    stress.hard_clips: number
    merged: object null
    merged.rank: integer required
    merged.modules: string required
    stored_as: string float16 float32
    cache: string required
    clips: array required
    clips[]: object
    clips[].size: integer required
    clips[].num_frames: integer required
    clips[].count: integer required
    clips[].batch: integer required
    clips[].weight: number required
    clips[].mix: object
    clips[].mix.two_objects: number
    clips[].mix.patterns: number
    clips[].mix.cameras: number
    clips[].mix.pairs: string
    clips[].mix.motions: array null
    clips[].mix.motions[]: string
    clips[].mix.shapes: array
    clips[].mix.shapes[]: string
    clips[].shown: integer null
    clips[].half: integer
    captions: object required
    captions.english_share: number required
    captions.dropout: number required
    captions.attribute_drop: number required
    captions.other_motion: number
    captions.no_camera: number
  recipe of upsampler:
    component: string upsampler required
    schedule: object required
    schedule.steps: integer required
    schedule.learning_rate: number required
    schedule.warmup: number
    schedule.gradient_clip: number
    schedule.ema_decay: number
    schedule.checkpoint_every_seconds: number
    schedule.weight_decay: number
    schedule.share: number
    seed: integer
    threads: integer
    device: string
    precision: string fastest bfloat16 float32
    optimizer: string muon adamw
    accumulation: integer
    checkpointing: boolean
    offloaded: boolean
    model: object required
    model.latent_channels: integer required
    model.width: integer required
    model.blocks: integer required
    model.numerator: integer
    model.denominator: integer
    model.temporal: boolean
    model.linear_map: boolean
    start_from: string null
    blur: number required
    cache: string required
    mix: object required
    mix.two_objects: number
    mix.patterns: number
    mix.cameras: number
    mix.pairs: string
    mix.motions: array null
    mix.motions[]: string
    mix.shapes: array
    mix.shapes[]: string
    batch: integer required
    num_frames: integer required
    half_size: integer required
    half_count: integer required
    full_count: integer required
  recipe of refiner: *id004
  recipe of canny: *id004
  recipe of controls: *id004
  recipe of flow: *id004
  recipe of depth: *id004
  recipe of detail: *id004
  recipe of pose: *id004
  recipe of patterns: &id005
    component: string patterns patterns_refiner required
    schedule: object required
    schedule.steps: integer required
    schedule.learning_rate: number required
    schedule.warmup: number
    schedule.gradient_clip: number
    schedule.ema_decay: number
    schedule.checkpoint_every_seconds: number
    schedule.weight_decay: number
    schedule.share: number
    seed: integer
    threads: integer
    device: string
    precision: string fastest bfloat16 float32
    optimizer: string muon adamw
    accumulation: integer
    checkpointing: boolean
    offloaded: boolean
    model: object required
    model.latent_channels: integer required
    model.width: integer required
    model.heads: integer required
    model.attention_blocks: integer required
    model.convolution_blocks: integer required
    model.text_width: integer
    model.feed_forward: integer
    model.skip: number
    model.periods: array
    model.pixel_periods: array
    model.patch: integer
    model.passes_latents: boolean
    model.cross_gate: boolean
    model.input_scale: number
    start_from: string null required
    sigmas: object required
    sigmas.mean: number required
    sigmas.std: number required
    sigmas.highest: number
    given: object required
    given.first: number required
    given.beginning: number required
    given.stills: number required
    drafts: object null
    drafts.blur: number required
    drafts.lowest: number required
    drafts.highest: number required
    control: object null
    control.rank: integer required
    control.modules: string required
    control.name: string required
    control.downscale: integer
    control.start_from: string null
    control.noisy: number
    control.own_steps: boolean
    camera: object null
    camera.rank: integer required
    camera.modules: string required
    camera.move: string required
    camera.start_from: string null
    stress: object
    stress.composition: number
    stress.motion: number
    stress.light: number
    stress.hard_clips: number
    merged: object null
    merged.rank: integer required
    merged.modules: string required
    stored_as: string float16 float32
    cache: string required
    clips: array required
    clips[]: object
    clips[].size: integer required
    clips[].num_frames: integer required
    clips[].count: integer required
    clips[].batch: integer required
    clips[].weight: number required
    clips[].mix: object
    clips[].mix.two_objects: number
    clips[].mix.patterns: number
    clips[].mix.cameras: number
    clips[].mix.pairs: string
    clips[].mix.motions: array null
    clips[].mix.motions[]: string
    clips[].mix.shapes: array
    clips[].mix.shapes[]: string
    clips[].shown: integer null
    clips[].half: integer
    captions: object required
    captions.english_share: number required
    captions.dropout: number required
    captions.attribute_drop: number required
    captions.other_motion: number
    captions.no_camera: number
    shared: object required
    shared.rank: integer required
    shared.modules: string required
    moves: object null
    moves.rank: integer required
    moves.modules: string required
    things: number
  recipe of patterns_refiner: *id005
  recipe of distilled:
    component: string distilled required
    schedule: object required
    schedule.steps: integer required
    schedule.learning_rate: number required
    schedule.warmup: number
    schedule.gradient_clip: number
    schedule.ema_decay: number
    schedule.checkpoint_every_seconds: number
    schedule.weight_decay: number
    schedule.share: number
    seed: integer
    threads: integer
    device: string
    precision: string fastest bfloat16 float32
    optimizer: string muon adamw
    accumulation: integer
    checkpointing: boolean
    offloaded: boolean
    teacher: string denoiser required
    start_from: string distilled null
    rank: integer required
    modules: string required
    count: integer required
    batch: integer required
    pace: integer required
    pinned_share: number required
    cache: string required
    size: integer required
    num_frames: integer required
    held_out: integer required
    student_steps: integer required
    mix: object required
    mix.two_objects: number
    mix.patterns: number
    mix.cameras: number
    mix.pairs: string
    mix.motions: array null
    mix.motions[]: string
    mix.shapes: array
    mix.shapes[]: string
    english_share: number required
  recipe of temporal_upsampler: &id006
    component: string temporal_upsampler upsampler_3_2 upsampler_3_4 upsampler_4_1 required
    schedule: object required
    schedule.steps: integer required
    schedule.learning_rate: number required
    schedule.warmup: number
    schedule.gradient_clip: number
    schedule.ema_decay: number
    schedule.checkpoint_every_seconds: number
    schedule.weight_decay: number
    schedule.share: number
    seed: integer
    threads: integer
    device: string
    precision: string fastest bfloat16 float32
    optimizer: string muon adamw
    accumulation: integer
    checkpointing: boolean
    offloaded: boolean
    model: object required
    model.latent_channels: integer required
    model.width: integer required
    model.blocks: integer required
    model.numerator: integer
    model.denominator: integer
    model.temporal: boolean
    model.linear_map: boolean
    start_from: string null
    blur: number required
    cache: string required
    mix: object required
    mix.two_objects: number
    mix.patterns: number
    mix.cameras: number
    mix.pairs: string
    mix.motions: array null
    mix.motions[]: string
    mix.shapes: array
    mix.shapes[]: string
    batch: integer required
    low: object required
    low.size: integer required
    low.num_frames: integer required
    low.count: integer required
    low.frame_rate: number
    high: object required
    high.size: integer required
    high.num_frames: integer required
    high.count: integer required
    high.frame_rate: number
  recipe of upsampler_3_2: *id006
  recipe of upsampler_3_4: *id006
  recipe of upsampler_4_1: *id006
  recipe of raft:
    component: string raft required
    schedule: object required
    schedule.steps: integer required
    schedule.learning_rate: number required
    schedule.warmup: number
    schedule.gradient_clip: number
    schedule.ema_decay: number
    schedule.checkpoint_every_seconds: number
    schedule.weight_decay: number
    schedule.share: number
    seed: integer
    threads: integer
    device: string
    precision: string fastest bfloat16 float32
    optimizer: string muon adamw
    accumulation: integer
    checkpointing: boolean
    offloaded: boolean
    model: object required
    model.feature_widths: array
    model.context_widths: array
    model.bottleneck: boolean
    model.context_norm: boolean
    model.levels: integer
    model.radius: integer
    model.correlation_widths: array
    model.correlation_widths[]: integer
    model.flow_widths: array
    model.motion_width: integer
    model.hidden: integer
    model.kernels: array
    model.kernels[]: array
    model.head_width: integer
    model.mask_width: integer
    start_from: string raft null
    mix: object required
    mix.two_objects: number
    mix.patterns: number
    mix.cameras: number
    mix.pairs: string
    mix.motions: array null
    mix.motions[]: string
    mix.shapes: array
    mix.shapes[]: string
    size: integer required
    crops: array required
    crops[]: integer
    num_frames: integer required
    frame_rates: array required
    frame_rates[]: number
    batch: integer required
    updates: integer required
    coarse_updates: integer
    decay: number required
    noise: number required
    layers: object null
    layers.batch: integer required
    layers.textures: integer required
    layers.top_speed: number required
    layers.weight: number required
  recipe of reward:
    component: string reward required
    schedule: object required
    schedule.steps: integer required
    schedule.learning_rate: number required
    schedule.warmup: number
    schedule.gradient_clip: number
    schedule.ema_decay: number
    schedule.checkpoint_every_seconds: number
    schedule.weight_decay: number
    schedule.share: number
    seed: integer
    threads: integer
    device: string
    precision: string fastest bfloat16 float32
    optimizer: string muon adamw
    accumulation: integer
    checkpointing: boolean
    offloaded: boolean
    model: object required
    model.widths: array required
    model.rows: integer required
    model.shapes: integer required
    cache: string required
    drafts: integer required
    validation_prompts: integer required
    draft_steps: integer required
    batch: integer required
    crops: array required
    crops[]: integer
    ridge: number required
  recipe of preview:
    component: string preview required
    model: object required
    model.latent_channels: integer required
    model.patch: integer required
    ridge: number required
    threads: integer
    device: string
    clips: array required
    clips[]: object
    clips[].size: integer required
    clips[].num_frames: integer required
    clips[].count: integer required
    mix: object required
    mix.two_objects: number
    mix.patterns: number
    mix.cameras: number
    mix.pairs: string
    mix.motions: array null
    mix.motions[]: string
    mix.shapes: array
    mix.shapes[]: string
metrics:
  aiprod_queue_jobs: gauge family status
  aiprod_queue_oldest_wait_seconds: gauge family
  aiprod_queue_limit_jobs: gauge
  aiprod_webhooks: gauge state
  aiprod_kept_bytes: gauge
  aiprod_kept_limit_bytes: gauge
  aiprod_application_running: gauge application
  aiprod_dispatchers: gauge
  aiprod_stage_replicas: gauge family stage
  aiprod_stage_jobs: gauge family stage state
  aiprod_jobs_ended_total: counter family pipeline status reason
  aiprod_attempts_total: counter family outcome
  aiprod_job_seconds: histogram family pipeline
  aiprod_job_wait_seconds: histogram family
  aiprod_stage_run_seconds: histogram family stage
  aiprod_stage_queued_seconds: histogram family stage
  aiprod_batch_size: histogram family stage
  aiprod_gpu_seconds_total: counter family stage
  aiprod_cache_hits_total: counter family stage
  aiprod_object_store_bytes_total: counter family kind
  aiprod_head_silent_seconds: gauge
  aiprod_findings_total: counter family kind
  aiprod_lease_losses_total: counter reason
  aiprod_webhook_deliveries_total: counter result
  aiprod_batch_lines: gauge
  aiprod_file_bytes: gauge
  aiprod_build_info: gauge version
  aiprod_oldest_claimed_job_seconds: gauge family
  aiprod_disk_free_bytes: gauge store
  aiprod_disk_size_bytes: gauge store
  aiprod_disk_reserve_bytes: gauge store
  aiprod_stage_host_seconds: histogram family stage
  aiprod_stage_busy_ratio: gauge family stage
  aiprod_paused: gauge
  aiprod_dispatcher_uptime_seconds: gauge
  aiprod_api_requests_total: counter protocol operation status
  aiprod_api_refusals_total: counter reason
  aiprod_api_seconds: histogram protocol operation
environment:
- AIPROD_ADMIN_DATABASE
- AIPROD_API_KEY
- AIPROD_ARCHITECTURE
- AIPROD_CAPTION_KEY
- AIPROD_CARDS
- AIPROD_DATA
- AIPROD_DEVICE
- AIPROD_PEPPER
- AIPROD_SERVER
- AIPROD_START_CACHE
- AIPROD_START_CACHE_GB
- AIPROD_START_CACHE_RESERVE_GB
- AIPROD_START_PROGRESS
- AIPROD_VAE_ROOM_GB
- AIPROD_WATERMARK_KEY
- OTEL_EXPORTER_OTLP_ENDPOINT
- OTEL_EXPORTER_OTLP_PROTOCOL
- OTEL_SERVICE_NAME
make:
- venv
- demo
- serve
- docs
- test
- test-merge
- test-slow
- test-cluster
- test-image
- test-kuberay
- test-cuda
- faults
- faults-cluster
- loadtest
- bench
- quality
extras:
- gpu
- c2pa
- postgresql
- k8s
- loadtest
- telemetry
- diffusers
- ltx2
- train
- dev
