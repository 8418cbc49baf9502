"""Scale deployments by the work that live jobs still need.

dispatcher: jobs in the database -> seconds of work per stage (`demand`) -> Ray's key-value store (`publisher`, `live_work`)
controller: Ray's key-value store -> replicas per stage (`policy`), within fixed cards (`board`, `division`)

Configs name `deployments.autoscaling:WorkPolicy`. Serve pickles that class by value for its controller, so it must stay picklable.
"""

from deployments.autoscaling.policy import WorkPolicy

__all__ = ["WorkPolicy"]
