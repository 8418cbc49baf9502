"""Name all spans, attributes and events of the traces.

If OpenTelemetry's conventions define a name for an attribute, that name is used. Other attributes begin with `aiprod.`.
A test compares the `gen_ai.` names with the conventions that OpenTelemetry's SDK ships.
No attribute's value may contain a prompt or a tenant's name.
"""

SERVICE = "aiprod"  # the default `service.name`

# The names of spans. A request's own span is not listed: it is named after its route or RPC.
JOB = "generate_content {model}"  # a whole job; the conventions name such a span after the operation and the model
QUEUE = "queue"  # the job's wait for a dispatcher
ATTEMPT = "attempt"  # one attempt at the job
PLANNING = "assign"  # from the dispatcher's claim until the job is planned and its uploads are read
STEP = "step {step}"  # one step of the plan; the next seven spans are nested in it
QUEUED = "queued"  # the step's wait for its stage
FETCH = "fetch"  # fetching the step's inputs
PREPARE = "prepare"  # the work on the host before RUN
RUN = "run"  # the work on the device
BATCH = "steps {first}-{last}"  # a range of sampler steps within RUN
FINISH = "finish"  # the work on the host after RUN, such as encoding the mp4
PUBLISH = "publish"  # storing the finished video in the artifact store
WEBHOOK = "webhook"  # one try at delivering a webhook

# Attributes of the conventions for generative AI.
OPERATION = "gen_ai.operation.name"
PROVIDER = "gen_ai.provider.name"
MODEL = "gen_ai.request.model"
SEED = "gen_ai.request.seed"
OUTPUT_TYPE = "gen_ai.output.type"
RESPONSE_ID = "gen_ai.response.id"
FINISH_REASONS = "gen_ai.response.finish_reasons"
GENERATE_CONTENT, VIDEO = "generate_content", "video"  # values of OPERATION and OUTPUT_TYPE

# Attributes of the general conventions.
ERROR = "error.type"
HTTP_METHOD = "http.request.method"
HTTP_ROUTE = "http.route"
HTTP_STATUS = "http.response.status_code"
RPC_SYSTEM = "rpc.system.name"
RPC_METHOD = "rpc.method"
RPC_STATUS = "rpc.status_code"

# Attributes of AIPROD.
JOB_ID = "aiprod.job.id"
PIPELINE = "aiprod.pipeline"
STATUS = "aiprod.job.status"
ATTEMPTS = "aiprod.job.attempts"
COST = "aiprod.job.cost"
WAIT_SECONDS = "aiprod.job.wait_seconds"
ATTEMPT_NUMBER = "aiprod.attempt.number"
OUTCOME = "aiprod.attempt.outcome"
KEPT_STEPS = "aiprod.attempt.kept_steps"
DISPATCHER = "aiprod.dispatcher"
STEP_NAME = "aiprod.step.name"
STAGE = "aiprod.stage"
REPLICA = "aiprod.replica"
TOKENS = "aiprod.step.tokens"
NETWORK_CALLS = "aiprod.step.network_calls"
QUEUED_SECONDS = "aiprod.step.queued_seconds"
RUN_SECONDS = "aiprod.step.run_seconds"
FIRST_STEP = "aiprod.steps.first"
LAST_STEP = "aiprod.steps.last"
STEPS = "aiprod.steps.total"
TRY = "aiprod.webhook.try"

# Events.
STARTED = "aiprod.job.started"
