package dev.lockstep.block.qcow2.create;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.Zeroes;
import dev.lockstep.block.format.FreshFile;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.luks.LuksLock;
import dev.lockstep.block.luks.LuksVolume;
import dev.lockstep.block.qcow2.layout.EncryptionExtension;
import dev.lockstep.block.qcow2.layout.Feature;
import dev.lockstep.block.qcow2.layout.Geometry;
import dev.lockstep.block.qcow2.layout.Header;
import dev.lockstep.block.qcow2.layout.L2Entry;
import dev.lockstep.block.qcow2.layout.RefcountBlock;
import java.nio.ByteBuffer;
import org.jspecify.annotations.Nullable;

/// Writes a new image.
public final class Qcow2Creator {
    private final Gate file;
    private final CreateOptions options;
    private final Geometry geometry;
    private final ImagePlan plan;

    private Qcow2Creator(Gate file, CreateOptions options) throws BlockException {
        this.file = file;
        this.options = options;
        geometry = options.geometry();
        plan = ImagePlan.of(options);
    }

    /// Creates an image, replacing the contents of the file.
    ///
    /// @param file the image file; it is resized, or must be large enough if its size is fixed
    /// @param dataFile the external data file, if the options name one; it is resized to the disk size
    ///     and keeps its contents
    /// @throws BlockException if the options are invalid or a write fails; the file is then not a valid
    ///     image
    public static void create(Gate file, @Nullable Gate dataFile, CreateOptions options) throws BlockException {
        options.check();
        if ((dataFile == null) != (options.dataFile() == null)) {
            throw new IllegalArgumentException("a data file is needed exactly if it is recorded");
        }
        new Qcow2Creator(file, options).create(dataFile);
    }

    private void create(@Nullable Gate dataFile) throws BlockException {
        ByteBuffer header = header().encode();
        if (dataFile != null) {
            FreshFile.setLength(dataFile, options.size());
        }
        boolean isEmpty = FreshFile.empty(file, bytes(1));
        FreshFile.setLength(file, bytes(plan.total()));
        // Preallocated clusters must not show what a device held before. Subclusters start unallocated anyway.
        boolean isStale = (dataFile == null ? !isEmpty : !options.dataFileRaw() && FreshFile.hasFixedSize(dataFile))
                && options.preallocation() == Preallocation.METADATA
                && !options.extendedL2();
        boolean hasZeroFlag = options.version() >= 3;
        tables(isStale && hasZeroFlag ? L2Entry.ZERO : 0);
        if (isStale && !hasZeroFlag) {
            file.zero(bytes(plan.dataStart()), bytes(plan.data()), WriteFlag.UNMAP);
        }
        LuksLock lock = options.lock();
        if (lock != null) {
            LuksVolume _ = LuksVolume.create(file, bytes(plan.luksStart()), lock);
        }
        if (plan.data() > 0) {
            reserve(file, bytes(plan.dataStart()), bytes(plan.data()));
        } else if (dataFile != null) {
            reserve(dataFile, 0, options.size());
            dataFile.flush();
        }
        file.flush();
        file.write(0, header, WriteFlag.NONE);
        file.flush();
    }

    private Header header() {
        boolean external = options.dataFile() != null;
        return Header.builder()
                .version(options.version())
                .clusterBits(geometry.clusterBits())
                .size(options.size())
                .l1(bytes(plan.l1Start()), (int) Math.max(1, geometry.l1Entries(options.size())))
                .refcountTable(bytes(plan.refcountTableStart()), (int) plan.refcountTable())
                .refcountOrder(geometry.refcountOrder())
                .compression(options.compressionType())
                .feature(Feature.EXTERNAL_DATA, external)
                .feature(Feature.RAW_EXTERNAL, options.dataFileRaw())
                .feature(Feature.EXTENDED_L2, options.extendedL2())
                .feature(Feature.LAZY_REFCOUNTS, options.lazyRefcounts())
                .backing(options.backingFile(), options.backingFormat())
                .externalDataFile(options.dataFile())
                .encryption(encryption())
                .build();
    }

    private @Nullable EncryptionExtension encryption() {
        return options.lock() == null
                ? null
                : new EncryptionExtension(bytes(plan.luksStart()), LuksVolume.OVERHEAD_BYTES);
    }

    private void tables(long l2Flags) throws BlockException {
        TableWriter out = new TableWriter(file, bytes(plan.refcountTableStart()));
        for (long block = 0; block < plan.refcountBlocks(); block++) {
            out.put(bytes(plan.refcountBlocksStart() + block));
        }
        out.zeroTo(bytes(plan.refcountBlocksStart()));
        for (long block = 0; block < plan.refcountBlocks(); block++) {
            out.put(refcountBlock(block));
        }
        for (long table = 0; table < plan.l2(); table++) {
            out.put(bytes(plan.l2Start() + table) | L2Entry.COPIED);
        }
        out.zeroTo(bytes(plan.l2Start()));
        if (options.mapped()) {
            mappings(out, l2Flags);
        }
        out.flush();
    }

    private ByteBuffer refcountBlock(long number) {
        int perBlock = geometry.refcountsPerBlock();
        long used = Math.min(perBlock, plan.total() - number * perBlock);
        ByteBuffer block = ByteBuffer.allocate(geometry.clusterBytes());
        for (int index = 0; index < used; index++) {
            RefcountBlock.set(block, index, geometry.refcountOrder(), 1);
        }
        return block;
    }

    /// With extended L2 entries, clusters are allocated but their subclusters are not, so they still
    /// read from the backing file.
    private void mappings(TableWriter out, long l2Flags) throws BlockException {
        long clusters = Math.ceilDiv(options.size(), (long) options.clusterSize());
        long start = options.dataFile() == null ? plan.dataStart() : 0;
        long allocated = options.dataFileRaw() ? L2Entry.ALL_ALLOCATED : 0;
        out.putMappings(geometry, start, clusters, allocated, l2Flags);
        out.zeroTo(bytes(plan.dataStart()));
    }

    private void reserve(Gate device, long offset, long bytes) throws BlockException {
        switch (options.preallocation()) {
            case OFF, METADATA -> {}
            case FALLOC -> device.zero(offset, bytes, WriteFlag.NONE);
            case FULL -> Zeroes.write(offset, bytes, (at, zeroes) -> device.write(at, zeroes, WriteFlag.NONE));
        }
    }

    private long bytes(long clusters) {
        return clusters << geometry.clusterBits();
    }
}
