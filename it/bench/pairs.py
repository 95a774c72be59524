"""Starts replicated pairs on this host for it/bench/pair and it/bench/link: Lockstep's, and QEMU 10's for comparison.

Each uses the disks P.raw (primary), S.raw (secondary) and T.raw (a third member) that it finds in a directory, and keeps its
other files in a subdirectory that is removed when it stops. The nodes talk over TCP on loopback, with TLS and a
pre-shared key, as `lockstep colo init` sets them up.
"""

import contextlib
import functools
import json
import os
import pathlib
import queue
import shutil
import socket
import subprocess
import sys
import tempfile
import threading
import time

import contest
from contest import ratio

ROOT = pathlib.Path(__file__).resolve().parents[2]
LOCKSTEP = os.environ.get("LOCKSTEP", str(ROOT / "lockstep"))

# A program of QEMU's, and the options that attach its QMP monitor to the character device "monitor".
STORAGE_DAEMON = ("qemu-storage-daemon", "--monitor", "monitor")
SYSTEM_EMULATOR = ("qemu-system-x86_64", "-mon", "monitor,mode=control", "-machine", "none", "-nodefaults", "-display", "none")


@functools.cache
def qemu(program):
    rig = subprocess.run([ROOT / "it/rigs/debian13"], stdout=subprocess.PIPE, text=True, check=True)
    return f"{rig.stdout.strip()}/bin/{program}"


def free_port():
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        return probe.getsockname()[1]


def background(work, *arguments):
    threading.Thread(target=work, args=arguments, daemon=True).start()


def wait_for(what, condition, seconds=300):
    """Polls until the condition returns something true, and returns that. An OSError counts as false."""
    deadline = time.monotonic() + seconds
    while time.monotonic() < deadline:
        try:
            if result := condition():
                return result
        except OSError:
            pass
        time.sleep(0.01)
    sys.exit(f"timed out waiting for {what}")


def await_checksums(launcher, monitor):
    """Waits until a quorum has computed its checksums, unless it keeps none."""
    command = [launcher, "quorum", "status", "--monitor", f"unix:{monitor}"]
    wait_for("the checksums", lambda: "% computed" not in subprocess.check_output(command, text=True))


def sync_seconds(directory):
    """Returns the mean time of a synchronous write of 4 KiB to the drive."""
    with tempfile.TemporaryFile(dir=directory) as file:
        begin, count = time.monotonic(), 0
        while time.monotonic() - begin < 0.5:
            os.pwritev(file.fileno(), [bytes(4096)], 0, os.RWF_DSYNC)
            count += 1
        return (time.monotonic() - begin) / count


def await_drive(directory, rested_seconds):
    """Waits until `sync_seconds` is near an earlier result again. A drive can be slow for minutes after the disks were filled."""
    os.sync()
    wait_for("the drive to recover", lambda: all(sync_seconds(directory) < 1.5 * rested_seconds for _ in range(4)), 600)


@contextlib.contextmanager
def disks(parent, size, filled, names="PS", preallocated=False):
    """Creates a disk for each node, all with equal contents, and yields their directory."""
    with tempfile.TemporaryDirectory(dir=parent) as name:
        directory = pathlib.Path(name)
        block = os.urandom(16 << 20)
        for node in names:
            with open(directory / f"{node}.raw", "wb") as file:
                for _ in range(size // len(block) if filled else 0):
                    file.write(block)
                file.truncate(size)
                if preallocated:
                    os.posix_fallocate(file.fileno(), 0, size)
        yield directory


def fio(pair, *options, during=None):
    """Runs fio as the guest of a pair, and returns the statistics of its writes or reads. It is stopped when `during` returns."""
    command = [*pair.fio_command(), "--output-format=json", *options]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as guest:
        if during:
            try:
                during()
            finally:
                guest.terminate()
        output, errors = guest.communicate()
    job = json.loads(output[output.index("{"):])["jobs"][0] if "{" in output else None
    if job is None or job["error"] or (guest.returncode != 0 and not during):
        sys.exit(f"fio failed with status {guest.returncode} and error {job and job['error']}: {output.partition('{')[0]}{errors}")
    return job["write"] if job["write"]["total_ios"] or not job["read"]["total_ios"] else job["read"]


class Monitor:
    """A QMP client for a Unix socket's path or a TCP port on loopback. `key` is the file of a port's pre-shared key."""

    def __init__(self, address, key=None):
        if key:
            self.socket, tunnel = socket.socketpair()
            user, secret = key.read_text().strip().split(":")
            command = f"openssl s_client -quiet -no_ign_eof -nocommands -connect 127.0.0.1:{address} -psk_identity {user} -psk {secret}"
            with tunnel:
                subprocess.Popen(command.split(), stdin=tunnel, stdout=tunnel, stderr=subprocess.DEVNULL)
        else:
            is_port = isinstance(address, int)
            self.socket = socket.socket(socket.AF_INET if is_port else socket.AF_UNIX)
            self.socket.connect(("127.0.0.1", address) if is_port else address)
        self.socket.settimeout(300)
        self.stream = self.socket.makefile("rw")
        self.stream.readline()
        self.events = []  # received, and not yet awaited
        self.execute("qmp_capabilities")

    def execute(self, command, **arguments):
        arguments = {name.replace("_", "-"): value for name, value in arguments.items()}
        self.stream.write(json.dumps({"execute": command, "arguments": arguments}) + "\n")
        self.stream.flush()
        while line := self.stream.readline():
            reply = json.loads(line)
            if "return" in reply:
                return reply["return"]
            if "error" in reply:
                sys.exit(f"{command}: {reply['error']['desc']}")
            self.events.append(reply)
        raise ConnectionError("the monitor closed the connection")

    def wait(self, name):
        """Returns the data of the next event with this name, and drops the events before it."""
        while True:
            event = self.events.pop(0) if self.events else json.loads(self.stream.readline())
            if event["event"] == name:
                return event["data"]


class Relay:
    """Forwards a TCP port on loopback and counts the bytes of both directions.

    Setting `round_trip` (seconds) and `bytes_per_second` makes it behave like a slow link.
    """

    def __init__(self, target):
        self.target = target
        self.counts = []
        self.round_trip = 0
        self.bytes_per_second = float("inf")
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.port = self.listener.getsockname()[1]
        background(self.accept)

    def accept(self):
        while True:
            client, _ = self.listener.accept()
            try:
                server = socket.create_connection(("127.0.0.1", self.target))
            except OSError:
                client.close()
                continue
            for source, sink in ((client, server), (server, client)):
                sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                in_flight = queue.Queue()
                background(self.receive, source, in_flight)
                background(self.deliver, sink, in_flight)

    def receive(self, source, in_flight):
        sent = 0
        with contextlib.suppress(OSError):
            while data := source.recv(1 << 16):
                self.counts.append(len(data))
                sent = max(sent, time.monotonic()) + len(data) / self.bytes_per_second
                in_flight.put((sent + self.round_trip / 2, data))
        in_flight.put(None)

    def deliver(self, sink, in_flight):
        with contextlib.suppress(OSError):
            for due, data in iter(in_flight.get, None):
                time.sleep(max(0, due - time.monotonic()))
                sink.sendall(data)
            sink.shutdown(socket.SHUT_WR)


class Pair:
    """The processes of a pair, as a context manager. The guest attaches to `uri`."""

    tls = True

    def __init__(self, disks):
        self.disks = disks
        self.names = sorted(disk.stem for disk in disks.glob("?.raw"))
        self.run = pathlib.Path(tempfile.mkdtemp(dir=disks))
        self.processes = []
        self.key = self.run / "keys.psk"
        self.key.touch(0o600)
        self.key.write_text(f"qemu:{os.urandom(32).hex()}\n")
        self.attach_guest("P")

    def attach_guest(self, node):
        self.uri = f"nbd+unix:///vm1?socket={self.run}/{node}.sock"

    def fio_command(self):
        return ["fio", "--name=guest", "--thread", "--ioengine=nbd", f"--uri={self.uri}"]

    def __enter__(self):
        try:
            self.start()
        except BaseException:
            self.__exit__(True)
            raise
        return self

    def __exit__(self, failed, *_):
        for process in self.processes:
            process.kill()
            process.wait()
        if failed:
            for log in sorted(self.run.glob("*.log")):
                print(f"{log.name}:\n{log.read_text()[-2000:]}", file=sys.stderr)
        shutil.rmtree(self.run)

    def spawn(self, *command):
        with open(self.run / f"{len(self.processes)}.log", "w") as log:
            process = subprocess.Popen(map(str, command), stdout=subprocess.PIPE, stderr=log, text=True)
        self.processes.append(process)
        return process

    def checkpoint(self):
        """Empties the buffers, if the pair has any."""

    def cpu_seconds(self):
        """Returns the CPU time of the processes that are running."""
        return contest.cpu_seconds(process for process in self.processes if process.poll() is None)


class Lockstep(Pair):
    """`colo primary` and `colo secondary`. `mode` is sync, checkpoint or colo."""

    def __init__(self, disks, mode, durable=False, program=LOCKSTEP):
        super().__init__(disks)
        self.program = program
        self.mode = mode
        self.options = ["--mode", mode] + (["--checkpoint-every", 30] if mode == "checkpoint" else [])
        self.options += ["--tls-psk", self.key] * self.tls
        self.durable = durable

    def buffers(self, name):
        return [] if self.mode == "sync" else ["--buffers", self.run / f"{name}.buffers"] + ["--no-durable"] * (not self.durable and self.program == LOCKSTEP) + ["--durable"] * self.durable

    def node(self, command, name, *options):
        process = self.spawn(
            self.program, "colo", command, "--name", "vm1", "--disk", self.disks / f"{name}.raw", "-f", "raw",
            "--state", self.run / f"{name}.state", "--export", f"unix:{self.run}/{name}.sock", *self.options, *options)
        if not process.stdout.readline().startswith("ready: "):
            sys.exit(f"lockstep colo {command} did not start")
        return process

    def start(self):
        target, monitor = free_port(), free_port()
        self.secondary = self.node(
            "secondary", "S", *self.buffers("S"), "--listen", f"127.0.0.1:{target}", "--monitor", f"127.0.0.1:{monitor}")
        self.node(
            "primary", "P", "--secondary", f"nbd://127.0.0.1:{target}/vm1", "--secondary-monitor", f"127.0.0.1:{monitor}",
            "--monitor", f"unix:{self.run}/P.mon", "--sync", "none", "--auto-resync")
        self.monitor = Monitor(f"{self.run}/P.mon")

    def state(self):
        return self.monitor.execute("colo-status")["state"]

    def checkpoint(self):
        if self.mode != "sync":
            self.monitor.execute("colo-checkpoint-now")


class Nodes(Lockstep):
    """Two `colo node` processes, as the guide sets them up, optionally with an etcd and with relays between them."""

    def __init__(self, disks, mode="sync", durable=False, arbitrated=False, relayed=False, program=LOCKSTEP):
        super().__init__(disks, mode, durable, program)
        self.arbitrated = arbitrated
        self.ports = {name: (free_port(), free_port()) for name in self.names}
        self.relays = {name: [Relay(port) for port in ports] for name, ports in self.ports.items() if relayed}
        self.nodes = {}

    def start_etcd(self):
        client, peer = (f"http://127.0.0.1:{free_port()}" for _ in range(2))
        self.spawn(
            "etcd", f"--data-dir={self.run}/etcd", f"--listen-client-urls={client}",
            f"--advertise-client-urls={client}", f"--listen-peer-urls={peer}",
            f"--initial-advertise-peer-urls={peer}", f"--initial-cluster=default={peer}")
        self.options += ["--arbiter", client.replace("http", "etcd")]

    def start(self):
        # Only fixed roles accept two disks as equal without a copy. The nodes resume from their clean stop.
        super().start()
        for process in reversed(self.processes):
            process.terminate()
            process.wait()
        if self.arbitrated:
            self.start_etcd()
        for name in "SP":
            self.start_node(name)
        self.await_state("P", "running")
        self.monitor = self.connect("P")

    def start_node(self, name):
        target, monitor = self.ports[name]
        other = "S" if name == "P" else "P"
        peer, peer_monitor = (relay.port for relay in self.relays[other]) if self.relays else self.ports[other]
        self.nodes[name] = self.node(
            "node", name, *self.buffers(name), "--listen", f"127.0.0.1:{target}", "--monitor", f"127.0.0.1:{monitor}",
            "--peer", f"127.0.0.1:{peer}", "--peer-monitor", f"127.0.0.1:{peer_monitor}")

    def connect(self, name):
        return wait_for("a monitor", lambda: Monitor(self.ports[name][1], self.tls and self.key))

    def await_state(self, primary, *states):
        monitor = self.connect(primary)

        def reached():
            status = monitor.execute("colo-status")
            return status["role"] == "primary" and status["state"] in states

        wait_for(f"{primary} to be the primary", reached)

    def await_checksums(self):
        """Waits until the data that the images had at the start has checksums. The nodes compute them in the background."""
        for monitor in map(self.connect, self.names):
            wait_for("the checksums", lambda: time.sleep(0.2) or not (monitor.execute("colo-status").get("integrity") or {}).get("uncheckedBytes"), 3600)

    def bytes_sent(self):
        return sum(sum(relay.counts) for relays in self.relays.values() for relay in relays)


class UncheckedNodes(Nodes):
    """A pair without checksums."""

    def spawn(self, *command):
        return super().spawn("env", f"LOCKSTEP_JAVA_OPTS={os.environ.get('LOCKSTEP_JAVA_OPTS', '')} -Dlockstep.checksums=false", *command)


class NewNodes(Nodes):
    """Two `colo node` processes that begin with blank disks, and encrypt them if there is a key."""

    def __init__(self, disks, encrypted):
        super().__init__(disks)
        if encrypted:
            # A node refuses a key on the drive of its disk.
            self.keys = tempfile.TemporaryDirectory(dir="/dev/shm")
            key = pathlib.Path(self.keys.name, "vm1.key")
            key.write_text(os.urandom(32).hex())
            self.options += ["--key-file", key]

    def start(self):
        for name in "SP":
            self.start_node(name)
        self.monitor = self.connect("P")
        self.monitor.execute("colo-failover", to="latest", force=True)
        self.await_state("P", "running")


class Members(Nodes):
    """A volume with a membership record in etcd, and a `colo node` process for each disk. P is the primary."""

    def __init__(self, disks, relayed=False, round_trip=0, program=LOCKSTEP):
        super().__init__(disks, relayed=relayed or round_trip > 0, program=program)
        for relays in self.relays.values():
            for relay in relays:
                relay.round_trip = round_trip

    def start(self):
        self.start_etcd()
        for name, ports in self.ports.items():
            target, monitor = (relay.port for relay in self.relays[name]) if self.relays else ports
            self.options += ["--member", f"{name}=127.0.0.1:{target},127.0.0.1:{monitor}"]
        # The default, which gives two members a record too.
        self.options += ["--min-replicas", min(2, len(self.names) - 1)]
        for name, (target, monitor) in self.ports.items():
            self.nodes[name] = self.node("node", name, "--node", name, "--listen", f"127.0.0.1:{target}", "--monitor", f"127.0.0.1:{monitor}")
        self.monitor = self.connect("P")
        began = time.monotonic()
        self.monitor.execute("colo-failover", to="latest", force=True)
        self.await_state("P", "running")
        self.first_resync_seconds = time.monotonic() - began

    def await_successor(self, old):
        """Waits until another member is the primary and acknowledges writes."""
        monitors = [self.connect(name) for name in self.names if name != old]
        statuses = lambda: (monitor.execute("colo-status") for monitor in monitors)
        wait_for("a new primary", lambda: any(status["role"] == "primary" and not status["holdsWrites"] for status in statuses()))


class Quorum(Pair):
    """QEMU's synchronous mirror: a quorum of a local file and an NBD client for each secondary."""

    GUEST_NODE = "pair"

    def serve(self, name, program, nodes, address, export):
        """Starts a QEMU with the node `disk` and further nodes, exports one of them, and returns its monitor."""
        nodes = [f"driver=file,node-name=file,filename={self.disks}/{name}.raw", "driver=raw,node-name=disk,file=file", *nodes]
        endpoint = "client" if name == "P" else "server"
        self.spawn(
            qemu(program[0]), "--object", f"tls-creds-psk,id=tls,endpoint={endpoint},dir={self.run}", *(word for node in nodes for word in ("--blockdev", node)),
            "--chardev", f"socket,id=monitor,path={self.run}/{name}.mon,server=on,wait=off", *program[1:])
        monitor = wait_for("QEMU", lambda: Monitor(f"{self.run}/{name}.mon"))
        monitor.execute("nbd-server-start", addr=address, **({"tls_creds": "tls"} if self.tls and name != "P" else {}))
        monitor.execute("block-export-add", type="nbd", id="export", node_name=export, name="vm1", writable=True)
        return monitor

    def start(self):
        nodes, children = [], "children.0=disk"
        for index, name in enumerate(self.names[1:], 1):
            port = free_port()
            self.start_secondary(name, {"type": "inet", "data": {"host": "127.0.0.1", "port": str(port)}})
            nodes.append(f"driver=nbd,node-name=remote{index},server.type=inet,server.host=127.0.0.1,server.port={port},export=vm1" + ",tls-creds=tls" * self.tls)
            children += f",children.{index}=remote{index}"
        if self.GUEST_NODE == "pair":
            nodes.append(f"driver=quorum,node-name=pair,read-pattern=fifo,vote-threshold=1,{children}")
        address = {"type": "unix", "data": {"path": f"{self.run}/P.sock"}}
        self.monitor = self.serve("P", STORAGE_DAEMON, nodes, address, self.GUEST_NODE)

    def start_secondary(self, name, address):
        self.serve(name, STORAGE_DAEMON, [], address, "disk")


class Replication(Quorum):
    """QEMU's COLO block replication: the secondary has the `replication` driver, with qcow2 hidden and active disks.

    The secondary is the system emulator without a machine, because the storage daemon cannot start replication.
    """

    def start_secondary(self, name, address):
        for image in ("active", "hidden"):
            size = str((self.disks / "S.raw").stat().st_size)
            subprocess.run([qemu("qemu-img"), "create", "-q", "-f", "qcow2", self.run / f"{image}.qcow2", size], check=True)
        nodes = [
            "driver=replication,node-name=buffers,mode=secondary,top-id=top,"
            f"file.driver=qcow2,file.file.driver=file,file.file.filename={self.run}/active.qcow2,"
            f"file.backing.driver=qcow2,file.backing.file.driver=file,file.backing.file.filename={self.run}/hidden.qcow2,"
            "file.backing.backing=disk",
            "driver=quorum,node-name=top,read-pattern=fifo,vote-threshold=1,children.0=buffers"]
        self.secondary = self.serve(name, SYSTEM_EMULATOR, nodes, address, "disk")
        self.secondary.execute("xen-set-replication", enable=True, primary=False)

    def checkpoint(self):
        self.secondary.execute("xen-colo-do-checkpoint")


class Mirror(Quorum):
    """A QEMU mirror job from a local file to an NBD client. It has reached the ready state."""

    GUEST_NODE = "disk"

    def start(self):
        super().start()
        self.monitor.execute("blockdev-mirror", job_id="mirror", device="disk", target="remote1", sync="none")
        self.await_status("ready")

    def await_status(self, *statuses):
        """Waits until the job has one of the statuses; without any, until it has ended."""
        def reached():
            jobs = self.monitor.execute("query-jobs")
            return jobs[0]["status"] in statuses if jobs else not statuses

        wait_for("the mirror job", reached)
