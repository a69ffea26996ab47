"""The volume in which a pod finds the CA of a cluster and its token."""

from __future__ import annotations

import dataclasses
import os
from pathlib import Path

from ._credentials import Credentials

DEFAULT_DIRECTORY = "/var/run/secrets/raftlog.io"
# Names another directory. Set and empty, it says that there is none.
DIRECTORY_VARIABLE = "RAFTLOG_SECRETS_DIR"
CA_FILE = "ca.crt"
TOKEN_FILE = "token"


def find(given: Credentials | None) -> Path | None:
    """The volume that a client uses. It is used whole or not at all, so that its token reaches only its servers."""
    if given and any(file is not None for file in (given.ca_file, given.cert_file, given.key_file, given.token_file)):
        return None
    name = os.environ.get(DIRECTORY_VARIABLE, DEFAULT_DIRECTORY)
    if not name or (DIRECTORY_VARIABLE not in os.environ and not os.path.isdir(name)):
        return None
    try:
        # With the dot, a file is an error too.
        os.stat(f"{name}/.")
    except OSError as error:
        raise ValueError(
            f"cannot use {name}, which {DIRECTORY_VARIABLE} names: {error.strerror}; "
            "mount the volume there, or set the variable to nothing"
        ) from error
    directory = Path(name)
    missing = [file for file in (CA_FILE, TOKEN_FILE) if _is_missing(directory / file)]
    if len(missing) == 1:
        present = TOKEN_FILE if CA_FILE in missing else CA_FILE
        raise ValueError(
            f"{directory} has {present} but no {missing[0]}: "
            "mount a volume with both, or give a CA, a credential or an http:// address"
        )
    return None if missing else directory


def credentials(volume: Path, given: Credentials | None) -> Credentials:
    return dataclasses.replace(given or Credentials(), ca_file=volume / CA_FILE, token_file=volume / TOKEN_FILE)


def _is_missing(file: Path) -> bool:
    """A file that may not be read is not missing, so that the attempt to read it says why."""
    try:
        file.stat()
    except OSError as error:
        return isinstance(error, FileNotFoundError)
    return False
