# LTX-2's distilled checkpoint on pools of H100 and L4 (24 GB). The text encoder fits an L4 only in float8; docs/ltx2.md has the sizes of all
# stages. The weights are yours, on the volume that every pod mounts at /models, and have their own licence.

proxy_location: EveryNode

http_options:
  host: 0.0.0.0
  port: 8000
  keep_alive_timeout_s: 620  # more than a cloud's load balancer keeps idle connections, or it answers 502 now and then

grpc_options:
  port: 9000
  grpc_servicer_functions:
    - deployments.api.proto.aiprod.v1.video_pb2_grpc.add_VideoServiceServicer_to_server
    - grpc_health.v1.health_pb2_grpc.add_HealthServicer_to_server

applications:
  - name: ltx2
    route_prefix: null
    import_path: deployments.graph:family
    args: &ltx2 {name: ltx2, weights: /models/LTX-2.3-distilled, variant: distilled, precision: float8}
    autoscaling_policy:  # scale by the work of live jobs, within what each pool's pods can hold
      policy_function: deployments.autoscaling:WorkPolicy
      policy_kwargs: {horizon_seconds: 40}
    deployments:
      - name: text_encoder
        autoscaling_config: {min_replicas: 1, max_replicas: 2, target_ongoing_requests: 2, upscale_delay_s: 10, downscale_delay_s: 300}
        user_config: {threads: 4}
        ray_actor_options: {num_cpus: 1, num_gpus: 1, label_selector: {aiprod-pool: text}}
      - name: vae_encoder
        autoscaling_config: {min_replicas: 1, max_replicas: 1, target_ongoing_requests: 2, upscale_delay_s: 10, downscale_delay_s: 300}
        user_config: {threads: 4}
        ray_actor_options: {num_cpus: 1, num_gpus: 0.3, label_selector: {aiprod-pool: small}}
      - name: audio_encoder
        autoscaling_config: {min_replicas: 1, max_replicas: 1, target_ongoing_requests: 2, upscale_delay_s: 10, downscale_delay_s: 300}
        user_config: {threads: 4}
        ray_actor_options: {num_cpus: 1, num_gpus: 0.2, label_selector: {aiprod-pool: small}}
      - name: denoiser
        max_queued_requests: 64
        autoscaling_config: {min_replicas: 1, max_replicas: 4, target_ongoing_requests: 1, upscale_delay_s: 10, downscale_delay_s: 600}
        user_config: {threads: 4}
        ray_actor_options: {num_cpus: 1, num_gpus: 0.9, label_selector: {aiprod-pool: denoise}}
      - name: upsampler  # uses the tenth of a GPU that a denoiser leaves free; a second one could block the GPU of another denoiser
        graceful_shutdown_timeout_s: 300
        autoscaling_config: {min_replicas: 1, max_replicas: 1, target_ongoing_requests: 1, upscale_delay_s: 10, downscale_delay_s: 600}
        user_config: {threads: 4}
        ray_actor_options: {num_cpus: 1, num_gpus: 0.1, label_selector: {aiprod-pool: denoise}}
      - name: refiner  # twice the work of the draft
        max_queued_requests: 64
        autoscaling_config: {min_replicas: 2, max_replicas: 8, target_ongoing_requests: 1, upscale_delay_s: 10, downscale_delay_s: 600}
        user_config: {threads: 4}
        ray_actor_options: {num_cpus: 1, num_gpus: 1, label_selector: {aiprod-pool: refine}}
      - name: audio_decoder
        max_queued_requests: 64
        graceful_shutdown_timeout_s: 300
        autoscaling_config: {min_replicas: 1, max_replicas: 1, target_ongoing_requests: 1, upscale_delay_s: 10, downscale_delay_s: 300}
        user_config: {threads: 4}
        ray_actor_options: {num_cpus: 1, num_gpus: 0.4, label_selector: {aiprod-pool: small}}
      - name: vae_decoder  # also encodes the file, which needs CPUs
        max_queued_requests: 64
        graceful_shutdown_timeout_s: 300
        autoscaling_config: {min_replicas: 1, max_replicas: 6, target_ongoing_requests: 1, upscale_delay_s: 10, downscale_delay_s: 300}
        user_config: {threads: 8}
        ray_actor_options: {num_cpus: 4, num_gpus: 1, label_selector: {aiprod-pool: decode}}
      - name: optical_flow  # few requests need it: its pod starts with the first of them
        autoscaling_config: {min_replicas: 0, max_replicas: 1, target_ongoing_requests: 1, upscale_delay_s: 10, downscale_delay_s: 300}
        user_config: {threads: 4}
        ray_actor_options: {num_cpus: 1, num_gpus: 1, label_selector: {aiprod-pool: flow}}
      - name: family  # for programs with a Serve handle; its process starts with their first call
        autoscaling_config: {min_replicas: 0, initial_replicas: 0, max_replicas: 1, target_ongoing_requests: 64}
        ray_actor_options: {num_cpus: 0.1, label_selector: {aiprod-pool: cpu}}

  - name: api
    route_prefix: /
    import_path: deployments.graph:api
    args:
      families: [*ltx2]
      keys: true
      database: postgresql+psycopg://  # PGHOST, PGUSER and PGDATABASE of the ConfigMap, PGPASSWORD of the Secret
      artifacts: s3://aiprod-videos/artifacts
    deployments:
      - name: ingress
        num_replicas: 2
        ray_actor_options: {num_cpus: 1, label_selector: {aiprod-pool: cpu}}
      - name: dispatcher
        num_replicas: 2
        user_config: {slots: 16, lease_seconds: 15}
        ray_actor_options: {num_cpus: 1, label_selector: {aiprod-pool: cpu}}
