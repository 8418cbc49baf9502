# LTX-2 with guidance on one machine of eight H100 of 80 GB, cards told apart by labels: a guided draft takes eight times as long as its
# refinement, so six cards denoise, one refines, and the small stages share one. A node of Ray has one label of a kind, so each pool is a
# node of its own, with cards of its own (AIPROD_DATA is where all of them find the job database and the files):
#   CUDA_VISIBLE_DEVICES=0           ray start --head --port 6379 --num-cpus 16 --num-gpus 1 --labels aiprod-pool=small
#   CUDA_VISIBLE_DEVICES=1           ray start --address 127.0.0.1:6379 --num-cpus 4 --num-gpus 1 --labels aiprod-pool=refine
#   CUDA_VISIBLE_DEVICES=2,3,4,5,6,7 ray start --address 127.0.0.1:6379 --num-cpus 12 --num-gpus 6 --labels aiprod-pool=denoise
#   serve deploy examples/clusters/eight-gpus.yaml
# Every card has its replica, so nothing is scaled: a card that is freed here is nobody else's. examples/ltx2/eight-h100.yaml is the same
# without labels, where shares alone keep stages apart.

proxy_location: HeadOnly

http_options:
  host: 127.0.0.1
  port: 8000

grpc_options:
  port: 9000
  grpc_servicer_functions: [deployments.api.proto.aiprod.v1.video_pb2_grpc.add_VideoServiceServicer_to_server]

applications:
  - name: ltx2
    route_prefix: null
    import_path: deployments.graph:family
    args: &ltx2 {name: ltx2, weights: /models/LTX-2.3, variant: dev, precision: bfloat16}
    deployments:
      - name: text_encoder
        num_replicas: 1
        max_ongoing_requests: 2
        max_queued_requests: 64
        graceful_shutdown_timeout_s: 60
        health_check_period_s: 10
        health_check_timeout_s: 60
        user_config: {threads: 4}
        ray_actor_options: {num_cpus: 1, num_gpus: 0.4, label_selector: {aiprod-pool: small}}
      - name: vae_encoder
        num_replicas: 1
        max_ongoing_requests: 2
        max_queued_requests: 64
        graceful_shutdown_timeout_s: 60
        health_check_period_s: 10
        health_check_timeout_s: 60
        user_config: {threads: 4}
        ray_actor_options: {num_cpus: 1, num_gpus: 0.1, label_selector: {aiprod-pool: small}}
      - name: audio_encoder
        num_replicas: 1
        max_ongoing_requests: 2
        max_queued_requests: 64
        graceful_shutdown_timeout_s: 60
        health_check_period_s: 10
        health_check_timeout_s: 60
        user_config: {threads: 4}
        ray_actor_options: {num_cpus: 1, num_gpus: 0.05, label_selector: {aiprod-pool: small}}
      - name: denoiser
        num_replicas: 6
        max_ongoing_requests: 1
        max_queued_requests: 32
        graceful_shutdown_timeout_s: 300
        health_check_period_s: 10
        health_check_timeout_s: 60
        user_config: {threads: 4}
        ray_actor_options: {num_cpus: 1, num_gpus: 1, label_selector: {aiprod-pool: denoise}}
      - name: upsampler
        num_replicas: 1
        max_ongoing_requests: 1
        max_queued_requests: 32
        graceful_shutdown_timeout_s: 300
        health_check_period_s: 10
        health_check_timeout_s: 60
        user_config: {threads: 4}
        ray_actor_options: {num_cpus: 1, num_gpus: 0.1, label_selector: {aiprod-pool: small}}
      - name: refiner
        num_replicas: 1
        max_ongoing_requests: 1
        max_queued_requests: 32
        graceful_shutdown_timeout_s: 300
        health_check_period_s: 10
        health_check_timeout_s: 60
        user_config: {threads: 4}
        ray_actor_options: {num_cpus: 1, num_gpus: 1, label_selector: {aiprod-pool: refine}}
      - name: audio_decoder
        num_replicas: 1
        max_ongoing_requests: 1
        max_queued_requests: 32
        graceful_shutdown_timeout_s: 300
        health_check_period_s: 10
        health_check_timeout_s: 60
        user_config: {threads: 4}
        ray_actor_options: {num_cpus: 1, num_gpus: 0.1, label_selector: {aiprod-pool: small}}
      - name: vae_decoder  # encodes the file too, which wants CPUs
        num_replicas: 1
        max_ongoing_requests: 1
        max_queued_requests: 32
        graceful_shutdown_timeout_s: 300
        health_check_period_s: 10
        health_check_timeout_s: 60
        user_config: {threads: 8}
        ray_actor_options: {num_cpus: 2, num_gpus: 0.25, label_selector: {aiprod-pool: small}}
      - name: family
        num_replicas: 1
        max_ongoing_requests: 64
        max_queued_requests: 64
        graceful_shutdown_timeout_s: 300
        ray_actor_options: {num_cpus: 0.1, label_selector: {aiprod-pool: small}}

  - name: api
    route_prefix: /
    import_path: deployments.graph:api
    args: {families: [*ltx2]}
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
        user_config: {slots: 12, lease_seconds: 15}  # more than denoisers: they must never wait for work
        ray_actor_options: {num_cpus: 0.5, label_selector: {aiprod-pool: small}}
