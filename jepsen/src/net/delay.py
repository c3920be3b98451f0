"""Delays or holds the packets that this network namespace sends: delay.py DELAY_MS JITTER_MS

Routes them into a TUN device, and sends them from eth0 when they are due. Prints `ready`, and runs until its input is closed.
Then it sends what it still has. Each line of input is a command:

    hold ADDRESS PORT_FIELD PORT                holds the TCP data for ADDRESS whose `sport` or `dport` is PORT
    release ADDRESS PORT_FIELD PORT SPREAD_MS   releases each of these connections at a random time within SPREAD_MS
"""

import fcntl
import heapq
import itertools
import os
import random
import select
import socket
import struct
import subprocess
import sys
import time

TUNSETIFF = 0x400454CA
IFF_TUN_NO_PI = 0x1001
TCP_FIN_SYN_RST = 0x07
# More specific than eth0's route, so they win; they vanish with the device.
ROUTES = ("10.99.0.0/25", "10.99.0.128/25")

Selector = tuple[str, str, int]
Connection = tuple[str, int, int]


def open_device() -> int:
    device = os.open("/dev/net/tun", os.O_RDWR)
    fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH22x", b"delay0", IFF_TUN_NO_PI))
    commands = ["link set delay0 txqueuelen 10000 up", *(f"route add {route} dev delay0" for route in ROUTES)]
    subprocess.run(["ip", "-batch", "-"], input="\n".join(commands), text=True, check=True)
    return device


def connection_of(packet: bytes) -> Connection | None:
    """None for what is never held. That includes bare ACKs: holding them would stall the opposite direction too."""
    if packet[9] != socket.IPPROTO_TCP:
        return None
    segment = packet[(packet[0] & 0x0F) * 4 :]
    if len(segment) == (segment[12] >> 4) * 4 and not segment[13] & TCP_FIN_SYN_RST:
        return None
    sport, dport = struct.unpack_from("!HH", segment)
    return socket.inet_ntoa(packet[16:20]), sport, dport


class Queue:
    """The packets that have not been sent yet."""

    def __init__(self) -> None:
        self.out = socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_RAW)
        self.out.setsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, b"eth0")
        self.due: list[tuple[float, int, bytes]] = []
        self.sequence = itertools.count()
        self.held: dict[Selector, dict[Connection, list[bytes]]] = {}

    def schedule(self, packet: bytes, at: float) -> None:
        heapq.heappush(self.due, (at, next(self.sequence), packet))

    def add(self, packet: bytes, at: float) -> None:
        if self.held and (connection := connection_of(packet)):
            address, sport, dport = connection
            for selector in (address, "sport", sport), (address, "dport", dport):
                if selector in self.held:
                    self.held[selector].setdefault(connection, []).append(packet)
                    return
        self.schedule(packet, at)

    def release(self, selector: Selector, spread: float) -> None:
        for packets in self.held.pop(selector, {}).values():
            at = time.monotonic() + random.uniform(0, spread)
            for packet in packets:
                self.schedule(packet, at)

    def execute(self, command: str) -> None:
        verb, address, field, port, *spread_ms = command.split()
        if verb == "hold":
            self.held.setdefault((address, field, int(port)), {})
        else:
            self.release((address, field, int(port)), int(spread_ms[0]) / 1000)

    def send_due(self, now: float) -> None:
        while self.due and self.due[0][0] <= now:
            packet = heapq.heappop(self.due)[2]
            self.out.sendto(packet, (socket.inet_ntoa(packet[16:20]), 0))


def main(delay: float, jitter: float) -> None:
    queue, device, unread = Queue(), open_device(), ""
    print("ready", flush=True)
    while True:
        wait = max(0, queue.due[0][0] - time.monotonic()) if queue.due else None
        readable = select.select([device, 0], [], [], wait)[0]
        if 0 in readable:
            if not (text := os.read(0, 4096).decode()):
                break
            *commands, unread = (unread + text).split("\n")
            for command in commands:
                queue.execute(command)
        if device in readable and (packet := os.read(device, 65536))[0] >> 4 == 4:
            queue.add(packet, time.monotonic() + delay + random.uniform(-jitter, jitter))
        queue.send_due(time.monotonic())
    os.close(device)
    for selector in list(queue.held):
        queue.release(selector, 0)
    queue.send_due(float("inf"))


main(int(sys.argv[1]) / 1000, int(sys.argv[2]) / 1000)
