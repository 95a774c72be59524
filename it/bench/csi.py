"""Measures the time from CreateVolume to the end of NodePublishVolume, for one volume of 1 GiB with ext4 and for 50 at once. curl is the gRPC client."""

import concurrent.futures
import statistics
import struct
import subprocess
import sys
import time

import pairs

AT_ONCE = 50


def message(fields):
    """Encodes a protocol buffer from a dictionary of field numbers. A value is a number, a text or another message."""
    def varint(number):
        return bytes([number]) if number < 128 else bytes([number & 127 | 128]) + varint(number >> 7)

    def field(number, value):
        if isinstance(value, int):
            return varint(number << 3) + varint(value)
        content = message(value) if isinstance(value, dict) else str(value).encode()
        return varint(number << 3 | 2) + varint(len(content)) + content

    return b"".join(field(number, value) for number, value in fields.items())


def provision(cluster, host, options):
    socket = cluster.run / "csi.sock"
    files_for_one_writer = {2: {}, 3: {1: 1}}

    def call(method, fields):
        body = message(fields)
        reply = subprocess.run(["curl", "-sS", "--http2-prior-knowledge", "--noproxy", "*", "--unix-socket", socket, "-D", "-", "-H", "content-type: application/grpc",
                                "-H", "te: trailers", "--data-binary", "@-", f"http://localhost/csi.v1.{method}"],
                               input=struct.pack(">BI", 0, len(body)) + body, stdout=subprocess.PIPE, check=True).stdout
        if b"grpc-status: 0" not in reply:
            sys.exit(f"{method} has failed: {reply}")

    def mount(name):
        volume, staging = f"csi-{name}", cluster.run / f"{name}.staging"
        staging.mkdir()
        call("Controller/CreateVolume", {1: name, 2: {1: 1 << 30}, 3: files_for_one_writer})
        call("Controller/ControllerPublishVolume", {1: volume, 2: host, 3: files_for_one_writer})
        call("Node/NodeStageVolume", {1: volume, 3: staging, 4: files_for_one_writer})
        call("Node/NodePublishVolume", {1: volume, 3: staging, 4: cluster.run / name, 5: files_for_one_writer})

    def seconds(names):
        begin = time.monotonic()
        with concurrent.futures.ThreadPoolExecutor(len(names)) as pool:
            list(pool.map(mount, names))
        return time.monotonic() - begin

    driver = cluster.spawn(pairs.LOCKSTEP, "csi", "--endpoint", socket, "--config", cluster.run / host / "cluster.host")
    if not driver.stdout.readline().startswith("ready: "):
        sys.exit("the driver did not start")
    single = [seconds([f"one{number}"]) for number in range(options.rounds)]
    print(f"one volume: {statistics.median(single):.1f} s ({min(single):.1f} to {max(single):.1f})", flush=True)
    print(f"{AT_ONCE} volumes at once: {seconds([f'many{number}' for number in range(AT_ONCE)]):.1f} s", flush=True)
