"""Send requests to the Kubernetes API server, each with a timeout. No other module imports the `kubernetes` package."""

import json
import os
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import Future
from decimal import Decimal
from pathlib import Path
from typing import Any

import yaml

from aiprod_components.extras import install_command
from aiprod_components.files.presence import is_file

try:
    from kubernetes import client, config
    from kubernetes.stream import stream, ws_client
    from kubernetes.utils import parse_quantity
    from urllib3 import Retry
    from urllib3.exceptions import HTTPError
    from websocket import WebSocketException
except ImportError as error:
    raise ImportError(f"aiprod k8s needs the package kubernetes ({error}); install it with: {install_command('k8s')}") from error

REQUEST_SECONDS = 30.0  # the timeout of one request
WATCH_SECONDS = 300  # how long one watch request stays open
# Retry only when the API server says that it is busy (429): up to 3 times, for any HTTP method, waiting at most 5 s each time.
RETRIES = Retry(total=3, connect=0, read=0, other=0, status_forcelist=[429], allowed_methods=None, raise_on_status=False, retry_after_max=5)
# The content types of Kubernetes' kinds of PATCH request.
APPLY_PATCH = "application/apply-patch+yaml"
JSON_PATCH = "application/json-patch+json"
MERGE_PATCH = "application/merge-patch+json"
STATUS_HINTS = {  # advice that is added to the error message, by HTTP status
    401: "log in to the cluster again, or name another --context",
    403: "docs/clusters/kubernetes.md lists the rights that each command needs",
}

Object = dict[str, Any]  # a Kubernetes object as JSON


class KubernetesError(RuntimeError):
    """An `aiprod k8s` command has failed. `status` is the HTTP status, if the API server refused a request."""

    def __init__(self, message: str, *, status: int | None = None) -> None:
        super().__init__(message)
        self.status = status


class UnavailableError(KubernetesError):
    """The API server did not respond, or had an internal error; a later request may succeed."""


class ApiServer:
    """A client for the API server of one kubeconfig context.

    Callers build the URL paths themselves. The `kubernetes` package has a dynamic client that could build them, but it is
    not used: it asks the server for the resource kinds without a timeout, and caches the answer in a file.
    """

    def __init__(self, context: str | None, *, warn: Callable[[str], None]) -> None:
        self._warn = warn
        self._configuration = _configuration(context)
        self._client = client.ApiClient(self._configuration)
        self._warned: set[str] = set()

    def find(self, path: str, **query: str) -> Object | None:
        """Return an object, or None if it does not exist."""
        try:
            return self._read("GET", path, query=query)
        except KubernetesError as error:
            if error.status == 404:
                return None
            raise

    def items(self, path: str, **query: str) -> list[Object]:
        """Return the objects of a collection."""
        return (self.find(path, **query) or {}).get("items") or []

    def visible_items(self, path: str, **query: str) -> list[Object] | None:
        """Return the objects of a collection, or None if the user may not list them."""
        try:
            return self.items(path, **query)
        except KubernetesError as error:
            if error.status == 403:
                return None
            raise

    def create(self, path: str, body: Object) -> Object:
        """Add an object to a collection, and return it."""
        query = {"fieldManager": "aiprod"}
        return self._read("POST", path, query=query, body=body, content_type="application/json")

    def patch(self, path: str, body: object, *, content_type: str, **query: str) -> Object:
        """Change an object, and return it."""
        return self._read("PATCH", path, query={"fieldManager": "aiprod", **query}, body=body, content_type=content_type)

    def delete(self, path: str, **query: str) -> None:
        """Delete an object with all that it owns, unless it is gone already."""
        try:
            self._read("DELETE", path, query={"propagationPolicy": "Background", **query})
        except KubernetesError as error:
            if error.status != 404:
                raise

    def lines(self, path: str, *, follow: bool, **query: str) -> Iterator[str]:
        """Yield the lines of a log. One that is followed must open in time, and may then be silent for ever."""
        query["follow"] = str(follow).lower()
        response = self._in_time(lambda: self._send("GET", path, query=query, seconds=None if follow else REQUEST_SECONDS))
        try:
            yield from (line.decode(errors="replace").rstrip("\n") for line in response)
        except HTTPError as error:
            raise self._no_answer(error) from error

    def watch(self, path: str, **query: str) -> Iterator[bytes]:
        """Yield a line for each object of a collection, and then one for each change, for some minutes."""
        query |= {"watch": "true", "timeoutSeconds": str(WATCH_SECONDS)}
        try:
            yield from self._send("GET", path, query=query, seconds=WATCH_SECONDS + REQUEST_SECONDS)
        except HTTPError as error:
            raise self._no_answer(error) from error

    def execute(self, command: Sequence[str], *, namespace: str, pod: str, container: str, seconds: float) -> Iterator[str]:
        """Run a command in a container, and yield its output as it comes. Raises KubernetesError if it fails or takes too long."""
        what = f"`{' '.join(command)}` in pod {pod}"
        deadline = time.monotonic() + seconds
        # With a client of its own, since `stream` redirects all requests of the one it is given.
        connect = client.CoreV1Api(client.ApiClient(self._configuration)).connect_get_namespaced_pod_exec
        options = {"command": list(command), "container": container, "stdout": True, "stderr": True, "_preload_content": False}
        try:
            session: Any = self._in_time(lambda: stream(connect, pod, namespace, **options))
        except client.ApiException as error:
            problem = _message(str(error.reason).rpartition(" -+-+- ")[2].removeprefix("b'").removesuffix("'").replace("\\\\", "\\"))
            raise KubernetesError(f"{what} did not start: {problem}; it needs a running pod and the right to pods/exec") from error
        try:
            while session.is_open() and time.monotonic() < deadline:
                session.update(timeout=1)
                yield session.read_stdout(timeout=0) + session.read_stderr(timeout=0)
            if session.is_open():
                raise KubernetesError(f"{what} has not ended within {seconds:g} s, and may still be running")
            yield session.read_stdout(timeout=0)  # reading stderr may have fetched its end
            ended = json.loads(session.read_channel(ws_client.ERROR_CHANNEL) or "{}")
        except (WebSocketException, OSError) as error:
            raise KubernetesError(f"{what} lost its connection ({error}); run this again") from error
        finally:
            session.close()
        if ended.get("status") != "Success":
            raise KubernetesError(f"{what} failed: {ended.get('message', 'the connection ended before the command')}")

    def _read(self, method: str, path: str, **options: Any) -> Object:
        try:
            return json.loads(self._send(method, path, seconds=REQUEST_SECONDS, **options).data)
        except (HTTPError, json.JSONDecodeError) as error:
            raise self._no_answer(error) from error

    def _send(
        self, method: str, path: str, *, query: dict[str, str], seconds: float | None, body: object = None, content_type: str = "*/*"
    ) -> Any:
        headers = {"Accept": "application/json, */*", **({} if body is None else {"Content-Type": content_type})}
        request = self._client.param_serialize(
            method, path, query_params=list(query.items()), header_params=headers, body=body, auth_settings=["BearerToken"]
        )
        try:
            response = self._client.call_api(*request, _request_timeout=seconds).response
            refusal = "" if response.status < 300 else _message(response.data.decode(errors="replace")) or response.reason
        except (HTTPError, client.ApiException) as error:
            raise self._no_answer(error) from error
        if response.status >= 300:
            kind = UnavailableError if response.status >= 500 or response.status == 429 else KubernetesError
            way_out = f"; {STATUS_HINTS[response.status]}" if response.status in STATUS_HINTS else ""
            raise kind(f"{refusal}{way_out}", status=response.status)
        for warning in response.headers.getlist("Warning"):
            if warning not in self._warned:
                self._warned.add(warning)
                self._warn(f"warning: {warning.removeprefix('299 - ')}")
        return response

    def _in_time[Result](self, request: Callable[[], Result]) -> Result:
        """Make a request for which the package has no time limit, in a thread that is left behind if it takes too long."""
        answer: Future[Result] = Future()

        def ask() -> None:
            try:
                answer.set_result(request())
            except Exception as error:  # noqa: BLE001 - raised again by `result`
                answer.set_exception(error)

        threading.Thread(target=ask, daemon=True).start()
        try:
            return answer.result(REQUEST_SECONDS)
        except TimeoutError as error:
            raise self._no_answer(f"timed out after {REQUEST_SECONDS:g} s") from error

    def _no_answer(self, cause: object) -> UnavailableError:
        way_out = "check the network, or name another --context"
        return UnavailableError(f"the API server {self._configuration.host} does not answer ({getattr(cause, 'reason', cause)}); {way_out}")


def read_quantity(text: object) -> Decimal:
    """Return the number that Kubernetes writes as `500m` or `64Gi`."""
    return parse_quantity(text)


def _message(body: str) -> str:
    """Return the message of the API server's Status, or the beginning of what a proxy sent in its place."""
    try:
        return json.JSONDecoder().raw_decode(body)[0]["message"]
    except ValueError, KeyError, TypeError:
        return body[:300]


def _configuration(context: str | None) -> client.Configuration:
    """Choose cluster and user as kubectl does: by the kubeconfig, or in a pod without one by its service account."""
    named = os.environ.get("KUBECONFIG") or "~/.kube/config"
    paths = (Path(each).expanduser() for each in named.split(os.pathsep))
    files = [path for path in paths if is_file(path) and path.stat().st_size]
    configuration = client.Configuration(retries=RETRIES)
    configuration.keep_alive = True  # so that a followed log ends when its connection is dead
    try:
        if not files and context is None and "KUBERNETES_SERVICE_HOST" in os.environ:
            config.load_incluster_config(configuration)
        else:
            # Of several files kubectl takes the first one's current context, and the package the last one's: another cluster.
            current = (yaml.safe_load(path.read_bytes()).get("current-context") for path in files)
            config.load_kube_config(os.pathsep.join(map(str, files)), context or next(filter(None, current), None), configuration)
    except (config.ConfigException, yaml.YAMLError, AttributeError) as error:
        way_out = "set KUBECONFIG, or name a --context that `kubectl config get-contexts` lists"
        raise KubernetesError(f"kubeconfig {named} names no cluster to use ({error}); {way_out}") from error
    return configuration
