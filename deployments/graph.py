"""Build the Ray Serve applications: one for each model family, and one for the API.

    miniature: family ── text_encoder, vae_encoder, denoiser, upsampler, refiner, vae_decoder,
                         reward, optical_flow
                         (prompt_enhancer where the family names a language model, two stages for audio with LTX-2)
    (or a shared process for some or all stages of one or more families: `shared`)
    api:       ingress ── dispatcher ── calls the stages by (application, deployment); they report to it
                                  └─ moderator, with `args.moderation`

`serve_config.yaml` names these builders and scales each deployment alone. A request's plan, not the graph, says which stage feeds which.

Serve runs each builder in a process of its own before it starts any replica. So a builder imports only its own deployments.
"""

from ray import serve

from aiprod_components.stages import stages_of
from deployments.config.defaults import DEFAULTS, DISPATCHER, FAMILY, INGRESS, MODERATOR, SHARED
from deployments.config.settings import ApiArgs, FamilyArgs, SharedArgs
from deployments.start_retries import call_with_retries


def family(args: FamilyArgs) -> serve.Application:
    """Build a family's application: each stage that it does not share is a deployment of the stage's name."""
    from deployments.family_root import FamilyRoot
    from deployments.replica.deployed import DeployedStage

    made = call_with_retries(args.make)
    args = args.pinned()
    own = args.own_stages(made)
    others = [stage for stage in stages_of(made) if stage not in own]
    stages = {stage: serve.deployment(name=stage, **DEFAULTS[stage])(DeployedStage).bind(args, stage) for stage in own}
    return serve.deployment(name=FAMILY, **DEFAULTS[FAMILY])(FamilyRoot).bind(args.name, others, **stages)


def shared(args: SharedArgs) -> serve.Application:
    """Build an application whose one deployment serves several stages, of one or more families, in each of its processes."""
    from deployments.replica.deployed import DeployedSharedProcess

    args = args.model_copy(update={"families": [each.pinned() for each in args.families]})
    return serve.deployment(name=SHARED, **DEFAULTS[SHARED])(DeployedSharedProcess).bind(args)


def api(args: ApiArgs) -> serve.Application:
    """Build the application that answers HTTP and gRPC, and runs the jobs."""
    from deployments.api.ingress import Ingress
    from deployments.dispatcher.dispatcher import Dispatcher

    args = args.model_copy(update={"families": [each.pinned() for each in args.families]})
    moderator = None
    if args.moderation is not None:
        from deployments.moderation.moderator import Moderator

        moderator = serve.deployment(name=MODERATOR, **DEFAULTS[MODERATOR])(Moderator).bind(args)
    dispatcher = serve.deployment(name=DISPATCHER, **DEFAULTS[DISPATCHER])(Dispatcher).bind(args, moderator)
    return serve.deployment(name=INGRESS, **DEFAULTS[INGRESS])(Ingress).bind(args, dispatcher)
