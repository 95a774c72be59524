package dev.lockstep.block.qcow2;

import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.block.Extent;
import dev.lockstep.block.Extent.Kind;
import dev.lockstep.block.Host;
import dev.lockstep.block.MemoryTempDir;
import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.file.FileDevice;
import dev.lockstep.block.file.FileOptions;
import dev.lockstep.block.graph.Gate;
import java.nio.ByteBuffer;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;

@NeedsPeers
class ExtentFinderTest {
    private static final int MIB = 1 << 20;
    private static final int SIZE = 200 * MIB;

    @TempDir(factory = MemoryTempDir.class)
    private Path directory;

    @ParameterizedTest
    @CsvSource({"metadata, ZERO", "off, HOLE"})
    void clusters_in_holes_of_the_file_read_as_zeroes(String preallocation, Kind rest) throws Exception {
        Path image = directory.resolve("disk.qcow2");
        String options = "preallocation=" + preallocation;
        Host.run("qemu-img", "create", "-q", "-f", "qcow2", "-o", options, image.toString(), "200M");
        try (FileDevice file = FileDevice.open(FileOptions.of(image));
                Qcow2Device device = Qcow2Device.open(new Gate(file), null, null, Qcow2Options.DEFAULTS, false)) {
            Gate gate = new Gate(device);
            ByteBuffer written = ByteBuffer.allocate(MIB).put(0, (byte) 1).put(MIB - 1, (byte) 1);
            gate.write(MIB, written, WriteFlag.NONE);
            List<Extent> expected =
                    List.of(extent(0, MIB, rest), extent(MIB, MIB, Kind.DATA), extent(2 * MIB, SIZE - 2 * MIB, rest));
            assertEquals(expected, extents(gate));
        }
    }

    private static Extent extent(long offset, long length, Kind kind) {
        return new Extent(offset, length, kind, kind == Kind.HOLE ? 0 : 1);
    }

    private static List<Extent> extents(Gate gate) throws Exception {
        List<Extent> found = new ArrayList<>();
        for (long at = 0; at < gate.size(); at = found.getLast().end()) {
            found.addAll(gate.extents(at, gate.size() - at));
        }
        return found;
    }
}
