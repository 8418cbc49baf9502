# LTX-2 with guidance on one machine with eight H100 (80 GB). A guided draft takes eight times as long as its refinement, so six GPUs denoise,
# one refines, and the small stages share one. A Ray node has one value of a label, so each pool is a node with its own GPUs. Set AIPROD_DATA to
# the same folder for all of them: it has the job database and the files.
#   export RAY_AUTH_MODE=token RAY_AUTH_TOKEN=$(openssl rand -hex 32)
#   CUDA_VISIBLE_DEVICES=0           ray start --head --port 6379 --num-cpus 16 --num-gpus 1 --labels aiprod-pool=small
#   CUDA_VISIBLE_DEVICES=1           ray start --address 127.0.0.1:6379 --num-cpus 4 --num-gpus 1 --labels aiprod-pool=refine
#   CUDA_VISIBLE_DEVICES=2,3,4,5,6,7 ray start --address 127.0.0.1:6379 --num-cpus 12 --num-gpus 6 --labels aiprod-pool=denoise
#   serve deploy examples/clusters/eight-gpus.yaml
# Every GPU has its replica, so there is no autoscaling. examples/ltx2/eight-h100.yaml does the same without labels.

proxy_location: HeadOnly

http_options:
  host: 127.0.0.1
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
    args: &ltx2 {name: ltx2, weights: /models/LTX-2.3, variant: dev, precision: bfloat16}
    deployments:
      - name: text_encoder
        num_replicas: 1
        user_config: {threads: 4}
        ray_actor_options: {num_cpus: 1, num_gpus: 0.35, label_selector: {aiprod-pool: small}}
      - name: vae_encoder
        num_replicas: 1
        user_config: {threads: 4}
        ray_actor_options: {num_cpus: 1, num_gpus: 0.1, label_selector: {aiprod-pool: small}}
      - name: audio_encoder
        num_replicas: 1
        user_config: {threads: 4}
        ray_actor_options: {num_cpus: 1, num_gpus: 0.05, label_selector: {aiprod-pool: small}}
      - name: denoiser
        num_replicas: 6
        user_config: {threads: 4}
        ray_actor_options: {num_cpus: 1, num_gpus: 1, label_selector: {aiprod-pool: denoise}}
      - name: upsampler
        num_replicas: 1
        graceful_shutdown_timeout_s: 300
        user_config: {threads: 4}
        ray_actor_options: {num_cpus: 1, num_gpus: 0.1, label_selector: {aiprod-pool: small}}
      - name: refiner
        num_replicas: 1
        max_ongoing_requests: 12  # as many as slots: up to eight take their steps together
        user_config: {threads: 4}
        ray_actor_options: {num_cpus: 1, num_gpus: 1, label_selector: {aiprod-pool: refine}}
      - name: audio_decoder
        num_replicas: 1
        graceful_shutdown_timeout_s: 300
        user_config: {threads: 4}
        ray_actor_options: {num_cpus: 1, num_gpus: 0.1, label_selector: {aiprod-pool: small}}
      - name: vae_decoder  # also encodes the file, which needs CPUs
        num_replicas: 1
        graceful_shutdown_timeout_s: 300
        user_config: {threads: 8}
        ray_actor_options: {num_cpus: 2, num_gpus: 0.25, label_selector: {aiprod-pool: small}}
      - name: optical_flow
        num_replicas: 1
        user_config: {threads: 4}
        ray_actor_options: {num_cpus: 1, num_gpus: 0.05, label_selector: {aiprod-pool: small}}
      - name: family  # the root that Serve requires; it does no work, and needs no process
        autoscaling_config: {min_replicas: 0, initial_replicas: 0, max_replicas: 1, target_ongoing_requests: 64}
        ray_actor_options: {num_cpus: 0.1, label_selector: {aiprod-pool: small}}

  - name: api
    route_prefix: /
    import_path: deployments.graph:api
    args: {families: [*ltx2]}
    deployments:
      - name: ingress
        num_replicas: 1
        ray_actor_options: {num_cpus: 0.5, label_selector: {aiprod-pool: small}}
      - name: dispatcher
        num_replicas: 1
        user_config: {slots: 12, lease_seconds: 15}  # more than denoisers, so that they never wait for jobs
        ray_actor_options: {num_cpus: 0.5, label_selector: {aiprod-pool: small}}
