package dev.lockstep.block.vhdx;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.crash.RecordingDevice;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.format.DiskFormat.NewDisk;
import dev.lockstep.block.format.DiskFormat.Parts;
import dev.lockstep.block.format.HostFile;
import dev.lockstep.block.graph.Gate;
import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import java.nio.charset.StandardCharsets;
import java.util.Map;
import java.util.UUID;
import java.util.concurrent.atomic.AtomicLong;
import org.jspecify.annotations.Nullable;
import org.junit.jupiter.api.Test;

class LogTest {
    private static final int LOG_BYTES = 1 << 20;

    /// The parts of a VHDX image that is opened for reading.
    ///
    /// @param file the image file
    private record Read(Gate file) implements Parts {
        @Override
        public String filename() {
            return "disk.vhdx";
        }

        @Override
        public boolean readOnly() {
            return true;
        }

        @Override
        public String option(String name) {
            return "";
        }

        @Override
        public @Nullable Gate backing(String name, String format) {
            return null;
        }

        @Override
        public Gate extent(String name) throws BlockException {
            throw new BlockException(Kind.IO, name);
        }
    }

    /// Simulates a crash during the allocation of a block.
    @Test
    @SuppressWarnings("NullAway") // a VHDX has no other files
    void readers_replay_a_log_that_grows_the_file_and_ignore_a_torn_one() throws BlockException {
        RecordingDevice device = new RecordingDevice(new byte[0]);
        Map<String, String> settings = Map.of("log_size", "1048576", "block_size", "1048576", "subformat", "dynamic");
        new VhdxFormat().create(new NewDisk(new Gate(device), "disk", 4 << 20, settings, null));
        HostFile file = HostFile.ofData(new Gate(device));
        VhdxHeader header = VhdxHeader.read(file);
        long end = file.size();
        UUID id = new UUID(1, 2);
        ByteBuffer entry = ByteBuffer.allocate(2 * 4096).order(ByteOrder.LITTLE_ENDIAN);
        entry.put("loge".getBytes(StandardCharsets.US_ASCII)).putInt(8, entry.capacity());
        entry.putLong(16, 1).putInt(24, 1).putLong(56, end + (1 << 20));
        entry.putLong(32, id.getMostSignificantBits()).putLong(40, id.getLeastSignificantBits());
        entry.put(64, "desc".getBytes(StandardCharsets.US_ASCII))
                .putLong(80, end)
                .putLong(88, 1);
        entry.putInt(4, VhdxHeader.checksum(entry.rewind()));
        file.write(header.logStart(), entry);
        ByteBuffer bytes = header.bytes().duplicate().order(ByteOrder.LITTLE_ENDIAN);
        bytes.putLong(48, id.getMostSignificantBits()).putLong(56, id.getLeastSignificantBits());
        bytes.putInt(4, VhdxHeader.checksum(bytes.rewind()));
        file.write(header.place(), bytes);
        Gate read = Gate.readOnly(new RecordingDevice(device.contents()));
        assertEquals(4 << 20, new VhdxFormat().open(new Read(read)).device().size());

        // The writer was killed after it updated the header and before it finished the entry.
        file.write(header.logStart() + 4096, ByteBuffer.wrap(new byte[] {1}));
        Gate torn = Gate.readOnly(new RecordingDevice(device.contents()));
        assertEquals(4 << 20, new VhdxFormat().open(new Read(torn)).device().size());
    }

    /// Every sector claims to start an entry that spans the whole log.
    @Test
    void scanning_a_log_of_broken_entries_terminates() throws BlockException {
        int start = (int) VhdxHeader.END;
        ByteBuffer contents = ByteBuffer.allocate(start + LOG_BYTES);
        contents.order(ByteOrder.LITTLE_ENDIAN);
        for (int at = start; at < contents.limit(); at += 4096) {
            contents.put(at, "loge".getBytes(StandardCharsets.US_ASCII)).putInt(at + 8, LOG_BYTES);
        }
        AtomicLong read = new AtomicLong();
        Gate counted = new Gate(new FilterDevice(new Gate(new RecordingDevice(contents.array()))) {
            @Override
            public void read(long offset, ByteBuffer target) throws BlockException {
                read.addAndGet(target.remaining());
                super.read(offset, target);
            }
        });
        BlockException refused = assertThrows(
                BlockException.class, () -> VhdxLog.open(HostFile.ofData(counted), VhdxHeader.of(start, LOG_BYTES)));
        assertEquals(Kind.CORRUPT, refused.kind());
        assertTrue(read.get() < 10 * LOG_BYTES, "%d bytes were read".formatted(read.get()));
    }
}
