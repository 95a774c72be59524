package dev.lockstep.block.quorum;

import static dev.lockstep.block.Units.SECTOR_BYTES;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.drive.SimulatedDrive;
import dev.lockstep.block.drive.SimulatedFile;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.qcow2.Qcow2Device;
import dev.lockstep.block.qcow2.Qcow2Options;
import dev.lockstep.block.qcow2.create.CreateOptions;
import dev.lockstep.block.qcow2.create.Preallocation;
import dev.lockstep.block.qcow2.create.Qcow2Creator;
import dev.lockstep.block.qcow2.layout.CompressionType;
import java.nio.ByteBuffer;

/// A qcow2 image on a quorum, while it is open. It never closes cleanly, so only a flush saves its tables.
///
/// @param disk the image, behind the checks of each request
/// @param file the edge to the quorum
record HistoryImage(HistoryDisk disk, Qcow2Device device, Gate file) {
    static final int SECTORS = 2 * HistoryRig.SECTORS;
    private static final int CLUSTER_BYTES = 4096;

    /// Formats a new quorum.
    static void create(HistoryDisk quorum) throws BlockException {
        SimulatedFile file = new SimulatedDrive("template").sparseFile(0);
        var options = new CreateOptions(
                (long) SECTORS * SECTOR_BYTES,
                3,
                CLUSTER_BYTES,
                CreateOptions.REFCOUNT_BITS_DEFAULT,
                null,
                null,
                false,
                false,
                CompressionType.DEFLATE,
                null,
                false,
                Preallocation.OFF,
                null);
        Qcow2Creator.create(new Gate(file), null, options);
        quorum.write(0, ByteBuffer.wrap(file.peek(0, (int) quorum.size())), WriteFlag.DURABLE);
    }

    static HistoryImage open(HistoryRig rig, ExpectedDisk expected) throws BlockException {
        var file = new Gate(rig.server().disk);
        Qcow2Device device = Qcow2Device.open(file, null, null, Qcow2Options.DEFAULTS, false);
        return new HistoryImage(new HistoryDisk(rig, "qcow2", new Gate(device), expected, 0), device, file);
    }

    /// Frees the image, and lets it write nothing more.
    void drop() {
        file.fail(new BlockException(BlockException.Kind.GONE, "the image is dropped"));
        try {
            device.close();
        } catch (BlockException _) {
            // It cannot save its tables.
        }
    }
}
