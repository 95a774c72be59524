package dev.lockstep.cli.img;

import static dev.lockstep.block.Units.SECTOR_BYTES;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.open.Formats;
import dev.lockstep.block.qcow2.Qcow2Device;
import dev.lockstep.block.qcow2.create.Preallocation;
import dev.lockstep.image.ImageSpec;
import dev.lockstep.image.NewFile;
import dev.lockstep.image.OpenImage;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.channels.FileChannel;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;

/// A requested resize.
///
/// @param preallocation how the added space is allocated
public record NewLength(long bytes, Preallocation preallocation) {
    private static final int STEP_BYTES = 1 << 20;

    /// Parses a preallocation mode.
    ///
    /// @throws BlockException if the name is unknown
    public static Preallocation preallocation(String label) throws BlockException {
        for (Preallocation each : Preallocation.values()) {
            if (each.label().equals(label)) {
                return each;
            }
        }
        throw new BlockException(
                Kind.INVALID, "unknown preallocation mode '%s'; use off, metadata, falloc or full".formatted(label));
    }

    /// Resizes an open image.
    ///
    /// @param spec the specification that it was opened with
    /// @param gate a writable edge to it
    public void apply(ImageSpec spec, OpenImage image, Gate gate) throws IOException {
        long before = gate.size();
        checkPossible(image, before);
        boolean format = Formats.isFormat(image.image().driver()) || image.find(Qcow2Device.class) != null;
        gate.resize(format ? bytes : (bytes + SECTOR_BYTES - 1) & -SECTOR_BYTES);
        if (preallocation != Preallocation.OFF) {
            preallocate(image, gate, before);
        }
        Path file = NewFile.pathOf(spec);
        if (bytes < gate.size() && file != null) {
            // A file may have any length, but a disk consists of whole sectors.
            try (FileChannel end = FileChannel.open(file, StandardOpenOption.WRITE)) {
                end.truncate(bytes);
            }
        }
    }

    private void checkPossible(OpenImage image, long before) throws BlockException {
        boolean qcow2 = image.find(Qcow2Device.class) != null;
        boolean format = Formats.isFormat(image.image().driver());
        if (bytes < before && preallocation != Preallocation.OFF) {
            throw new BlockException(Kind.INVALID, "preallocation applies only when an image grows");
        }
        if (!qcow2 && (preallocation == Preallocation.METADATA || (format && preallocation != Preallocation.OFF))) {
            throw new BlockException(
                    Kind.INVALID,
                    "a %s image does not support preallocation '%s'"
                            .formatted(Images.format(image.image()), preallocation.label()));
        }
    }

    /// Preallocates the added space.
    private void preallocate(OpenImage image, Gate gate, long from) throws BlockException {
        Qcow2Device device = image.find(Qcow2Device.class);
        if (device != null) {
            device.preallocate(from, preallocation);
        } else if (preallocation == Preallocation.FALLOC) {
            gate.zero(from, gate.size() - from, WriteFlag.NONE);
        } else {
            writeZeroes(gate, from);
        }
    }

    /// Writes zeroes as data from `from` to the end.
    private static void writeZeroes(Gate gate, long from) throws BlockException {
        ByteBuffer zeroes = ByteBuffer.allocateDirect(STEP_BYTES);
        for (long at = from; at < gate.size(); at += STEP_BYTES) {
            int step = (int) Math.min(STEP_BYTES, gate.size() - at);
            gate.write(at, zeroes.slice(0, step), WriteFlag.NONE);
        }
    }
}
