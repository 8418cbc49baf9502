# Planned by `aiprod k8s init`. After a change, run `aiprod k8s render` on this folder.
#
# a pool for each stage; on h100 (5 × H100), h100-part2 (3 × H100)
#   ltx2.text_encoder: 1 on h100, 12% busy
#   ltx2.vae_encoder: 1 on h100-part2, 0% busy
#   ltx2.audio_encoder: 1 on h100, 0% busy
#   ltx2.denoiser: 3 on h100-part2, 73% busy
#   ltx2.upsampler: 1 on h100, 2% busy
#   ltx2.refiner: 5 on h100, 92% busy
#   ltx2.audio_decoder: 1 on h100, 9% busy
#   ltx2.vae_decoder: 3 on h100-part2, 27% busy
#   ltx2.optical_flow: 1 on h100-part2, 0% busy
#   left out: 2 of l4, which would add little
# memory of ltx2: sized for 1920x1088x121
# 2,474 videos an hour, using 96% of the GPUs; $31.60 an hour, $12.77 for 1,000 videos
# bottleneck: ltx2.denoiser; encoding takes 7.8 cores
# not chosen: shared processes; 2,441 videos an hour, using 98% of the GPUs; $31.60 an hour, $12.94 for 1,000 videos
# times: computed from the GPUs' data sheets, not measured

proxy_location: EveryNode
http_options: {host: 0.0.0.0, port: 8000, keep_alive_timeout_s: 620}
grpc_options:
  port: 9000
  grpc_servicer_functions: [deployments.api.front.grpc.add_video_service, grpc_health.v1.health_pb2_grpc.add_HealthServicer_to_server, deployments.api.leaving.stop_grpc_when_unlisted]
applications:
- name: ltx2
  route_prefix: null
  import_path: deployments.graph:family
  args: &id001 {name: ltx2, weights: /models/LTX-2.3-distilled, variant: distilled}
  deployments:
  - name: text_encoder
    autoscaling_config: {min_replicas: 1, max_replicas: 5, upscale_delay_s: 10, downscale_delay_s: 600}
    user_config: {threads: 5}
    ray_actor_options:
      num_cpus: 0.02
      num_gpus: 0.2
      label_selector: {aiprod-pool: h100}
    max_replicas_per_node: 1
    graceful_shutdown_timeout_s: 300
  - name: vae_encoder
    autoscaling_config: {min_replicas: 0, initial_replicas: 0, max_replicas: 3, upscale_delay_s: 10, downscale_delay_s: 600}
    user_config: {threads: 8}
    ray_actor_options:
      num_cpus: 0.02
      num_gpus: 0.25
      runtime_env:
        env_vars: {AIPROD_VAE_ROOM_GB: '6.326'}
      label_selector: {aiprod-pool: h100-part2}
    max_replicas_per_node: 1
    graceful_shutdown_timeout_s: 300
  - name: audio_encoder
    autoscaling_config: {min_replicas: 0, initial_replicas: 0, max_replicas: 5, upscale_delay_s: 10, downscale_delay_s: 600}
    user_config: {threads: 5}
    ray_actor_options:
      num_cpus: 0.02
      num_gpus: 0.2
      label_selector: {aiprod-pool: h100}
    max_replicas_per_node: 1
    graceful_shutdown_timeout_s: 300
  - name: denoiser
    autoscaling_config: {min_replicas: 1, max_replicas: 3, upscale_delay_s: 10, downscale_delay_s: 600}
    user_config: {threads: 8, batch: 4}
    ray_actor_options:
      num_cpus: 0.02
      num_gpus: 0.25
      label_selector: {aiprod-pool: h100-part2}
    max_replicas_per_node: 1
  - name: upsampler
    autoscaling_config: {min_replicas: 1, max_replicas: 5, upscale_delay_s: 10, downscale_delay_s: 600}
    user_config: {threads: 5}
    ray_actor_options:
      num_cpus: 0.02
      num_gpus: 0.2
      label_selector: {aiprod-pool: h100}
    max_replicas_per_node: 1
    graceful_shutdown_timeout_s: 300
  - name: refiner
    autoscaling_config: {min_replicas: 1, max_replicas: 5, upscale_delay_s: 10, downscale_delay_s: 600}
    user_config: {threads: 5, batch: 1}
    ray_actor_options:
      num_cpus: 0.02
      num_gpus: 0.2
      label_selector: {aiprod-pool: h100}
    max_replicas_per_node: 1
  - name: audio_decoder
    autoscaling_config: {min_replicas: 1, max_replicas: 5, upscale_delay_s: 10, downscale_delay_s: 600}
    user_config: {threads: 5}
    ray_actor_options:
      num_cpus: 0.02
      num_gpus: 0.2
      label_selector: {aiprod-pool: h100}
    max_replicas_per_node: 1
    graceful_shutdown_timeout_s: 300
  - name: vae_decoder
    autoscaling_config: {min_replicas: 1, max_replicas: 3, upscale_delay_s: 10, downscale_delay_s: 600}
    user_config: {threads: 8}
    ray_actor_options:
      num_cpus: 0.02
      num_gpus: 0.25
      runtime_env:
        env_vars: {AIPROD_VAE_ROOM_GB: '25.849'}
      label_selector: {aiprod-pool: h100-part2}
    max_replicas_per_node: 1
  - name: optical_flow
    autoscaling_config: {min_replicas: 0, initial_replicas: 0, max_replicas: 3, upscale_delay_s: 10, downscale_delay_s: 600}
    user_config: {threads: 8}
    ray_actor_options:
      num_cpus: 0.02
      num_gpus: 0.25
      label_selector: {aiprod-pool: h100-part2}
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
    user_config: {slots: 16}
    ray_actor_options:
      num_cpus: 1
      label_selector: {aiprod-pool: cpu}
