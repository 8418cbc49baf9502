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

# A usage tag. Serve writes it to the head when one deployment's response is first passed to another, even with usage statistics
# off, and all routers block meanwhile. We write it at startup, so that a dispatcher's first job does not depend on the head.
passed_response_tag = Lazy[Any]("ray.serve._private.usage:ServeUsageTag.DEPLOYMENT_HANDLE_TO_OBJECT_REF_API_USED")

# A method of a deployment's response that waits only until a replica has accepted the call. With it, we can wait for the
# call's end without fetching its result, which the public `await` would do.
accepted_call = "_fetch_future_result_async"

# The attribute of a replica's context that has the deployment's options. The public API offers only `user_config`, and
# only after the constructor has run.
deployment_config = "_deployment_config"

# Serve's gRPC server accepts no interceptors, and replaces the handlers of every service that is added to it. The first method
# lets a service keep its own handlers. The second builds Serve's handler, which forwards an RPC of a `grpc_kind` to a replica.
keep_handlers = "add_passthrough_service"
make_handler = "service_handler_factory"
grpc_kind = Lazy[Callable[[str], Any]]("ray.serve._private.proxy_request_response:gRPCStreamingType")

# The key, and namespace, under which the head stores the dashboard's address. If it is missing, Ray Train repeatedly waits 40 s.
dashboard_key = "dashboard"

# The only JobConfig option that keeps the current folder off the workers' import path without changing their working folder.
without_current_folder = "_client_job"

# The logger that reports the dashboard's port as taken. `without_dashboard` in `local/cluster.py` takes that port on purpose.
services_logger = "ray._private.services"

# The wrappers by which Serve's controller adds bounds and delays to an autoscaling policy. A benchmark simulates with them.
wrap_policy = Lazy[Callable[[Any], Any]]("ray.serve.autoscaling_policy:_apply_autoscaling_config")
wrap_application_policy = Lazy[Callable[[Any], Any]]("ray.serve.autoscaling_policy:_apply_app_level_autoscaling_config")
