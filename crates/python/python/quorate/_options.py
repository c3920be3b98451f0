"""Where the cluster is, and who asks: as given, else by the environment, else by the profile, as for `quorate`."""

import os
import pathlib
import sys
import tomllib
from collections.abc import Iterable
from typing import Any, TypedDict

Path = str | os.PathLike[str]

DEFAULT_ENDPOINTS = ["127.0.0.1:7101", "127.0.0.1:7102", "127.0.0.1:7103"]
# What says who asks. Taken as a whole: from the profile only if nobody says anything else.
_IDENTITY = ("cert", "key", "token_file")


class Options(TypedDict):
    """What the native client is made with."""

    endpoints: list[str]
    ca: str | None
    own: tuple[str, str] | None
    token_file: str | None
    label: str


def options(endpoints: str | Iterable[str] | None, label: str | None, **files: Path | None) -> Options:
    """Fills in what is not given."""
    profile = _profile()
    said = {name: _find(files.get(name), f"QUORATE_{name.upper()}") for name in ("ca", *_IDENTITY)}
    if not any(said.values()):
        said.update({name: profile.get(name) for name in _IDENTITY})
    if endpoints is None:
        endpoints = os.environ.get("QUORATE_ENDPOINTS") or profile.get("endpoints") or DEFAULT_ENDPOINTS
    certificate, key = said["cert"], said["key"]
    if (certificate is None) != (key is None):
        raise ValueError("a certificate and its key must be given together")
    return {
        "endpoints": endpoints.split(",") if isinstance(endpoints, str) else list(endpoints),
        "ca": said["ca"] or profile.get("ca"),
        "own": (certificate, key) if certificate and key else None,
        "token_file": said["token_file"],
        "label": label or os.environ.get("QUORATE_LABEL") or pathlib.Path(sys.argv[0]).name or "python",
    }


def _find(given: Path | None, variable: str) -> str | None:
    found = given or os.environ.get(variable)
    return os.fspath(found) if found else None


def _profile() -> dict[str, Any]:
    named = os.environ.get("QUORATE_PROFILE")
    settings = os.environ.get("XDG_CONFIG_HOME") or pathlib.Path.home() / ".config"
    path = pathlib.Path(named) if named else pathlib.Path(settings) / "quorate/profile.toml"
    if not named and not path.exists():
        return {}
    profile = tomllib.loads(path.read_text())
    # Files are named from where the profile is.
    return {name: str(path.parent / it) if isinstance(it, str) else it for name, it in profile.items()}
