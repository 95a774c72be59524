"""Starts a cluster of three hosts and three etcd members on this machine, by `cluster init` and `cluster join`, with TLS and default time-outs.

    with clusters.Cluster(directory) as cluster:
        cluster.attach(cluster.create("vm1", size), "vm1")
        pairs.fio(cluster, "--rw=randwrite", "--bs=4k", "--size=64m")
"""

import os
import pathlib
import re
import socket
import struct
import subprocess
import sys
import time

import pairs
from pairs import LOCKSTEP, Monitor, wait_for

HOSTS = ["alpha", "bravo", "charlie"]


def usage(process):
    """Returns a process's resident MiB, its threads, and its CPU time in seconds."""
    fields = pathlib.Path(f"/proc/{process.pid}/stat").read_text().rpartition(")")[2].split()
    return int(fields[21]) * os.sysconf("SC_PAGE_SIZE") / 2**20, int(fields[17]), (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def iops(contender, load, size, seconds):
    return pairs.fio(contender, *load, f"--size={size}", "--time_based", f"--runtime={int(seconds * 1000)}ms")["iops"]


def uncached_iops(contender, load, size, seconds):
    """Empties the contender's caches, and makes at most one pass, so that no block is read twice."""
    contender.evict()
    return pairs.fio(contender, *load, f"--size={size}", f"--runtime={int(seconds * 1000)}ms")["iops"]


def fill(contender, size, block="64k"):
    pairs.fio(contender, "--rw=write", f"--bs={block}", "--iodepth=8", f"--size={size}", "--end_fsync=1")


def read_through(contender, size):
    """Fills the contender's cache, from which an idle virtual machine may have dropped the data."""
    pairs.fio(contender, "--rw=read", "--bs=1m", "--iodepth=8", f"--size={size}")


def alternate(contenders, options):
    """Calls each function once a round, in changing order and without dirty pages, and returns the results of each."""
    results = [[] for _ in contenders]
    for number in range(options.rounds):
        for contender, samples in list(zip(contenders, results))[::-1 if number % 2 else 1]:
            os.sync()
            samples.append(contender())
    return results


class Client:
    """An NBD client that can write one block durably, and read it."""

    def __init__(self, path, name):
        self.socket = socket.socket(socket.AF_UNIX)
        self.socket.connect(str(path))
        self.receive(18)
        fixed_newstyle_without_zeroes, export_name = 3, 1
        self.socket.sendall(struct.pack(">I8sII", fixed_newstyle_without_zeroes, b"IHAVEOPT", export_name, len(name)) + name.encode())
        self.receive(10)

    def receive(self, count):
        data = self.socket.recv(count, socket.MSG_WAITALL)
        if len(data) < count:
            raise ConnectionError("the server closed an NBD connection")
        return data

    def start_write(self):
        request_magic, fua, write = 0x25609513, 1, 1
        self.socket.sendall(struct.pack(">IHHQQI", request_magic, fua, write, 0, 0, 4096) + b"\x5a" * 4096)
        return self

    def await_write(self):
        if error := struct.unpack(">IIQ", self.receive(16))[1]:
            sys.exit(f"a write failed with error {error}")

    def read(self):
        """Reads one sector, and returns whether that has succeeded."""
        request_magic, read = 0x25609513, 0
        self.socket.sendall(struct.pack(">IHHQQI", request_magic, 0, read, 0, 0, 512))
        return struct.unpack(">IIQ", self.receive(16))[1] == 0 and bool(self.receive(512))

    def close(self):
        self.socket.close()


class Cluster(pairs.Pair):
    """The processes of a cluster, as a context manager. Clusters that run at the same time need different numbers."""

    def __init__(self, disks, number=0, java_options="", host_options=(), program=LOCKSTEP):
        super().__init__(disks)
        self.first_address = 1 + number * len(HOSTS)
        self.java_options = f"{os.environ.get('LOCKSTEP_JAVA_OPTS', '')} {java_options}"
        self.host_options = host_options
        self.program = program

    def start(self):
        addresses = {host: f"127.252.{os.getpid() % 256}.{number}" for number, host in enumerate(HOSTS, self.first_address)}
        etcd = ",".join(f"{address}:12379" for address in addresses.values())
        command = ["init", "--etcd-hosts", etcd]
        self.services, self.etcds = {}, {}
        for host in HOSTS:
            output = self.command(host, "cluster", *command, "--name", host, "--address", addresses[host], *self.host_options)
            if invitation := re.search(r"lockstep cluster (join .*)", output):
                command = invitation[1].split()
            self.start_host(host)
        self.monitor = Monitor(f"{self.run}/alpha/cluster.mon")
        self.await_healthy()

    def start_host(self, host):
        self.spawn_host(host)
        self.await_ready(host)

    def spawn_host(self, host):
        self.etcds[host] = self.spawn("sh", "-c", 'set -a; . "$0"; exec etcd', self.run / host / "cluster.etcd/etcd.env")
        self.services[host] = self.spawn("env", f"LOCKSTEP_JAVA_OPTS={self.java_options}", f"LOCKSTEP_GUEST_SOCKET={self.run}/no-libvirt",
                                         self.program, "cluster", "serve", "--config", self.run / host / "cluster.host")

    def await_ready(self, host):
        if not self.services[host].stdout.readline().startswith("ready: "):
            sys.exit(f"{host} did not start")

    def command(self, host, *arguments):
        environment = {**os.environ, "LOCKSTEP_CONFIG_DIR": str(self.run / host)}
        return subprocess.run([self.program, *arguments], env=environment, stdout=subprocess.PIPE, text=True, check=True, timeout=120).stdout

    def await_healthy(self):
        def is_healthy():
            begin = time.monotonic()
            status = self.monitor.execute("cluster-status")
            online = sum(host["online"] for host in status["hosts"])
            if online == len(HOSTS) and not status.get("fault") and all(volume["settled"] for volume in status["volumes"]):
                return True
            # The status of many volumes must not take the CPU from their resyncs.
            time.sleep(max(0.2, min(5, 4 * (time.monotonic() - begin))))
            return False

        time.sleep(0.2)
        wait_for("a healthy cluster", is_healthy, 600)

    def connect(self, host, volume):
        return Client(self.run / host / "cluster.sock", volume)

    def create(self, name, size, replicas=3):
        """Creates a volume, and returns its primary once all replicas are in sync."""
        self.monitor.execute("volume-create", name=name, size=size, replicas=replicas)
        self.await_healthy()
        return self.primary(name)

    def primary(self, name):
        return next(volume["primary"] for volume in self.monitor.execute("cluster-status")["volumes"] if volume["name"] == name)

    def evict(self):
        """Drops the replicas' files from the page cache."""
        for image in self.run.rglob("disk.raw"):
            for path in filter(pathlib.Path.is_file, image.parent.iterdir()):
                with open(path, "rb") as file:
                    os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)

    def attach(self, host, volume):
        """Makes `pairs.fio` use a volume through a host's socket."""
        self.uri = f"nbd+unix:///{volume}?socket={self.run}/{host}/cluster.sock"
