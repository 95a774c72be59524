package dev.lockstep.block.open;

import static dev.lockstep.block.Units.SECTOR_BYTES;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.FileCalls;
import dev.lockstep.block.file.FileDevice;
import dev.lockstep.block.file.FileOptions;
import dev.lockstep.block.filter.probe.ImageFormat;
import dev.lockstep.block.format.CheckResult;
import dev.lockstep.block.format.DiskFormat;
import dev.lockstep.block.format.Repair;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.qcow2.Qcow2Device;
import dev.lockstep.block.qcow2.Qcow2Options;
import dev.lockstep.block.qcow2.check.Qcow2Checker;
import dev.lockstep.block.qcow2.layout.Header;
import dev.lockstep.block.qed.QedChecker;
import dev.lockstep.block.qed.QedDevice;
import java.io.File;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.List;
import org.jspecify.annotations.Nullable;

/// Proves that storage holds nothing but the metadata of an image whose disk reads as zeroes.
///
/// An image with a backing file, encryption, snapshots or damage is not empty. Nor is one that is followed by data,
/// because a guest may have written the header to a raw disk.
final class EmptyImage implements DiskFormat.Parts {
    private final Gate file;
    private final String name;
    private final BlankCheck check;

    /// The data file or the extents that have been opened.
    private final List<FileDevice> others = new ArrayList<>();

    EmptyImage(Gate storage, String name, BlankCheck check) {
        this.file = Gate.readOnly(storage);
        this.name = name;
        this.check = check;
    }

    /// Examines the storage, whose first byte that is not zero is at `firstData`.
    boolean isProven(long firstData) throws IOException {
        try {
            byte[] head = new byte[(int) Math.min(SECTOR_BYTES, file.size())];
            // A fixed VHD has only a footer.
            file.read(firstData == file.size() - SECTOR_BYTES ? firstData : 0, ByteBuffer.wrap(head));
            ImageFormat format = ImageFormat.of(head);
            return switch (format) {
                case QCOW2 -> isEmptyQcow2();
                // Its check counts all that follows the image as leaked.
                case QED ->
                    QedDevice.header(file).backingFile() == null
                            && readsAsZeroes(QedDevice.open(file, null, true))
                            && QedChecker.check(file, Repair.NONE, _ -> {}).isClean();
                default -> isEmpty(format);
            };
        } catch (BlockException _) {
            return false;
        } finally {
            for (FileDevice other : others) {
                other.close();
            }
        }
    }

    private boolean isEmptyQcow2() throws IOException {
        Header header = Qcow2Device.header(file);
        if (header.backingFile() != null || header.encryption() != null || header.snapshotCount() > 0) {
            return false;
        }
        String dataFile = header.externalDataFile();
        Gate data = dataFile == null ? null : open(dataFile);
        return readsAsZeroes(Qcow2Device.open(file, null, data, Qcow2Options.DEFAULTS, true))
                && hasNoOtherData(Qcow2Checker.check(file, Repair.NONE, _ -> {}), file.size());
    }

    private boolean isEmpty(ImageFormat format) throws IOException {
        DiskFormat driver = Formats.find(format.label());
        if (driver == null) {
            return false;
        }
        DiskFormat.Image image = driver.open(this);
        CheckResult result = image.checker().check(Repair.NONE, _ -> {});
        // A descriptor has been parsed as a whole.
        long end = others.isEmpty() ? file.size() - (format == ImageFormat.VPC ? SECTOR_BYTES : 0) : 0;
        return readsAsZeroes(image.device()) && image.facts().backingFile() == null && hasNoOtherData(result, end);
    }

    /// Reads an image's disk, and closes it.
    private boolean readsAsZeroes(BlockDevice disk) throws IOException {
        try (disk) {
            return check.findData(Gate.readOnly(disk), name, 0, disk.size()) == disk.size();
        }
    }

    /// Whether no cluster is lost, and only zeroes lie between the image and `end`.
    private boolean hasNoOtherData(CheckResult image, long end) throws IOException {
        return image.isClean() && check.findData(file, name, Math.min(image.imageEndOffset(), end), end) == end;
    }

    private Gate open(String other) throws BlockException {
        File path = new File(other);
        if (!FileCalls.call(path::isFile)) {
            throw new BlockException(BlockException.Kind.UNSUPPORTED, "%s is not a regular file".formatted(other));
        }
        others.add(FileDevice.open(FileOptions.of(path.toPath()).asReadOnly().sharedWithWriters()));
        return Gate.readOnly(others.getLast());
    }

    @Override
    public Gate extent(String extent) throws BlockException {
        return open(ImageName.relativeTo(name, extent));
    }

    @Override
    public Gate file() {
        return file;
    }

    @Override
    public String filename() {
        return name;
    }

    @Override
    public String option(String option) {
        return "";
    }

    @Override
    public boolean readOnly() {
        return true;
    }

    @Override
    public @Nullable Gate backing(String backing, String format) {
        return null;
    }
}
