package dev.lockstep.block.copy;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.CompressedTarget.Compressed;
import dev.lockstep.block.Extent;
import dev.lockstep.block.Pending;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.graph.Gate;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.List;

/// The destination of a copy.
public interface Sink {
    /// Writes all of the buffer's remaining bytes.
    void write(long offset, ByteBuffer bytes) throws IOException;

    /// Makes a range read as zeroes.
    void zero(long offset, long length) throws IOException;

    /// Whether the target's layout follows the order of [Put#place] calls, so that a copy should make them in
    /// order.
    default boolean isOrdered() {
        return false;
    }

    /// Whether [Put#write] is asynchronous.
    default boolean beginsRequests() {
        return false;
    }

    /// Prepares a [#write], doing the slow work that needs no order, such as compression. The buffer must not
    /// change until the write has ended.
    default Put begin(long offset, ByteBuffer bytes) throws IOException {
        return new Put() {
            @Override
            public void place() {}

            @Override
            public Pending write() throws IOException {
                Sink.this.write(offset, bytes);
                return Pending.DONE;
            }
        };
    }

    /// Prepares a [#zero]. It is ordered too, since it may affect where later data is allocated.
    default Put beginZero(long offset, long length) throws IOException {
        return new Put() {
            @Override
            public void place() throws IOException {
                zero(offset, length);
            }

            @Override
            public Pending write() {
                return Pending.DONE;
            }
        };
    }

    /// A prepared write. Its methods are called in the order of their declaration.
    interface Put extends AutoCloseable {
        /// Allocates space for the write.
        void place() throws IOException;

        /// Starts the write. The buffer belongs to the sink until the result has been awaited.
        Pending write() throws IOException;

        /// Releases its memory.
        @Override
        default void close() {}
    }

    /// A sink that writes to a gate.
    static Sink of(Gate target, CopyOptions options) {
        return new PlainSink(target, options);
    }

    /// A sink that writes compressed clusters. The copy must be aligned to them.
    static Sink compressing(Gate target, CopyOptions options) {
        return new CompressingSink(target, options);
    }

    /// Writes data uncompressed.
    record PlainSink(Gate target, CopyOptions options) implements Sink {
        @Override
        public void write(long offset, ByteBuffer bytes) throws IOException {
            if (bytes.hasRemaining() && !target.writeNow(offset, bytes)) {
                target.write(offset, bytes, WriteFlag.NONE);
            }
        }

        @Override
        public void zero(long offset, long length) throws IOException {
            if (options.targetIsZero()) {
                return;
            }
            if (options.allocate() || options.topLayerOnly()) {
                target.zero(offset, length, options.allocate() ? WriteFlag.NONE : WriteFlag.UNMAP);
            } else {
                zeroAllocated(target, offset, length);
            }
        }

        /// Zeroes a range except where no layer has allocated it, which avoids terabytes of zero clusters. The
        /// target's backing images must not change afterwards.
        public static void zeroAllocated(Gate target, long offset, long length) throws BlockException {
            if (!target.placesOnWrite()) {
                target.zero(offset, length, WriteFlag.UNMAP);
                return;
            }
            for (long at = offset; at < offset + length; ) {
                for (Extent extent : target.extents(at, offset + length - at)) {
                    if (extent.depth() != 0) {
                        target.zero(extent.offset(), extent.length(), WriteFlag.UNMAP);
                    }
                    at = extent.end();
                }
            }
        }

        @Override
        public boolean isOrdered() {
            return !options.anyOrder() && target.placesOnWrite();
        }

        @Override
        public boolean beginsRequests() {
            return target.beginsRequests();
        }

        /// If space cannot be allocated in advance, the write itself is ordered.
        @Override
        public Put begin(long offset, ByteBuffer bytes) {
            return new Put() {
                @Override
                public void place() throws IOException {
                    if (isOrdered() && !target.place(offset, bytes.remaining())) {
                        PlainSink.this.write(offset, bytes);
                    }
                }

                @Override
                public Pending write() throws IOException {
                    if (beginsRequests()) {
                        return target.startWrite(offset, bytes, WriteFlag.NONE);
                    }
                    PlainSink.this.write(offset, bytes);
                    return Pending.DONE;
                }
            };
        }
    }

    /// Compresses in parallel and stores the results in order, which is fast.
    record CompressingSink(Gate target, CopyOptions options) implements Sink {
        @Override
        public void write(long offset, ByteBuffer bytes) throws IOException {
            target.writeCompressed(offset, bytes);
        }

        @Override
        public void zero(long offset, long length) throws IOException {
            of(target, options).zero(offset, length);
        }

        @Override
        public boolean isOrdered() {
            return !options.anyOrder();
        }

        @Override
        public Put begin(long offset, ByteBuffer bytes) throws IOException {
            List<Compressed> units = compress(offset, bytes);
            return new Put() {
                @Override
                public void place() throws BlockException {
                    for (Compressed unit : units) {
                        unit.store();
                    }
                }

                @Override
                public Pending write() {
                    return Pending.DONE;
                }

                @Override
                public void close() {
                    units.forEach(Compressed::close);
                }
            };
        }

        private List<Compressed> compress(long offset, ByteBuffer bytes) throws BlockException {
            List<Compressed> units = new ArrayList<>();
            int unit = target.compressedUnit();
            for (int at = bytes.position(); at < bytes.limit(); at += unit) {
                ByteBuffer one = bytes.slice(at, Math.min(unit, bytes.limit() - at));
                units.add(target.compress(offset + at - bytes.position(), one));
            }
            return units;
        }
    }
}
