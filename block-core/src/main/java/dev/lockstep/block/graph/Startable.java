package dev.lockstep.block.graph;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.Pending;
import dev.lockstep.block.WriteFlag;
import java.nio.ByteBuffer;
import java.util.Set;

/// A device that can run requests asynchronously, such as a remote device. A parent with several children then
/// needs no thread per child.
///
/// Starting a request never fails and never blocks for long. [Pending#await] throws any error.
public interface Startable extends BlockDevice {
    /// The longest asynchronous zero request. NBD's length field ends below 4 GiB.
    long ZERO_BYTES_MAX = 1 << 30;

    /// Starts a [BlockDevice#read]. The buffer's position does not move.
    Pending startRead(long offset, ByteBuffer target);

    /// Starts a [BlockDevice#write].
    Pending startWrite(long offset, ByteBuffer source, Set<WriteFlag> flags);

    /// Starts a [BlockDevice#zero] of at most [#ZERO_BYTES_MAX], without [WriteFlag#FAST].
    Pending startZero(long offset, long length, Set<WriteFlag> flags);

    /// Starts a [BlockDevice#flush].
    Pending startFlush();
}
