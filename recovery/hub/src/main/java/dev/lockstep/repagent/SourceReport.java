package dev.lockstep.repagent;

import java.nio.ByteBuffer;
import java.nio.ByteOrder;

/// The state of a volume on the source host, which follows the bits of `HASH_RES` during a failback.
///
/// @param zeroBytes the amount directly after the compared range that is known to read as zeroes
/// @param isInUse whether a guest is connected to any disk of the machine
/// @param fileSystem equal for volumes that share their free space; 0 if the free space is unknown
/// @param freeBytes the free space of that file system when the connection began
/// @param allocatedBytes the space that the volume had then
public record SourceReport(long zeroBytes, boolean isInUse, long fileSystem, long freeBytes, long allocatedBytes) {
    /// The length of the encoding.
    public static final int BYTES = 5 * Long.BYTES;

    /// Reads the report that follows the bits of `clusters`. The fields that an agent omits are 0.
    public static SourceReport of(ByteBuffer reply, int clusters) {
        ByteBuffer from = reply.slice().order(ByteOrder.LITTLE_ENDIAN);
        from.position(Math.min(from.limit(), Math.ceilDiv(clusters, Byte.SIZE)));
        return new SourceReport(next(from), next(from) != 0, next(from), next(from), next(from));
    }

    private static long next(ByteBuffer from) {
        return from.remaining() < Long.BYTES ? 0 : Math.max(0, from.getLong());
    }

    /// Encodes the report at the end of a reply.
    public void putInto(ByteBuffer reply) {
        ByteBuffer to = reply.slice(reply.limit() - BYTES, BYTES).order(ByteOrder.LITTLE_ENDIAN);
        to.asLongBuffer().put(new long[] {zeroBytes, isInUse ? 1 : 0, fileSystem, freeBytes, allocatedBytes});
    }
}
