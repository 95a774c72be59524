"""Measures durable 4 KiB random writes in the states in which volumes really are, in alternating rounds.

The contenders are this build, the build that --baseline names, and commit-limit.c. Each client runs on its primary's host.
The volumes have 64 MiB. Each sample after a snapshot has a new snapshot, and writes no block twice. The large volume has 200 GiB and is sparse;
each of its samples overwrites other blocks, whose write-intent marks have had the warm-up to expire, which takes 30 s.
"""

import contextlib
import functools
import pathlib
import statistics
import subprocess
import sys

import pairs
from cluster_ceph import COMMITS, SMALL, SMALL_BYTES, plain_files, sample
from clusters import Cluster, alternate, fill
from pairs import ratio

LARGE_BYTES = 200 << 30
LARGE_BLOCKS = 1000
ONCE = ["--rw=randwrite", "--bs=4k"]
DEEP = [*ONCE, "--iodepth=32", "--end_fsync=1"]


def scattered(seed):
    return ["--norandommap", "--randrepeat=0", f"--randseed={seed + 1}", f"--io_size={4 * LARGE_BLOCKS}k"]


class Volumes:
    """The volumes of one cluster, and the loads on them. Each load returns the IOPS and the CPU time of a write."""

    def __init__(self, cluster, options):
        self.cluster, self.seconds, self.targets = cluster, options.seconds, {}
        self.seeds, self.snapshots = iter(range(options.rounds)), 0
        sizes = {"large": LARGE_BYTES, "saved": SMALL_BYTES, **dict.fromkeys(SMALL, SMALL_BYTES)}
        for name, size in sizes.items():
            cluster.attach(cluster.create(name, size), name)
            self.targets[name] = f"--uri={cluster.uri}"
            if size == SMALL_BYTES:
                fill(cluster, size)
            else:
                for seed in range(options.rounds):
                    self.run([name], [*DEEP, *scattered(seed)], size, 600)

    def run(self, names, load, size=SMALL_BYTES, seconds=None):
        return sample(self.cluster.fio_command(), [self.targets[name] for name in names], load, size, seconds or self.seconds)

    def after_snapshot(self, load):
        self.snapshots += 1
        self.cluster.command("alpha", "snapshot", "create", f"saved@s{self.snapshots}")
        return self.run(["saved"], load)

    def large(self):
        return self.run(["large"], [*ONCE, "--fsync=1", *scattered(next(self.seeds))], LARGE_BYTES, 600)

    def loads(self):
        return {
            "one volume": lambda: self.run(SMALL[:1], COMMITS),
            "first writes after a snapshot": lambda: self.after_snapshot([*ONCE, "--fsync=1"]),
            "overwrites spread over 200 GiB": self.large,
            "eight volumes": lambda: self.run(SMALL, COMMITS),
            "depth 32, one flush": lambda: self.run(SMALL[:1], DEEP),
            "depth 32 after a snapshot": lambda: self.after_snapshot(DEEP),
        }


# The load with which each other one is compared.
REFERENCES = {
    "one volume": "C, one volume",
    "first writes after a snapshot": "one volume",
    "overwrites spread over 200 GiB": "one volume",
    "eight volumes": "C, eight volumes",
    "depth 32 after a snapshot": "depth 32, one flush",
}


def start_limit(cluster, design):
    """Starts commit-limit.c on plain files in the cluster's directory."""
    plain_files(cluster)
    program = cluster.run / "commit-limit"
    subprocess.run(["gcc", "-O2", "-pthread", "-o", program, pathlib.Path(__file__).with_name("commit-limit.c")], check=True)
    if cluster.spawn(program, design, cluster.run).stdout.readline() != "ready\n":
        sys.exit("commit-limit did not start")


def commits(directory, options):
    with contextlib.ExitStack() as running:
        programs = [pairs.LOCKSTEP, *filter(None, [options.baseline])]
        builds = [Volumes(running.enter_context(Cluster(directory, number, host_options=("--capacity", "1T"), program=program)), options)
                  for number, program in enumerate(programs)]
        cluster = builds[0].cluster
        start_limit(cluster, options.design)
        for build in builds:
            for load in ([*ONCE, "--fsync=1"], DEEP) * 2:
                build.after_snapshot(load)
            build.run(SMALL[:1], [*DEEP, "--time_based"], seconds=options.warm_up / 4)
            build.run(SMALL, COMMITS, seconds=options.warm_up * 3 / 4)
        titles = list(builds[0].loads())
        runs = {(title, number): build.loads()[title] for title in titles for number, build in enumerate(builds)}
        for title, count in (("C, eight volumes", len(SMALL)), ("C, one volume", 1)):
            sockets = [f"--uri=nbd+unix:///?socket={cluster.run}/{options.design}.{number}" for number in range(count)]
            runs[title, 0] = functools.partial(sample, cluster.fio_command(), sockets, COMMITS, SMALL_BYTES, options.seconds)
        results = dict(zip(runs, alternate(list(runs.values()), options)))
    print_table(results)


def print_table(results):
    rates = {key: [iops for iops, _ in samples] for key, samples in results.items()}
    print("| load | IOPS | CPU time per write, µs | baseline, IOPS | ratio (range) | compared with | ratio (range) |\n|---|--:|--:|--:|--:|---|--:|")
    for title in (title for title, build in results if build == 0):
        ours, baseline, reference = rates[title, 0], rates.get((title, 1)), REFERENCES.get(title)
        print(f"| {title} | {statistics.median(ours):,.0f} | {statistics.median(cpu for _, cpu in results[title, 0]):,.0f} |",
              f"{statistics.median(baseline):,.0f} | {ratio(ours, baseline)} |" if baseline else "| |",
              f"{reference} | {ratio(ours, rates[reference, 0])} |" if reference else "| |")
