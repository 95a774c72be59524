package dev.lockstep.colo.volume;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Extent;
import dev.lockstep.block.IoAction;
import dev.lockstep.block.Pending;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.WriteRecord;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.colo.actor.Actor;
import dev.lockstep.colo.machine.Identity;
import dev.lockstep.colo.machine.Membership;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.machine.Ownership;
import dev.lockstep.nbd.Export;
import dev.lockstep.nbd.server.NbdServer;
import dev.lockstep.runtime.Task;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.RejectedExecutionException;
import java.util.concurrent.Semaphore;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicLong;
import java.util.stream.IntStream;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// The volume on its primary: it serves the clients of this host directly and those of other hosts over NBD,
/// and admits the writes of one channel at a time.
///
/// An instance lasts until the node is demoted or its disks are resized.
public final class PrimaryVolume implements Route, AutoCloseable {
    /// The exports through which another host reads or writes.
    ///
    /// @param token the secret part of their names
    /// @param generation the generation that the host knows the primary to be in
    record Channel(Nonce token, Nonce generation, List<Export> exports) {}

    /// The open write channel.
    ///
    /// @param remote its exports; null if it belongs to this host
    private record OpenWriter(
            String host, List<Gate> gates, @Nullable Channel remote) {}

    private final String pair;
    private final List<VolumeDisk> disks;
    private final List<BlockDevice> served;
    private final VolumeAuthority authority;
    private final NbdServer server;

    /// Lets one thread at a time change the write channel.
    private final Semaphore changingWriter = new Semaphore(1);

    private volatile @Nullable OpenWriter writer;

    /// Whether the clients of this host that have opened its last write channel are still connected.
    private volatile boolean hasLocalWriters;

    /// Replaced with each generation, so that another host learns of a generation before any of its writes
    /// is acknowledged in it.
    private volatile Channel readers;

    /// Whether another host has written since the last [#pollForwardedWrites].
    private final AtomicBoolean forwardedWrites = new AtomicBoolean();

    private final AtomicLong forwardedReads = new AtomicLong();

    private volatile boolean closed;

    /// @param server the `--listen` server, which asks [#export] for the exports of other hosts
    public PrimaryVolume(String pair, List<VolumeDisk> disks, VolumeAuthority authority, NbdServer server) {
        this.pair = pair;
        this.disks = disks;
        this.authority = authority;
        this.server = server;
        served = disks.stream()
                .<BlockDevice>map(disk -> new ServedDisk(disk.device()))
                .toList();
        readers = channel(served, false);
    }

    private Nonce generation() {
        return authority.generation();
    }

    /// Returns the version of the membership record at which the volume's last revert began, or 0.
    public long revertedAt() {
        return authority
                .membership()
                .flatMap(Membership::snapshots)
                .map(Membership.Snapshots::revertedAt)
                .orElse(0L);
    }

    /// Returns the token of the exports for reads.
    Nonce token() {
        return readers.token();
    }

    /// Follows the state machine into a new generation. Only the actor's thread calls this, after it has
    /// passed the generation to this host's [Volume].
    public void update() {
        Channel before = readers;
        if (!before.generation().equals(generation())) {
            readers = channel(served, false);
            disconnect(before);
        }
        OpenWriter open = writer;
        if (open != null && !mayWrite(open.host()) && open.gates().getFirst().failure() == null) {
            fence(open);
        }
    }

    /// Returns when no host outside the membership record's writers has a write channel or a write in flight.
    /// After [#close], that applies to every host.
    public void awaitFenced() throws InterruptedException {
        changingWriter.acquire();
        try {
            OpenWriter open = writer;
            if (open != null && (closed || !mayWrite(open.host()))) {
                fence(open);
                open.gates().forEach(Gate::drain);
            }
        } finally {
            changingWriter.release();
        }
    }

    /// Returns the name of the host that has the write channel; empty if there is none, or it has no name.
    public Optional<String> writerHost() {
        return Optional.ofNullable(writer).map(OpenWriter::host).filter(host -> !host.isEmpty());
    }

    /// Returns whether another host has written since the last call.
    public boolean pollForwardedWrites() {
        return forwardedWrites.getAndSet(false);
    }

    /// Returns the number of reads by other hosts since the last call.
    long pollForwardedReads() {
        return forwardedReads.getAndSet(0);
    }

    private boolean mayWrite(String host) {
        return authority
                .membership()
                .map(record -> record.writers().isEmpty() || record.writers().contains(host))
                .orElse(true);
    }

    static BlockException fenced(String volume) {
        return new BlockException(Kind.READ_ONLY, "volume %s: %s".formatted(volume, ClientGroup.FENCED));
    }

    private Channel channel(List<? extends BlockDevice> devices, boolean writable) {
        Nonce token = Actor.nonce();
        Nonce generation = generation();
        List<Export> exports = IntStream.range(0, devices.size())
                .mapToObj(disk -> new Export(
                        "%s/%s/%d".formatted(pair, token, disk),
                        new RemoteAccess(devices.get(disk), generation, writable)))
                .toList();
        return new Channel(token, generation, exports);
    }

    /// Returns the export of this name for another host, or null. It does not block.
    public @Nullable Export export(String name) {
        OpenWriter open = writer;
        Channel remote = open == null ? null : open.remote();
        return Stream.concat(readers.exports().stream(), remote == null ? Stream.empty() : remote.exports().stream())
                .filter(export -> export.name().equals(name))
                .findFirst()
                .orElse(null);
    }

    /// Returns what another host needs to use the volume; null while the node holds requests.
    VolumeProtocol.@Nullable Offer offer() {
        VolumeAuthority.View node = authority.view();
        Channel current = readers;
        Identity identity = node.identity();
        if (closed || !node.isServing() || !identity.generation().equals(current.generation())) {
            return null;
        }
        OpenWriter open = writer;
        return new VolumeProtocol.Offer(
                current.token(),
                Optional.ofNullable(open == null ? null : open.remote()).map(Channel::token),
                identity,
                node.owner(),
                disks.stream().map(VolumeDisk::describe).toList(),
                revertedAt());
    }

    @Override
    public BlockDevice reader(int disk) {
        return served.get(disk);
    }

    @Override
    public Writer openWriter(String host, Nonce group, long heldTerm) throws BlockException {
        return open(host, group, heldTerm, false).writer();
    }

    /// A new write channel, and the token of its exports if it is for another host.
    record Opened(Writer writer, @Nullable Nonce token) {}

    Opened open(String host, Nonce group, long heldTerm, boolean remote) throws BlockException {
        changingWriter.acquireUninterruptibly();
        try {
            if (!mayWrite(host)) {
                throw fenced(pair);
            }
            if (heldTerm == UNLESS_IN_USE && isInUse()) {
                probeWriter();
                throw new BlockException(Kind.DENIED, "another host is writing to the volume");
            }
            long term = acquire(group, heldTerm);
            hasLocalWriters = !remote;
            OpenWriter before = writer;
            if (before != null) {
                fence(before);
                before.gates().forEach(Gate::drain);
            }
            List<Gate> gates = served.stream().map(Gate::new).toList();
            Channel channel = remote ? channel(gates, true) : null;
            writer = new OpenWriter(host, gates, channel);
            requireGeneration(readers.generation());
            return new Opened(new Writer(term, gates), channel == null ? null : channel.token());
        } finally {
            changingWriter.release();
        }
    }

    /// Another host closes the connections of its channel when its writers have left.
    private boolean isInUse() {
        OpenWriter open = writer;
        Channel remote = open == null ? null : open.remote();
        return hasLocalWriters || (remote != null && !Collections.disjoint(remote.exports(), server.exportsInUse()));
    }

    /// After a power cut, a host's own old connections would reject its mount at boot. The mount tries again.
    private void probeWriter() {
        OpenWriter open = writer;
        Channel remote = open == null ? null : open.remote();
        if (remote != null) {
            Task<?> _ = Task.run("colo-probe", () -> server.probeClients(remote.exports()::contains));
        }
    }

    @Override
    public void writersLeft() {
        hasLocalWriters = false;
    }

    private long acquire(Nonce group, long heldTerm) throws BlockException {
        Optional<String> refusal;
        try {
            refusal = closed ? Optional.of("this node does not serve the volume") : authority.acquire(group, heldTerm);
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
            throw new BlockException(Kind.GONE, "interrupted while acquiring the volume", e);
        }
        Optional<Ownership> owner = authority.owner();
        if (refusal.isEmpty() && owner.filter(it -> it.group().equals(group)).isPresent()) {
            return owner.get().term();
        }
        boolean revoked = heldTerm > 0
                && owner.filter(it -> !it.group().equals(group) && it.term() >= heldTerm)
                        .isPresent();
        throw new BlockException(
                revoked ? Kind.DENIED : Kind.GONE,
                revoked ? ClientGroup.REVOKED : refusal.orElse("the owner has changed"));
    }

    private void fence(OpenWriter open) {
        open.gates().forEach(gate -> gate.fail(new BlockException(Kind.GONE, "the write channel has been closed")));
        if (open.remote() != null) {
            disconnect(open.remote());
        }
    }

    private void disconnect(Channel channel) {
        Thread.ofVirtual().name("colo-disconnect").start(() -> {
            try {
                for (Export export : channel.exports()) {
                    server.hangUp(export);
                }
            } catch (InterruptedException | RejectedExecutionException _) {
                // The server is closing, which ends the connections too.
            }
        });
    }

    /// Keeps a flush from succeeding after a failed one until the hosts can learn of the loss.
    private void awaitLossRecorded() throws BlockException {
        if (!authority.awaitLossRecorded()) {
            throw new BlockException(
                    Kind.IO, "%s: an earlier flush has failed, so acknowledged writes may be lost".formatted(pair));
        }
        if (!generation().equals(readers.generation())) {
            // This host's volume learns of the generation in the step that is under way.
            authority.awaitHandled();
        }
    }

    private void requireGeneration(Nonce known) throws BlockException {
        if (closed || !generation().equals(known)) {
            throw new BlockException(Kind.GONE, "the primary has begun another generation");
        }
    }

    @Override
    public boolean isLocal() {
        return true;
    }

    @Override
    public boolean confirmsFailure(BlockDevice device, BlockException error) {
        return !closed && !(device instanceof Gate gate && gate.failure() != null);
    }

    /// Ends the channels of all hosts. It does not block.
    @Override
    public void close() {
        closed = true;
        disconnect(readers);
        OpenWriter open = writer;
        if (open != null) {
            fence(open);
        }
    }

    /// A disk whose errors wait for the state machine's reaction.
    private final class ServedDisk extends FilterDevice {
        ServedDisk(Gate disk) {
            super(disk);
        }

        @Override
        public void read(long offset, ByteBuffer target) throws BlockException {
            run(() -> child.read(offset, target));
        }

        @Override
        public boolean readNow(long offset, ByteBuffer target) {
            int position = target.position();
            try {
                return child.readNow(offset, target);
            } catch (BlockException _) {
                target.position(position);
                return false;
            }
        }

        @Override
        public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
            change(flags, () -> child.write(offset, source, flags));
        }

        @Override
        public @Nullable Pending startWriteNow(WriteRecord record, long offset, ByteBuffer source) {
            Pending started = child.startWriteNow(record, offset, source);
            return started == null ? null : () -> run(started::await);
        }

        @Override
        public void zero(long offset, long length, Set<WriteFlag> flags) throws BlockException {
            change(flags, () -> child.zero(offset, length, flags));
        }

        @Override
        public void discard(long offset, long length) throws BlockException {
            run(() -> child.discard(offset, length));
        }

        @Override
        public void flush() throws BlockException {
            run(child::flush);
            awaitLossRecorded();
        }

        @Override
        public List<Extent> extents(long offset, long length) throws BlockException {
            List<Extent> extents = new ArrayList<>();
            run(() -> extents.addAll(child.extents(offset, length)));
            return extents;
        }

        private void change(Set<WriteFlag> flags, IoAction<BlockException> request) throws BlockException {
            run(request);
            if (flags.contains(WriteFlag.FUA)) {
                awaitLossRecorded();
            }
        }

        private void run(IoAction<BlockException> request) throws BlockException {
            try {
                request.run();
            } catch (BlockException e) {
                // A disk failure has been posted by now. If it demotes the node, this volume is closed after the wait.
                authority.awaitHandled();
                throw e;
            }
        }
    }

    /// A disk as another host uses it. A write or flush that completes in a generation which that host does not know
    /// is reported as failed, and the host sends it again after it has learned of the generation.
    private final class RemoteAccess extends FilterDevice {
        private final Nonce generation;
        private final boolean writable;

        RemoteAccess(BlockDevice disk, Nonce generation, boolean writable) {
            super(disk);
            this.generation = generation;
            this.writable = writable;
        }

        @Override
        public void read(long offset, ByteBuffer target) throws BlockException {
            child.read(offset, target);
            forwardedReads.incrementAndGet();
        }

        @Override
        public boolean readNow(long offset, ByteBuffer target) throws BlockException {
            boolean isRead = child.readNow(offset, target);
            if (isRead) {
                forwardedReads.incrementAndGet();
            }
            return isRead;
        }

        @Override
        public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
            change(() -> child.write(offset, source, flags));
        }

        @Override
        public @Nullable Pending startWriteNow(WriteRecord record, long offset, ByteBuffer source) {
            Pending started = writable ? child.startWriteNow(record, offset, source) : null;
            return started == null ? null : () -> change(started::await);
        }

        @Override
        public void zero(long offset, long length, Set<WriteFlag> flags) throws BlockException {
            change(() -> child.zero(offset, length, flags));
        }

        @Override
        public void discard(long offset, long length) throws BlockException {
            change(() -> child.discard(offset, length));
        }

        @Override
        public void flush() throws BlockException {
            child.flush();
            requireGeneration(generation);
        }

        private void change(IoAction<BlockException> request) throws BlockException {
            if (!writable) {
                throw new BlockException(Kind.READ_ONLY, "this channel is for reads; acquire the volume to write");
            }
            request.run();
            forwardedWrites.setOpaque(true);
            requireGeneration(generation);
        }
    }
}
