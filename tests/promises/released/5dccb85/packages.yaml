# Written by python -m tests.promises.packages; surface.py says what the words mean.
aiprod:AiprodError:
  (…): {message: at-1 named required, field: named}
  caught as: [AiprodError]
  code: property
aiprod:CheckpointError:
  (…): {message: at-1 named required, field: named}
  caught as: [CheckpointError, AiprodError]
  code: property
aiprod:ConfigError:
  (…): {message: at-1 named required, field: named}
  caught as: [ConfigError, AiprodError]
  code: property
aiprod:DeviceMemoryError:
  (…): {message: at-1 named required, field: named}
  caught as: [DeviceMemoryError, InvalidRequestError, AiprodError]
  code: property
aiprod:GeneratedVideo:
  (…): {data: at-1 named required, seed: at-2 named required, pipeline: at-3 named required, frames_sha256: at-4 named required,
    seconds: at-5 named required, timings: at-6 named required, media_type: at-7 named, id: at-8 named, warnings: at-9 named}
  data: property
  frames_sha256: property
  id: property
  media_type: property
  pipeline: property
  save(…): {path: at-1 named required}
  seconds: property
  seed: property
  timings: property
  warnings: property
aiprod:InvalidRequestError:
  (…): {message: at-1 named required, field: named}
  caught as: [InvalidRequestError, AiprodError]
  code: property
aiprod:JobProgress:
  (…): {step: at-1 named required, stage: at-2 named required, done: at-3 named, total: at-4 named}
  done: property
  stage: property
  step: property
  total: property
aiprod:Keyframe:
  (…): {picture: at-1 named required, frame: at-2 named required, strength: at-3 named}
  frame: property
  picture: property
  strength: property
aiprod:StageTime:
  (…): {step: at-1 named required, stage: at-2 named required, seconds: at-3 named required, left_out: at-4 named}
  left_out: property
  seconds: property
  stage: property
  step: property
aiprod:UnknownModelError:
  (…): {message: at-1 named required, field: named}
  caught as: [UnknownModelError, InvalidRequestError, AiprodError]
  code: property
aiprod:VideoGenerator:
  (…): {model: at-1 named, weights: named, device: named, options: any}
  __enter__: method
  close(…): {}
  describe(…): {}
  device: property
  from_pretrained(…): {model: at-1 named, weights: named, device: named, options: any}
  generate(…): {prompt: at-1 named required, settings: at-2 named, on_progress: named}
  name: property
  plan(…): {prompt: at-1 named required, settings: at-2 named}
aiprod:VideoSettings:
  (…): {model: named, pipeline: named, size: named, num_frames: named, seconds: named, fps: named, num_inference_steps: named,
    guidance_scale: named, guidance_scale_2: named, boundary_ratio: named, guidance_interval: named, guidance_reuse_after: named,
    flow_shift: named, negative_prompt: named, seed: named, acceleration: named, draft: named, best_of: named, quality_threshold: named,
    image: named, image_strength: named, first_frame_model: named, last_frame: named, reference_images: named, reference_videos: named,
    reference_sounds: named, mask: named, mask_video: named, keyframes: named, reference_video: named, reference_strength: named,
    control: named, tracks: named, control_strength: named, sound: named, camera: named, loras: named, output_format: named,
    stream: named, more: named}
  acceleration: property
  best_of: property
  body(…): {prompt: at-1 named required}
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
aiprod_cli.gpu_check:Report:
  (…): {machine: at-1 named, fault: at-2 named, seconds: at-3 named, checks: at-4 named, card: at-5 named}
  add(…): {result: at-1 named required}
  card: property
  checks: property
  fault: property
  is_well: property
  machine: property
  record(…): {}
  seconds: property
  summary(…): {}
aiprod_cli.gpu_check:check_gpus: {file: at-1 named required, only: named, show: named required, model: named, checker: named,
  patience: named}
aiprod_cli.k8s:apply: {source: at-1 named required, context: at-2 named, namespace: at-3 named, force: at-4 named, dry_run: at-5
    named, wait: at-6 named, timeout: at-7 named, unchecked: at-8 named}
aiprod_cli.k8s:drain: {context: at-1 named, namespace: at-2 named, name: at-3 named, cluster: at-4 named, undo: at-5 named,
  wait: at-6 named, timeout: at-7 named}
aiprod_cli.k8s:logs: {who: at-1 named required, context: at-2 named, namespace: at-3 named, name: at-4 named, follow: at-5
    named, tail: at-6 named, container: at-7 named}
aiprod_cli.k8s:secret: {source: at-1 named required, variables: at-2 named, context: at-3 named, namespace: at-4 named}
aiprod_cli.k8s:status: {context: at-1 named, namespace: at-2 named, name: at-3 named, as_json: at-4 named, check: at-5 named}
aiprod_cli.k8s:supervise: {context: at-1 named, namespace: at-2 named, name: at-3 named, ready_file: at-4 named}
aiprod_client:AiprodClientError:
  (…): {message: at-1 named required, code: named required, param: named, status: named, request_id: named, retry_after: named}
  caught as: [AiprodClientError]
  is_bad_input: property
aiprod_client:AppliedLora:
  (…): {name: at-1 named required, scale: at-2 named, transformer: at-3 named}
  name: property
  scale: property
  transformer: property
aiprod_client:AsyncClient:
  (…): {base_url: at-1 named, api_key: named, timeout: named, retries: named}
  __aenter__: method
  applications(…): {timeout: named}
  calls: property
  cancel(…): {video: at-1 named required}
  cancel_batch(…): {batch: at-1 named required}
  cancel_jobs(…): {where: at-1 named, ids: named, all: named, dry_run: named}
  close(…): {}
  create(…): {prompt: at-1 named required, settings: at-2 named, webhook_url: named, priority: named, idempotency_key: named,
    user: named, metadata: named, deadline_seconds: named}
  create_batch(…): {file_id: at-1 named required, hours: named, idempotency_key: named}
  create_many(…): {requests: at-1 named required, idempotency_key: named, patience: named}
  delete(…): {video: at-1 named required}
  delete_file(…): {file_id: at-1 named required}
  download(…): {video: at-1 named required, target: at-2 named, variant: named}
  edit(…): {prompt: at-1 named required, video: at-2 named required, settings: at-3 named, webhook_url: named, priority: named,
    idempotency_key: named, user: named, metadata: named, deadline_seconds: named}
  extend(…): {video: at-1 named required, prompt: at-2 named required, seconds: at-3 named required, webhook_url: named, priority: named,
    idempotency_key: named, user: named, metadata: named, deadline_seconds: named}
  finish(…): {video: at-1 named required, webhook_url: named, priority: named, idempotency_key: named, user: named, metadata: named,
    deadline_seconds: named}
  follow(…): {videos: at-1 named required, in_flight: named, patience: named}
  follow_batch(…): {batch: at-1 named required, on_change: named}
  generate(…): {prompt: at-1 named required, settings: at-2 named, timeout: named, on_change: named, patience: named}
  iterate(…): {limit: named, order: named}
  links(…): {video: at-1 named required, expires_in: named}
  list(…): {limit: named, after: named, order: named}
  list_batches(…): {limit: named, after: named}
  list_jobs(…): {where: at-1 named, limit: named, after: named}
  models(…): {}
  operator_log(…): {action: named, limit: named, after: named}
  operator_status(…): {}
  perform(…): {flow: at-1 named required}
  plan(…): {prompt: at-1 named required, settings: at-2 named}
  play(…): {video: at-1 named required, offset: named, patience: named}
  ready(…): {timeout: named}
  remix(…): {video: at-1 named required, prompt: at-2 named required, webhook_url: named, priority: named, idempotency_key: named,
    user: named, metadata: named, deadline_seconds: named}
  resolve_names(…): {where: at-1 named required}
  retrieve(…): {video: at-1 named required}
  retrieve_batch(…): {batch: at-1 named required}
  retrieve_job(…): {video_id: at-1 named required}
  retry_jobs(…): {where: at-1 named, ids: named, all: named, dry_run: named}
  set_draining(…): {is_draining: at-1 named required}
  set_paused(…): {is_paused: at-1 named required}
  stream(…): {video: at-1 named required}
  upload_media(…): {media: at-1 named required}
  upload_requests(…): {requests: at-1 named required}
  usage(…): {where: at-1 named, group_by: named}
  usage_csv(…): {where: at-1 named, group_by: named}
  wait(…): {video: at-1 named required, timeout: named, on_change: named, patience: named}
aiprod_client:Batch:
  (…): {id: at-1 named required, status: at-2 named required, total: at-3 named required, completed: at-4 named required,
    failed: at-5 named required, record: at-6 named required}
  completed: property
  failed: property
  id: property
  is_final: property
  record: property
  status: property
  total: property
aiprod_client:BatchResult:
  (…): {custom_id: at-1 named required, video: at-2 named required, error: at-3 named required}
  custom_id: property
  error: property
  video: property
aiprod_client:Client:
  (…): {base_url: at-1 named, api_key: named, timeout: named, retries: named}
  __enter__: method
  applications(…): {timeout: named}
  cancel(…): {video: at-1 named required}
  cancel_batch(…): {batch: at-1 named required}
  cancel_jobs(…): {where: at-1 named, ids: named, all: named, dry_run: named}
  close(…): {}
  create(…): {prompt: at-1 named required, settings: at-2 named, webhook_url: named, priority: named, idempotency_key: named,
    user: named, metadata: named, deadline_seconds: named}
  create_batch(…): {file_id: at-1 named required, hours: named, idempotency_key: named}
  create_many(…): {requests: at-1 named required, idempotency_key: named, patience: named}
  delete(…): {video: at-1 named required}
  delete_file(…): {file_id: at-1 named required}
  download(…): {video: at-1 named required, target: at-2 named, variant: named}
  edit(…): {prompt: at-1 named required, video: at-2 named required, settings: at-3 named, webhook_url: named, priority: named,
    idempotency_key: named, user: named, metadata: named, deadline_seconds: named}
  extend(…): {video: at-1 named required, prompt: at-2 named required, seconds: at-3 named required, webhook_url: named, priority: named,
    idempotency_key: named, user: named, metadata: named, deadline_seconds: named}
  finish(…): {video: at-1 named required, webhook_url: named, priority: named, idempotency_key: named, user: named, metadata: named,
    deadline_seconds: named}
  follow(…): {videos: at-1 named required, in_flight: named, patience: named}
  follow_batch(…): {batch: at-1 named required, on_change: named}
  generate(…): {prompt: at-1 named required, settings: at-2 named, timeout: named, on_change: named, patience: named}
  iterate(…): {limit: named, order: named}
  links(…): {video: at-1 named required, expires_in: named}
  list(…): {limit: named, after: named, order: named}
  list_batches(…): {limit: named, after: named}
  list_jobs(…): {where: at-1 named, limit: named, after: named}
  models(…): {}
  operator_log(…): {action: named, limit: named, after: named}
  operator_status(…): {}
  perform(…): {flow: at-1 named required}
  plan(…): {prompt: at-1 named required, settings: at-2 named}
  play(…): {video: at-1 named required, offset: named, patience: named}
  ready(…): {timeout: named}
  remix(…): {video: at-1 named required, prompt: at-2 named required, webhook_url: named, priority: named, idempotency_key: named,
    user: named, metadata: named, deadline_seconds: named}
  resolve_names(…): {where: at-1 named required}
  retrieve(…): {video: at-1 named required}
  retrieve_batch(…): {batch: at-1 named required}
  retrieve_job(…): {video_id: at-1 named required}
  retry_jobs(…): {where: at-1 named, ids: named, all: named, dry_run: named}
  set_draining(…): {is_draining: at-1 named required}
  set_paused(…): {is_paused: at-1 named required}
  stream(…): {video: at-1 named required}
  upload_media(…): {media: at-1 named required}
  upload_requests(…): {requests: at-1 named required}
  usage(…): {where: at-1 named, group_by: named}
  usage_csv(…): {where: at-1 named, group_by: named}
  wait(…): {video: at-1 named required, timeout: named, on_change: named, patience: named}
aiprod_client:Content:
  (…): {media_type: at-1 named required, size: at-2 named required, data: at-3 named}
  data: property
  media_type: property
  size: property
aiprod_client:Finding:
  (…): {kind: at-1 named required, at_seconds: at-2 named required, text: at-3 named required}
  at_seconds: property
  kind: property
  text: property
aiprod_client:GeneratedVideo:
  (…): {data: at-1 named required, seed: at-2 named required, pipeline: at-3 named required, frames_sha256: at-4 named required,
    seconds: at-5 named required, timings: at-6 named required, media_type: at-7 named, id: at-8 named, warnings: at-9 named}
  data: property
  frames_sha256: property
  id: property
  media_type: property
  pipeline: property
  save(…): {path: at-1 named required}
  seconds: property
  seed: property
  timings: property
  warnings: property
aiprod_client:JobError:
  (…): {code: at-1 named required, message: at-2 named required}
  code: property
  message: property
aiprod_client:JobFilter:
  (…): {tenant: at-1 named, key: at-2 named, user: at-3 named, model: at-4 named, status: at-5 named, error: at-6 named, since: at-7
      named, until: at-8 named, id: at-9 named}
  error: property
  id: property
  key: property
  model: property
  since: property
  status: property
  tenant: property
  until: property
  user: property
aiprod_client:JobProgress:
  (…): {step: at-1 named required, stage: at-2 named required, done: at-3 named, total: at-4 named}
  done: property
  stage: property
  step: property
  total: property
aiprod_client:Keyframe:
  (…): {picture: at-1 named required, frame: at-2 named required, strength: at-3 named}
  frame: property
  picture: property
  strength: property
aiprod_client:NoAnswerError:
  (…): {message: at-1 named required, code: named required, param: named, status: named, request_id: named, retry_after: named}
  caught as: [NoAnswerError, AiprodClientError]
  is_bad_input: property
aiprod_client:PreviewEvent:
  (…): {image: at-1 named required, media_type: at-2 named}
  image: property
  media_type: property
aiprod_client:Result:
  (…): {index: at-1 named required, video: at-2 named, error: at-3 named}
  error: property
  index: property
  video: property
aiprod_client:Retries:
  (…): {most: at-1 named, first_delay: at-2 named, longest_delay: at-3 named}
  delay(…): {failures: at-1 named required, answer: at-2 named}
  first_delay: property
  longest_delay: property
  most: property
aiprod_client:StageReceipt:
  (…): {step: at-1 named required, stage: at-2 named required, replica: at-3 named, queued_seconds: at-4 named, run_seconds: at-5
      named, cache_hit: at-6 named, attempt: at-7 named, verdict: at-8 named, host_seconds: at-9 named, loras: at-10 named,
    left_out: at-11 named, ranks: at-12 named}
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
aiprod_client:StageTime:
  (…): {step: at-1 named required, stage: at-2 named required, seconds: at-3 named required, left_out: at-4 named}
  left_out: property
  seconds: property
  stage: property
  step: property
aiprod_client:Verdict:
  (…): {flagged: at-1 named required, subject: at-2 named, categories: at-3 named, scores: at-4 named, checked: at-5 named}
  categories: property
  checked: property
  flagged: property
  scores: property
  subject: property
aiprod_client:VideoCancelledError:
  (…): {message: at-1 named required, code: named required, job: named required}
  caught as: [VideoCancelledError, AiprodClientError]
  is_bad_input: property
aiprod_client:VideoEvent:
  (…): {job: at-1 named required}
  job: property
aiprod_client:VideoFailedError:
  (…): {message: at-1 named required, code: named required, job: named required}
  caught as: [VideoFailedError, AiprodClientError]
  is_bad_input: property
aiprod_client:VideoJob:
  (…): {id: at-1 named required, status: at-2 named required, object: at-3 named, created_at: at-4 named, completed_at: at-5
      named, expires_at: at-6 named, model: at-7 named, pipeline: at-8 named, prompt: at-9 named, progress: at-10 named, seconds: at-11
      named, size: at-12 named, num_frames: at-13 named, fps: at-14 named, seed: at-15 named, error: at-16 named, remixed_from_video_id: at-17
      named, priority: at-18 named, queue_position: at-19 named, current: at-20 named, stages: at-21 named, cost: at-22 named,
    media_type: at-23 named, frames_sha256: at-24 named, record: at-25 named, warnings: at-26 named, findings: at-27 named,
    quality: at-28 named, draft: at-29 named, finished_from_video_id: at-30 named, extended_from_video_id: at-31 named, stream_broken: at-32
      named, metadata: at-33 named, queue_hold: at-34 named, deadline_seconds: at-35 named}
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
aiprod_client:VideoLinks:
  (…): {id: at-1 named required, expires_at: at-2 named required, video: at-3 named required, thumbnail: at-4 named required,
    spritesheet: at-5 named required, preview: at-6 named required, stream: at-7 named required, events: at-8 named required,
    ends_with_key: at-9 named}
  ends_with_key: property
  events: property
  expires_at: property
  id: property
  preview: property
  spritesheet: property
  stream: property
  thumbnail: property
  video: property
aiprod_client:VideoPage:
  (…): {data: at-1 named required, first_id: at-2 named, last_id: at-3 named, has_more: at-4 named}
  data: property
  first_id: property
  has_more: property
  last_id: property
aiprod_client:VideoSettings:
  (…): {model: named, pipeline: named, size: named, num_frames: named, seconds: named, fps: named, num_inference_steps: named,
    guidance_scale: named, guidance_scale_2: named, boundary_ratio: named, guidance_interval: named, guidance_reuse_after: named,
    flow_shift: named, negative_prompt: named, seed: named, acceleration: named, draft: named, best_of: named, quality_threshold: named,
    image: named, image_strength: named, first_frame_model: named, last_frame: named, reference_images: named, reference_videos: named,
    reference_sounds: named, mask: named, mask_video: named, keyframes: named, reference_video: named, reference_strength: named,
    control: named, tracks: named, control_strength: named, sound: named, camera: named, loras: named, output_format: named,
    stream: named, more: named}
  acceleration: property
  best_of: property
  body(…): {prompt: at-1 named required}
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
aiprod_client:VideoTimeoutError:
  (…): {message: at-1 named required, code: named required, param: named, status: named, request_id: named, retry_after: named}
  caught as: [VideoTimeoutError, AiprodClientError]
  is_bad_input: property
aiprod_client:WebhookVerificationError:
  (…): {message: at-1 named required, code: named required, param: named, status: named, request_id: named, retry_after: named}
  caught as: [WebhookVerificationError, AiprodClientError]
  is_bad_input: property
aiprod_client:verify_webhook: {payload: at-1 named required, headers: at-2 named required, secret: at-3 named required}
aiprod_components.architectures:check_packages: {needed_by: at-1 named required, packages: at-2 named}
aiprod_components.architectures:family_without_weights: {name: at-1 named required, hint: named, options: named}
aiprod_components.architectures:make_family: {name: at-1 named required, args: any}
aiprod_components.architectures:name_family: {weights: at-1 named required}
aiprod_components.architectures:pin_names: {name: at-1 named required, args: at-2 named required}
aiprod_components.calls:ChooseByReward:
  (…): {prompt: at-1 named required, drafts: at-2 named required, video: at-3 named required}
  drafts: property
  left_out: property
  prompt: property
  stage: property
  video: property
  weight: property
  work(…): {grid: at-1 named required}
aiprod_components.calls:ChooseDraft:
  (…): {prompt_embeds: at-1 named required, drafts: at-2 named required, video: at-3 named required, pins: at-4 named, guides: at-5
      named, loras: at-6 named}
  drafts: property
  guides: property
  left_out: property
  loras: property
  pins: property
  prompt_embeds: property
  stage: property
  video: property
  weight: property
  work(…): {grid: at-1 named required}
aiprod_components.calls:DecodeAudio:
  (…): {clips: at-1 named required, video: at-2 named required, heard: at-3 named}
  clips: property
  heard: property
  left_out: property
  stage: property
  video: property
  weight: property
  work(…): {grid: at-1 named required}
aiprod_components.calls:DecodeClip:
  (…): {latents: at-1 named required, video: at-2 named required, repeated: at-3 named required, tail: at-4 named required}
  latents: property
  left_out: property
  output_bytes: property
  repeated: property
  stage: property
  tail: property
  video: property
  weight: property
  work(…): {grid: at-1 named required}
aiprod_components.calls:DecodeSound:
  (…): {audio: at-1 named required, video: at-2 named required, container: at-3 named}
  audio: property
  container: property
  left_out: property
  stage: property
  video: property
  weight: property
  work(…): {grid: at-1 named required}
aiprod_components.calls:DecodeTiny:
  (…): {clips: at-1 named required, video: at-2 named required, overlap: at-3 named, container: at-4 named, sound: at-5 named,
    picture: at-6 named, drafts: at-7 named, enough: at-8 named, decoded: at-9 named, decoded_frames: at-10 named}
  clips: property
  container: property
  decoded: property
  decoded_frames: property
  drafts: property
  enough: property
  left_out: property
  overlap: property
  picture: property
  sound: property
  stage: property
  video: property
  weight: property
  work(…): {grid: at-1 named required}
aiprod_components.calls:DecodeVideo:
  (…): {clips: at-1 named required, video: at-2 named required, overlap: at-3 named, container: at-4 named, sound: at-5 named,
    picture: at-6 named, drafts: at-7 named, enough: at-8 named, decoded: at-9 named, decoded_frames: at-10 named}
  clips: property
  container: property
  decoded: property
  decoded_frames: property
  drafts: property
  enough: property
  left_out: property
  overlap: property
  picture: property
  sound: property
  stage: property
  video: property
  weight: property
  work(…): {grid: at-1 named required}
aiprod_components.calls:Denoise:
  (…): {prompt_embeds: at-1 named required, video: at-2 named required, sampling: at-3 named required, pins: at-4 named, guides: at-5
      named, loras: at-6 named, sound_pins: at-7 named}
  guides: property
  left_out: property
  loras: property
  passes_in(…): {steps: at-1 named required}
  pins: property
  prompt_embeds: property
  sampling: property
  skipped_in(…): {steps: at-1 named required}
  sound_pins: property
  stage: property
  steps: property
  video: property
  weight: property
  work(…): {grid: at-1 named required}
aiprod_components.calls:DenoiseAgain:
  (…): {prompt_embeds: at-1 named required, video: at-2 named required, sampling: at-3 named required, pins: at-4 named, guides: at-5
      named, loras: at-6 named, sound_pins: at-7 named, best: at-8 named, enough: at-9 named}
  answer(…): {}
  best: property
  enough: property
  guides: property
  left_out: property
  loras: property
  passes_in(…): {steps: at-1 named required}
  pins: property
  prompt_embeds: property
  sampling: property
  skipped_in(…): {steps: at-1 named required}
  sound_pins: property
  stage: property
  steps: property
  video: property
  weight: property
  work(…): {grid: at-1 named required}
aiprod_components.calls:DenoiseSound:
  (…): {prompt_embeds: at-1 named required, video: at-2 named required, sampling: at-3 named required, loras: at-4 named}
  left_out: property
  loras: property
  prompt_embeds: property
  sampling: property
  stage: property
  video: property
  weight: property
  work(…): {grid: at-1 named required}
aiprod_components.calls:DrawFlow:
  (…): {flows: at-1 named required, video: at-2 named required}
  flows: property
  left_out: property
  stage: property
  video: property
  weight: property
  work(…): {grid: at-1 named required}
aiprod_components.calls:EncodeDecodedTail:
  (…): {clip: at-1 named required, video: at-2 named required}
  clip: property
  left_out: property
  stage: property
  video: property
  weight: property
  work(…): {grid: at-1 named required}
aiprod_components.calls:EncodeFirstFrame:
  (…): {prompt_embeds: at-1 named required, picture: at-2 named required, video: at-3 named required, last: at-4 named, footage: at-5
      named, mask: at-6 named, references: at-7 named, shows_masked: at-8 named}
  footage: property
  last: property
  left_out: property
  mask: property
  picture: property
  prompt_embeds: property
  references: property
  shows_masked: property
  stage: property
  video: property
  weight: property
  work(…): {grid: at-1 named required}
aiprod_components.calls:EncodeFlow:
  (…): {flow: at-1 named required, start: at-2 named required, scale: at-3 named required, video: at-4 named required, control: at-5
      named required}
  control: property
  flow: property
  left_out: property
  scale: property
  stage: property
  start: property
  video: property
  weight: property
  work(…): {grid: at-1 named required}
aiprod_components.calls:EncodeFootage:
  (…): {footage: at-1 named required, start: at-2 named required, video: at-3 named required, control: at-4 named required}
  control: property
  footage: property
  left_out: property
  stage: property
  start: property
  video: property
  weight: property
  work(…): {grid: at-1 named required}
aiprod_components.calls:EncodeFrames:
  (…): {frames: at-1 named required, video: at-2 named required}
  frames: property
  left_out: property
  stage: property
  video: property
  weight: property
  work(…): {grid: at-1 named required}
aiprod_components.calls:EncodeMoved:
  (…): {picture: at-1 named required, tracks: at-2 named required, frame: at-3 named required, height: at-4 named required,
    width: at-5 named required}
  frame: property
  height: property
  left_out: property
  picture: property
  stage: property
  tracks: property
  video: property
  weight: property
  width: property
  work(…): {grid: at-1 named required}
aiprod_components.calls:EncodePicture:
  (…): {picture: at-1 named required, height: at-2 named required, width: at-3 named required, antialias: at-4 named}
  antialias: property
  height: property
  left_out: property
  picture: property
  stage: property
  video: property
  weight: property
  width: property
  work(…): {grid: at-1 named required}
aiprod_components.calls:EncodePrompt:
  (…): {prompt: at-1 named required, negative_prompt: at-2 named required}
  left_out: property
  negative_prompt: property
  prompt: property
  stage: property
  weight: property
  work(…): {grid: at-1 named required}
aiprod_components.calls:EncodeSound:
  (…): {sound: at-1 named required, start: at-2 named required, video: at-3 named required}
  left_out: property
  sound: property
  stage: property
  start: property
  video: property
  weight: property
  work(…): {grid: at-1 named required}
aiprod_components.calls:EncodeTail:
  (…): {latents: at-1 named required, video: at-2 named required, latent_frames: at-3 named required}
  latent_frames: property
  latents: property
  left_out: property
  stage: property
  video: property
  weight: property
  work(…): {grid: at-1 named required}
aiprod_components.calls:EncodeTracks:
  (…): {tracks: at-1 named required, video: at-2 named required}
  left_out: property
  stage: property
  tracks: property
  video: property
  weight: property
  work(…): {grid: at-1 named required}
aiprod_components.calls:EnhancePrompt:
  (…): {prompt: at-1 named required, before: at-2 named}
  before: property
  left_out: property
  prompt: property
  stage: property
  weight: property
  work(…): {grid: at-1 named required}
aiprod_components.calls:EstimateFlow:
  (…): {footage: at-1 named required, start: at-2 named required, video: at-3 named required, both_ways: at-4 named}
  both_ways: property
  footage: property
  left_out: property
  stage: property
  start: property
  video: property
  weight: property
  work(…): {grid: at-1 named required}
aiprod_components.calls:Guidance:
  (…): {scale: at-1 named, rescale: at-2 named, stg_scale: at-3 named, stg_blocks: at-4 named, projection: at-5 named, interval: at-6
      named, modality_scale: at-7 named, isolated: at-8 named}
  interval: property
  is_none: property
  isolated: property
  modality_scale: property
  passes_at(…): {sigma: at-1 named required}
  projection: property
  rescale: property
  scale: property
  stg_blocks: property
  stg_scale: property
aiprod_components.calls:Guide:
  (…): {latents: at-1 named required, video: at-2 named required, frame: at-3 named required, strength: at-4 named required}
  frame: property
  latents: property
  strength: property
  video: property
aiprod_components.calls:LoraUse:
  (…): {name: at-1 named required, scale: at-2 named required, digest: at-3 named, transformer: at-4 named}
  digest: property
  name: property
  scale: property
  transformer: property
aiprod_components.calls:Pause:
  (…): {call: at-1 named required, steps: at-2 named required}
  call: property
  left_out: property
  stage: property
  steps: property
  weight: property
  work(…): {grid: at-1 named required}
aiprod_components.calls:Pin:
  (…): {latents: at-1 named required, frame: at-2 named required, strength: at-3 named required, part: at-4 named}
  frame: property
  latents: property
  part: property
  strength: property
aiprod_components.calls:Projection:
  (…): {parallel: at-1 named, threshold: at-2 named, momentum: at-3 named}
  momentum: property
  parallel: property
  threshold: property
aiprod_components.calls:ReadSound:
  (…): {sound: at-1 named required, video: at-2 named required}
  left_out: property
  sound: property
  stage: property
  video: property
  weight: property
  work(…): {grid: at-1 named required}
aiprod_components.calls:Refine:
  (…): {prompt_embeds: at-1 named required, latents: at-2 named required, video: at-3 named required, sampling: at-4 named
      required, pins: at-5 named, guides: at-6 named, loras: at-7 named, sound_pins: at-8 named}
  guides: property
  latents: property
  left_out: property
  loras: property
  pins: property
  prompt_embeds: property
  sampling: property
  sound_pins: property
  stage: property
  video: property
  weight: property
  work(…): {grid: at-1 named required}
aiprod_components.calls:RequestVideo:
  (…): {prompt: at-1 named required, video: at-2 named required, seed: at-3 named required, negative_prompt: at-4 named, num_inference_steps: at-5
      named, guidance_scale: at-6 named, picture: at-7 named}
  guidance_scale: property
  left_out: property
  negative_prompt: property
  num_inference_steps: property
  picture: property
  prompt: property
  seed: property
  stage: property
  video: property
  weight: property
  work(…): {grid: at-1 named required}
aiprod_components.calls:Sample:
  (…): {prompt_embeds: at-1 named required, video: at-2 named required, num_inference_steps: at-3 named required, guidance_scale: at-4
      named required, passes: at-5 named required, seed: at-6 named required, first_frame: at-7 named, loras: at-8 named,
    schedule: at-9 named, has_last_frame: at-10 named, references: at-11 named, control_strength: at-12 named, high_steps: at-13
      named, picture_tokens: named}
  control_strength: property
  first_frame: property
  first_step: property
  guidance_scale: property
  has_last_frame: property
  high_steps: property
  left_out: property
  loras: property
  num_inference_steps: property
  passes: property
  passes_in(…): {steps: at-1 named required}
  picture_tokens: property
  prompt_embeds: property
  references: property
  scales: property
  schedule: property
  seed: property
  skipped_in(…): {steps: at-1 named required}
  stage: property
  steps: property
  video: property
  weight: property
  work(…): {grid: at-1 named required}
aiprod_components.calls:SampleRest:
  (…): {prompt_embeds: at-1 named required, video: at-2 named required, num_inference_steps: at-3 named required, guidance_scale: at-4
      named required, passes: at-5 named required, seed: at-6 named required, first_frame: at-7 named, loras: at-8 named,
    schedule: at-9 named, has_last_frame: at-10 named, references: at-11 named, control_strength: at-12 named, high_steps: at-13
      named, begun: at-14 named, picture_tokens: named}
  begun: property
  control_strength: property
  first_frame: property
  first_step: property
  guidance_scale: property
  has_last_frame: property
  high_steps: property
  left_out: property
  loras: property
  num_inference_steps: property
  passes: property
  passes_in(…): {steps: at-1 named required}
  picture_tokens: property
  prompt_embeds: property
  references: property
  scales: property
  schedule: property
  seed: property
  skipped_in(…): {steps: at-1 named required}
  stage: property
  steps: property
  video: property
  weight: property
  work(…): {grid: at-1 named required}
aiprod_components.calls:Sampling:
  (…): {sigmas: at-1 named required, guidance: at-2 named required, seed: at-3 named required, sampler: at-4 named, audio_guidance: at-5
      named, skips: at-6 named}
  audio_guidance: property
  guidance: property
  network_calls: property
  num_inference_steps: property
  passes_at(…): {sigma: at-1 named required}
  sampler: property
  seed: property
  sigmas: property
  skipped_in(…): {steps: at-1 named required}
  skips: property
aiprod_components.calls:Schedule:
  (…): {flow_shift: at-1 named, sampler: at-2 named, sigmas: at-3 named, boundary_ratio: at-4 named, guidance_scale_2: at-5
      named, partial_guidance: at-6 named, skips: at-7 named}
  boundary_ratio: property
  flow_shift: property
  guidance_scale_2: property
  partial_guidance: property
  sampler: property
  sigmas: property
  skips: property
aiprod_components.calls:SoundPin:
  (…): {sound: at-1 named required, at: at-2 named required, part: at-3 named required, strength: at-4 named}
  at: property
  part: property
  sound: property
  strength: property
aiprod_components.calls:Upsample:
  (…): {latents: at-1 named required, video: at-2 named required, network: at-3 named}
  latents: property
  left_out: property
  network: property
  stage: property
  video: property
  weight: property
  work(…): {grid: at-1 named required}
aiprod_components.families:make_family: {name: at-1 named required, weights: named, loras: named, prompt_enhancer: named,
  depth_estimator: named, pose_estimator: named, reward: named, watermark: named, options: any}
aiprod_components.pipelines:build_request: {pipeline: at-1 named required, fields: at-2 named required, family: named required}
aiprod_components.pipelines:choose_pipeline: {model: at-1 named required, named: named, fields: named, families: named}
aiprod_components.pipelines:default_pipeline: {family: at-1 named required}
aiprod_components.pipelines:defaults_of: {family: at-1 named required, pipeline: at-2 named, given: at-3 named}
aiprod_components.pipelines:explain: {error: at-1 named required, known: named required, absent: named, missing: named}
aiprod_components.pipelines:fields_of: {pipeline: at-1 named required, family: at-2 named}
aiprod_components.pipelines:parse_request: {record: at-1 named required, family: named required}
aiprod_components.pipelines:pipelines_of: {family: at-1 named required}
aiprod_components.pipelines:shown: {value: at-1 named required}
aiprod_components.pipelines:with_defaults: {pipeline: at-1 named required, given: at-2 named required, family: named required}
aiprod_components.stages:IdleStage:
  (…): {missing: at-1 named required}
  run(…): {call: at-1 named required, progress: at-2 named required}
aiprod_components.stages:make_stage: {name: at-1 named required, family: at-2 named required, device: named required, ranks: named}
aiprod_components.stages:stages_of: {family: at-1 named required}
comfyui:comfy_entrypoint: {}
deployments.api.explorer:mount: {app: at-1 named required, video_origins: named}
deployments.api.playground:mount: {app: at-1 named required, video_origins: named}
deployments.autoscaling:WorkPolicy:
  (…): {kwargs: any}
  __call__: method
deployments.jobs.migrations:migrate: {engine: at-1 named, shown: named required, connection: named}
k8s.alerts:Alert:
  (…): {name: at-1 named required, expr: at-2 named required, holds: at-3 named required, severity: at-4 named required, summary: at-5
      named required}
  expr: property
  holds: property
  name: property
  severity: property
  summary: property
k8s.alerts:resource: {}
k8s.alerts:rules: {}
k8s.dashboards:Dashboard:
  (…): {uid: at-1 named required, title: at-2 named required, panels: at-3 named required}
  panels: property
  title: property
  uid: property
k8s.dashboards:Panel:
  (…): {title: at-1 named required, unit: at-2 named required, queries: at-3 named, about: at-4 named, shows: named}
  about: property
  queries: property
  shows: property
  title: property
  unit: property
k8s.dashboards:expressions: {}
k8s.dashboards:model: {dashboard: at-1 named required}
k8s.dashboards:quantile: {q: at-1 named required, histogram: at-2 named required, by: at-3 named required}
k8s.dashboards:quantiles: {histogram: at-1 named required, by: at-2 named required}
k8s.dashboards:rate: {metric: at-1 named required, by: at-2 named required, where: named}
