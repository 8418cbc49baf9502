"""List every private API of Ray that the product and its benchmarks use, each with the reason. Nothing of Ray is patched.

A name is imported at its first use, since Serve takes seconds to import. `test_ray_internals.py` checks that each
exists, and that no other module uses one.
"""

from collections.abc import Callable
from typing import Any

from aiprod_components.families.architecture import Lazy

# The key-value store of the head, in which Ray's own libraries keep their records. It has no public functions.
kv_get = Lazy[Callable[..., bytes | None]]("ray.experimental.internal_kv:_internal_kv_get")
kv_put = Lazy[Callable[..., bool]]("ray.experimental.internal_kv:_internal_kv_put")
kv_client = Lazy[Callable[[], Any]]("ray.experimental.internal_kv:internal_kv_get_gcs_client")

# The source of `serve.status()`, which leaves out the replicas' nodes and labels.
serve_client = Lazy[Callable[..., Any]]("ray.serve.context:_get_global_client")

# Serve records this tag at the head when a response is first passed on, even without usage statistics, and all routers wait meanwhile.
# Recorded at the start, it lets a dispatcher's first job run without the head.
passed_response_tag = Lazy[Any]("ray.serve._private.usage:ServeUsageTag.DEPLOYMENT_HANDLE_TO_OBJECT_REF_API_USED")

# A method that returns a call once a replica has accepted it. Its end can be awaited without fetching its result, as a
# public `await` would.
accepted_call = "_fetch_future_result_async"

# The attribute of a replica's context that has its options. Of these only `user_config` is public, and comes after the constructor.
deployment_config = "_deployment_config"

# Serve takes no gRPC interceptors, and replaces the handlers of every service that is added to its server. These methods of that server
# let a service keep its own, and make the handler that passes an RPC of some kind on to a replica.
keep_handlers = "add_passthrough_service"
make_handler = "service_handler_factory"
grpc_kind = Lazy[Callable[[str], Any]]("ray.serve._private.proxy_request_response:gRPCStreamingType")

# The key and namespace of the dashboard's address. Where it is missing, Ray Train waits 40 s for it, again and again.
dashboard_key = "dashboard"

# The one option of a job with which Ray does not put the current folder first on its workers' import path, and keeps their folder.
without_current_folder = "_client_job"

# The logger that reports the dashboard's port as taken, which `local_cluster.without_dashboard` intends.
services_logger = "ray._private.services"

# What Serve's controller puts around a deployment's and an application's policy: bounds and delays. The benchmark simulates with them.
wrap_policy = Lazy[Callable[[Any], Any]]("ray.serve.autoscaling_policy:_apply_autoscaling_config")
wrap_application_policy = Lazy[Callable[[Any], Any]]("ray.serve.autoscaling_policy:_apply_app_level_autoscaling_config")
