# LTX-2, the distilled checkpoint, on machines with one card each: what is small goes to L4 (24 GB), what denoises and refines to H100.
#   ray start --head --num-cpus 4 --labels aiprod-pool=cpu                                       # no card: the API and its dispatcher
#   ray start --address HEAD:6379 --num-cpus 4 --num-gpus 1 --labels aiprod-pool=text            # L4: the text encoder, in float8 only
#   ray start --address HEAD:6379 --num-cpus 4 --num-gpus 1 --labels aiprod-pool=small           # L4: the VAE encoder and both of sound
#   ray start --address HEAD:6379 --num-cpus 8 --num-gpus 1 --labels aiprod-pool=decode          # L4, at least one, at most three
#   ray start --address HEAD:6379 --num-cpus 8 --num-gpus 1 --labels aiprod-pool=denoise         # H100, at least one, at most two
#   ray start --address HEAD:6379 --num-cpus 8 --num-gpus 1 --labels aiprod-pool=refine          # H100, at least one, at most four
#   serve deploy examples/clusters/l4-h100.yaml
# The refinement is twice the work of the draft, and stages have as many replicas as their work wants, as far as there are machines:
# GET /readyz names those that find none (`unplaced`). Start the least, and more when there is more to do; or let Ray's autoscaler start
# them, which knows a machine's labels by its node type. /models lies on every machine, and AIPROD_PEPPER, PGPASSWORD and the bucket's
# credentials are in the environment of each `ray start`.

proxy_location: EveryNode

http_options:
  host: 0.0.0.0
  port: 8000

grpc_options:
  port: 9000
  grpc_servicer_functions: [deployments.api.proto.aiprod.v1.video_pb2_grpc.add_VideoServiceServicer_to_server]

applications:
  - name: ltx2
    route_prefix: null
    import_path: deployments.graph:family
    args: &ltx2 {name: ltx2, weights: /models/LTX-2.3-distilled, variant: distilled, precision: float8}
    autoscaling_policy:  # by the work that live jobs want of each stage
      policy_function: deployments.autoscaling:WorkPolicy
      policy_kwargs: {horizon_seconds: 40}
    deployments:
      - name: text_encoder
        max_ongoing_requests: 2
        max_queued_requests: 64
        graceful_shutdown_timeout_s: 60
        health_check_period_s: 10
        health_check_timeout_s: 60
        autoscaling_config: {min_replicas: 1, max_replicas: 1, target_ongoing_requests: 2}
        user_config: {threads: 4}
        ray_actor_options: {num_cpus: 1, num_gpus: 1, label_selector: {aiprod-pool: text}}
      - name: vae_encoder
        max_ongoing_requests: 2
        max_queued_requests: 64
        graceful_shutdown_timeout_s: 60
        health_check_period_s: 10
        health_check_timeout_s: 60
        autoscaling_config: {min_replicas: 1, max_replicas: 1, target_ongoing_requests: 2}
        user_config: {threads: 4}
        ray_actor_options: {num_cpus: 1, num_gpus: 0.3, label_selector: {aiprod-pool: small}}
      - name: audio_encoder
        max_ongoing_requests: 2
        max_queued_requests: 64
        graceful_shutdown_timeout_s: 60
        health_check_period_s: 10
        health_check_timeout_s: 60
        autoscaling_config: {min_replicas: 1, max_replicas: 1, target_ongoing_requests: 2}
        user_config: {threads: 4}
        ray_actor_options: {num_cpus: 1, num_gpus: 0.2, label_selector: {aiprod-pool: small}}
      - name: denoiser
        max_ongoing_requests: 1
        max_queued_requests: 64
        graceful_shutdown_timeout_s: 300
        health_check_period_s: 10
        health_check_timeout_s: 60
        autoscaling_config: {min_replicas: 1, max_replicas: 2, target_ongoing_requests: 1, upscale_delay_s: 10, downscale_delay_s: 600}
        user_config: {threads: 4}
        ray_actor_options: {num_cpus: 1, num_gpus: 0.9, label_selector: {aiprod-pool: denoise}}
      - name: upsampler  # in the tenth of its card that a denoiser leaves
        max_ongoing_requests: 1
        max_queued_requests: 64
        graceful_shutdown_timeout_s: 300
        health_check_period_s: 10
        health_check_timeout_s: 60
        autoscaling_config: {min_replicas: 1, max_replicas: 1, target_ongoing_requests: 1}
        user_config: {threads: 4}
        ray_actor_options: {num_cpus: 1, num_gpus: 0.1, label_selector: {aiprod-pool: denoise}}
      - name: refiner
        max_ongoing_requests: 1
        max_queued_requests: 64
        graceful_shutdown_timeout_s: 300
        health_check_period_s: 10
        health_check_timeout_s: 60
        autoscaling_config: {min_replicas: 1, max_replicas: 4, target_ongoing_requests: 1, upscale_delay_s: 10, downscale_delay_s: 600}
        user_config: {threads: 4}
        ray_actor_options: {num_cpus: 1, num_gpus: 1, label_selector: {aiprod-pool: refine}}
      - name: audio_decoder
        max_ongoing_requests: 1
        max_queued_requests: 64
        graceful_shutdown_timeout_s: 300
        health_check_period_s: 10
        health_check_timeout_s: 60
        autoscaling_config: {min_replicas: 1, max_replicas: 1, target_ongoing_requests: 1}
        user_config: {threads: 4}
        ray_actor_options: {num_cpus: 1, num_gpus: 0.4, label_selector: {aiprod-pool: small}}
      - name: vae_decoder  # encodes the file too, which wants CPUs
        max_ongoing_requests: 1
        max_queued_requests: 64
        graceful_shutdown_timeout_s: 300
        health_check_period_s: 10
        health_check_timeout_s: 60
        autoscaling_config: {min_replicas: 1, max_replicas: 3, target_ongoing_requests: 1, upscale_delay_s: 10, downscale_delay_s: 300}
        user_config: {threads: 8}
        ray_actor_options: {num_cpus: 4, num_gpus: 1, label_selector: {aiprod-pool: decode}}
      - name: family
        num_replicas: 1
        max_ongoing_requests: 64
        max_queued_requests: 64
        graceful_shutdown_timeout_s: 300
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
        max_ongoing_requests: 2000
        max_queued_requests: 1000
        backpressure_config: {status_code: 429, retry_after_s: 5}
        graceful_shutdown_timeout_s: 60
        health_check_period_s: 5
        health_check_timeout_s: 30
        ray_actor_options: {num_cpus: 0.5, label_selector: {aiprod-pool: cpu}}
      - name: dispatcher
        num_replicas: 1
        max_ongoing_requests: 1000
        max_queued_requests: 1000
        graceful_shutdown_timeout_s: 60
        health_check_period_s: 5
        health_check_timeout_s: 10
        user_config: {slots: 12, lease_seconds: 15}  # more than all replicas that share a job's way, so that none waits for work
        ray_actor_options: {num_cpus: 0.5, label_selector: {aiprod-pool: cpu}}
