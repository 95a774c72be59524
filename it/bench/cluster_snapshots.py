"""Measures the snapshots of a cluster with three replicas, beside those of Ceph RBD. fio runs on the primary's host.

  pause       the longest flushed write of a client on each of four volumes while a group snapshot is taken, as the median and the maximum of the rounds.
              It includes the first write after the snapshot. Ceph has one image
  first       4 KiB random writes of which none repeats, after a new snapshot, against the same on a volume without snapshots
  space       the growth of one host's pool in such a round, against the bytes written
  many        reads and repeated writes on a volume with many snapshots, against one without
  clone       from the start of the command until a first write is flushed
  revert      the duration of the operation, for two sizes of the volume and two amounts of changed data
  heap        the live objects of the primary's service, after a tenth of a volume and after all of it was overwritten at random
"""

import concurrent.futures
import contextlib
import json
import os
import pathlib
import shutil
import statistics
import subprocess
import threading
import time

import ceph
import pairs
from clusters import Cluster

MIB = 1 << 20
LARGE_GIB_MAX = 64
WRITES = {"depth 32": ["--iodepth=32", "--end_fsync=1"], "flushed": ["--iodepth=1", "--fsync=1"]}

# A host counts as having clients for two seconds after the last one has gone, and a revert would wait for that.
CLIENT_AGE_SECONDS = 2.5


def timed(work):
    begin = time.monotonic()
    work()
    return time.monotonic() - begin


def ratio(ours, base):
    return f"{pairs.ratio(ours, base)}; {statistics.median(ours):,.0f} IOPS"


class Load:
    """Runs fio with the options of the benchmark."""

    def __init__(self, options):
        self.size, self.rounds, self.seconds = options.size * MIB, options.rounds, options.seconds
        self.seeds = iter(range(1, 1 << 20))

    def fill(self, target, size):
        pairs.fio(target, "--rw=write", "--bs=256k", "--iodepth=8", f"--size={size}", "--end_fsync=1")

    def random(self, target, *options, mode="randwrite", size=None, seconds=None):
        """Visits each block at most once, unless the options have `--time_based`."""
        limit = [] if seconds == 0 else [f"--runtime={int((seconds or self.seconds) * 1000)}ms"]
        return pairs.fio(target, f"--rw={mode}", "--bs=4k", f"--size={size or self.size}", f"--randseed={next(self.seeds)}", *limit, *options)


class Ours:
    """The measurements on Lockstep. Each adds cells to `cells`, by the title of their row."""

    def __init__(self, cluster, load, cells):
        self.cluster, self.load, self.cells = cluster, load, cells
        self.numbers = iter(range(1 << 20))

    def use(self, volume):
        self.cluster.attach(self.cluster.primary(volume), volume)
        return self.cluster

    def create(self, volume, size, filled):
        self.cluster.create(volume, size)
        if filled:
            self.load.fill(self.use(volume), filled)

    def snapshot(self, *volumes):
        name = f"s{next(self.numbers)}"
        self.cluster.monitor.execute("snapshot-create", names=[f"{volume}@{name}" for volume in volumes])
        return f"{volumes[0]}@{name}"

    def pause(self, title, size):
        volumes = [f"g{next(self.numbers)}" for _ in range(4)]
        for volume in volumes:
            self.cluster.monitor.execute("volume-create", name=volume, size=size)
        self.cluster.await_healthy()
        writes, done = [], threading.Event()

        def write(volume):
            with contextlib.closing(self.cluster.connect("alpha", volume)) as client:
                while not done.wait(0.002):
                    begin = time.monotonic()
                    client.start_write().await_write()
                    writes.append((begin, time.monotonic()))

        with concurrent.futures.ThreadPoolExecutor(len(volumes)) as threads:
            writers = [threads.submit(write, volume) for volume in volumes]
            try:
                # The first snapshot of a volume also changes its membership record, and is not counted.
                marks = []
                for _ in range(self.load.rounds + 2):
                    self.snapshot(*volumes)
                    time.sleep(0.1)
                    marks.append(time.monotonic())
            finally:
                done.set()
            for writer in writers:
                writer.result()
        longest = [1000 * max(end - begin for begin, end in writes if low < end <= high) for low, high in zip(marks, marks[1:])]
        self.cells[f"pause, {title}"] = f"{statistics.median(longest):.0f} ms (at most {max(longest):.0f})"

    def journal_bytes(self):
        return sum(file.stat().st_blocks * 512 for file in self.cluster.run.glob("alpha/**/first@*/state.snapshots/*"))

    def first_writes(self):
        self.create("first", self.load.size, self.load.size)
        for title, options in WRITES.items():
            base, ours = [], []
            for _ in range(self.load.rounds):
                base.append(self.load.random(self.use("plain"), *options)["iops"])
                self.snapshot("first")
                before = self.journal_bytes()
                result = self.load.random(self.use("first"), *options)
                ours.append(result["iops"])
            self.cells[f"first writes, {title}"] = ratio(ours, base)
            self.snapshot("first")
            self.cells[f"space, {title}"] = f"{(self.journal_bytes() - before) / result['io_bytes']:.2f}"

    def many(self, count):
        self.create("many", self.load.size, self.load.size)
        with contextlib.closing(self.cluster.connect(self.cluster.primary("many"), "many")) as client:
            for _ in range(count):
                client.start_write().await_write()
                self.snapshot("many")
        for volume in ("many", "plain"):
            self.load.fill(self.use(volume), self.load.size)
        for title, mode in {"reads": "randread", "repeated writes": "randwrite"}.items():
            rates = {"many": [], "plain": []}
            for number in range(2 * self.load.rounds):
                for volume in list(rates)[::-1 if number % 2 else 1]:
                    os.sync()
                    rates[volume].append(self.load.random(self.use(volume), "--iodepth=32", "--time_based", mode=mode)["iops"])
            self.cells[f"{title} with {count} snapshots"] = ratio(*rates.values())

    def revert(self, title, volume, changed):
        snapshot = self.snapshot(volume)
        self.load.fill(self.use(volume), changed)
        time.sleep(CLIENT_AGE_SECONDS)
        seconds = timed(lambda: self.cluster.monitor.execute("snapshot-revert", name=snapshot))
        self.cells[f"revert of {changed // MIB} MiB, {title}"] = f"{seconds:.2f} s"
        return snapshot

    def clone(self, title, snapshot):
        def create_and_write():
            name = f"c{next(self.numbers)}"
            self.cluster.command("alpha", "volume", "create", name, "--from", snapshot)
            with contextlib.closing(self.cluster.connect("alpha", name)) as client:
                client.start_write().await_write()

        times = []
        for _ in range(self.load.rounds):
            times.append(timed(create_and_write))
            # The clone becomes independent first, because its copy would compete with the next one.
            self.cluster.await_healthy()
        self.cells[f"clone, {title}"] = f"{statistics.median(times):.2f} s ({min(times):.2f} to {max(times):.2f})"

    def heap(self):
        self.create("heap", self.load.size, self.load.size)
        self.snapshot("heap")
        pid = self.cluster.services[self.cluster.primary("heap")].pid
        jcmd = pathlib.Path(f"/proc/{pid}/exe").resolve().with_name("jcmd")
        for size in (self.load.size // 10 & -4096, self.load.size):
            self.load.random(self.use("heap"), "--iodepth=32", size=size, seconds=0)
            histogram = subprocess.run([jcmd, str(pid), "GC.class_histogram"], stdout=subprocess.PIPE, text=True, check=True).stdout
            self.cells[f"heap with {size // MIB} MiB saved"] = f"{int(histogram.split()[-1]) / MIB:.1f} MiB"


def measure_ours(directory, load, options):
    # A new replica must fit into the free space, although it is sparse.
    large_gib = max(1, min(LARGE_GIB_MAX, shutil.disk_usage(directory).free >> 32))
    cells, small, large = {}, f"{options.size} MiB", f"{large_gib} GiB"
    with Cluster(directory) as cluster:
        ours = Ours(cluster, load, cells)
        ours.create("plain", load.size, load.size)
        ours.create("warm", load.size, load.size)
        warm_until = time.monotonic() + options.warm_up
        while time.monotonic() < warm_until:
            ours.snapshot("warm")
            load.random(ours.use("warm"), "--iodepth=32", "--time_based")
        ours.first_writes()
        ours.many(options.snapshots)
        ours.heap()
        ours.pause(small, load.size)
        ours.pause(large, large_gib << 30)
        ours.create("large", large_gib << 30, load.size)
        ours.revert(small, "plain", load.size // 16)
        sources = {small: ours.revert(small, "plain", load.size), large: ours.revert(large, "large", load.size // 16)}
        for title, snapshot in sources.items():
            ours.clone(title, snapshot)
    return cells


def measure_ceph(directory, load, options):
    cells, small = {}, f"{options.size} MiB"
    with ceph.Ceph(directory, load.size, spare_bytes=2 * load.size) as peer:
        names = (f"vm1@s{number}" for number in range(1 << 20))

        def snapshot():
            name = next(names)
            peer.run_tool("rbd", "snap", "create", "--no-progress", name)
            return name

        def allocated():
            return json.loads(peer.run_tool("ceph", "daemon", peer.run / "osd.0.asok", "perf", "dump"))["bluestore"]["allocated"]

        load.fill(peer, load.size)
        bases = {title: [load.random(peer, *more)["iops"] for _ in range(load.rounds)] for title, more in WRITES.items()}
        for title, more in WRITES.items():
            before, results = allocated(), []
            for _ in range(load.rounds):
                snapshot()
                results.append(load.random(peer, *more))
            cells[f"first writes, {title}"] = ratio([result["iops"] for result in results], bases[title])
            cells[f"space, {title}"] = f"{(allocated() - before) / sum(result['io_bytes'] for result in results):.2f}"

        def take_snapshots():
            time.sleep(1)
            for _ in range(load.rounds):
                snapshot()

        result = pairs.fio(peer, "--rw=write", "--bs=4k", "--size=4k", "--time_based", "--runtime=1h", "--thinktime=2ms", during=take_snapshots)
        cells[f"pause, {small}"] = f"at most {result['clat_ns']['max'] / 1e6:.0f} ms"
        for changed in (load.size // 16, load.size):
            name = snapshot()
            load.fill(peer, changed)
            cells[f"revert of {changed // MIB} MiB, {small}"] = f"{timed(lambda: peer.run_tool('rbd', 'snap', 'rollback', name)):.2f} s"

        def clone_and_write():
            peer.run_tool("rbd", "clone", "--rbd-default-clone-format=2", name, "vm2")
            peer.run_tool("rbd", "bench", "--io-type=write", "--io-size=4K", "--io-total=4K", "vm2")

        cells[f"clone, {small}"] = f"{timed(clone_and_write):.2f} s"
    return cells


def add_options(parser):
    parser.add_argument("--snapshot-size", dest="size", type=int, default=256, help="the size of the volumes for `snapshots`, in MiB")
    parser.add_argument("--snapshots", type=int, default=100, help="how many snapshots the volume with many has")
    parser.add_argument("--without-ceph", action="store_true")


def snapshots(directory, options):
    load = Load(options)
    ours = measure_ours(directory, load, options)
    os.sync()
    theirs = {} if options.without_ceph else measure_ceph(directory, load, options)
    print("| what | Lockstep | Ceph RBD |\n|---|--:|--:|")
    for title, cell in ours.items():
        print(f"| {title} | {cell} | {theirs.get(title, '')} |", flush=True)
