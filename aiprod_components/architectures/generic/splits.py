"""Analyze a diffusers pipeline's source, to decide whether its text encoder and VAE decoder can run as separate stages.

A split must not change the result, so only known code patterns are accepted. Otherwise that work stays in the denoiser stage.
"""

import ast
import inspect
import re
import textwrap
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field
from functools import cache
from typing import Any

from diffusers.pipelines.pipeline_utils import DiffusionPipeline

ENCODE_PROMPT = "encode_prompt"
VAE_DECODE = "vae.decode"
DECODE_LATENTS = "decode_latents"
METADATA_ATTRIBUTES = ("config", "dtype")  # attributes of a network that can be read without loading its weights
LATENT_TEST = re.compile(r"(not )?output_type [!=]= 'latent'")  # the condition by which `__call__` decides whether to decode
# A regex for the harmless statements that may end `__call__`, after decoding. `{0}` stands for the variable that holds the frames.
HARMLESS_ENDING = r"self\.maybe_free_model_hooks\(\)|self\._\w+ = None|if not return_dict:\s+return \(?{0},?\)?|return \w+\((\w+=)?{0}\)"


@cache
def source_of(function: Any) -> ast.FunctionDef:
    """Parse a function. Raises OSError or TypeError if it has no source."""
    block = ast.parse("if True:\n" + textwrap.indent(inspect.getsource(function), " "))  # `dedent` fails if a string has unindented lines
    return next(node for node in ast.walk(block) if isinstance(node, ast.FunctionDef))


def names_in(nodes: Iterable[ast.AST], context: type[ast.expr_context] = ast.Load) -> set[str]:
    """Return the variables that some code reads, or with `ast.Store` those that it assigns."""
    return {each.id for node in nodes for each in ast.walk(node) if isinstance(each, ast.Name) and isinstance(each.ctx, context)}


@dataclass
class Uses:
    """The attributes of `self` (the pipeline) that some code uses or assigns, directly or in the methods that it calls.

    `members` has ("vae", "decode") for `self.vae.decode`, and ("vae", "") for `self.vae` alone.
    `is_unknown` means that the analysis is incomplete, for example because `self` is passed to another function.
    """

    members: set[tuple[str, str]] = field(default_factory=set[tuple[str, str]])
    assigned: set[str] = field(default_factory=set[str])
    is_unknown: bool = False

    @property
    def names(self) -> set[str]:
        return {name for name, _ in self.members}

    def needing_weights(self, networks: Collection[str]) -> set[str]:
        """Return those of the `networks` whose weights the code may need."""
        return {name for name, member in self.members if name in networks and member not in METADATA_ATTRIBUTES}


def uses_of(pipeline_cls: Any, nodes: Iterable[ast.AST], *, without: ast.AST | None = None) -> Uses:
    """Collect the uses of `self` in `nodes`, which are code of `pipeline_cls`. The expression `without` is ignored."""
    uses = Uses()
    followed = set[str]()
    waiting = list(nodes)
    skipped = set[ast.AST]() if without is None else set(ast.walk(without))
    while waiting:
        tree = waiting.pop()
        parents = {child: node for node in ast.walk(tree) for child in ast.iter_child_nodes(node)}
        for node in parents:
            if isinstance(node, ast.Name) and node.id in ("self", "super") and node not in skipped:
                _note_use(node, parents, uses)
        for name in uses.names - followed:
            followed.add(name)
            member = inspect.getattr_static(pipeline_cls, name, None)
            function = getattr(member, "fget", None) or getattr(member, "__func__", member)
            if inspect.isfunction(function) and member is not inspect.getattr_static(DiffusionPipeline, name, None):
                waiting += source_of(function).body
    uses.is_unknown |= "components" in uses.names
    return uses


def _note_use(node: ast.Name, parents: Mapping[ast.AST, ast.AST], uses: Uses) -> None:
    access = parents[node]
    match access:
        case ast.Attribute(attr=name) | ast.Call(func=ast.Name(id="getattr"), args=[_, ast.Constant(value=str(name)), *_]):
            pass
        case ast.Call(func=ast.Name(id=called)) if called in ("hasattr", "isinstance") or called.startswith("callback"):
            return  # no callback is given
        case _:
            uses.is_unknown = True
            return
    match parents.get(access):
        case ast.Attribute(attr=member):
            uses.members.add((name, member))
        case ast.Compare(ops=[ast.Is() | ast.IsNot()]) | ast.Call(func=ast.Name(id="isinstance")):
            uses.members.add((name, "config"))
        case _:
            uses.members.add((name, ""))
    while isinstance(parents.get(access), ast.Attribute | ast.Subscript):
        access = parents[access]
    if isinstance(getattr(access, "ctx", None), ast.Store | ast.Del):
        uses.assigned.add(name)


def find_text_encoders(pipeline_cls: Any, networks: Collection[str]) -> tuple[str, ...]:
    """Return the networks that another stage can have, by running `__call__` until `encode_prompt` returns.

    `__call__` must call that method once and unconditionally, before it needs another network, the generator or the seed.
    Only that method may use the text encoders, and it may leave nothing in the pipeline that other code reads.
    """
    body = source_of(pipeline_cls.__call__).body
    calls = ((number, each.value) for number, each in enumerate(body) if isinstance(each, ast.Assign) and isinstance(each.value, ast.Call))
    number, call = next((each for each in calls if ast.unparse(each[1].func) == f"self.{ENCODE_PROMPT}"), (0, None))
    if call is None:
        return ()
    beginning = body[: number + 1]
    encoding = uses_of(pipeline_cls, [call.func])
    before = uses_of(pipeline_cls, beginning, without=call.func)
    others = uses_of(pipeline_cls, body, without=call.func)
    encoders = encoding.needing_weights(networks)
    is_safe = (
        not (encoding.is_unknown or others.is_unknown)
        and ENCODE_PROMPT not in others.names
        and names_in(beginning).isdisjoint(("generator", "seed"))
        and not before.needing_weights(networks)
        and all(name.startswith("text_encoder") for name in encoders)
        and not others.needing_weights(encoders)
        and encoding.assigned.isdisjoint(others.names)
    )
    return tuple(sorted(encoders)) if is_safe else ()


def find_decoding(pipeline_cls: Any, networks: Mapping[str, Any]) -> str | None:
    """Return the method that another stage can call with the same arguments, or None.

    `__call__` must decode once, at its end, and do nothing with the frames but `postprocess_video`.
    Decoding may need no network but the VAE, and nothing that the call has changed.
    """
    body = source_of(pipeline_cls.__call__).body
    if "vae" not in networks or (call := _find_last_decoding(body)) is None:
        return None
    decoding = uses_of(pipeline_cls, [call.func])
    others = uses_of(pipeline_cls, body, without=call.func)
    # Any other method of the VAE, such as `enable_tiling` or `to`, could change how it decodes.
    of_vae = {member for name, member in others.members if name == "vae"}
    may_change_vae = "" in of_vae or any(callable(getattr(networks["vae"], member, None)) for member in of_vae - {"encode"})
    is_safe = (
        not (decoding.is_unknown or others.is_unknown or may_change_vae)
        and DECODE_LATENTS not in others.names
        and "generator" not in names_in([call])
        and decoding.needing_weights(networks) == {"vae"}
        and "scheduler" not in decoding.names
        and others.assigned.isdisjoint({*decoding.names, "video_processor"})
    )
    return ast.unparse(call.func).removeprefix("self.") if is_safe else None


def _find_last_decoding(body: list[ast.stmt]) -> ast.Call | None:
    """Return the call whose result is only postprocessed and returned, if `__call__` ends like that."""
    tests = [number for number, each in enumerate(body) if isinstance(each, ast.If) and LATENT_TEST.fullmatch(ast.unparse(each.test))]
    if not tests or not isinstance(last := body[tests[-1]], ast.If):
        return None
    match last.orelse if ast.unparse(last.test) == "output_type == 'latent'" else last.body:
        case [*_, ast.Assign(targets=[ast.Name(id=decoded)], value=value), ast.Assign(targets=[ast.Name(id=frames)], value=processed)]:
            processing = rf"self\.video_processor\.postprocess_video\((video=)?{decoded}, output_type=output_type\)"
        case _:
            return None
    ends_there = all(re.fullmatch(HARMLESS_ENDING.format(frames), ast.unparse(each)) for each in body[tests[-1] + 1 :])
    if not ends_there or not re.fullmatch(processing, ast.unparse(processed)):
        return None
    match value:
        case ast.Subscript(value=ast.Call() as call, slice=ast.Constant(value=0)) | ast.Attribute(value=ast.Call() as call, attr="sample"):
            method = VAE_DECODE
        case ast.Call() as call:
            method = DECODE_LATENTS
        case _:
            return None
    return call if call.args and ast.unparse(call.func) == f"self.{method}" else None
