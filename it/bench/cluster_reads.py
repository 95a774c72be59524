"""The part `reads` of it/bench/cluster: 4 KiB random reads of full volumes with three replicas and checksums, in alternating rounds.

  uncached   fio on the primary's host. The pools' files are evicted from the page cache first, and no block is read twice. It is compared with
             `lockstep nbd --cache none --aio native` on a copy of the image, and with direct reads of that copy by fio
  reader     cached reads at depth 1 by a client that starts on a secondary's host, once the primary has followed it. It is compared with a
             client of another volume, whose primary has always been on that host
"""
import functools, statistics, subprocess, sys, time, types

import pairs
from clusters import Cluster, alternate, fill, iops, read_through, uncached_iops

READS = ["--rw=randread", "--bs=4k", "--randrepeat=0"]
CACHED_BYTES = 64 << 20


def fio_target(*options):
    return types.SimpleNamespace(fio_command=lambda: ["fio", "--name=guest", "--thread", *options], evict=lambda: None)


def print_row(title, ours, other, theirs):
    print(f"| {title} | {statistics.median(ours):,.0f} | {other} | {statistics.median(theirs):,.0f} | {pairs.ratio(ours, theirs)} |", flush=True)


def measure_uncached(cluster, size, options):
    copy = cluster.run / "copy.raw"
    subprocess.run(["dd", f"if={next(cluster.run.rglob('near@*/disk.raw'))}", f"of={copy}", "bs=1M", "oflag=direct", "status=none"], check=True)
    server = cluster.spawn(pairs.LOCKSTEP, "nbd", "-f", "raw", "-t", "-k", cluster.run / "copy.sock", "--cache", "none", "--aio", "native", copy)
    plain = fio_target("--ioengine=nbd", "--uri=" + server.stdout.readline().removeprefix("ready: ").strip())
    drive = fio_target("--ioengine=libaio", "--direct=1", "--readonly", f"--filename={copy}")
    loads = {depth: [*READS, f"--iodepth={depth}"] for depth in (1, 16)}
    for load in [*loads.values()] * 2:
        for contender in cluster, plain:
            uncached_iops(contender, load, size, options.warm_up / 8)
    for depth, load in loads.items():
        ours, *others = alternate([functools.partial(uncached_iops, each, load, size, options.seconds) for each in (cluster, plain, drive)], options)
        for other, theirs in zip(("`lockstep nbd`", "the drive"), others):
            print_row(f"uncached, depth {depth}", ours, other, theirs)


def measure_reader(cluster, host, options):
    def run(volume):
        cluster.attach(host, volume)
        read_through(cluster, CACHED_BYTES)
        return iops(cluster, READS, CACHED_BYTES, options.seconds)

    primary = cluster.create("far", CACHED_BYTES)
    if primary == host:
        sys.exit("both volumes have the same primary")
    cluster.attach(primary, "far")
    fill(cluster, CACHED_BYTES)
    cluster.attach(host, "far")
    begin = time.monotonic()
    pairs.fio(cluster, *READS, f"--size={CACHED_BYTES}", "--time_based", "--runtime=90",
              during=lambda: pairs.wait_for("the primary to follow the reader", lambda: cluster.primary("far") == host or time.sleep(0.5), 60))
    print(f"the primary followed the reader after {time.monotonic() - begin:.1f} s", file=sys.stderr)
    cluster.await_healthy()
    run("far")
    far, near = alternate([functools.partial(run, volume) for volume in ("far", "near")], options)
    print_row("cached, depth 1, client starts on a secondary's host", far, "on the primary's", near)


def reads(directory, options):
    size = int(options.gib * 1024) << 20
    with Cluster(directory) as cluster:
        cluster.command("alpha", "cluster", "set", "--scrub-interval", "0")
        host = cluster.create("near", size)
        cluster.attach(host, "near")
        fill(cluster, size, "1m")
        print("| reads | IOPS | compared with | IOPS | ratio (range) |\n|---|--:|---|--:|--:|")
        measure_uncached(cluster, size, options)
        measure_reader(cluster, host, options)
