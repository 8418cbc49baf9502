"""Build the Ray Serve applications. `serve_config.yaml` names the three builder functions, and scales each deployment separately.

- `family` builds the application of one model family, with a deployment for each stage: text_encoder, vae_encoder,
  denoiser, upsampler, refiner, vae_decoder, reward and optical_flow. A family with a language model adds
  prompt_enhancer, and one that makes audio adds audio_encoder and audio_decoder. Its plugins add their stages.
- `shared` builds an application that runs several stages, of one or more families, in the same process.
- `api` builds the ingress and the dispatcher, and the moderator if `args.moderation` is set. The dispatcher finds each
  stage by the names of its application and deployment.

`aiprod_components/graph.py` declares the stages and pipelines, and README.md shows them.
Which stage feeds which is up to each request's plan.

Serve runs each builder in a separate process before it starts any replica. To keep that process quick to start, each
builder imports its deployment classes inside the function.
"""

from ray import serve

from deployments.config.defaults import DEFAULTS, DISPATCHER, FAMILY, INGRESS, MODERATOR, SHARED, default_options
from deployments.config.settings import ApiArgs, FamilyArgs, SharedArgs
from deployments.ray_auth import refuse_open_cluster
from deployments.start_retries import call_with_retries


def family(args: FamilyArgs) -> serve.Application:
    """Build a family's application, with one deployment for each stage that does not run in a shared process."""
    from deployments.family_root import FamilyRoot
    from deployments.replica.deployed import DeployedStage

    refuse_open_cluster()
    model_family = call_with_retries(args.make)  # `make` builds the Family that the args describe
    args = args.pinned()  # fix each Hugging Face name to a commit, so that all replicas load the same weights
    own_stages = args.own_stages(model_family)
    stages = {stage: serve.deployment(name=stage, **default_options(stage))(DeployedStage).bind(args, stage) for stage in own_stages}
    # Serve needs one root deployment in each application. FamilyRoot is that root, and holds the handles of the stages.
    return serve.deployment(name=FAMILY, **DEFAULTS[FAMILY])(FamilyRoot).bind(args.name, **stages)


def shared(args: SharedArgs) -> serve.Application:
    """Build an application whose one deployment serves several stages, of one or more families, in each of its processes."""
    from deployments.replica.deployed import DeployedSharedProcess

    refuse_open_cluster()
    args = args.model_copy(update={"families": [each.pinned() for each in args.families]})
    return serve.deployment(name=SHARED, **DEFAULTS[SHARED])(DeployedSharedProcess).bind(args)


def api(args: ApiArgs) -> serve.Application:
    """Build the application that answers HTTP and gRPC, and runs the jobs."""
    from deployments.api.ingress import Ingress
    from deployments.dispatcher.dispatcher import Dispatcher

    refuse_open_cluster()
    args = args.model_copy(update={"families": [each.pinned() for each in args.families]})
    moderator = None
    if args.moderation is not None:
        from deployments.moderation.moderator import Moderator

        moderator = serve.deployment(name=MODERATOR, **DEFAULTS[MODERATOR])(Moderator).bind(args)
    dispatcher = serve.deployment(name=DISPATCHER, **DEFAULTS[DISPATCHER])(Dispatcher).bind(args, moderator)
    return serve.deployment(name=INGRESS, **DEFAULTS[INGRESS])(Ingress).bind(args, dispatcher)
