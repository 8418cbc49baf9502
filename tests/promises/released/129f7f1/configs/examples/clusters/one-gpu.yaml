# The miniature on one machine with one GPU, of which every stage has a share. One card is one pool, and so one label:
#   ray start --head --num-cpus 8 --num-gpus 1 --labels aiprod-pool=small
#   serve deploy examples/clusters/one-gpu.yaml
# All replicas that fit are there, so nothing is scaled. A share says how much of a card's work a replica is given, not how much of its
# memory: Ray counts shares and holds nobody to them.

proxy_location: HeadOnly

http_options:
  host: 127.0.0.1
  port: 8000

grpc_options:
  port: 9000
  grpc_servicer_functions: [deployments.api.proto.aiprod.v1.video_pb2_grpc.add_VideoServiceServicer_to_server]

applications:
  - name: miniature
    route_prefix: null
    import_path: deployments.graph:family
    args: &miniature {name: miniature}
    deployments:
      - name: text_encoder
        num_replicas: 1
        max_ongoing_requests: 2
        max_queued_requests: 64
        graceful_shutdown_timeout_s: 60
        health_check_period_s: 10
        health_check_timeout_s: 60
        user_config: {threads: 4}
        ray_actor_options: {num_cpus: 0.5, num_gpus: 0.1, label_selector: {aiprod-pool: small}}
      - name: vae_encoder
        num_replicas: 1
        max_ongoing_requests: 2
        max_queued_requests: 64
        graceful_shutdown_timeout_s: 60
        health_check_period_s: 10
        health_check_timeout_s: 60
        user_config: {threads: 4}
        ray_actor_options: {num_cpus: 0.5, num_gpus: 0.1, label_selector: {aiprod-pool: small}}
      - name: denoiser
        num_replicas: 1
        max_ongoing_requests: 1
        max_queued_requests: 32
        graceful_shutdown_timeout_s: 300
        health_check_period_s: 10
        health_check_timeout_s: 60
        user_config: {threads: 4}
        ray_actor_options: {num_cpus: 1, num_gpus: 0.3, label_selector: {aiprod-pool: small}}
      - name: upsampler
        num_replicas: 1
        max_ongoing_requests: 1
        max_queued_requests: 32
        graceful_shutdown_timeout_s: 300
        health_check_period_s: 10
        health_check_timeout_s: 60
        user_config: {threads: 4}
        ray_actor_options: {num_cpus: 0.5, num_gpus: 0.1, label_selector: {aiprod-pool: small}}
      - name: refiner
        num_replicas: 1
        max_ongoing_requests: 1
        max_queued_requests: 32
        graceful_shutdown_timeout_s: 300
        health_check_period_s: 10
        health_check_timeout_s: 60
        user_config: {threads: 4}
        ray_actor_options: {num_cpus: 1, num_gpus: 0.2, label_selector: {aiprod-pool: small}}
      - name: vae_decoder  # encodes the file too, which wants CPUs
        num_replicas: 1
        max_ongoing_requests: 1
        max_queued_requests: 32
        graceful_shutdown_timeout_s: 300
        health_check_period_s: 10
        health_check_timeout_s: 60
        user_config: {threads: 4}
        ray_actor_options: {num_cpus: 2, num_gpus: 0.2, label_selector: {aiprod-pool: small}}
      - name: family
        num_replicas: 1
        max_ongoing_requests: 64
        max_queued_requests: 64
        graceful_shutdown_timeout_s: 300
        ray_actor_options: {num_cpus: 0.1, label_selector: {aiprod-pool: small}}

  - name: api
    route_prefix: /
    import_path: deployments.graph:api
    args: {families: [*miniature]}
    deployments:
      - name: ingress
        num_replicas: 1
        max_ongoing_requests: 2000
        max_queued_requests: 1000
        backpressure_config: {status_code: 429, retry_after_s: 5}
        graceful_shutdown_timeout_s: 60
        health_check_period_s: 5
        health_check_timeout_s: 30
        ray_actor_options: {num_cpus: 0.5, label_selector: {aiprod-pool: small}}
      - name: dispatcher
        num_replicas: 1
        max_ongoing_requests: 1000
        max_queued_requests: 1000
        graceful_shutdown_timeout_s: 60
        health_check_period_s: 5
        health_check_timeout_s: 10
        user_config: {slots: 8, lease_seconds: 15}  # more than stages, so that none waits for work while a job is on its way
        ray_actor_options: {num_cpus: 0.5, label_selector: {aiprod-pool: small}}
