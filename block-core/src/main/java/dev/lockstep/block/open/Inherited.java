package dev.lockstep.block.open;

import dev.lockstep.block.file.FileOptions.Aio;
import java.util.Map;

/// The defaults for a node's common options. A child inherits them from its parent, and a root gets
/// them from the caller.
///
/// @param readOnly whether the node is read-only
/// @param direct whether files use direct I/O
/// @param noFlush whether flushes are ignored
/// @param forceShare whether an image may be read while another program writes to it
/// @param unmap whether discard requests reach the device
/// @param detectZeroes how writes of only zeroes are handled; not inherited by children
/// @param aio how direct I/O is submitted
public record Inherited(
        boolean readOnly,
        boolean direct,
        boolean noFlush,
        boolean forceShare,
        boolean unmap,
        DetectZeroes detectZeroes,
        Aio aio) {

    /// How a write that contains only zeroes is handled.
    public enum DetectZeroes {
        /// It stays a write.
        OFF,
        /// It becomes a zero request that keeps the space allocated.
        ON,
        /// It becomes a zero request that may unmap, if discard is enabled.
        UNMAP
    }

    /// QEMU's defaults: writable, buffered, and with discards ignored.
    public static final Inherited NOTHING =
            new Inherited(false, false, false, false, false, DetectZeroes.OFF, Aio.AUTO);

    /// Returns a copy with another `readOnly`.
    public Inherited withReadOnly(boolean value) {
        return new Inherited(value, direct, noFlush, forceShare, unmap, detectZeroes, aio);
    }

    /// Returns a copy with another `direct`.
    public Inherited withDirect(boolean value) {
        return new Inherited(readOnly, value, noFlush, forceShare, unmap, detectZeroes, aio);
    }

    /// Returns a copy with another `unmap`.
    public Inherited withUnmap(boolean value) {
        return new Inherited(readOnly, direct, noFlush, forceShare, value, detectZeroes, aio);
    }

    /// Returns a copy with another AIO mode.
    public Inherited with(Aio way) {
        return new Inherited(readOnly, direct, noFlush, forceShare, unmap, detectZeroes, way);
    }

    /// Adds the inherited cache mode to options, so that the node can be reopened without its
    /// parent.
    Options completed(Options options) {
        Options whole = options;
        for (Map.Entry<String, Boolean> way :
                Map.of("cache.direct", direct, "cache.no-flush", noFlush).entrySet()) {
            if (way.getValue() && options.find(way.getKey()) == null) {
                whole = whole.with(way.getKey(), "on");
            }
        }
        return whole;
    }

    /// Returns the defaults for a child. It accepts discards, because its parent already filters
    /// them.
    Inherited forChild() {
        return new Inherited(readOnly, direct, noFlush, forceShare, true, DetectZeroes.OFF, aio);
    }
}
