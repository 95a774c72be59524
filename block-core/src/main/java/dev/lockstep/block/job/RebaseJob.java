package dev.lockstep.block.job;

import dev.lockstep.block.CopyBuffers;
import dev.lockstep.block.Extent;
import dev.lockstep.block.ExtentLimit;
import dev.lockstep.block.Pending;
import dev.lockstep.block.Zeroes;
import dev.lockstep.block.copy.CopyOptions;
import dev.lockstep.block.copy.DeviceCopy;
import dev.lockstep.block.copy.Selection;
import dev.lockstep.block.copy.Sink;
import dev.lockstep.block.copy.Sink.Put;
import dev.lockstep.block.format.Backing;
import dev.lockstep.block.graph.Gate;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.List;
import org.jspecify.annotations.Nullable;

/// An offline rebase, which copies into an image the ranges where its old and new backing images differ. The image
/// then has the same content on either.
public final class RebaseJob extends Job {
    private static final CopyOptions OPTIONS = CopyOptions.DEFAULT.with(false, true);

    /// Prepares the rebase.
    ///
    /// @param image the image, which must have no other writer
    /// @param wanted the new backing image, or null for none
    public RebaseJob(Gate image, @Nullable Gate wanted) {
        super(
                new DeviceCopy(
                        new Gate(new Selection(image, RebaseJob::part)),
                        new Differing(image, new Backing(wanted), Sink.of(image, OPTIONS)),
                        image.size(),
                        OPTIONS),
                image,
                image.size());
    }

    /// Selects the ranges that the image has not allocated itself.
    private static Selection.Part part(Extent extent) {
        return new Selection.Part(extent.length(), extent.depth() != 1);
    }

    /// Writes the blocks that differ from the new backing image. They are compared in parallel and allocated in
    /// order.
    private record Differing(Gate image, Backing wanted, Sink sink) implements Sink {
        @Override
        public boolean isOrdered() {
            return sink.isOrdered();
        }

        @Override
        public void write(long offset, ByteBuffer bytes) throws IOException {
            Put put = begin(offset, bytes);
            put.place();
            put.write().await();
        }

        @Override
        public Put begin(long offset, ByteBuffer bytes) throws IOException {
            List<Put> puts = new ArrayList<>();
            ByteBuffer below = CopyBuffers.take();
            try {
                for (int at = 0; at < bytes.remaining(); ) {
                    int length = blockLength(offset + at, bytes.remaining() - at);
                    ByteBuffer block = bytes.slice(bytes.position() + at, length);
                    wanted.read(offset + at, below.clear().limit(length));
                    if (!block.equals(below.flip())) {
                        puts.add(sink.begin(offset + at, block));
                    }
                    at += length;
                }
            } finally {
                CopyBuffers.giveBack(below);
            }
            return new Together(puts);
        }

        @Override
        public void zero(long offset, long length) throws IOException {
            beginZero(offset, length).place();
        }

        /// Zeroes are stored only where the new backing image has other data.
        @Override
        public Put beginZero(long offset, long length) throws IOException {
            List<Put> puts = new ArrayList<>();
            Gate below = wanted.gate();
            long end = Math.min(offset + length, wanted.bytes());
            for (long at = offset; below != null && at < end; ) {
                Extent there = ExtentLimit.first(below, at, end - at);
                if (there.kind() == Extent.Kind.DATA) {
                    zeroWhereData(below, at, there.end(), puts);
                }
                at = there.end();
            }
            return new Together(puts);
        }

        private void zeroWhereData(Gate below, long offset, long end, List<Put> puts) throws IOException {
            ByteBuffer bytes = CopyBuffers.take();
            try {
                for (long at = offset; at < end; ) {
                    int length = blockLength(at, end - at);
                    below.read(at, bytes.clear().limit(length));
                    if (!Zeroes.fill(bytes.flip())) {
                        puts.add(new OwnZeroes(sink, image).beginZero(at, length));
                    }
                    at += length;
                }
            } finally {
                CopyBuffers.giveBack(bytes);
            }
        }

        /// The length up to the next boundary of the image's preferred block size.
        private int blockLength(long offset, long rest) {
            int block = image.capabilities().preferredBlockSize();
            return (int) Math.min(block - offset % block, rest);
        }
    }

    /// A sequence of writes.
    private record Together(List<Put> puts) implements Put {
        @Override
        public void place() throws IOException {
            for (Put put : puts) {
                put.place();
            }
        }

        @Override
        public Pending write() throws IOException {
            for (Put put : puts) {
                put.write().await();
            }
            return Pending.DONE;
        }
    }
}
