package dev.lockstep.colo.volume;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.colo.volume.RegisterHistory.Access;
import dev.lockstep.nbd.client.RemoteDevice;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicLong;
import java.util.stream.Collectors;

/// Records the requests of a volume's clients, and checks the volume's guarantees:
///
/// - Each block is a linearizable register.
/// - A successful flush covers every write that was acknowledged on its connection. Only a write that no flush
///   follows may be missing after a loss of the cache.
/// - No write of a former owner succeeds.
final class ClientHistory {
    /// The rules that a history can violate.
    enum Rule {
        LINEARIZABLE_AND_FLUSHED,
        FORMER_OWNER_CANNOT_WRITE
    }

    record Violation(Rule rule, String details) {}

    /// The logical time during which a disk lost its cache.
    private record Loss(long begin, long end) {}

    private final AtomicLong clock = new AtomicLong();
    private final AtomicInteger values = new AtomicInteger();
    private final List<Connection> connections = new ArrayList<>();
    private final List<Loss> losses = new ArrayList<>();

    long now() {
        return clock.incrementAndGet();
    }

    /// Notes that unflushed writes may have been lost between a time and now.
    void cacheLost(long begin) {
        losses.add(new Loss(begin, now()));
    }

    Connection record(String host, RemoteDevice device) {
        connections.add(new Connection(host, device));
        return connections.getLast();
    }

    /// A client's connection. Its methods are thread-safe, and return whether the request succeeded.
    final class Connection {
        final String host;
        final RemoteDevice device;

        /// The last error of a request; empty if there was none.
        volatile String lastError = "";

        /// Guarded by this.
        private final List<Access> accesses = new ArrayList<>();

        /// The values that were written with FUA. Guarded by this.
        private final Set<Integer> durable = new HashSet<>();

        /// When the last successful flush began.
        private final AtomicLong flushed = new AtomicLong();

        private Connection(String host, RemoteDevice device) {
            this.host = host;
            this.device = device;
        }

        boolean read(int block) {
            ByteBuffer bytes = ByteBuffer.allocate(VolatileDisk.BLOCK_BYTES);
            long begin = now();
            try {
                device.read((long) block * VolatileDisk.BLOCK_BYTES, bytes);
            } catch (BlockException e) {
                lastError = e.toString();
                return false;
            }
            add(new Access(block, false, bytes.getInt(0), begin, now()), false);
            return true;
        }

        boolean write(int block, boolean fua) {
            int value = values.incrementAndGet();
            ByteBuffer bytes = ByteBuffer.allocate(VolatileDisk.BLOCK_BYTES).putInt(0, value);
            long begin = now();
            try {
                device.write((long) block * VolatileDisk.BLOCK_BYTES, bytes, fua ? WriteFlag.DURABLE : WriteFlag.NONE);
            } catch (BlockException e) {
                lastError = e.toString();
                add(new Access(block, true, value, begin, RegisterHistory.NEVER), false);
                return false;
            }
            add(new Access(block, true, value, begin, now()), fua);
            return true;
        }

        boolean flush() {
            long begin = now();
            try {
                device.flush();
            } catch (BlockException e) {
                lastError = e.toString();
                return false;
            }
            flushed.accumulateAndGet(begin, Math::max);
            return true;
        }

        boolean commit(int block) {
            return write(block, false) && flush();
        }

        private synchronized void add(Access access, boolean isDurable) {
            accesses.add(access);
            if (isDurable) {
                durable.add(access.value());
            }
        }

        private List<Access> acknowledgedWrites() {
            return accesses.stream()
                    .filter(access -> access.write() && access.end() != RegisterHistory.NEVER)
                    .toList();
        }

        /// Whether a write may have been lost. One that was in flight may have been read, lost and sent again.
        private boolean mayBeLost(Access write) {
            boolean covered = write.end() < flushed.get() || durable.contains(write.value());
            return losses.stream()
                    .anyMatch(loss -> write.begin() < loss.end() && (!covered || write.end() > loss.begin()));
        }
    }

    /// Returns a violation, if there is one. No request is in flight.
    Optional<Violation> violation() {
        return ownershipViolation()
                .map(details -> new Violation(Rule.FORMER_OWNER_CANNOT_WRITE, details))
                .or(() -> RegisterHistory.violation(withoutLostWrites())
                        .map(details -> new Violation(Rule.LINEARIZABLE_AND_FLUSHED, details)));
    }

    /// Lists the requests of each connection, for the analysis of a violation.
    String describe() {
        return connections.stream()
                .flatMap(connection -> connection.accesses.stream().map(access -> connection.host + " " + access))
                .collect(Collectors.joining("\n"));
    }

    /// A linearizable history stays so without a write and the reads of its value.
    private List<Access> withoutLostWrites() {
        Set<Integer> lost = new HashSet<>();
        for (Connection connection : connections) {
            connection.accesses.stream()
                    .filter(access -> access.write() && connection.mayBeLost(access))
                    .forEach(access -> lost.add(access.value()));
        }
        return connections.stream()
                .flatMap(connection -> connection.accesses.stream())
                .filter(access -> !lost.contains(access.value()))
                .toList();
    }

    /// Looks for another host's write that began and ended between two writes of one connection.
    private Optional<String> ownershipViolation() {
        for (Connection former : connections) {
            List<Access> own = former.acknowledgedWrites();
            long firstEnd = own.stream().mapToLong(Access::end).min().orElse(RegisterHistory.NEVER);
            long lastBegin = own.stream().mapToLong(Access::begin).max().orElse(0);
            for (Connection other : connections) {
                if (!other.host.equals(former.host)
                        && other.acknowledgedWrites().stream()
                                .anyMatch(write -> write.begin() > firstEnd && write.end() < lastBegin)) {
                    return Optional.of("%s wrote after %s had become the owner".formatted(former.host, other.host));
                }
            }
        }
        return Optional.empty();
    }
}
