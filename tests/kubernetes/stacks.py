"""The IP configurations that a pod can have."""

import ctypes
import errno
import platform
import socket
import struct
from dataclasses import dataclass

# Both are reserved for documentation.
IPV4 = "192.0.2.{}/24"
IPV6 = "2001:db8::{}/64"
SOCKET_CALL = {"x86_64": 41, "aarch64": 198}.get(platform.machine())


@dataclass(frozen=True)
class Stack:
    # Probes use the first.
    subnets: tuple[str, ...]
    # A switch below /proc/sys/net/ipv6 that is on in each pod.
    switch: str | None = None
    has_ipv6_sockets: bool = True

    def addresses(self, host: int) -> list[str]:
        return [subnet.format(host).split("/")[0] for subnet in self.subnets]

    def assign(self, host: int, device: str) -> str:
        """Lines for `ip -batch`."""
        return "".join(f"addr add {it.format(host)} dev {device}{' nodad' if it == IPV6 else ''}\n" for it in self.subnets)


STACKS = {
    "IPv4": Stack((IPV4,)),
    "IPv6": Stack((IPV6,)),
    "dual stack with bindv6only": Stack((IPV4, IPV6), switch="bindv6only"),
    "IPv4 with disable_ipv6": Stack((IPV4,), switch="conf/all/disable_ipv6"),
    "a kernel without IPv6": Stack((IPV4,), has_ipv6_sockets=False),
}


def refuse_ipv6_sockets() -> None:
    """Makes `socket(AF_INET6)` fail in this process and its children, as after booting with `ipv6.disable=1`."""
    load, jump_if_equal, finish = 0x20, 0x15, 0x06
    instructions = [
        (load, 0, 0, 0),  # the number of the system call
        (jump_if_equal, 0, 3, SOCKET_CALL),
        (load, 0, 0, 16),  # its first argument
        (jump_if_equal, 0, 1, socket.AF_INET6),
        (finish, 0, 0, 0x0005_0000 | errno.EAFNOSUPPORT),  # SECCOMP_RET_ERRNO
        (finish, 0, 0, 0x7FFF_0000),  # SECCOMP_RET_ALLOW
    ]
    code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *it) for it in instructions))
    program = struct.pack("HP", len(instructions), ctypes.addressof(code))

    set_seccomp, mode_filter = 22, ctypes.c_ulong(2)
    assert ctypes.CDLL(None).prctl(set_seccomp, mode_filter, program) == 0, "cannot install a seccomp filter"
