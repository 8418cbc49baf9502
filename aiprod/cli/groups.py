"""Define the typer classes that give all commands the same help layout, `--quiet`, and exit codes for errors.

This module imports only typer, so that `aiprod --help` starts at once.
"""

import re
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, nullcontext
from contextvars import ContextVar
from functools import cache
from pkgutil import resolve_name
from typing import Annotated, Any, NamedTuple

import typer
from typer.core import TyperCommand, TyperGroup

QUIET_KEY = "aiprod.quiet"  # the key in click's `context.meta` that records --quiet
ARGUMENTS = ContextVar[Mapping[str, Any]]("ARGUMENTS")  # the running command's arguments, by parameter name


class Command(TyperCommand):
    """A command with `--quiet`, whose help groups the options by their `rich_help_panel`."""

    def __init__(self, *args: Any, **options: Any) -> None:
        super().__init__(*args, **options)
        self.params.append(_quiet_option())

    def invoke(self, ctx: Any) -> Any:
        with _command_context(ctx):
            return super().invoke(ctx)

    def format_options(self, ctx: Any, formatter: Any) -> None:
        sections: dict[str, list[tuple[str, str]]] = {"Arguments": [], "Options": []}
        for parameter in self.get_params(ctx):
            if help_row := parameter.get_help_record(ctx):
                kind = "Arguments" if parameter.param_type_name == "argument" else "Options"
                title = getattr(parameter, "rich_help_panel", None) or kind
                sections.setdefault(title, []).append(help_row)
        write_sections(sections, formatter)


class CommandGroup(TyperGroup):
    """A group of commands that turns an expected error into one line on stderr and an exit code."""

    def __init__(self, **options: Any) -> None:
        super().__init__(**options)
        self.params.append(_quiet_option())

    def invoke(self, ctx: Any) -> Any:
        from aiprod.cli.exits import exit_codes

        with exit_codes(), _command_context(ctx):
            return super().invoke(ctx)

    def format_commands(self, ctx: Any, formatter: Any) -> None:
        """List each command with its whole first sentence."""
        rows = [(name, _first_sentence(each.help or "")) for name, each in self.commands.items()]
        write_sections({"Commands": rows}, formatter)


class _Group(typer.Typer):
    def command(self, name: str | None = None, **options: Any) -> Any:
        return super().command(name, cls=Command, **options)


def group(name: str, *, help: str, add_completion: bool = False, cls: type[CommandGroup] = CommandGroup) -> typer.Typer:
    """Return a group of commands."""
    return _Group(
        name=name,
        cls=cls,
        help=help,
        no_args_is_help=True,
        add_completion=add_completion,
        rich_markup_mode=None,
        pretty_exceptions_enable=False,
        context_settings={"help_option_names": ["-h", "--help"], "max_content_width": 120},
    )


class Entry(NamedTuple):
    """Names a command's function or group, as MODULE:NAME below `aiprod.cli`, and gives its summary for the help."""

    source: str
    summary: str


class LazyCommands(Mapping[str, Any]):
    """Maps command names to commands, and imports a command's module only when the command is looked up."""

    def __init__(self, entries: Mapping[str, Entry]) -> None:
        self._entries = entries

    def __iter__(self) -> Iterator[str]:
        return iter(self._entries)

    def __len__(self) -> int:
        return len(self._entries)

    def __getitem__(self, name: str) -> Any:
        from deployments.fast_imports import without_gc

        with without_gc():
            found = resolve_name(f"aiprod.cli.{self._entries[name].source}")
        if isinstance(found, typer.Typer):
            return typer.main.get_group(found)
        alone = group(name, help="")
        alone.command(name)(found)
        return typer.main.get_command(alone)


def write_sections(sections: Mapping[str, list[tuple[str, str]]], formatter: Any) -> None:
    for title, rows in sections.items():
        if rows:
            with formatter.section(title):
                formatter.write_dl(rows)


def _first_sentence(text: str) -> str:
    return re.split(r"(?<=\.)\s", " ".join(text.split()))[0]


@contextmanager
def _command_context(context: typer.Context) -> Iterator[None]:
    from aiprod.cli.exits import quietly

    token = ARGUMENTS.set(context.params)
    try:
        with quietly() if context.meta.get(QUIET_KEY) else nullcontext():
            yield
    finally:
        ARGUMENTS.reset(token)


def _note_quiet(context: typer.Context, is_given: bool) -> None:
    if is_given:
        context.meta[QUIET_KEY] = True


@cache
def _quiet_option() -> Any:
    """Build the --quiet option, which is not passed to commands. typer builds options only from function signatures."""
    meaning = "Print only results, warnings and errors."
    option = typer.Option("--quiet", "-q", callback=_note_quiet, expose_value=False, help=meaning)

    def signature(quiet: Annotated[bool, option] = False) -> None: ...

    holder = typer.Typer(add_completion=False, rich_markup_mode=None)
    holder.command()(signature)
    return typer.main.get_command(holder).params[0]
