package dev.lockstep.cluster.simulation.node;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.checksum.BlockVerdict.Voters;
import dev.lockstep.colo.Side;
import dev.lockstep.colo.Status;
import dev.lockstep.colo.machine.Action;
import dev.lockstep.colo.machine.Advice;
import dev.lockstep.colo.machine.CopyStatus;
import dev.lockstep.colo.machine.DiskState;
import dev.lockstep.colo.machine.FailoverTo;
import dev.lockstep.colo.machine.Member;
import dev.lockstep.colo.machine.MemberStatus;
import dev.lockstep.colo.machine.Membership;
import dev.lockstep.colo.machine.Message;
import dev.lockstep.colo.machine.Order;
import dev.lockstep.colo.machine.ReplicaState;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.machine.State;
import dev.lockstep.colo.node.MemberNode;
import dev.lockstep.colo.node.MemberReport;
import dev.lockstep.colo.node.ReplicaSnapshots;
import dev.lockstep.colo.primary.VerifyRequest;
import dev.lockstep.colo.primary.VerifyStep;
import dev.lockstep.qmp.QmpException;
import java.io.IOException;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.BitSet;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;
import java.util.SortedSet;
import java.util.TreeMap;
import java.util.TreeSet;
import java.util.function.Function;
import org.jspecify.annotations.Nullable;

/// The commands and the status of a simulated replica, with the waits that a real node adds to them.
final class ReplicaCommands implements MemberNode {
    private static final long PAIRING_NANOS = Duration.ofSeconds(15).toNanos();
    private static final long IO_NANOS = SimulatedReplica.IO_TIMEOUT.toNanos();
    private static final int SECTOR_BYTES = 512;

    private final SimulatedReplica replica;
    private final Path image;

    ReplicaCommands(SimulatedReplica replica, Path image) {
        this.replica = replica;
        this.image = image;
    }

    private @Nullable String arbiterFault() {
        String fault = replica.host.arbiter.fault;
        return fault == null ? replica.peers.comparison.fault() : fault;
    }

    /// Describes what keeps the volume from serving; null if it can serve.
    @Nullable
    String waitingFor() {
        ReplicaState node = replica.node();
        if (node.role() == Role.SECONDARY) {
            return replica.volume.route() == null ? node.holdReason().orElse("the primary") : null;
        }
        if (node.holdReason().isPresent() || node.isReverting()) {
            return node.holdReason().orElse("the revert to a snapshot");
        }
        if (node.holdsWrites()) {
            return "the peer or the arbiter";
        }
        return node.state() == State.WAITING ? "the secondary to join" : null;
    }

    @Override
    public Status status() {
        ReplicaState node = replica.node();
        MemberReport members = new MemberReport(node, replica.path::progress, replica.nanos());
        SimulatedVolume volume = replica.volume;
        boolean isPrimary = node.role() == Role.PRIMARY;
        String waitingFor = waitingFor();
        String fault = arbiterFault();
        Status.Health health = new Status.Health(
                node.mode(),
                node.diskState(),
                node.isConnected() ? "connected" : "disconnected",
                fault == null ? "available" : "unavailable",
                isPrimary ? members.outOfSyncBytes(replica.stored.markedBytes(), replica.stored.size) : null,
                waitingFor == null
                        && !(isPrimary && (node.state() == State.FAILED || node.diskState() == DiskState.FAILED)),
                new Status.Clients(volume.clients(), 0, waitingFor, volume.isOwner()),
                null,
                node.record().map(it -> it.identity().pair().toString()).orElse(null),
                null,
                members.replicas(null),
                null,
                null);
        return new Status(
                volume.name,
                node.role(),
                node.state(),
                node.epoch(),
                node.record().map(it -> it.identity().generation().toString()).orElse(null),
                node.inSync(),
                node.holdsWrites(),
                0,
                0,
                null,
                null,
                members.peer(),
                null,
                node.error().orElse(fault),
                node.advice().map(Advice::text).orElse(null),
                List.of(new Status.Disk(volume.name, image.toString(), replica.stored.size, volume.name, 0, 0)),
                replica.host.config.listen().toString(),
                replica.host.config.monitor().toString(),
                Status.Policy.of(node),
                health);
    }

    @Override
    public Optional<Membership> membership() {
        return replica.node().membership();
    }

    @Override
    public List<MemberStatus> members() {
        return replica.node().members();
    }

    @Override
    public Optional<CopyStatus> copyStatus() {
        return replica.node().copyStatus();
    }

    /// A simulated image is never truncated or replaced.
    @Override
    public Optional<String> damage() {
        return Optional.empty();
    }

    @Override
    public ReplicaSnapshots snapshots() {
        return replica.snapshots;
    }

    void order(Order order) throws QmpException, InterruptedException {
        Optional<String> refusal = replica.ask(order);
        if (refusal.isPresent()) {
            throw new QmpException(refusal.get());
        }
    }

    /// Gives a node that is the primary, or was when it stopped, the time to join the members.
    private void awaitRunning() {
        boolean _ = replica.await(
                node -> node.state() == State.RUNNING
                        || (node.role() == Role.PRIMARY ? !node.holdsWrites() : node.isConnected())
                        || node.record().filter(it -> it.role() == Role.PRIMARY).isEmpty(),
                PAIRING_NANOS);
    }

    @Override
    public Side.FailoverOutcome failover(FailoverTo to, boolean force) throws IOException, InterruptedException {
        if (force) {
            replica.peers.comparison.override();
        }
        order(new Order.Failover(to, force));
        return new Side.FailoverOutcome(0, null);
    }

    @Override
    public void switchover(String member) throws QmpException {
        awaitRunning();
        String fault = arbiterFault();
        if (fault != null && replica.node().role() == Role.PRIMARY) {
            throw new QmpException("the peer could not take over: " + fault);
        }
        try {
            order(new Order.Switchover(Optional.of(member)));
        } catch (InterruptedException _) {
            Thread.currentThread().interrupt();
            throw new QmpException("interrupted while waiting for the switchover");
        }
        boolean _ = replica.await(node -> node.state() == State.RUNNING || node.role() == Role.PRIMARY, IO_NANOS);
    }

    @Override
    public void resync(boolean force) throws IOException, InterruptedException {
        order(new Order.Resync(force));
    }

    @Override
    public void goAlone() throws IOException, InterruptedException {
        order(new Order.GoAlone());
    }

    @Override
    public void addMember(Member member) throws IOException, InterruptedException {
        order(new Order.AddMember(member));
    }

    @Override
    public void setMinReplicas(int count) throws IOException, InterruptedException {
        order(new Order.SetMinReplicas(count));
    }

    @Override
    public void setAddresses(List<Member> members) throws IOException, InterruptedException {
        order(new Order.SetAddresses(members));
    }

    @Override
    public void removeMember(String name, boolean force) throws IOException, InterruptedException {
        boolean _ = force
                || replica.await(node -> node.role() != Role.PRIMARY || node.state() != State.WAITING, PAIRING_NANOS);
        order(new Order.RemoveMember(name, force));
    }

    @Override
    public void setWriters(Set<String> hosts) throws IOException, InterruptedException {
        order(new Order.SetWriters(Set.copyOf(hosts)));
        replica.path.drain();
    }

    @Override
    public long grow(String disk, long bytes) throws IOException, InterruptedException {
        if (replica.stored.size >= bytes) {
            return replica.stored.size;
        }
        if (bytes % SECTOR_BYTES != 0) {
            throw new QmpException(
                    "%d bytes are not a whole number of sectors; give a multiple of 512".formatted(bytes));
        }
        if (replica.node().role() == Role.PRIMARY) {
            awaitRunning();
        }
        if (replica.node().role() == Role.SECONDARY) {
            if (replica.receive(new Message.Grow(disk, bytes)) instanceof Action.Refuse refuse) {
                throw new IOException(refuse.refusal().reason());
            }
        } else {
            order(new Order.Resize(disk, bytes));
            if (!replica.await(node -> node.role() == Role.PRIMARY && !node.holdsWrites(), IO_NANOS)) {
                throw new QmpException(
                        "the primary's disk has grown, but too few members have followed; see `lockstep colo status`");
            }
        }
        return replica.stored.size;
    }

    /// Compares the rest of the volume in one step. The copies of snapshots are not compared.
    @Override
    public VerifyStep verify(VerifyRequest request) throws IOException {
        awaitRunning();
        if (replica.node().role() == Role.SECONDARY) {
            throw new QmpException("this node is the secondary; run the command on the primary");
        }
        PrimaryPath path = replica.path;
        return path.exclusively(() -> vote(path, request));
    }

    private VerifyStep vote(PrimaryPath path, VerifyRequest request) throws IOException {
        List<PrimaryPath.Session> peers = path.attached().stream()
                .filter(it -> replica.node().isInSync(it.id))
                .toList();
        if (peers.isEmpty()
                && request.voters() != Voters.NONE
                && replica.node().membership().orElseThrow().members().size() > 1) {
            throw new BlockException(
                    Kind.INVALID, "cannot compare the disks: this needs another member that is in sync");
        }
        long size = replica.stored.size;
        BitSet range = new BitSet();
        range.set((int) (Math.min(size, request.offset()) / Image.BLOCK_BYTES), (int)
                Math.ceilDiv(size, Image.BLOCK_BYTES));
        Map<String, Map<Long, byte[]>> copies = new TreeMap<>(Map.of(replica.host.name, replica.disk.contents(range)));
        for (PrimaryPath.Session session : peers) {
            copies.put(session.member, path.call(session, peer -> peer.disk.contents(range)));
        }
        Optional<String> preferred = request.preferred();
        if (preferred.filter(it -> !copies.containsKey(it)).isPresent()) {
            throw new BlockException(
                    Kind.INVALID,
                    "cannot prefer the copy on '%s': it is not in sync; choose one of %s"
                            .formatted(preferred.get(), String.join(", ", copies.keySet())));
        }
        SortedSet<Long> blocks = new TreeSet<>();
        copies.values().forEach(it -> blocks.addAll(it.keySet()));
        List<Side.Vote> votes = new ArrayList<>();
        long repairedBytes = 0;
        for (long block : blocks) {
            Function<String, byte[]> content =
                    member -> Objects.requireNonNull(copies.get(member)).getOrDefault(block, Image.ZEROES);
            Function<String, List<String>> dissent = member -> copies.keySet().stream()
                    .filter(it -> !Arrays.equals(content.apply(it), content.apply(member)))
                    .toList();
            Optional<String> right = copies.keySet().stream()
                    .filter(it -> 2 * dissent.apply(it).size() < copies.size())
                    .filter(it ->
                            request.voters() != Voters.NONE || dissent.apply(it).isEmpty())
                    .findFirst()
                    .or(() -> preferred);
            List<String> wrong = right.map(dissent).orElse(List.of());
            if (right.isEmpty() || !wrong.isEmpty()) {
                votes.add(new Side.Vote(block * Image.BLOCK_BYTES, Image.BLOCK_BYTES, right.isPresent(), wrong));
            }
            if (!wrong.isEmpty() && request.repair()) {
                Write write = replica.disk.blockWrite(block, content.apply(right.orElseThrow()));
                PrimaryPath.DiskWork repair = disk -> {
                    disk.repair(write);
                    disk.flush();
                };
                if (wrong.contains(replica.host.name)) {
                    repair.run(replica.disk);
                }
                peers.stream().filter(it -> wrong.contains(it.member)).forEach(it -> path.change(it, repair));
                repairedBytes += Image.BLOCK_BYTES;
            }
        }
        List<Side.Range> differing = votes.stream()
                .map(it -> new Side.Range(it.offset(), it.length()))
                .toList();
        return new VerifyStep(
                new Side.Verified(size, size, differing, votes),
                (long) blocks.size() * Image.BLOCK_BYTES,
                repairedBytes,
                (long) votes.size() * Image.BLOCK_BYTES - repairedBytes);
    }
}
