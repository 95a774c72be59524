"""Compares volumes of three replicas with RBD images of Ceph 18 (see ceph.py) and with the drive, in alternating rounds.

Each client runs on its primary's host. The load on eight volumes uses volumes of 64 MiB, whose primaries are spread over the hosts.
The CPU time is that of the whole machine, so it includes the client, etcd and the kernel's threads, and the idle contender.
The drive's limit for a durable write is a third of fio's rate on three files for each volume, with a sync after each write.
"""

import functools
import os
import pathlib
import statistics

import pairs
from ceph import Ceph
from clusters import Cluster, alternate, fill, read_through
from pairs import ratio

SMALL_BYTES = 64 << 20
SMALL = [f"small{number}" for number in range(8)]
REPLICAS = 3

RANDOM = ["--rw=randwrite", "--bs=4k", "--norandommap", "--randrepeat=0", "--time_based"]
COMMITS = [*RANDOM, "--fsync=1"]
DEEP = [*RANDOM, "--iodepth=32", "--end_fsync=1"]
SEQUENTIAL = ["--rw=write", "--bs=1m", "--iodepth=8", "--end_fsync=1", "--time_based"]
READS = [*RANDOM, "--rw=randread"]
UNCACHED = {depth: ["--rw=randread", "--bs=4k", "--randrepeat=0", f"--iodepth={depth}"] for depth in (1, 16)}

# The volumes, and the options for Lockstep and for Ceph, each of whose writes is durable without a flush. A fio job waits for its own flush.
LOADS = {
    "durable writes, one at a time": (["vm1"], COMMITS, RANDOM),
    "the same on each of eight volumes": (SMALL, COMMITS, RANDOM),
    "durable writes, eight at a time on one volume": (["vm1"], [*COMMITS, "--numjobs=8"], [*RANDOM, "--iodepth=8"]),
    "writes at depth 32, one flush at the end": (["vm1"], DEEP, DEEP),
    "1 MiB sequential writes, one flush at the end": (["vm1"], SEQUENTIAL, SEQUENTIAL),
    "cached reads at depth 1": (["vm1"], READS, READS),
    **{f"uncached reads at depth {depth}": (["vm1"], load, load) for depth, load in UNCACHED.items()},
}


class Clients:
    """Makes `pairs.fio` run a load as one job for each target, which is an option that selects a disk."""

    def __init__(self, command, targets, load):
        jobs = [word for target in targets for word in ("--name=guest", target)]
        self.command = [*(word for word in command if not word.startswith(("--name=", "--uri=", "--rbdname="))), "--group_reporting", *load, *jobs]

    def fio_command(self):
        return self.command


def busy_seconds():
    user, nice, system, _, _, interrupts, soft_interrupts = map(int, pathlib.Path("/proc/stat").read_text().split()[1:8])
    return (user + nice + system + interrupts + soft_interrupts) / os.sysconf("SC_CLK_TCK")


def sample(command, targets, load, size, seconds):
    """Returns the IOPS, and the CPU time for each request in microseconds."""
    before = busy_seconds()
    result = pairs.fio(Clients(command, targets, [*load, f"--size={size}", f"--runtime={int(seconds * 1000)}ms"]))
    return result["iops"], 1e6 * (busy_seconds() - before) / result["total_ios"]


def plain_files(cluster):
    """Fills a file for each replica of the small volumes, and returns them as targets."""
    files = [f"--filename={cluster.run}/plain{number}" for number in range(REPLICAS * len(SMALL))]
    pairs.fio(Clients(["fio"], files, ["--rw=write", "--bs=64k", f"--size={SMALL_BYTES}", "--end_fsync=1"]))
    return files


def ceph(directory, options):
    sizes = {"vm1": int(options.gib * 1024) << 20, **dict.fromkeys(SMALL, SMALL_BYTES)}
    rested_seconds = pairs.sync_seconds(directory)
    with Ceph(directory, sizes["vm1"], len(SMALL) * SMALL_BYTES) as peer, Cluster(directory) as cluster:
        targets = {peer: {name: f"--rbdname={name}" for name in sizes}, cluster: {}}
        for name in [*SMALL, "vm1"]:
            cluster.attach(cluster.create(name, sizes[name]), name)
            targets[cluster][name] = f"--uri={cluster.uri}"
            fill(cluster, sizes[name])
            if name in SMALL:
                peer.run_tool("rbd", "create", name, "--size", f"{SMALL_BYTES >> 20}M")
            fill(Clients(peer.fio_command(), [targets[peer][name]], []), sizes[name], "4m")
        files = plain_files(cluster)

        def measure(contender, names, load, seconds=options.seconds):
            if load is READS:
                read_through(contender, sizes["vm1"])
            if load in UNCACHED.values():
                contender.evict()
            return sample(contender.fio_command(), [targets[contender][name] for name in names], load, sizes[names[0]], seconds)

        def drive(names):
            return sample(["fio", "--fdatasync=1"], files[:REPLICAS * len(names)], RANDOM, SMALL_BYTES, options.seconds)[0] / REPLICAS

        for names, load, _ in LOADS.values():
            measure(cluster, names, load, options.warm_up / len(LOADS) / 2)
        pairs.await_drive(directory, rested_seconds)
        # Commits are few, so the JIT compilers reach their code last.
        measure(cluster, SMALL, COMMITS, options.warm_up / 2)
        measure(peer, ["vm1"], DEEP)
        cluster.await_healthy()
        print("| load | Lockstep, IOPS | Ceph | ratio (range) | CPU time per request, µs, Lockstep / Ceph | the drive, IOPS | ratio (range) |\n|---" + "|--:" * 6 + "|")
        for title, (names, load, peer_load) in LOADS.items():
            runs = [functools.partial(measure, cluster, names, load), functools.partial(measure, peer, names, peer_load)]
            if load is COMMITS:
                runs.append(functools.partial(drive, names))
            ours, theirs, *limit = alternate(runs, options)
            (rates, cpu), (peer_rates, peer_cpu) = zip(*ours), zip(*theirs)
            beside_drive = f"{statistics.median(limit[0]):,.0f} | {ratio(rates, limit[0])}" if limit else "|"
            print(f"| {title} | {statistics.median(rates):,.0f} | {statistics.median(peer_rates):,.0f} | {ratio(rates, peer_rates)} "
                  f"| {statistics.median(cpu):,.0f} / {statistics.median(peer_cpu):,.0f} | {beside_drive} |", flush=True)
        cluster.await_healthy()
