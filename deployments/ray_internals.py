"""List every private API of Ray that the product and its benchmarks use, each with the reason. Nothing of Ray is patched.

Each `Lazy` imports its object at first use, since Serve takes seconds to import. Plain strings are the names of private
methods, attributes and keys. `test_ray_internals.py` checks that each name exists, and that no other module uses one directly.
"""

from collections.abc import Callable
from typing import Any

from aiprod_components.families.architecture import Lazy

# The key-value store of the head, in which Ray's own libraries keep their records. It has no public functions.
kv_get = Lazy[Callable[..., bytes | None]]("ray.experimental.internal_kv:_internal_kv_get")
kv_put = Lazy[Callable[..., bool]]("ray.experimental.internal_kv:_internal_kv_put")
kv_client = Lazy[Callable[[], Any]]("ray.experimental.internal_kv:internal_kv_get_gcs_client")

# The client behind `serve.status()`. That public function leaves out the replicas' nodes and labels, which we need.
serve_client = Lazy[Callable[..., Any]]("ray.serve.context:_get_global_client")

# A marker for Ray's usage statistics. Serve writes it to the head the first time that one deployment's response is
# passed to another deployment, even if the statistics are off. All of Serve's request routers block during that write.
# We write the marker at startup, so that a dispatcher's first job does not depend on the head.
passed_response_tag = Lazy[Any]("ray.serve._private.usage:ServeUsageTag.DEPLOYMENT_HANDLE_TO_OBJECT_REF_API_USED")

# A method of a deployment's response that waits only until a replica has accepted the call. With it, we can wait for the
# call's end without fetching its result, which the public `await` would do.
accepted_call_method = "_fetch_future_result_async"

# The attribute of a replica's context that has the deployment's options. The public API offers only `user_config`, and
# only after the constructor has run.
deployment_config = "_deployment_config"

# Serve's gRPC server accepts no interceptors, and replaces the handlers of every service that is added to it.
# We need our own handlers around Serve's, so we use two methods of that server, and an enum.
keep_handlers_method = "add_passthrough_service"  # lets a service keep its own handlers
make_handler_method = "service_handler_factory"  # builds Serve's handler, which forwards an RPC to a replica
# The enum that tells `make_handler_method` whether an RPC's requests and responses are streams.
grpc_streaming_type = Lazy[Callable[[str], Any]]("ray.serve._private.proxy_request_response:gRPCStreamingType")

# The head stores the dashboard's address under this key, in a namespace of the same name. If the entry is missing,
# Ray Train repeatedly waits 40 s for it. So we store an empty address when there is no dashboard.
dashboard_key = "dashboard"

# A JobConfig option that keeps the current folder off the workers' import path, where a user's module could shadow ours.
# It is the only option that does so without changing the workers' working folder.
without_current_folder = "_client_job"

# The logger that complains when the dashboard's port is in use. We filter out that message, because `without_dashboard`
# in `local/cluster.py` occupies the port on purpose, to keep the dashboard from starting.
services_logger = "ray._private.services"

# The wrappers by which Serve's controller adds bounds and delays to an autoscaling policy. A benchmark simulates with them.
wrap_policy = Lazy[Callable[[Any], Any]]("ray.serve.autoscaling_policy:_apply_autoscaling_config")
wrap_application_policy = Lazy[Callable[[Any], Any]]("ray.serve.autoscaling_policy:_apply_app_level_autoscaling_config")
