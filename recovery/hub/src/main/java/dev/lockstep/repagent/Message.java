package dev.lockstep.repagent;

import static dev.lockstep.block.Units.SECTOR_BYTES;

import java.nio.ByteBuffer;
import java.util.List;
import java.util.UUID;

/// A message between an agent and a hub. Buffers hold their bytes between position and limit.
///
/// A **sequence number** orders the messages that change the replicas, [ProtectedWrite] and [RemoteIoRes], across
/// all volumes of a machine. Sequence numbers increase and are never reused. Gaps are allowed.
public sealed interface Message {
    /// An empty buffer.
    ByteBuffer NOTHING = ByteBuffer.allocate(0).asReadOnlyBuffer();

    /// The agent's first message.
    ///
    /// @param generation the generation last assigned by the hub; zero if there was none
    /// @param sequence the highest sequence number that the agent has used
    /// @param machine the name of the machine
    /// @param agent a random ID of the running agent; 0 if it does not answer [HistoryReq]
    record Hello(int version, UUID generation, long sequence, String machine, int agent) implements Message {}

    /// Requests the history of a volume, before [Welcome].
    ///
    /// @param history identifies the machine on this hub; 0 if it is unknown
    @SuppressWarnings("InvalidBlockTag")
    record HistoryReq(String volume, long history) implements Message {}

    /// The reply to a [HistoryReq]. The agent also sends one when it has stored a new position.
    ///
    /// @param volume the name of the volume; empty if the agent does not have it
    @SuppressWarnings("InvalidBlockTag")
    record HistoryRes(String volume, UUID generation, Position position, FileState files, DiskContent content)
            implements Message {
        /// Creates a report without a look at the disk's data.
        public HistoryRes(String volume, UUID generation, Position position, FileState files) {
            this(volume, generation, position, files, DiskContent.UNREPORTED);
        }
    }

    /// The hub's reply to an agent that it accepts.
    ///
    /// @param generation the generation of the replicas; if it differs from the agent's, all volumes are stale
    /// @param sequence the highest sequence number that is durable on the hub; anything sent after it is stale
    /// @param returning whether this is a failback, in which the hub updates the agent's disks
    /// @param history identifies the machine on this hub
    /// @param token identifies this connection; 0 if the hub stores no positions for this agent
    record Welcome(int version, UUID generation, long sequence, boolean returning, long history, long token)
            implements Message {}

    /// The last message to a rejected peer, with the reason for its operator.
    ///
    /// @param code [#RECOVERED] or [#OTHER]
    record Refused(String reason, int code) implements Message {
        /// The agent keeps serving its guest, and retries.
        public static final int OTHER = 0;

        /// The machine runs on the hub, so the agent rejects its guest's writes.
        public static final int RECOVERED = 1;

        /// Creates the refusal of a peer that sends no code, and derives the code from the reason.
        public Refused(String reason) {
            this(reason, reason.contains(Protocol.RECOVERED) ? RECOVERED : OTHER);
        }
    }

    /// The list of the agent's volumes, sent after [Welcome].
    record ReportVmVolumes(List<Volume> volumes) implements Message {}

    /// The name and size of a volume.
    record Volume(String name, long sizeSectors) {
        /// Checks the size.
        public Volume {
            checkRange(0, Math.max(1, sizeSectors));
            if (sizeSectors < 0) {
                throw new IllegalArgumentException(sizeSectors + " sectors");
            }
        }
    }

    /// Assigns a volume its ID. The agent starts to send writes after it has received one for each volume.
    record StartProtect(long volumeId, String name) implements Message {}

    /// A guest's write. Writes are sent in the order in which the disks completed them.
    ///
    /// @param status 0 on success; otherwise the write failed, its range is stale and there is no data
    /// @param data `sizeSectors` of data, or empty for zeroes
    record ProtectedWrite(
            long volumeId, long offsetSectors, int sizeSectors, int status, long sequence, ByteBuffer data)
            implements Message {
        /// Checks the range and the data's length.
        public ProtectedWrite {
            checkData(offsetSectors, sizeSectors, data);
        }
    }

    /// A request from the hub to read a volume, or to write it during a failback.
    ///
    /// @param data the data to write; empty for zeroes and for a read
    record RemoteIoReq(int reqId, int sizeSectors, long volumeId, long offsetSectors, boolean isRead, ByteBuffer data)
            implements Message {
        /// Checks the range and the data's length.
        public RemoteIoReq {
            checkData(offsetSectors, sizeSectors, data);
        }
    }

    /// The reply to a [RemoteIoReq]. It is queued and numbered like a write.
    ///
    /// @param ioStatus 0 on success
    /// @param data the data read; empty for zeroes and for a write
    record RemoteIoRes(int reqId, int ioStatus, long volumeId, long sequence, ByteBuffer data) implements Message {}

    /// A boundary between two sequence numbers, queued like a write. The agent sends one each second and in reply
    /// to a [Mark].
    ///
    /// @param sequence the last sequence number before the boundary
    /// @param timeMillis the agent's time, in milliseconds since 1970
    /// @param exact whether this is a recovery point: nothing is stale, so the replicas equal the agent's disks at
    ///     that time, except for unreadable ranges
    /// @param quiesced whether the guest's file systems were frozen
    /// @param staleBytes the amount that the hub still has to read
    /// @param waitingBytes the size of the agent's send queue
    /// @param unreadableBytes the amount that the agent cannot read; the hub keeps its last data for it
    /// @param name the name from the [Mark], or empty
    /// @param hubMillis when the point was taken, on the clock of [Ack#hubMillis]; 0 if that is unknown
    record Point(
            long sequence,
            long timeMillis,
            boolean exact,
            boolean quiesced,
            long staleBytes,
            long waitingBytes,
            long unreadableBytes,
            String name,
            long hubMillis)
            implements Message {
        /// Returns a copy that is not a recovery point.
        public Point inexact() {
            return new Point(
                    sequence, timeMillis, false, quiesced, staleBytes, waitingBytes, unreadableBytes, name, hubMillis);
        }
    }

    /// Acknowledges that everything up to a sequence number is durable on the hub.
    ///
    /// @param pointMillis the time of the last [Point] of this connection that the hub can restore, or 0
    /// @param hubMillis the hub's monotonic clock; 0 if it is not reported
    /// @param maxLagMillis the greatest age of a protected machine's newest point; 0 if it is not reported
    /// @param paused whether the hub has paused replication for lack of space
    record Ack(long sequence, long pointMillis, long hubMillis, long maxLagMillis, boolean paused) implements Message {
        /// Creates an acknowledgement without the hub's clock and limit.
        public Ack(long sequence, long pointMillis) {
            this(sequence, pointMillis, 0, 0, false);
        }
    }

    /// Requests the list of stale ranges.
    record StaleReq() implements Message {}

    /// Lists up to [Protocol#RANGES_MAX] stale ranges. Further ones follow in the next reply.
    record StaleRes(List<Range> ranges) implements Message {}

    /// A stale range.
    ///
    /// @param suspect whether the range may be in sync after all, so that the hub compares hashes first
    record Range(long volumeId, long offsetSectors, long sizeSectors, boolean suspect) {
        /// Checks the range.
        public Range {
            checkRange(offsetSectors, sizeSectors);
        }
    }

    /// A request to compare consecutive clusters of a volume.
    ///
    /// @param hashes the first [Protocol#HASH_BYTES] of each cluster's SHA-256; the last cluster is hashed only up
    ///     to the end of the volume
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

    /// The reply to a [HashReq]: one bit for each cluster, lowest first. A bit is set if the cluster differs or has
    /// unacknowledged writes. The other clusters are no longer stale. During a failback the bits may be followed by
    /// a 64-bit count of the bytes after the range that are known to be zeroes.
    record HashRes(int reqId, long volumeId, ByteBuffer differs) implements Message {}

    /// Requests a named [Point] now.
    ///
    /// @param quiesce whether the agent is to run its freeze hook, if it has one
    /// @param fence whether the agent is to reject its guest's writes from now on, for a planned failover
    record Mark(boolean quiesce, String name, boolean fence) implements Message {}

    /// Ends a failback: the agent's disks are current again, and nothing is stale.
    record Handover(UUID generation) implements Message {}

    /// The last message of an agent that is stopping or is about to reconnect.
    record AgentShutdown() implements Message {}

    private static void checkRange(long offsetSectors, long sizeSectors) {
        long limit = Long.MAX_VALUE / SECTOR_BYTES;
        if (offsetSectors < 0 || sizeSectors <= 0 || offsetSectors > limit - sizeSectors) {
            throw new IllegalArgumentException("a range of %d sectors at %d".formatted(sizeSectors, offsetSectors));
        }
    }

    private static void checkData(long offsetSectors, int sizeSectors, ByteBuffer data) {
        checkRange(offsetSectors, sizeSectors);
        if (data.hasRemaining() && data.remaining() != (long) sizeSectors * SECTOR_BYTES) {
            throw new IllegalArgumentException("%d bytes for %d sectors".formatted(data.remaining(), sizeSectors));
        }
    }
}
