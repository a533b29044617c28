"""What every command of rafter-cli takes: where the servers are, how to reach them, what to print.

Each option may stand before the command or behind it, and the innermost place wins. With --tls, or
with any of the files of TLS, connections are encrypted and the server's certificate must hold the
name, or the address, that its endpoint was given as.
"""

from __future__ import annotations

import math
import os
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Final

import click
from click.core import ParameterSource

from rafter_kv.client.client import Client
from rafter_kv.client.connection import DEFAULT_USER, Endpoint, EndpointError, reason_of
from rafter_kv.client.url import Servers, parse_servers
from rafter_kv.command_line.file_names import FileName
from rafter_kv.command_line.hidden_arguments import hide_argument
from rafter_kv.command_line.output import Output
from rafter_kv.command_line.password_file import PASSWORD_FILE_BYTES_MAX, password_in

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
    """What the options common to all commands say; the innermost place that names one wins."""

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

    def connector(self) -> Callable[[int], Client]:
        """Return what makes clients, each for the database that it is given; see `client`.

        Any thread may call it. A password is asked for once, now.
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
            raise click.UsageError("--cert and --key belong together")
        if self.tls_cacert:
            # Only this authority, not also those of the machine.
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
    from rafter_transport.pem import pem_fault  # slow, as it imports ssl

    reason = reason_of(error)
    if type(error).__module__ == "ssl" and (fault := pem_fault(files)):
        reason = f"{reason}; {fault}"
    return click.UsageError(f"{options} {', '.join(files)}: {reason}")


def _servers(text: str) -> Servers:
    try:
        return parse_servers(text)
    except EndpointError as error:
        raise click.BadParameter(str(error)) from error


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


_TLS_FILES: Final = {
    "cacert": "Authority of the servers' certificates (PEM); without it, the machine's own.",
    "cert": "Certificate to show to servers that ask for one (PEM).",
    "key": "The private key of --cert (PEM).",
}


def _file_option(name: str, text: str, top: bool) -> Callable[[Any], Any]:
    return click.option(
        f"--{name}",
        f"tls_{name}",  # a command's own argument may be called key
        type=FileName(),
        envvar=f"RAFTERCLI_{name.upper()}" if top else None,
        show_envvar=top,
        help=text,
        callback=_keep,
        expose_value=False,
    )


def _login_options(top: bool) -> list[Callable[[Any], Any]]:
    return [
        click.option(
            "--user",
            type=BYTES,
            envvar="RAFTERCLI_USER" if top else None,
            show_envvar=top,
            help="User to log in as, with a password; by default that is 'default'.",
            callback=_keep,
            expose_value=False,
        ),
        click.option(
            "--password",
            type=BYTES,
            envvar="RAFTERCLI_PASSWORD" if top else None,
            show_envvar=top,
            help="Password of the servers. Others may see a command line: better use the variable, "
            "or one of the next two.",
            callback=_keep_password,
            expose_value=False,
        ),
        click.option(
            "--password-file",
            type=FileName(),
            help="Read the password from this file.",
            callback=_keep,
            expose_value=False,
        ),
        click.option(
            "--ask-password",
            is_flag=True,
            default=None,
            help="Ask for the password.",
            callback=_keep,
            expose_value=False,
        ),
    ]


def common_options(top: bool) -> Callable[[Any], Any]:
    """Add the options of every command; defaults and environment belong to the `top` alone."""
    options = [
        click.option(
            "--endpoints",
            type=ENDPOINTS,
            default=ENDPOINTS_DEFAULT if top else None,
            envvar="RAFTERCLI_ENDPOINTS" if top else None,
            show_envvar=top,
            show_default=top,
            help="Servers to ask, comma separated; the next is tried when one fails. Or a URL: "
            "redis://USER:PASSWORD@HOST:PORT[,…], with TLS rediss://.",
            callback=_keep_servers,
            expose_value=False,
        ),
        click.option(
            "--timeout",
            "timeout_seconds",
            type=SECONDS,
            default=5.0 if top else None,
            show_default=top,
            help="Bound of each request, all endpoints included.",
            callback=_keep,
            expose_value=False,
        ),
        click.option(
            "--tls",
            is_flag=True,
            default=None,
            envvar="RAFTERCLI_TLS" if top else None,
            show_envvar=top,
            help="Encrypt; implied by the three that follow.",
            callback=_keep,
            expose_value=False,
        ),
        *(_file_option(name, text, top) for name, text in _TLS_FILES.items()),
        *_login_options(top),
        click.option(
            "-o",
            "--output",
            "format",
            type=click.Choice(["table", "json", "plain"]),
            help="How to print results.",
            callback=_keep,
            expose_value=False,
        ),
    ]

    def decorate(function: Any) -> Any:  # noqa: ANN401 - as click's own decorators
        for option in reversed(options):
            function = option(function)
        return function

    return decorate
