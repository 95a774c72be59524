package dev.lockstep.cluster.snapshot;

import static dev.lockstep.block.journal.SavedRun.CLUSTER_BYTES;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.Capabilities;
import dev.lockstep.block.Extent;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.checksum.BadBlock;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.HostRecord;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.host.HostCalls;
import dev.lockstep.cluster.snapshot.record.Snapshot;
import dev.lockstep.cluster.snapshot.record.SnapshotIndex;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.client.RemoteOptions;
import dev.lockstep.runtime.Deadline;
import dev.lockstep.runtime.Task;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.Comparator;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Semaphore;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.atomic.AtomicReference;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// Reads a snapshot from one of its copies, and from another if that fails. Thread-safe.
///
/// It opens a copy at the first request, and at the first after [#release]. A block that every replica has lost
/// fails at once, with a [BadBlock] as the cause.
final class SnapshotReader implements BlockDevice {
    private static final Duration TIMEOUT = Duration.ofSeconds(30);
    private static final Duration CONNECT_TIMEOUT = Duration.ofSeconds(3);
    private static final Duration REQUEST_TIMEOUT = Duration.ofSeconds(10);
    private static final Duration RETRY_INTERVAL = Duration.ofMillis(100);

    /// An open copy, which is closed when it has been replaced and its last request has ended.
    private record Source(String host, Gate gate, AtomicInteger users) {
        boolean enter() {
            return users.getAndUpdate(count -> count == 0 ? 0 : count + 1) > 0;
        }

        void leave() {
            if (users.decrementAndGet() == 0) {
                // The last user may be an event loop.
                Task.run("snapshot reader", gate.device()::close);
            }
        }
    }

    private interface Request<T> {
        T run(BlockDevice copy) throws BlockException;
    }

    private final SnapshotHost host;
    private final Snapshot snapshot;
    private final boolean remote;
    private final AtomicReference<@Nullable Source> source = new AtomicReference<>();

    /// Admits one thread at a time to open a copy.
    private final Semaphore opening = new Semaphore(1);

    /// The number of each host's last failure. The host that has gone longest without one is tried first.
    private final Map<String, Long> lastFailures = new ConcurrentHashMap<>();

    private final AtomicLong failures = new AtomicLong();
    private volatile boolean closed;

    /// @param remote whether to use other hosts. If not, a request fails at once without a copy on this one
    SnapshotReader(SnapshotHost host, Snapshot snapshot, boolean remote) {
        this.host = host;
        this.snapshot = snapshot;
        this.remote = remote;
    }

    @Override
    public String description() {
        return "snapshot " + snapshot.fullName();
    }

    @Override
    public long size() {
        return snapshot.sizeBytes();
    }

    @Override
    public Capabilities capabilities() {
        return Capabilities.FULL.asReadOnly();
    }

    @Override
    public void read(long offset, ByteBuffer target) throws BlockException {
        int position = target.position();
        int length = target.remaining();
        Optional<ByteBuffer> read = execute(offset, length, false, copy -> {
            copy.read(offset, target.position(position));
            return target;
        });
        if (read.isPresent()) {
            return;
        }
        // The copies may have lost different blocks of the range.
        long first = offset / CLUSTER_BYTES;
        long blocks = Math.ceilDiv(offset + length, CLUSTER_BYTES) - first;
        if (blocks <= 1) {
            throw BadBlock.at(this, first * CLUSTER_BYTES);
        }
        int half = (int) ((first + blocks / 2) * CLUSTER_BYTES - offset);
        read(offset, target.slice(position, half));
        read(offset + half, target.slice(position + half, length - half));
        target.position(target.limit());
    }

    @Override
    public List<Extent> extents(long offset, long length) throws BlockException {
        return execute(offset, length, true, copy -> copy.extents(offset, length))
                .orElseGet(() -> List.of(Extent.of(offset, length, Extent.Kind.DATA)));
    }

    @Override
    public void write(long offset, ByteBuffer data, Set<WriteFlag> flags) throws BlockException {
        throw new BlockException(BlockException.Kind.READ_ONLY, description() + " is read-only");
    }

    /// Returns nothing if each replica has lost a part of the range.
    ///
    /// @param isStatus whether the request is for the block status
    private <T> Optional<T> execute(long offset, long length, boolean isStatus, Request<T> request)
            throws BlockException {
        Deadline deadline = Deadline.after(TIMEOUT);
        try {
            for (int attempt = 1; ; attempt++) {
                if (closed) {
                    throw new BlockException(BlockException.Kind.GONE, description() + " is closed");
                }
                ClusterView view = host.store().view();
                VolumeRecord volume = new SnapshotIndex(view.catalog())
                        .volumeOf(snapshot)
                        .orElseThrow(() ->
                                new BlockException(BlockException.Kind.GONE, description() + " has been deleted"));
                try {
                    return Optional.of(attempt(view, volume, request));
                } catch (IOException e) {
                    if (remote
                            && attempt >= volume.hosts().size()
                            && isLost(
                                    view,
                                    volume,
                                    new SnapshotCalls.Probe(
                                            volume.selector(), snapshot.id(), offset, length, isStatus))) {
                        return Optional.empty();
                    }
                    if (remote && attempt == volume.hosts().size()) {
                        HostCalls.requestStart(host.local(), volume);
                    }
                    if (!remote || !deadline.pause(attempt > volume.hosts().size() ? RETRY_INTERVAL : Duration.ZERO)) {
                        throw new BlockException(
                                BlockException.Kind.IO,
                                "no copy of the %s can be read (%s); see `lockstep volume status %s`"
                                        .formatted(description(), e.getMessage(), snapshot.volume()),
                                e);
                    }
                }
            }
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
            throw new BlockException(
                    BlockException.Kind.GONE, "the read of the %s was interrupted".formatted(description()), e);
        }
    }

    /// An NBD error does not distinguish lost data from a replica that is unavailable, so the hosts are asked.
    private boolean isLost(ClusterView view, VolumeRecord volume, SnapshotCalls.Probe probe) {
        List<HostRecord> hosts = view.catalog().presentHosts(volume::involves);
        return hosts.stream().allMatch(it -> view.isOnline(it.name()))
                && host.peers().gather(hosts, SnapshotCalls.PROBE, probe).values().stream()
                                .filter(SnapshotCalls.Probed::lost)
                                .count()
                        == Math.max(1, hosts.size());
    }

    private <T> T attempt(ClusterView view, VolumeRecord volume, Request<T> request)
            throws IOException, InterruptedException {
        Source used = source.get();
        while (used == null || !used.enter()) {
            used = open(view, volume);
        }
        try {
            return request.run(used.gate());
        } catch (BlockException e) {
            lastFailures.put(used.host(), failures.incrementAndGet());
            if (source.compareAndSet(used, null)) {
                used.leave();
            }
            throw e;
        } finally {
            used.leave();
            if (closed) {
                release();
            }
        }
    }

    private Source open(ClusterView view, VolumeRecord volume) throws IOException, InterruptedException {
        opening.acquire();
        try {
            Source open = source.get();
            if (open != null) {
                return open;
            }
            String holder = !remote
                    ? host.name()
                    : holders(view, volume, host.name()).stream()
                            .min(Comparator.comparing(it -> lastFailures.getOrDefault(it, 0L)))
                            .orElseThrow(() -> new IOException("the volume has no replica"));
            try {
                open = new Source(holder, Gate.readOnly(open(view, volume, holder)), new AtomicInteger(1));
            } catch (IOException e) {
                lastFailures.put(holder, failures.incrementAndGet());
                throw e;
            }
            source.set(open);
            return open;
        } finally {
            opening.release();
        }
    }

    /// Returns the hosts that may have a volume's snapshots, best first: this one, and then those with a lease.
    static List<String> holders(ClusterView view, VolumeRecord volume, String self) {
        return Stream.concat(volume.hosts().stream(), volume.surplus().stream())
                .filter(it -> !view.isRemoved(it))
                .sorted(Comparator.comparing((String it) -> !it.equals(self)).thenComparing(it -> !view.isOnline(it)))
                .toList();
    }

    private BlockDevice open(ClusterView view, VolumeRecord volume, String holder) throws IOException {
        if (holder.equals(host.name())) {
            return LocalSnapshots.replica(host, volume)
                    .orElseThrow(() -> new IOException("no replica is running on " + holder))
                    .open(Nonce.parse(snapshot.id()));
        }
        Address address = Address.parse(
                Objects.requireNonNull(view.catalog().hosts().get(holder)).listen());
        return host.peers()
                .network()
                .open(RemoteOptions.of(new NbdUri(address, SnapshotExports.peerName(snapshot)))
                        .withTls(host.local().config().tls().client(address))
                        .withDeadlines(CONNECT_TIMEOUT, REQUEST_TIMEOUT));
    }

    /// Also ends the requests that wait for a copy. It does not block.
    @Override
    public void close() {
        closed = true;
        release();
    }

    /// Closes the copy once its requests have ended. It does not block.
    void release() {
        Source last = source.getAndSet(null);
        if (last != null) {
            last.leave();
        }
    }
}
