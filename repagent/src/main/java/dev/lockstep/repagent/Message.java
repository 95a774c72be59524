package dev.lockstep.repagent;

import java.nio.ByteBuffer;
import java.util.List;
import java.util.UUID;

/// What an agent and a hub say to each other. Buffers hold their bytes between position and limit.
///
/// A **sequence number** counts what changes the hub's disks, over all volumes of a machine:
/// [ProtectedWrite] and [RemoteIoRes]. Numbers grow and are never used again; gaps are fine.
public sealed interface Message {
    /// No data.
    ByteBuffer NOTHING = ByteBuffer.allocate(0).asReadOnlyBuffer();

    /// An agent's first message.
    ///
    /// @param generation what the hub last gave it; zero if it never had one
    /// @param sequence the highest number that it used
    /// @param machine whose disks these are
    record Hello(int version, UUID generation, long sequence, String machine) implements Message {}

    /// The hub's answer to an agent that it takes.
    ///
    /// @param generation which life of the machine this is; if the agent said another, all of its
    ///     volumes are stale
    /// @param sequence everything up to it is durable here; what was sent beyond it is stale
    /// @param returning the hub's disks are the newest: the agent lets nobody write to its own, and
    ///     the hub brings them up to date
    record Welcome(int version, UUID generation, long sequence, boolean returning) implements Message {}

    /// The last message to a side that is not taken, with one sentence for its operator.
    record Refused(String reason) implements Message {}

    /// The agent's volumes, after [Welcome].
    record ReportVmVolumes(List<Volume> volumes) implements Message {}

    /// One of them.
    record Volume(String name, long sizeSectors) {
        /// Checks the length.
        public Volume {
            checkRange(0, Math.max(1, sizeSectors));
            if (sizeSectors < 0) {
                throw new IllegalArgumentException(sizeSectors + " sectors");
            }
        }
    }

    /// The hub gives a volume its number. After one for each volume the agent reports writes.
    record StartProtect(long volumeId, String name) implements Message {}

    /// A guest's write, in the order in which the disks took them.
    ///
    /// @param status 0, or the write failed: its range is stale, and there is no data
    /// @param data `sizeSectors` long, or empty: the range reads as zeroes
    record ProtectedWrite(
            long volumeId, long offsetSectors, int sizeSectors, int status, long sequence, ByteBuffer data)
            implements Message {
        /// Checks the range and the data's length.
        public ProtectedWrite {
            checkData(offsetSectors, sizeSectors, data);
        }
    }

    /// The hub reads a volume, or writes to it while a machine returns.
    ///
    /// @param data what is written; empty: zeroes, or this is a read
    record RemoteIoReq(int reqId, int sizeSectors, long volumeId, long offsetSectors, boolean isRead, ByteBuffer data)
            implements Message {
        /// Checks the range and the data's length.
        public RemoteIoReq {
            checkData(offsetSectors, sizeSectors, data);
        }
    }

    /// The answer, in the same queue as the writes and numbered like them.
    ///
    /// @param ioStatus 0, or it failed
    /// @param data what was read; empty: zeroes, or this answers a write
    record RemoteIoRes(int reqId, int ioStatus, long volumeId, long sequence, ByteBuffer data) implements Message {}

    /// A boundary between two numbers, in the same queue as the writes; each second, and as the
    /// answer to a [Mark].
    ///
    /// @param sequence the last number before it
    /// @param timeMillis when it was, since 1970
    /// @param exact nothing is stale: the hub's disks at this boundary are the agent's at that time
    ///     but for what is unreadable
    /// @param quiesced the guest had written everything it knew
    /// @param staleBytes what the hub has yet to read
    /// @param waitingBytes what waited in the agent's queue
    /// @param unreadableBytes what the agent cannot read, and the hub keeps as it last was
    /// @param name that of the [Mark], or empty
    record Point(
            long sequence,
            long timeMillis,
            boolean exact,
            boolean quiesced,
            long staleBytes,
            long waitingBytes,
            long unreadableBytes,
            String name)
            implements Message {
        /// Returns a copy that is not a recovery point.
        public Point inexact() {
            return new Point(sequence, timeMillis, false, quiesced, staleBytes, waitingBytes, unreadableBytes, name);
        }
    }

    /// Everything up to this number is durable at the hub.
    record Ack(long sequence) implements Message {}

    /// The hub asks what is stale.
    record StaleReq() implements Message {}

    /// At most [Protocol#RANGES_MAX] ranges; what is left over comes with the next answer.
    record StaleRes(List<Range> ranges) implements Message {}

    /// A stale range.
    ///
    /// @param suspect it may be equal nevertheless: hashes first
    record Range(long volumeId, long offsetSectors, long sizeSectors, boolean suspect) {
        /// Checks the range.
        public Range {
            checkRange(offsetSectors, sizeSectors);
        }
    }

    /// Compares clusters of a volume that lie one after another.
    ///
    /// @param hashes the first [Protocol#HASH_BYTES] of SHA-256 of each cluster; the last cluster
    ///     may reach beyond the volume's end and is hashed up to there
    record HashReq(int reqId, long volumeId, long offsetSectors, int clusterSectors, ByteBuffer hashes)
            implements Message {
        /// Checks the range and the hashes' length.
        public HashReq {
            checkRange(offsetSectors, clusterSectors);
            int count = hashes.remaining() / Protocol.HASH_BYTES;
            if (count * Protocol.HASH_BYTES != hashes.remaining() || count == 0 || count > Protocol.HASHES_MAX) {
                throw new IllegalArgumentException(hashes.remaining() + " bytes of hashes");
            }
        }
    }

    /// The answer: one bit for each cluster, the lowest first, set where the cluster differs or
    /// writes into it are not acknowledged. The others are no longer stale.
    record HashRes(int reqId, long volumeId, ByteBuffer differs) implements Message {}

    /// Wants a [Point] now.
    ///
    /// @param quiesce the guest is to write everything it knows first, if it can be told
    record Mark(boolean quiesce, String name) implements Message {}

    /// Ends a return: the agent's disks are the newest again, and nothing is stale.
    record Handover(UUID generation) implements Message {}

    /// An agent's last message, when all it sent is acknowledged and it stops.
    record AgentShutdown() implements Message {}

    private static void checkRange(long offsetSectors, long sizeSectors) {
        long limit = Long.MAX_VALUE / Protocol.SECTOR_BYTES;
        if (offsetSectors < 0 || sizeSectors <= 0 || offsetSectors > limit - sizeSectors) {
            throw new IllegalArgumentException("a range of %d sectors at %d".formatted(sizeSectors, offsetSectors));
        }
    }

    private static void checkData(long offsetSectors, int sizeSectors, ByteBuffer data) {
        checkRange(offsetSectors, sizeSectors);
        if (data.hasRemaining() && data.remaining() != (long) sizeSectors * Protocol.SECTOR_BYTES) {
            throw new IllegalArgumentException("%d bytes for %d sectors".formatted(data.remaining(), sizeSectors));
        }
    }
}
