# LTX-2's distilled checkpoint on machines with one GPU each: small stages on L4 (24 GB), denoiser and refiner on H100.
#   ray start --head --num-cpus 4 --labels aiprod-pool=cpu                                       # no GPU: ingress and dispatcher
#   ray start --address HEAD:6379 --num-cpus 4 --num-gpus 1 --labels aiprod-pool=text            # L4: text encoder, only in float8
#   ray start --address HEAD:6379 --num-cpus 4 --num-gpus 1 --labels aiprod-pool=small           # L4: VAE encoder, audio encoder and decoder
#   ray start --address HEAD:6379 --num-cpus 8 --num-gpus 1 --labels aiprod-pool=decode          # L4, at most three machines
#   ray start --address HEAD:6379 --num-cpus 8 --num-gpus 1 --labels aiprod-pool=denoise         # H100, at most two
#   ray start --address HEAD:6379 --num-cpus 8 --num-gpus 1 --labels aiprod-pool=refine          # H100, at most four
#   ray start --address HEAD:6379 --num-cpus 4 --num-gpus 1 --labels aiprod-pool=flow            # L4, needed for optical flow alone
#   serve deploy examples/clusters/l4-h100.yaml
# The refinement is twice the work of the draft. Stages scale with their work as far as there are machines; GET /readyz names those without one
# (`unplaced`). Start more machines then, or let Ray's autoscaler start them, which knows the labels of each node type. Every machine needs
# /models, and in the environment of `ray start` RAY_AUTH_MODE=token, and the same RAY_AUTH_TOKEN, AIPROD_PEPPER, PGPASSWORD and
# credentials of the bucket.

proxy_location: EveryNode

http_options:
  host: 0.0.0.0
  port: 8000

grpc_options:
  port: 9000
  grpc_servicer_functions:
    - deployments.api.front.grpc.add_video_service
    - grpc_health.v1.health_pb2_grpc.add_HealthServicer_to_server

applications:
  - name: ltx2
    route_prefix: null
    import_path: deployments.graph:family
    args: &ltx2 {name: ltx2, weights: /models/LTX-2.3-distilled, variant: distilled, precision: float8}
    autoscaling_policy:  # scale by the work of live jobs
      policy_function: deployments.autoscaling:WorkPolicy
      policy_kwargs: {horizon_seconds: 40}
    deployments:
      - name: text_encoder
        autoscaling_config: {min_replicas: 1, max_replicas: 1, target_ongoing_requests: 2}
        user_config: {threads: 4}
        ray_actor_options: {num_cpus: 1, num_gpus: 1, label_selector: {aiprod-pool: text}}
      - name: vae_encoder
        autoscaling_config: {min_replicas: 1, max_replicas: 1, target_ongoing_requests: 2}
        user_config: {threads: 4}
        ray_actor_options: {num_cpus: 1, num_gpus: 0.3, label_selector: {aiprod-pool: small}}
      - name: audio_encoder
        autoscaling_config: {min_replicas: 1, max_replicas: 1, target_ongoing_requests: 2}
        user_config: {threads: 4}
        ray_actor_options: {num_cpus: 1, num_gpus: 0.2, label_selector: {aiprod-pool: small}}
      - name: denoiser
        max_queued_requests: 64
        autoscaling_config: {min_replicas: 1, max_replicas: 2, target_ongoing_requests: 1, upscale_delay_s: 10, downscale_delay_s: 600}
        user_config: {threads: 4}
        ray_actor_options: {num_cpus: 1, num_gpus: 0.9, label_selector: {aiprod-pool: denoise}}
      - name: upsampler  # uses the tenth of a GPU that a denoiser leaves free
        max_queued_requests: 64
        graceful_shutdown_timeout_s: 300
        autoscaling_config: {min_replicas: 1, max_replicas: 1, target_ongoing_requests: 1}
        user_config: {threads: 4}
        ray_actor_options: {num_cpus: 1, num_gpus: 0.1, label_selector: {aiprod-pool: denoise}}
      - name: refiner
        max_queued_requests: 64
        autoscaling_config: {min_replicas: 1, max_replicas: 4, target_ongoing_requests: 1, upscale_delay_s: 10, downscale_delay_s: 600}
        user_config: {threads: 4}
        ray_actor_options: {num_cpus: 1, num_gpus: 1, label_selector: {aiprod-pool: refine}}
      - name: audio_decoder
        max_queued_requests: 64
        graceful_shutdown_timeout_s: 300
        autoscaling_config: {min_replicas: 1, max_replicas: 1, target_ongoing_requests: 1}
        user_config: {threads: 4}
        ray_actor_options: {num_cpus: 1, num_gpus: 0.4, label_selector: {aiprod-pool: small}}
      - name: vae_decoder  # also encodes the file, which needs CPUs
        max_queued_requests: 64
        graceful_shutdown_timeout_s: 300
        autoscaling_config: {min_replicas: 1, max_replicas: 3, target_ongoing_requests: 1, upscale_delay_s: 10, downscale_delay_s: 300}
        user_config: {threads: 8}
        ray_actor_options: {num_cpus: 4, num_gpus: 1, label_selector: {aiprod-pool: decode}}
      - name: optical_flow  # few requests need it: it starts with the first of them
        autoscaling_config: {min_replicas: 0, max_replicas: 1, target_ongoing_requests: 1, upscale_delay_s: 10, downscale_delay_s: 300}
        user_config: {threads: 4}
        ray_actor_options: {num_cpus: 1, num_gpus: 1, label_selector: {aiprod-pool: flow}}
      - name: family  # the root that Serve requires; it does no work, and needs no process
        autoscaling_config: {min_replicas: 0, initial_replicas: 0, max_replicas: 1, target_ongoing_requests: 64}
        ray_actor_options: {num_cpus: 0.1, label_selector: {aiprod-pool: cpu}}

  - name: api
    route_prefix: /
    import_path: deployments.graph:api
    args:
      families: [*ltx2]
      keys: true
      database: postgresql+psycopg://aiprod@db/aiprod  # the password: PGPASSWORD, on all machines
      artifacts: s3://aiprod/videos  # credentials: the environment of all machines
    deployments:
      - name: ingress
        num_replicas: 1
        ray_actor_options: {num_cpus: 0.5, label_selector: {aiprod-pool: cpu}}
      - name: dispatcher
        num_replicas: 1
        user_config: {slots: 12, lease_seconds: 15}  # more than the replicas, so that none waits for jobs
        ray_actor_options: {num_cpus: 0.5, label_selector: {aiprod-pool: cpu}}
