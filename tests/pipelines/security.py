"""Certificates, tokens and least-privilege roles for a cluster with TLS. Clients find them through their environment."""

from collections.abc import Callable
from pathlib import Path

from config import Table
from scenario import NETWORK

Environment = dict[str, str]

SENDER = (f"write networks:{NETWORK}", "read workers")
# Applies and moves the network, and reads its alerts.
OPERATOR = (f"admin networks:{NETWORK}", "read workers", "read members")
SOURCE_TOKEN = "token-of-the-source"


class Security:
    def __init__(self, directory: Path, call: Callable[[Environment, list[str]], object]) -> None:
        """`call` runs the CLI with additional environment variables."""
        self._directory, self._call = directory / "certificates", call
        self.ca = str(self._directory / "ca.pem")
        self._call({}, ["certificate", "init", "--dir", str(self._directory)])
        self.admin = self._certificate("client", "admin")

    def coordinator(self) -> Table:
        """Its section `security`."""
        own = self._certificate("member", "node1", "--address", "127.0.0.1")
        files = {"ca": self.ca, "certificate": own["QUORATE_CERT"], "key": own["QUORATE_KEY"]}
        return {"mode": "tls", **files, "members": ["node1"], "admin": "admin"}

    def token_holder(self, name: str, *permissions: str) -> Environment:
        self._account(name, *permissions)
        token = str(self._directory / f"{name}.token")
        self._call(self.admin, ["account", "token", name, "--file", token])
        return {"QUORATE_CA": self.ca, "QUORATE_TOKEN_FILE": token}

    def worker(self, name: str, has_token: bool) -> Environment:
        """With a token, its certificate has no account and only serves its links."""
        permissions = (f"write workers:{name}", *SENDER)
        served = self._certificate("worker", f"{name}-links" if has_token else name, "--address", "127.0.0.1")
        if has_token:
            return served | self.token_holder(name, *permissions)
        self._account(name, *permissions)
        return served

    def _account(self, name: str, *permissions: str) -> None:
        self._call(self.admin, ["role", "set", name, *(f"--allow={it}" for it in permissions)])
        self._call(self.admin, ["account", "set", name, "--role", name])

    def _certificate(self, kind: str, name: str, *options: str) -> Environment:
        self._call({}, ["certificate", kind, name, "--dir", str(self._directory), *options])
        own = self._directory / name
        return {"QUORATE_CA": self.ca, "QUORATE_CERT": f"{own}.pem", "QUORATE_KEY": f"{own}.key"}
