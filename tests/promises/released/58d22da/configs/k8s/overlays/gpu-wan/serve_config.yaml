# Planned by `aiprod k8s init`. After a change, run `aiprod k8s render` on this folder.
#
# a pool for each stage, split: true; on h100 (7 × H100), h100-part2 (1 × H100)
#   wan.text_encoder: 1 on h100-part2, 0% busy
#   wan.denoiser: 7 on h100 and 1 on h100-part2, 65% busy
#   wan.denoiser_2: 7 on h100, 40% busy
#   wan.vae_decoder: 1 on h100-part2, 2% busy
#   wan.optical_flow: 1 on h100, 0% busy
#   left out: 2 of l4, which would add little
# memory of wan: sized for 1280x720x81
# 115 videos an hour, using 98% of the GPUs; $31.60 an hour, $275.51 for 1,000 videos
# bottleneck: wan.denoiser; encoding takes 0.1 cores
# not chosen: shared processes; 115 videos an hour, using 98% of the GPUs; $31.60 an hour, $275.51 for 1,000 videos
# times: computed from the GPUs' data sheets, not measured

proxy_location: EveryNode
http_options: {host: 0.0.0.0, port: 8000, keep_alive_timeout_s: 620}
grpc_options:
  port: 9000
  grpc_servicer_functions: [deployments.api.front.grpc.add_video_service, grpc_health.v1.health_pb2_grpc.add_HealthServicer_to_server, deployments.api.leaving.stop_grpc_when_unlisted]
applications:
- name: wan
  route_prefix: null
  import_path: deployments.graph:family
  args: &id001 {name: wan, weights: /models/Wan2.2-T2V-A14B, split: true}
  deployments:
  - name: text_encoder
    autoscaling_config: {min_replicas: 1, max_replicas: 1, upscale_delay_s: 10, downscale_delay_s: 600}
    user_config: {threads: 5}
    ray_actor_options:
      num_cpus: 0.02
      num_gpus: 0.3333
      label_selector: {aiprod-pool: h100-part2}
    max_replicas_per_node: 1
    graceful_shutdown_timeout_s: 300
  - name: denoiser
    autoscaling_config: {min_replicas: 1, max_replicas: 8, upscale_delay_s: 10, downscale_delay_s: 600}
    user_config: {threads: 3, batch: 1}
    ray_actor_options:
      num_cpus: 0.02
      num_gpus: 0.3333
      label_selector: {aiprod-pool: 'in(h100,h100-part2)'}
    max_replicas_per_node: 1
  - name: denoiser_2
    autoscaling_config: {min_replicas: 1, max_replicas: 7, upscale_delay_s: 10, downscale_delay_s: 600}
    user_config: {threads: 3, batch: 1}
    ray_actor_options:
      num_cpus: 0.02
      num_gpus: 0.3333
      label_selector: {aiprod-pool: h100}
    max_replicas_per_node: 1
  - name: vae_decoder
    autoscaling_config: {min_replicas: 1, max_replicas: 1, upscale_delay_s: 10, downscale_delay_s: 600}
    user_config: {threads: 5}
    ray_actor_options:
      num_cpus: 0.02
      num_gpus: 0.3333
      runtime_env:
        env_vars: {AIPROD_VAE_ROOM_GB: '19.633'}
      label_selector: {aiprod-pool: h100-part2}
    max_replicas_per_node: 1
  - name: optical_flow
    autoscaling_config: {min_replicas: 0, initial_replicas: 0, max_replicas: 7, upscale_delay_s: 10, downscale_delay_s: 600}
    user_config: {threads: 3}
    ray_actor_options:
      num_cpus: 0.02
      num_gpus: 0.3333
      label_selector: {aiprod-pool: h100}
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
    user_config: {slots: 13}
    ray_actor_options:
      num_cpus: 1
      label_selector: {aiprod-pool: cpu}
