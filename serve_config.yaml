# Replicas, threads and CPUs of each deployment; these fit a machine with two CPUs. Start it with `aiprod serve`.
# No stage has num_gpus, so all compute on the CPU; `aiprod serve miniature` makes a config for this machine's GPUs.
# `threads: auto` and `batch: 8` let the load change the last bits of a video; with a number of threads and `batch: 1` it cannot.
# Every option of a Ray Serve deployment can be set here; deployments/config/defaults.py has the defaults of queues and timeouts.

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
  - name: miniature
    route_prefix: null
    import_path: deployments.graph:family
    args: {name: miniature}
    # Small stages are quick, so some time limits are shorter than the defaults. Each takes as many calls as the dispatcher has slots, since
    # it answers urgent ones first.
    deployments:
      - name: text_encoder
        num_replicas: 1
        max_ongoing_requests: 16
        graceful_shutdown_timeout_s: 30
        health_check_timeout_s: 30
        user_config: {threads: auto}
        ray_actor_options: {num_cpus: 0.1}
      - name: vae_encoder  # like audio_encoder, reward and optical_flow, it starts with its first call and ends after an hour without one
        autoscaling_config: {min_replicas: 0, initial_replicas: 0, max_replicas: 1, downscale_delay_s: 3600}
        max_ongoing_requests: 16
        graceful_shutdown_timeout_s: 30
        health_check_timeout_s: 30
        user_config: {threads: auto}
        ray_actor_options: {num_cpus: 0.1}
      - name: audio_encoder
        autoscaling_config: {min_replicas: 0, initial_replicas: 0, max_replicas: 1, downscale_delay_s: 3600}
        max_ongoing_requests: 16
        user_config: {threads: auto}
      - name: denoiser
        num_replicas: 1
        max_ongoing_requests: 16
        user_config: {threads: auto, batch: 8}
        ray_actor_options: {num_cpus: 0.5}
      - name: reward
        autoscaling_config: {min_replicas: 0, initial_replicas: 0, max_replicas: 1, downscale_delay_s: 3600}
        max_ongoing_requests: 16
        user_config: {threads: auto}
      - name: upsampler
        num_replicas: 1
        max_ongoing_requests: 16
        health_check_timeout_s: 30
        user_config: {threads: auto}
        ray_actor_options: {num_cpus: 0.1}
      - name: refiner
        num_replicas: 1
        max_ongoing_requests: 16
        user_config: {threads: auto, batch: 8}
        ray_actor_options: {num_cpus: 0.5}
      - name: audio_decoder
        num_replicas: 1
        max_ongoing_requests: 16
        user_config: {threads: auto}
      - name: vae_decoder
        num_replicas: 1
        max_ongoing_requests: 16
        user_config: {threads: auto}
        ray_actor_options: {num_cpus: 0.3}
      - name: optical_flow
        autoscaling_config: {min_replicas: 0, initial_replicas: 0, max_replicas: 1, downscale_delay_s: 3600}
        max_ongoing_requests: 16
        user_config: {threads: auto}
        ray_actor_options: {num_cpus: 0.1}
      - name: family  # the root that Serve requires; it does no work, and needs no process
        autoscaling_config: {min_replicas: 0, initial_replicas: 0, max_replicas: 1, target_ongoing_requests: 64}

  - name: api  # a fixed name: stages look for the dispatcher here
    route_prefix: /
    import_path: deployments.graph:api
    args: {families: [{name: miniature}]}
    deployments:
      - name: ingress
        num_replicas: 1
        ray_actor_options: {num_cpus: 0.1}
      - name: dispatcher
        num_replicas: 1
        user_config: {slots: 16, lease_seconds: 15}  # jobs at once; among these, short videos overtake long ones
        ray_actor_options: {num_cpus: 0.1}
