# Planned by `aiprod k8s init`. After a change, run `aiprod k8s render` on this folder.
#
# a pool for each stage; on h100 (8 × H100), l4 (2 × L4)
#   aiprod.text_encoder: 1 on l4, 7% busy
#   aiprod.vae_encoder: 1 on h100, 0% busy
#   aiprod.audio_encoder: 1 on l4, 0% busy
#   aiprod.denoiser: 8 on h100, 75% busy
#   aiprod.upsampler: 2 on l4, 47% busy
#   aiprod.refiner: 8 on h100, 15% busy
#   aiprod.audio_decoder: 1 on l4, 3% busy
#   aiprod.vae_decoder: 7 on h100, 11% busy
#   aiprod.optical_flow: 1 on l4, 0% busy
# memory of aiprod: sized for 1280x704x121
# 10,773 videos an hour, using 99% of the GPUs; $33.20 an hour, $3.08 for 1,000 videos
# bottleneck: aiprod.denoiser; encoding takes 6.8 cores
# not chosen: shared processes; 10,544 videos an hour, using 98% of the GPUs; $31.60 an hour, $3.00 for 1,000 videos
# times: computed from the GPUs' data sheets, not measured

proxy_location: EveryNode
http_options: {host: 0.0.0.0, port: 8000, keep_alive_timeout_s: 620}
grpc_options:
  port: 9000
  grpc_servicer_functions: [deployments.api.front.grpc.add_video_service, grpc_health.v1.health_pb2_grpc.add_HealthServicer_to_server, deployments.api.leaving.stop_grpc_when_unlisted]
applications:
- name: aiprod
  route_prefix: null
  import_path: deployments.graph:family
  args: &id001 {name: aiprod, weights: /models/aiprod}
  deployments:
  - name: text_encoder
    autoscaling_config: {min_replicas: 1, max_replicas: 2, upscale_delay_s: 10, downscale_delay_s: 600}
    user_config: {threads: 4}
    ray_actor_options:
      num_cpus: 0.02
      num_gpus: 0.2
      label_selector: {aiprod-pool: l4}
    max_replicas_per_node: 1
    graceful_shutdown_timeout_s: 300
  - name: vae_encoder
    autoscaling_config: {min_replicas: 0, initial_replicas: 0, max_replicas: 8, upscale_delay_s: 10, downscale_delay_s: 600}
    user_config: {threads: 6}
    ray_actor_options:
      num_cpus: 0.02
      num_gpus: 0.25
      runtime_env:
        env_vars: {AIPROD_VAE_ROOM_GB: '18.216'}
      label_selector: {aiprod-pool: h100}
    max_replicas_per_node: 1
    graceful_shutdown_timeout_s: 300
  - name: audio_encoder
    autoscaling_config: {min_replicas: 0, initial_replicas: 0, max_replicas: 2, upscale_delay_s: 10, downscale_delay_s: 600}
    user_config: {threads: 4}
    ray_actor_options:
      num_cpus: 0.02
      num_gpus: 0.2
      label_selector: {aiprod-pool: l4}
    max_replicas_per_node: 1
    graceful_shutdown_timeout_s: 300
  - name: denoiser
    autoscaling_config: {min_replicas: 1, max_replicas: 8, upscale_delay_s: 10, downscale_delay_s: 600}
    user_config: {threads: 6}
    ray_actor_options:
      num_cpus: 0.02
      num_gpus: 0.25
      label_selector: {aiprod-pool: h100}
    max_queued_requests: 37
    max_replicas_per_node: 1
  - name: upsampler
    autoscaling_config: {min_replicas: 1, max_replicas: 2, upscale_delay_s: 10, downscale_delay_s: 600}
    user_config: {threads: 4}
    ray_actor_options:
      num_cpus: 0.02
      num_gpus: 0.2
      label_selector: {aiprod-pool: l4}
    max_queued_requests: 37
    max_replicas_per_node: 1
    graceful_shutdown_timeout_s: 300
  - name: refiner
    autoscaling_config: {min_replicas: 1, max_replicas: 8, upscale_delay_s: 10, downscale_delay_s: 600}
    user_config: {threads: 6}
    ray_actor_options:
      num_cpus: 0.02
      num_gpus: 0.25
      label_selector: {aiprod-pool: h100}
    max_queued_requests: 37
    max_replicas_per_node: 1
  - name: audio_decoder
    autoscaling_config: {min_replicas: 1, max_replicas: 2, upscale_delay_s: 10, downscale_delay_s: 600}
    user_config: {threads: 4}
    ray_actor_options:
      num_cpus: 0.02
      num_gpus: 0.2
      label_selector: {aiprod-pool: l4}
    max_queued_requests: 37
    max_replicas_per_node: 1
    graceful_shutdown_timeout_s: 300
  - name: vae_decoder
    autoscaling_config: {min_replicas: 1, max_replicas: 8, upscale_delay_s: 10, downscale_delay_s: 600}
    user_config: {threads: 6}
    ray_actor_options:
      num_cpus: 0.02
      num_gpus: 0.25
      runtime_env:
        env_vars: {AIPROD_VAE_ROOM_GB: '18.216'}
      label_selector: {aiprod-pool: h100}
    max_queued_requests: 37
    max_replicas_per_node: 1
  - name: optical_flow
    autoscaling_config: {min_replicas: 0, initial_replicas: 0, max_replicas: 2, upscale_delay_s: 10, downscale_delay_s: 600}
    user_config: {threads: 4}
    ray_actor_options:
      num_cpus: 0.02
      num_gpus: 0.2
      label_selector: {aiprod-pool: l4}
    max_replicas_per_node: 1
  - name: family
    autoscaling_config: {min_replicas: 0, initial_replicas: 0, max_replicas: 1, target_ongoing_requests: 64}
    ray_actor_options:
      num_cpus: 0.02
      label_selector: {aiprod-pool: cpu}
  autoscaling_policy:
    policy_function: deployments.autoscaling:WorkPolicy
    policy_kwargs: {horizon_seconds: 300}
- name: api
  route_prefix: /
  import_path: deployments.graph:api
  args:
    families:
    - *id001
    keys: true
    database: postgresql+psycopg://
    artifacts: s3://aiprod-videos/artifacts
  deployments:
  - name: ingress
    num_replicas: 2
    max_replicas_per_node: 1
    ray_actor_options:
      num_cpus: 1
      label_selector: {aiprod-pool: cpu}
  - name: dispatcher
    num_replicas: 2
    max_replicas_per_node: 1
    user_config: {slots: 19}
    ray_actor_options:
      num_cpus: 1
      label_selector: {aiprod-pool: cpu}
