"""Delays the packets that this network namespace sends: delay.py DELAY_MS JITTER_MS

Routes them into a TUN device, and sends them from eth0 when they are due. Prints `ready`, and runs until its input is closed.
Then it sends what it still holds.
"""

import fcntl
import heapq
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
# More specific than eth0's route, so they win; they vanish with the device.
ROUTES = ("10.99.0.0/25", "10.99.0.128/25")


def open_device() -> int:
    device = os.open("/dev/net/tun", os.O_RDWR)
    fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH22x", b"delay0", IFF_TUN_NO_PI))
    commands = ["link set delay0 txqueuelen 10000 up", *(f"route add {route} dev delay0" for route in ROUTES)]
    subprocess.run(["ip", "-batch", "-"], input="\n".join(commands), text=True, check=True)
    return device


def main(delay: float, jitter: float) -> None:
    out = socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_RAW)
    out.setsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, b"eth0")
    device = open_device()
    held: list[tuple[float, bytes]] = []

    def send_due(now: float) -> None:
        while held and held[0][0] <= now:
            packet = heapq.heappop(held)[1]
            out.sendto(packet, (socket.inet_ntoa(packet[16:20]), 0))

    print("ready", flush=True)
    while True:
        wait = max(0, held[0][0] - time.monotonic()) if held else None
        readable = select.select([device, 0], [], [], wait)[0]
        if 0 in readable:
            break
        if readable and (packet := os.read(device, 65536))[0] >> 4 == 4:
            heapq.heappush(held, (time.monotonic() + delay + random.uniform(-jitter, jitter), packet))
        send_due(time.monotonic())
    os.close(device)
    send_due(float("inf"))


main(int(sys.argv[1]) / 1000, int(sys.argv[2]) / 1000)
