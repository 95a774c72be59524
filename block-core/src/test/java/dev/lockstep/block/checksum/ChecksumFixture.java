package dev.lockstep.block.checksum;

import static dev.lockstep.block.checksum.ChecksumFile.BLOCK_BYTES;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Extent;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.file.PageCache;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.format.HostFile;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.memory.MemoryDevice;
import java.nio.ByteBuffer;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.Set;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.function.Executable;

/// A [ChecksumDevice] whose image and checksum file are in memory, and fail on request.
abstract class ChecksumFixture {
    /// Three pages of checksums, and a partial last block.
    static final int SIZE = (8 << 20) + 512;

    final Drive image = new Drive(SIZE);
    final Drive file = new Drive(3 << 20);
    List<Extent> marks = List.of();
    ChecksumDevice device;

    /// A drive that fails on request.
    static final class Drive extends FilterDevice {
        long unreadable = -1;
        boolean failsAfterWriting;
        long fullFrom = Long.MAX_VALUE;
        boolean failsCachedReads;
        boolean failsFlushes;
        int flushes;

        Drive(int size) {
            super(new Gate(new MemoryDevice(size)));
        }

        void put(long offset, int value) throws BlockException {
            child.write(offset, block(value), WriteFlag.NONE);
        }

        private static void failIf(boolean fails) throws BlockException {
            if (fails) {
                throw new BlockException(BlockException.Kind.IO, "Input/output error");
            }
        }

        @Override
        public void read(long offset, ByteBuffer target) throws BlockException {
            failIf(offset <= unreadable && unreadable < offset + target.remaining());
            failIf(failsCachedReads && !PageCache.isBypassed());
            child.read(offset, target);
        }

        @Override
        public boolean readNow(long offset, ByteBuffer target) throws BlockException {
            return unreadable < 0 && child.readNow(offset, target);
        }

        @Override
        public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
            failIf(offset >= fullFrom);
            child.write(offset, source, flags);
            failIf(failsAfterWriting);
        }

        @Override
        public boolean writeNow(long offset, ByteBuffer source) throws BlockException {
            return offset < fullFrom && child.writeNow(offset, source);
        }

        @Override
        public void zero(long offset, long length, Set<WriteFlag> flags) throws BlockException {
            child.zero(offset, Math.clamp(fullFrom - offset, 0, length), flags);
            failIf(offset + length > fullFrom);
        }

        @Override
        public void flush() throws BlockException {
            flushes++;
            failIf(failsFlushes);
        }
    }

    @BeforeEach
    void openDevice() throws BlockException {
        device = open();
    }

    /// Opens the files again, which is a crash unless the device was stopped.
    ChecksumDevice open() throws BlockException {
        ChecksumDevice opened = ChecksumDevice.open(image, new Gate(file), new ChecksumCache(1));
        opened.useMarks(() -> marks);
        return opened;
    }

    static ByteBuffer block(int value) {
        byte[] bytes = new byte[BLOCK_BYTES];
        Arrays.fill(bytes, (byte) value);
        return ByteBuffer.wrap(bytes);
    }

    void write(long offset, int value) throws BlockException {
        device.write(offset, block(value), WriteFlag.NONE);
    }

    ByteBuffer read(long offset) throws BlockException {
        ByteBuffer data = block(0);
        device.read(offset, data);
        return data.flip();
    }

    void assertBad(long offset) throws BlockException {
        assertFalse(device.readNow(offset, block(0)));
        assertTrue(BadBlock.isCauseOf(assertFails(() -> read(offset))));
    }

    static BlockException assertFails(Executable request) {
        return assertThrows(BlockException.class, request);
    }

    void markFirstBlock() {
        marks = List.of(Extent.of(0, BLOCK_BYTES, Extent.Kind.DATA));
    }

    void settle() throws BlockException {
        for (int step = 0; device.settle(); step++) {
            assertTrue(step < 100);
        }
    }

    boolean isConfirmed(long offset, ByteBuffer copy) throws BlockException {
        return device.evidence().weigh(offset, copy) == BlockCopy.Proof.CONFIRMED;
    }

    void offer(int value) {
        device.repairFrom(_ -> Map.of(0L, block(value)), _ -> {});
    }

    /// Stops the filter, and opens it again with a header in which the seals are valid or not.
    void restart(boolean hasSeals) throws BlockException {
        device.stop();
        HostFile host = HostFile.ofData(new Gate(file));
        ChecksumHeader last = ChecksumHeader.read(host).orElseThrow();
        new ChecksumHeader(
                        SIZE,
                        0,
                        last.serial(),
                        false,
                        false,
                        hasSeals,
                        hasSeals ? last.trust() : BlockLedger.Trust.NONE,
                        last.entries(),
                        last.wrongData())
                .write(host);
        device = open();
    }
}
