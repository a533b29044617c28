"""The options common to all rafter-cli commands: endpoints, TLS, login and output.

An option may come before or after the subcommand; the innermost one wins. --tls or any TLS file
enables encryption, and the server's certificate must then match the endpoint's host.
"""

from __future__ import annotations

import math
import os
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Final

import click
from click.core import ParameterSource

from rafter_kv.client.client import TIMEOUT_SECONDS_DEFAULT, Client
from rafter_kv.client.connection import (
    DEFAULT_USER,
    Endpoint,
    EndpointError,
    ports_as_hosts,
    reason_of,
)
from rafter_kv.client.url import Servers, parse_servers
from rafter_kv.terminal.inputs import PASSWORD_FILE_BYTES_MAX, FileName, hide_argument, password_in
from rafter_kv.terminal.output import Output
from rafter_kv.terminal.printing import complain
from rafter_kv.version import CLIENT_NAME

if TYPE_CHECKING:
    import ssl

ENDPOINTS_DEFAULT: Final = "127.0.0.1:7379"
VARIABLES: Final = tuple(
    f"RAFTERCLI_{name}"
    for name in ("ENDPOINTS", "USER", "PASSWORD", "TLS", "CACERT", "CERT", "KEY")
)
"""The environment variables that stand for options."""
_SECONDS_MIN: Final = 0.001
_SECONDS_MAX: Final = 1e9


class Settings:
    """The values of the common options."""

    def __init__(self) -> None:
        self.endpoints: list[Endpoint] = []
        self.url_password: bytes | None = None
        self.url_tls = False
        self.url_user: bytes | None = None
        self.user: bytes | None = None
        self.password: bytes | None = None
        self.password_file: str | None = None
        self.ask_password = False
        self.timeout_seconds = 0.0
        self.tls = False
        self.tls_cacert: str | None = None
        self.tls_cert: str | None = None
        self.tls_key: str | None = None
        self.format: str | None = None

    def client(self) -> Client:
        """Return a client, not yet connected. Raises click.UsageError for unusable TLS files."""
        return self.connector()(0)

    def connector(self, name: bytes = CLIENT_NAME) -> Callable[[int], Client]:
        """Return a thread-safe factory of clients, by database.

        Any password prompt happens once, now.
        """
        has_files = self.tls_cacert or self.tls_cert or self.tls_key
        tls = self._tls_context() if self.tls or has_files or self.url_tls else None
        password = self._find_password()

        def connect(database: int) -> Client:
            return Client(
                self.endpoints,
                timeout_seconds=self.timeout_seconds,
                tls=tls,
                password=password,
                database=database,
                user=self.user or self.url_user or DEFAULT_USER,
                name=name,
            )

        return connect

    def _find_password(self) -> bytes | None:
        if self.ask_password:
            return os.fsencode(click.prompt("Password", hide_input=True, err=True))
        if self.password_file is not None:
            try:
                with open(self.password_file, "rb") as file:
                    data = file.read(PASSWORD_FILE_BYTES_MAX)
                return password_in(data) if data.strip(b"\r\n") else b""
            except (OSError, ValueError) as error:
                raise _unusable("--password-file", [self.password_file], error) from error
        return self.url_password or self.password

    def _tls_context(self) -> ssl.SSLContext:
        # Imported here: most runs do without, and it is slow.
        import ssl

        if bool(self.tls_cert) != bool(self.tls_key):
            raise click.UsageError("--cert and --key must be used together")
        if self.tls_cacert:
            # Trust only this authority, not the system's.
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            try:
                context.load_verify_locations(self.tls_cacert)
            except (OSError, ValueError) as error:
                raise _unusable("--cacert", [self.tls_cacert], error) from error
        else:
            context = ssl.create_default_context()
        context.minimum_version = ssl.TLSVersion.TLSv1_2
        if self.tls_cert and self.tls_key:
            try:
                context.load_cert_chain(self.tls_cert, self.tls_key)
            except (OSError, ValueError) as error:
                files = [self.tls_cert, self.tls_key]
                raise _unusable("--cert, --key", files, error) from error
        return context

    def output(self, default: str = "plain") -> Output:
        """Return the writer for the chosen format, or for the command's own default."""
        return Output(self.format or default)


def _unusable(options: str, files: list[str], error: OSError | ValueError) -> click.UsageError:
    reason = reason_of(error)
    if type(error).__module__ == "ssl":
        from rafter_transport.tls import PEM_FORM  # slow, as it imports ssl

        reason += f"; expected {PEM_FORM}"
    return click.UsageError(f"{options} {', '.join(files)}: {reason}")


def _servers(text: str) -> Servers:
    try:
        servers = parse_servers(text)
    except EndpointError as error:
        raise click.BadParameter(str(error)) from error
    for fault in ports_as_hosts(servers.endpoints):
        complain(f"warning: {fault}")
    return servers


def _seconds(text: str | float) -> float:
    try:
        seconds = float(text)
    except ValueError:
        seconds = math.nan
    # Written so that NaN fails too.
    if not _SECONDS_MIN <= seconds <= _SECONDS_MAX:
        raise click.BadParameter(f"{text!r} is not a number of seconds of at least {_SECONDS_MIN}")
    return seconds


def _parameter_type(name: str, convert: Callable[[Any], Any]) -> click.ParamType[Any]:
    parameter_type = click.types.FuncParamType(convert)
    parameter_type.name = name
    return parameter_type


ENDPOINTS: Final = _parameter_type("HOST:PORT[,…]|URL", _servers)
SECONDS: Final = _parameter_type("SECONDS", _seconds)
BYTES: Final = _parameter_type("TEXT", os.fsencode)
"""An argument as the bytes that were typed, whatever their encoding."""


without_users_option: Final = click.option(
    "--without-users",
    "omits_users",
    is_flag=True,
    help="Do not save the users. Otherwise it is an error if they cannot be included.",
)


def _keep(ctx: click.Context, param: click.Parameter, value: object) -> None:
    if value is not None:
        setattr(ctx.ensure_object(Settings), str(param.name), value)


def _keep_servers(ctx: click.Context, _param: click.Parameter, value: Servers | None) -> None:
    if value is not None:
        settings = ctx.ensure_object(Settings)
        settings.endpoints, settings.url_password, settings.url_tls, settings.url_user = value


def _keep_password(ctx: click.Context, param: click.Parameter, value: bytes | None) -> None:
    if value and ctx.get_parameter_source("password") is ParameterSource.COMMANDLINE:
        hide_argument(value)
    _keep(ctx, param, value)


def common_options(top: bool) -> Callable[[Any], Any]:
    """Add the common options. Only the `top` command has defaults and reads the environment."""

    def option(
        names: str,
        text: str,
        **more: Any,  # noqa: ANN401 - passed to click
    ) -> Callable[[Any], Any]:
        variable = f"RAFTERCLI_{names.split(maxsplit=1)[0][2:].upper()}"
        more = {"callback": _keep, "default": None, **more}
        if not top:
            more["default"] = None
        elif variable in VARIABLES:
            more |= {"envvar": variable, "show_envvar": True}
        return click.option(
            *names.split(), help=text, show_default=True, expose_value=False, **more
        )

    file = FileName()
    options = [
        option(
            "--endpoints",
            "Comma-separated servers, tried in order, or a URL: "
            "redis://USER:PASSWORD@HOST:PORT[,…] (rediss:// for TLS).",
            type=ENDPOINTS,
            default=ENDPOINTS_DEFAULT,
            callback=_keep_servers,
        ),
        option(
            "--timeout timeout_seconds",
            "Total timeout per request.",
            type=SECONDS,
            default=int(TIMEOUT_SECONDS_DEFAULT),
        ),
        option("--tls", "Use TLS. Implied by --cacert, --cert and --key.", is_flag=True),
        option("--cacert tls_cacert", "Trust this CA (PEM) instead of the system's.", type=file),
        option("--cert tls_cert", "Client certificate for mutual TLS (PEM).", type=file),
        option("--key tls_key", "Private key of --cert (PEM).", type=file),
        option("--user", "ACL user name, if not 'default'.", type=BYTES),
        option(
            "--password",
            "Password. Other users may see the command line; prefer the environment variable, "
            "--password-file or --ask-password.",
            type=BYTES,
            callback=_keep_password,
        ),
        option("--password-file", "Read the password from this file.", type=file),
        option("--ask-password", "Prompt for the password.", is_flag=True),
        option(
            "-o --output format", "Output format.", type=click.Choice(["table", "json", "plain"])
        ),
    ]

    def decorate(function: Any) -> Any:  # noqa: ANN401 - as click's own decorators
        for option in reversed(options):
            function = option(function)
        return function

    return decorate


def pass_settings(function: Callable[..., None]) -> Callable[..., None]:
    """Give a subcommand the common options, and pass their `Settings` as its first argument."""
    decorated: Callable[..., None] = common_options(top=False)(click.pass_obj(function))
    return decorated
