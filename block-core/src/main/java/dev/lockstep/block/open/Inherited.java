package dev.lockstep.block.open;

import dev.lockstep.block.file.FileOptions.Aio;
import java.util.Map;

/// What a node does unless its options say otherwise: what its parent does, or for a root what its
/// user asks for.
///
/// @param readOnly nothing is written to it
/// @param direct files are read and written past the page cache
/// @param noFlush a flush does nothing
/// @param forceShare an image may be read while another program writes to it
/// @param unmap a discard reaches the device
/// @param detectZeroes what becomes of a write of nothing but zeroes; children do not inherit it
/// @param aio how files are read and written past the page cache
public record Inherited(
        boolean readOnly,
        boolean direct,
        boolean noFlush,
        boolean forceShare,
        boolean unmap,
        DetectZeroes detectZeroes,
        Aio aio) {

    /// What becomes of a write of nothing but zeroes.
    public enum DetectZeroes {
        /// It is a write.
        OFF,
        /// It is a zero that keeps the space.
        ON,
        /// It is a zero that may release the space, where discards do.
        UNMAP
    }

    /// To be written to, through the page cache, with discards ignored: what QEMU's block layer
    /// does if it is told nothing.
    public static final Inherited NOTHING =
            new Inherited(false, false, false, false, false, DetectZeroes.OFF, Aio.AUTO);

    /// The same with read-only or not.
    public Inherited withReadOnly(boolean value) {
        return new Inherited(value, direct, noFlush, forceShare, unmap, detectZeroes, aio);
    }

    /// The same past the page cache or not.
    public Inherited withDirect(boolean value) {
        return new Inherited(readOnly, value, noFlush, forceShare, unmap, detectZeroes, aio);
    }

    /// The same with discards or not.
    public Inherited withUnmap(boolean value) {
        return new Inherited(readOnly, direct, noFlush, forceShare, value, detectZeroes, aio);
    }

    /// The same with another way to make requests past the page cache.
    public Inherited with(Aio way) {
        return new Inherited(readOnly, direct, noFlush, forceShare, unmap, detectZeroes, way);
    }

    /// Options that say how a node is cached even if its parent is not asked.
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

    /// The same for a child: whether a discard comes to it is its parent's decision already.
    Inherited forChild() {
        return new Inherited(readOnly, direct, noFlush, forceShare, true, DetectZeroes.OFF, aio);
    }
}
