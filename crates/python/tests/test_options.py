"""Where the cluster is, and who asks: the same rules as for the command `quorate`."""

import importlib.metadata
import subprocess

import pytest

from quorate._options import DEFAULT_ENDPOINTS, options
from quorate.testing import binary

PROFILE = """
endpoints = ["a:1", "b:2"]
ca = "ca.pem"
cert = "me.pem"
key = "/keys/me.key"
"""


@pytest.fixture
def environment(monkeypatch, tmp_path):
    """Nothing is said, and there is no profile."""
    for name in ("ENDPOINTS", "PROFILE", "CA", "CERT", "KEY", "TOKEN_FILE", "LABEL"):
        monkeypatch.delenv(f"QUORATE_{name}", raising=False)
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    return monkeypatch


def test_what_is_given_counts_more_than_the_environment(environment):
    assert options(None, None)["endpoints"] == DEFAULT_ENDPOINTS
    environment.setenv("QUORATE_ENDPOINTS", "c:3,d:4")
    assert options(None, None)["endpoints"] == ["c:3", "d:4"]
    assert options("e:5", None)["endpoints"] == ["e:5"]
    assert options(["e:5", "f:6"], "me")["label"] == "me"


def test_a_profile_fills_in_what_nobody_said(environment, tmp_path):
    file = tmp_path / "quorate/profile.toml"
    file.parent.mkdir()
    file.write_text(PROFILE)
    found = options(None, None)
    assert (found["endpoints"], found["ca"]) == (["a:1", "b:2"], str(file.parent / "ca.pem"))
    assert found["own"] == (str(file.parent / "me.pem"), "/keys/me.key")
    other = options(None, None, token_file="token")
    assert (other["token_file"], other["own"]) == ("token", None), "who asks is not mixed"
    assert other["ca"] == str(file.parent / "ca.pem")


def test_a_certificate_needs_its_key(environment):
    with pytest.raises(ValueError, match="must be given together"):
        options(None, None, cert="me.pem")


def test_both_packages_have_one_version():
    version = importlib.metadata.version("quorate")
    assert f"quorate-cli=={version}" in importlib.metadata.requires("quorate")
    said = subprocess.run([binary(), "--version"], capture_output=True, text=True, check=True).stdout
    assert said.split() == ["quorate", version]
