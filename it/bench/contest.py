"""Alternating rounds between this build, QEMU and optionally an earlier build, and their table in Markdown."""

import contextlib
import os
import pathlib
import re
import signal
import statistics
import subprocess
import sys
import typing

RIGS = pathlib.Path(__file__).resolve().parents[1] / "rigs"
OURS, EARLIER, QEMU = "Lockstep", "earlier build", "QEMU 10"


class Sample(typing.NamedTuple):
    iops: float
    cpu_micros: float  # of the servers, per request
    switches: float  # context switches of the servers, per request


def run(main):
    """Calls a script's main function, such that SIGTERM also stops the servers and removes the files."""
    def terminate(*_):
        signal.signal(signal.SIGTERM, signal.SIG_IGN)
        sys.exit("terminated")

    signal.signal(signal.SIGTERM, terminate)
    main()


def add_earlier_option(parser):
    parser.add_argument("--earlier", nargs="?", const="", metavar="LAUNCHER", help="add another build as a contender; by default the previous release")


def builds(launcher, options):
    """Returns the launchers of the builds to measure, by their names in the table."""
    if options.earlier is None:
        return {OURS: launcher}
    return {OURS: launcher, EARLIER: options.earlier or subprocess.check_output([RIGS / "released"], text=True).strip()}


def drop_from_cache(path):
    """Writes back a file, and removes it from the page cache."""
    with open(path, "rb", buffering=0) as file:
        os.fsync(file.fileno())
        os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def cache_in_pages(path, evict=False):
    """Reads what is not cached of a file into single pages, after evicting all of it if `evict` is set.

    On ext4, a small write into a large folio takes several times as long. The folios' sizes depend on how a file was written or read,
    and on what the host has reclaimed, so they would differ between the contenders.
    """
    if evict:
        drop_from_cache(path)
    with open(path, "rb", buffering=0) as file:
        os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_RANDOM)
        while file.read(4 << 20):
            pass


def cpu_seconds(processes):
    stats = (pathlib.Path(f"/proc/{process.pid}/stat").read_text().rpartition(")")[2].split() for process in processes)
    return sum(int(fields[11]) + int(fields[12]) for fields in stats) / os.sysconf("SC_CLK_TCK")


def switches_by_thread(processes):
    counts = {}
    for process in processes:
        for thread in pathlib.Path(f"/proc/{process.pid}/task").iterdir():
            with contextlib.suppress(FileNotFoundError, ProcessLookupError):
                counts[thread] = sum(map(int, re.findall(r"ctxt_switches:\s*(\d+)", (thread / "status").read_text())))
    return counts


def sample(processes, load):
    """Runs a load, which returns fio's statistics, against the servers in `processes`. Threads that end meanwhile are not counted."""
    running = [process for process in processes if process.poll() is None]
    cpu, before = cpu_seconds(running), switches_by_thread(running)
    result = load()
    switches = sum(count - before.get(thread, 0) for thread, count in switches_by_thread(running).items())
    return Sample(result["iops"], (cpu_seconds(running) - cpu) * 1e6 / result["total_ios"], switches / result["total_ios"])


def in_turn(names, round_number):
    """Returns the order of the contenders in a round."""
    return list(names)[::-1 if round_number % 2 else 1]


def alternate(contenders, rounds, measure):
    """Measures each value of a dictionary once a round, and returns the list of results of each."""
    results = {name: [] for name in contenders}
    for number in range(rounds):
        for name in in_turn(contenders, number):
            results[name].append(measure(contenders[name]))
    return list(results.values())


def spread(values, form):
    return f"{statistics.median(values):{form}} ({min(values):{form}} to {max(values):{form}})"


def ratio(ours, theirs):
    """Returns the median and the range of the rounds' ratios."""
    ratios = [one / other for one, other in zip(ours, theirs)]
    return f"**{statistics.median(ratios):.2f}** ({min(ratios):.2f} to {max(ratios):.2f})"


def print_heading(names):
    first, *others = names
    columns = [f"{first}, IOPS", *others, *(f"ratio to {name}" for name in others), "CPU time per request, µs", "context switches per request"]
    print(f"| load | {' | '.join(columns)} |\n|---|" + "--:|" * len(columns))


def print_row(label, samples):
    """Prints a row from each contender's list of samples, in the order of the heading."""
    iops, cpu, switches = zip(*(zip(*rounds) for rounds in samples))
    cells = [spread(rates, ",.0f") for rates in iops] + [ratio(iops[0], rates) for rates in iops[1:]]
    cells += [" / ".join(f"{statistics.median(values):{form}}" for values in figure) for figure, form in ((cpu, ",.0f"), (switches, ".1f"))]
    print(f"| {label} | {' | '.join(cells)} |", flush=True)
