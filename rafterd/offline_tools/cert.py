"""The command `rafterd cert`, which makes certificates for nodes, gateways and clients."""

from __future__ import annotations

import re
import sys
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from rafter_kv.terminal.inputs import FileName
from rafter_kv.terminal.printing import PrintingGroup, complain, printable
from rafter_transport.tls import (
    GUEST,
    GUEST_NAME,
    NAME_PATTERN,
    certificate_name,
    check_name_pattern,
)

if TYPE_CHECKING:
    from rafterd.offline_tools.certificates import CertificateFiles

EXIT_FAILED = 1
DAYS_MAX = 36_500
NODE_DAYS = 397
AUTHORITY_DAYS = 3650

_DIRECTORY = click.argument("directory", type=FileName(path_type=Path, file_okay=False))


def _name_pattern(_context: click.Context, _parameter: click.Parameter, pattern: str) -> str:
    problem = check_name_pattern(pattern)
    if problem is not None:
        raise click.BadParameter(f"{pattern}: allowed: {problem}")
    return pattern


_NAME_PATTERN_OPTION = click.option(
    "--name-pattern",
    default=NAME_PATTERN,
    show_default=True,
    callback=_name_pattern,
    help="The nodes' peer.tls_name.",
)


def _days_option(default: int) -> Callable[[Any], Any]:
    return click.option(
        "--days",
        type=click.IntRange(1, DAYS_MAX),
        default=default,
        show_default=True,
        help="Validity period in days.",
    )


@click.group(cls=PrintingGroup)
def cert() -> None:
    """Create TLS certificates.

    Run `rafterd cert authority` first, then create a certificate for each node. Keep ca.key off the
    nodes: anyone who has it can impersonate a node. Keys get mode 0600, and existing files are
    never overwritten.
    """


@cert.command("authority")
@_DIRECTORY
@click.option("--name", default="rafter", show_default=True, help="Common name of the CA.")
@_days_option(AUTHORITY_DAYS)
def cert_authority(directory: Path, name: str, days: int) -> None:
    """Create a certificate authority (CA).

    Writes ca.crt and ca.key to DIRECTORY.
    """
    from rafterd.offline_tools.certificates import make_authority

    _print_files_of(lambda: make_authority(directory, name, days))


@cert.command("node")
@_DIRECTORY
@click.option("--id", "node", type=click.IntRange(1, 65535), required=True, help="The node's ID.")
@click.option(
    "--host",
    "hosts",
    multiple=True,
    help="Host name or IP address that clients connect to. Repeatable.",
)
@_NAME_PATTERN_OPTION
@_days_option(NODE_DAYS)
def cert_node(
    directory: Path, node: int, hosts: tuple[str, ...], name_pattern: str, days: int
) -> None:
    """Create a node certificate.

    Signs it with the CA in DIRECTORY, and writes node-ID.crt and node-ID.key.
    """
    name = certificate_name(name_pattern, node)
    from rafterd.offline_tools.certificates import open_authority

    _print_files_of(lambda: open_authority(directory).issue_node(name, hosts, days))


@cert.command("gateway")
@_DIRECTORY
@_NAME_PATTERN_OPTION
@_days_option(NODE_DAYS)
def cert_gateway(directory: Path, name_pattern: str, days: int) -> None:
    """Create the certificate that all gateways share.

    Signs it with the CA in DIRECTORY, and writes node-gateway.crt and node-gateway.key. Anyone who
    has the key can read, change and delete all data, whatever the ACLs say.
    """
    name = certificate_name(name_pattern, GUEST)
    from rafterd.offline_tools.certificates import open_authority

    _print_files_of(lambda: open_authority(directory).issue_node(name, (), days))


@cert.command("client")
@_DIRECTORY
@click.argument("name")
@_NAME_PATTERN_OPTION
@_days_option(NODE_DAYS)
def cert_client(directory: Path, name: str, name_pattern: str, days: int) -> None:
    """Create a client certificate.

    Signs it with the CA in DIRECTORY, and writes NAME.crt and NAME.key. NAME must not be that
    of a node or of the gateways, which the client could then impersonate.
    """
    node_name = re.escape(name_pattern).replace(re.escape("{id}"), rf"(\d+|{GUEST_NAME})")
    if re.fullmatch(node_name, name, re.IGNORECASE):
        raise click.UsageError(f"NAME {name}: is reserved for a node or a gateway")
    from rafterd.offline_tools.certificates import open_authority

    _print_files_of(lambda: open_authority(directory).issue_client(name, days))


def _print_files_of(make: Callable[[], CertificateFiles]) -> None:
    """Call `make` and print the files that it has written, or print its error and exit."""
    from rafterd.offline_tools.certificates import CertificateError

    try:
        issued = make()
    except CertificateError as error:
        complain(f"rafterd: {printable(str(error))}")
        sys.exit(EXIT_FAILED)
    for path in issued:
        click.echo(path)
