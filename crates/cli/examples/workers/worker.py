"""Owns shards of the set `carts`, and sweeps each every two seconds. Usage: worker.py NAME HOST:PORT,..."""
# mypy: disable-error-code="import-not-found, import-untyped"

import itertools
import os
import signal
import sys
import time

import grpc
from quorate.v1 import heartbeat_pb2, network_pb2_grpc, store_pb2, store_pb2_grpc


def seconds() -> float:
    """Reads a clock that also runs while the machine is suspended. On macOS, CLOCK_MONOTONIC does."""
    return time.clock_gettime(getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC))


def sweep(channel: grpc.Channel, shard: heartbeat_pb2.OwnedShard, now_ms: int) -> None:
    """Stands for your work. The guard makes the store refuse the write once the shard has another owner."""
    print(f"sweeping {shard.partition} with token {shard.token} at {now_ms}", flush=True)
    guard = {"token": {"partition": shard.partition, "token": shard.token}}
    put = {"key": {"kind": "KIND_ENTRY", "key": f"swept/{shard.partition}".encode()}, "value": b"%d" % now_ms}
    transaction = store_pb2.TransactionRequest(guards=[guard], success=[{"put": put}])
    store_pb2_grpc.StoreServiceStub(channel).Transaction(transaction, timeout=1)


def serve(channel: grpc.Channel, request: heartbeat_pb2.HeartbeatRequest) -> None:
    """Sends heartbeats to one coordinator, until the worker has left."""
    while True:
        sent = seconds()
        response = network_pb2_grpc.PartitionServiceStub(channel).Heartbeat(request, timeout=3)
        if response.left:
            return
        request.cursor = response.cursor
        del request.reports[:]
        for shard in response.shards:
            if shard.release:  # No work is in flight here. Otherwise, finish and save it first.
                report = request.reports.add(partition=shard.partition, token=shard.token, release_id=shard.release_id)
                report.type = heartbeat_pb2.SHARD_REPORT_TYPE_RELEASED

        now_ms = int(time.time() * 1000)
        for shard in response.shards:
            if not shard.release and seconds() < sent + response.valid_for_ms / 1000:
                sweep(channel, shard, now_ms)


def main(name: str, endpoints: str) -> None:
    print(f"worker {name} has pid {os.getpid()}", flush=True)
    request = heartbeat_pb2.HeartbeatRequest(set="carts", name=name)
    for stop in (signal.SIGINT, signal.SIGTERM):
        signal.signal(stop, lambda *_: setattr(request, "leaving", True))

    for endpoint in itertools.cycle(endpoints.split(",")):
        try:
            with grpc.insecure_channel(endpoint) as channel:
                return serve(channel, request)
        except grpc.RpcError as error:
            print(f"{endpoint}: {error.details()}", file=sys.stderr)
            time.sleep(0.2)


main(*sys.argv[1:])
