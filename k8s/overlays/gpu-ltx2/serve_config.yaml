# Planned by `aiprod k8s init`. After a change, run `aiprod k8s render` on this folder.
#
# a pool for each stage; on h100 (7 × H100), h100-part2 (1 × H100)
#   ltx2.text_encoder: 1 on h100-part2, 11% busy
#   ltx2.vae_encoder: 1 on h100-part2, 0% busy
#   ltx2.audio_encoder: 1 on h100-part2, 0% busy
#   ltx2.denoiser: 2 on h100, 100% busy
#   ltx2.upsampler: 1 on h100-part2, 2% busy
#   ltx2.refiner: 5 on h100, 85% busy
#   ltx2.audio_decoder: 1 on h100-part2, 8% busy
#   ltx2.vae_decoder: 1 on h100-part2, 75% busy
#   ltx2.optical_flow: 1 on h100-part2, 0% busy
#   left out: 2 of l4, which would add little
# memory of ltx2: sized for 1920x1088x121
# 2,270 videos an hour, using 88% of the cards; $31.60 an hour, $13.92 for 1,000 videos
# bottleneck: ltx2.denoiser; encoding takes 7.2 cores
# limited by GPU memory: all stages together need 134.7 GB, and a card has 24 GB, so 2 of the cards can take no work
# not chosen: shared processes; 2,308 videos an hour, using 98% of the cards; $31.60 an hour, $13.69 for 1,000 videos
# times: computed from the cards' data sheets, not measured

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
    autoscaling_config: {min_replicas: 1, max_replicas: 1, upscale_delay_s: 10, downscale_delay_s: 600}
    user_config: {threads: 8}
    ray_actor_options:
      num_cpus: 0.02
      num_gpus: 0.1428
      label_selector: {aiprod-pool: h100-part2}
    max_replicas_per_node: 1
    graceful_shutdown_timeout_s: 300
  - name: vae_encoder
    autoscaling_config: {min_replicas: 0, initial_replicas: 0, max_replicas: 1, upscale_delay_s: 10, downscale_delay_s: 600}
    user_config: {threads: 8}
    ray_actor_options:
      num_cpus: 0.02
      num_gpus: 0.1428
      runtime_env:
        env_vars: {AIPROD_VAE_ROOM_GB: '8.039'}
      label_selector: {aiprod-pool: h100-part2}
    max_replicas_per_node: 1
    graceful_shutdown_timeout_s: 300
  - name: audio_encoder
    autoscaling_config: {min_replicas: 0, initial_replicas: 0, max_replicas: 1, upscale_delay_s: 10, downscale_delay_s: 600}
    user_config: {threads: 8}
    ray_actor_options:
      num_cpus: 0.02
      num_gpus: 0.1428
      label_selector: {aiprod-pool: h100-part2}
    max_replicas_per_node: 1
    graceful_shutdown_timeout_s: 300
  - name: denoiser
    autoscaling_config: {min_replicas: 1, max_replicas: 2, upscale_delay_s: 10, downscale_delay_s: 600}
    user_config: {threads: 2}
    ray_actor_options:
      num_cpus: 0.02
      num_gpus: 1
      label_selector: {aiprod-pool: h100}
  - name: upsampler
    autoscaling_config: {min_replicas: 1, max_replicas: 1, upscale_delay_s: 10, downscale_delay_s: 600}
    user_config: {threads: 8}
    ray_actor_options:
      num_cpus: 0.02
      num_gpus: 0.1428
      label_selector: {aiprod-pool: h100-part2}
    max_replicas_per_node: 1
    graceful_shutdown_timeout_s: 300
  - name: refiner
    autoscaling_config: {min_replicas: 1, max_replicas: 5, upscale_delay_s: 10, downscale_delay_s: 600}
    user_config: {threads: 2}
    ray_actor_options:
      num_cpus: 0.02
      num_gpus: 1
      label_selector: {aiprod-pool: h100}
  - name: audio_decoder
    autoscaling_config: {min_replicas: 1, max_replicas: 1, upscale_delay_s: 10, downscale_delay_s: 600}
    user_config: {threads: 8}
    ray_actor_options:
      num_cpus: 0.02
      num_gpus: 0.1428
      label_selector: {aiprod-pool: h100-part2}
    max_replicas_per_node: 1
    graceful_shutdown_timeout_s: 300
  - name: vae_decoder
    autoscaling_config: {min_replicas: 1, max_replicas: 1, upscale_delay_s: 10, downscale_delay_s: 600}
    user_config: {threads: 8}
    ray_actor_options:
      num_cpus: 0.02
      num_gpus: 0.1428
      runtime_env:
        env_vars: {AIPROD_VAE_ROOM_GB: '27.563'}
      label_selector: {aiprod-pool: h100-part2}
    max_replicas_per_node: 1
  - name: optical_flow
    autoscaling_config: {min_replicas: 0, initial_replicas: 0, max_replicas: 1, upscale_delay_s: 10, downscale_delay_s: 600}
    user_config: {threads: 8}
    ray_actor_options:
      num_cpus: 0.02
      num_gpus: 0.1428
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
