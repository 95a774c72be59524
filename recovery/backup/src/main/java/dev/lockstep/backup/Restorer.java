package dev.lockstep.backup;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Closer;
import dev.lockstep.block.DirectorySync;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.copy.CopyControl;
import dev.lockstep.block.copy.CopyOptions;
import dev.lockstep.block.copy.DeviceCopy;
import dev.lockstep.block.copy.Sink;
import dev.lockstep.block.encryption.DiskEncryption;
import dev.lockstep.block.encryption.EncryptionKey;
import dev.lockstep.block.file.ExclusiveDevices;
import dev.lockstep.block.file.FileDevice;
import dev.lockstep.block.file.FileOptions;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.luks.LuksVolume;
import dev.lockstep.block.luks.ThinMark;
import dev.lockstep.block.open.BlankCheck;
import dev.lockstep.block.qcow2.Qcow2Device;
import dev.lockstep.block.qcow2.Qcow2Options;
import dev.lockstep.block.qcow2.create.CreateOptions;
import dev.lockstep.block.qcow2.create.Qcow2Creator;
import dev.lockstep.block.raw.RawDevice;
import dev.lockstep.block.text.Sizes;
import java.io.IOException;
import java.nio.file.FileStore;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Set;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.LongAdder;
import java.util.function.LongConsumer;

/// Writes one disk of a backup to a file, a block device or an open disk. Nothing is overwritten before the
/// backup has been verified.
public final class Restorer {
    /// The format of the restored disk.
    public enum Format {
        RAW,
        QCOW2
    }

    /// The header and the first tables of a qcow2 image.
    private static final long QCOW2_FIXED_BYTES = 512 << 10;

    /// A qcow2 image's further L2 tables and refcount blocks take less than this fraction of the disk's size.
    private static final int QCOW2_TABLE_FRACTION = 4096;

    private static final Set<Kind> FORMAT_ERRORS = Set.of(Kind.CORRUPT, Kind.INVALID, Kind.UNSUPPORTED);

    private Restorer() {}

    /// Restores a disk, and compares the backup's checksums.
    ///
    /// A new file has mode 0600, and gets its name only when it is complete. An existing target is overwritten in
    /// place, under the image lock, so that a disk which a server has open is rejected.
    ///
    /// @param force if false, an existing target must be blank
    public static void restore(Repository repository, Manifest.Disk disk, Path target, Format format, boolean force)
            throws IOException, InterruptedException {
        if (Files.exists(target)) {
            repository.expectWrites(target, disk.sizeBytes());
            if (repository.storage().contains(target)) {
                throw new IOException(
                        "cannot overwrite %s: it is inside the repository. Choose another target".formatted(target));
            }
            try (FileDevice file = ExclusiveDevices.open(FileOptions.of(target))) {
                new BlankCheck(force, "--force").requireBlank(Gate.readOnly(file), target.toString());
                read(repository, disk, true, source -> {
                    boolean regular = Files.isRegularFile(target);
                    if (regular) {
                        FileStore store = Files.getFileStore(target);
                        if (store.getTotalSpace() > 0) {
                            requireSpace(source, target, format, store.getUsableSpace() + file.allocatedBytes());
                        }
                    } else if (format == Format.QCOW2) {
                        requireSpace(source, target, format, file.size());
                    }
                    copy(source, disk, file, regular, format);
                });
            }
            return;
        }
        Path partial = target.resolveSibling(
                target.getFileName() + ".partial-" + ProcessHandle.current().pid());
        try (FileDevice file = FileDevice.open(FileOptions.of(RepositoryFiles.createPrivate(partial)))) {
            repository.expectWrites(partial, disk.sizeBytes());
            read(repository, disk, false, source -> copy(source, disk, file, true, format));
            Files.move(partial, target);
            DirectorySync.parentOf(target);
        } finally {
            Files.deleteIfExists(partial);
        }
    }

    /// Restores a disk to an export, unless the export's clients would get cipher text or noise, or lose their
    /// encryption.
    ///
    /// @param takesCipherText whether the export lies below the encryption of a pair, a quorum or a volume
    public static void restoreToExport(
            Repository repository, Manifest.Disk disk, BlockDevice export, boolean overwrite, boolean takesCipherText)
            throws IOException, InterruptedException {
        restore(repository, disk, export, overwrite, _ -> {}, chain -> {
            String failed = "cannot restore %s to %s: ".formatted(disk.name(), export.description());
            if (ThinMark.isOn(chain) != takesCipherText) {
                throw new IOException(
                        failed
                                + (takesCipherText
                                        ? "the backup is not of an encrypted disk. Remove /encrypted from the export's name"
                                        : "the backup holds cipher text. Restore it to a file, or to the export NAME/encrypted of its own disk"));
            }
            if (takesCipherText
                    && hasOtherHeader(
                            new Gate(export), LuksVolume.header(chain, 0).uuid())) {
                throw new IOException(
                        failed
                                + "the backup is of another encrypted disk, which has a volume key of its own. Restore it to a file, and create a new disk from that with its --key-file");
            }
        });
    }

    /// Whether a disk has the LUKS header of another volume. A blank or damaged header may be replaced.
    private static boolean hasOtherHeader(Gate stored, String uuid) {
        try {
            return !LuksVolume.header(stored, 0).uuid().equals(uuid);
        } catch (BlockException _) {
            return false;
        }
    }

    /// Compares the backup's checksums, and writes it durably to the start of an open disk, such as an NBD export.
    ///
    /// @param overwrite if false, the range to be written must read as zeroes. If true, equal blocks are skipped
    /// @param progress receives each second how many bytes of data are copied, unless `overwrite` is true
    public static void restore(
            Repository repository, Manifest.Disk disk, BlockDevice device, boolean overwrite, LongConsumer progress)
            throws IOException, InterruptedException {
        restore(repository, disk, device, overwrite, progress, _ -> {});
    }

    /// @param check may reject the backup before anything is written
    private static void restore(
            Repository repository,
            Manifest.Disk disk,
            BlockDevice device,
            boolean overwrite,
            LongConsumer progress,
            Transfer check)
            throws IOException, InterruptedException {
        String failed = "cannot restore %s to %s: ".formatted(disk.name(), device.description());
        if (device.capabilities().readOnly()) {
            throw new IOException(failed + "it is read-only. Export it for writing");
        }
        if (device.size() < disk.sizeBytes()) {
            boolean lacksHeader = disk.sizeBytes() - device.size() == DiskEncryption.HEADER_BYTES;
            throw new IOException(failed
                    + "the disk has %d bytes, but the target only %d. Enlarge it%s"
                            .formatted(
                                    disk.sizeBytes(),
                                    device.size(),
                                    lacksHeader ? ", or if it is encrypted, use its export NAME/encrypted" : ""));
        }
        Gate target = new Gate(device);
        repository.expectWrites(null, disk.sizeBytes());
        AtomicBoolean wasEmpty = new AtomicBoolean();
        Transfer transfer = chain -> {
            check.from(chain);
            new BlankCheck(overwrite, "--force").requireZeroes(target, device.description(), 0, disk.sizeBytes());
            Gate source = Gate.readOnly(RawDevice.window(chain, 0, disk.sizeBytes()));
            if (overwrite) {
                Delta.between(source, target).write(source, target);
            } else {
                wasEmpty.set(true);
                CopyOptions options = CopyOptions.DEFAULT.withTargetIsZero();
                DataCounter data = new DataCounter(new LongAdder());
                DeviceCopy copy = new DeviceCopy(source, Sink.of(target, options), disk.sizeBytes(), options, data);
                Interruption.copy(
                        copy, () -> {}, () -> progress.accept(data.bytes().sum()));
            }
            target.flush();
        };
        try {
            read(repository, disk, overwrite, transfer);
        } catch (Verifier.DamageException e) {
            if (wasEmpty.get()) {
                // Nothing may use the damaged data, and an earlier backup can then be restored without --force.
                Interruption.attempt(() -> {
                    target.zero(0, disk.sizeBytes(), WriteFlag.UNMAP);
                    target.flush();
                });
            }
            throw e;
        }
    }

    /// Rejects a disk that would not fit in place of a file or on a device, whose data would be lost for nothing.
    private static void requireSpace(Gate source, Path target, Format format, long room) throws IOException {
        long allocated = Delta.allocatedBytes(source, 0);
        // Each cluster of a sparse disk may need an L2 table of its own.
        long tables = Math.min(2 * allocated, source.size() / QCOW2_TABLE_FRACTION);
        long metadata = format == Format.QCOW2 ? QCOW2_FIXED_BYTES + tables : 0;
        if (allocated + metadata <= room) {
            return;
        }
        long needed = Delta.nonZeroBytes(source) + metadata;
        if (needed > room) {
            throw new IOException(
                    "cannot overwrite %s: the disk needs %s, and there is room for %s. Add space, or choose another target"
                            .formatted(target, Sizes.human(needed), Sizes.human(room)));
        }
    }

    /// Counts the data that a copy has taken, without the holes.
    private record DataCounter(LongAdder bytes) implements CopyControl {
        @Override
        public void await(int most) {
            bytes.add(most);
        }

        @Override
        public void giveBack(long unused) {
            bytes.add(-unused);
        }
    }

    private interface Transfer {
        void from(Gate chain) throws IOException, InterruptedException;
    }

    /// Whether an error justifies the download of whole images.
    ///
    /// @throws IOException if the key is rejected, and no other image of the chain shows that it is right
    private static boolean suggestsDamage(IOException e, Repository repository, Manifest.Disk disk) throws IOException {
        if (e instanceof EncryptionKey.RejectedException) {
            Manifest manifest = repository.manifest();
            if (manifest.chain(disk.file()).stream()
                    .filter(file -> manifest.image(file).encrypted())
                    .limit(2)
                    .noneMatch(file -> unlocks(repository, file))) {
                throw new IOException(e.getMessage() + ". If the key is right, run `lockstep backup verify`", e);
            }
            return true;
        }
        return (e instanceof BlockException ? e : e.getCause()) instanceof BlockException it
                && FORMAT_ERRORS.contains(it.kind());
    }

    private static boolean unlocks(Repository repository, String file) {
        try {
            repository.checkKey(file);
            return true;
        } catch (IOException _) {
            return false;
        }
    }

    /// Verifies a disk's chain, and passes it to a transfer. If the chain is remote and the target has no data to
    /// lose, it is verified during the transfer instead, which takes no temporary space.
    private static void read(Repository repository, Manifest.Disk disk, boolean overwrites, Transfer transfer)
            throws IOException, InterruptedException {
        Manifest manifest = repository.manifest();
        boolean streams = !overwrites
                && repository.storage().downloads() != null
                && manifest.chain(disk.file()).stream().map(manifest::image).allMatch(Manifest.Image::chunked);
        String operation = "restore " + disk.name();
        new Verifier(repository, streams ? Verifier.Depth.LENGTH : Verifier.Depth.CHECKSUM)
                .require(disk.file(), operation);
        try (Closer resources = new Closer()) {
            StreamingVerifier verifier = streams ? resources.add(new StreamingVerifier()) : null;
            try {
                transfer.from(repository.openLayers(manifest.chain(disk.file()), verifier, resources));
            } catch (IOException e) {
                // Damage to the header, a key slot or the tables shows before the checksum does.
                String cause = verifier != null && suggestsDamage(e, repository, disk)
                        ? verifier.findMismatch(manifest, _ -> true)
                        : null;
                throw cause == null ? e : Verifier.failure(operation, cause + " does not match its checksum");
            }
            String damaged = verifier == null ? null : verifier.findMismatch(manifest, _ -> true);
            if (damaged != null) {
                throw Verifier.failure(operation, damaged + " does not match its checksum");
            }
        }
    }

    private static void copy(Gate source, Manifest.Disk disk, FileDevice file, boolean regular, Format format)
            throws IOException {
        try (Closer resources = new Closer()) {
            Gate target = new Gate(file);
            if (regular) {
                target.resize(0);
                target.resize(format == Format.RAW ? disk.sizeBytes() : 0);
            } else if (format == Format.RAW && target.size() < disk.sizeBytes()) {
                throw new IOException("cannot restore %s: it has %d bytes, but %s has only %d. Use a larger device"
                        .formatted(disk.name(), disk.sizeBytes(), file.description(), target.size()));
            }
            if (format == Format.QCOW2) {
                Qcow2Creator.create(target, null, CreateOptions.of(source.size()));
                target = new Gate(resources.add(Qcow2Device.open(target, null, null, Qcow2Options.DEFAULTS, false)));
            }
            Interruption.copy(new DeviceCopy(
                    source,
                    target,
                    disk.sizeBytes(),
                    CopyOptions.DEFAULT.with(regular || format == Format.QCOW2, false)));
            target.flush();
        }
    }
}
