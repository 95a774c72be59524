package dev.lockstep.block.qed;

import static dev.lockstep.block.Units.SECTOR_BYTES;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.StoredNames;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.format.Backing;
import dev.lockstep.block.format.CheckResult;
import dev.lockstep.block.format.HostFile;
import dev.lockstep.block.format.Layer;
import dev.lockstep.block.format.Repair;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Resizable;
import dev.lockstep.block.table.TableDevice;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// A QED image.
public final class QedDevice extends TableDevice implements Resizable, Layer {
    private static final Logger LOG = LoggerFactory.getLogger(QedDevice.class);

    private final QedTables tables;

    private QedDevice(HostFile file, QedTables tables, Backing backing, boolean readOnly) {
        super("qed", file, tables, backing, readOnly);
        this.tables = tables;
    }

    /// Opens an image. If it is writable and needs a check, it is checked and repaired first.
    ///
    /// @param file the image's file, which grows with the image
    /// @param backing the backing image, or null
    /// @throws BlockException with a message that names the image and the cause
    public static QedDevice open(Gate file, @Nullable Gate backing, boolean readOnly) throws BlockException {
        HostFile host = HostFile.ofImage(file);
        Header header = Header.read(host);
        QedTables tables = new QedTables(host, header);
        // The repair would cut off the clusters that only the log maps.
        openLog(host, tables, readOnly);
        if (!readOnly && header.has(Header.NEED_CHECK)) {
            LOG.warn("{}: the image was not closed cleanly; checking it", file.description());
            CheckResult result = QedChecker.check(file, Repair.ALL, LOG::debug);
            if (!result.isSound()) {
                throw host.corrupt("it was not closed cleanly and could not be repaired");
            }
            tables = new QedTables(host, Header.read(host));
        }
        return new QedDevice(host, tables, new Backing(backing), readOnly);
    }

    /// Reads and validates the header of an image.
    ///
    /// @throws BlockException with a message that names the invalid field
    public static Header header(Gate file) throws BlockException {
        return Header.read(HostFile.ofImage(file));
    }

    @Override
    public boolean growsByResize() {
        return true;
    }

    @Override
    public long remeasure() {
        return size();
    }

    /// The new part of the disk reads as zeroes, even if the backing file has data there.
    @Override
    public void resize(long bytes) throws BlockException {
        Header header = tables.header();
        long before = size();
        if (bytes < before) {
            throw new BlockException(
                    Kind.UNSUPPORTED, description() + ": a QED image cannot shrink; convert it to another format");
        }
        long max = Header.sizeMax(header.clusterBits(), header.tableClusters());
        if (bytes % SECTOR_BYTES != 0 || bytes > max) {
            throw new BlockException(
                    Kind.INVALID,
                    "%s: the size must be a multiple of %d bytes and at most %d, not %d"
                            .formatted(description(), SECTOR_BYTES, max, bytes));
        }
        tables.setSize(bytes);
        long seen = Math.max(header.clusterEnd(before), backing().bytes());
        new Gate(this).zero(before, Math.max(0, Math.min(bytes, seen) - before), WriteFlag.NONE);
        tables.resize(bytes);
    }

    @Override
    public void changeBacking(@Nullable String name, @Nullable String format) throws BlockException {
        tables.changeBacking(StoredNames.ofNullable(name), "raw".equals(format));
    }

    @Override
    public int clusterBytes() {
        return 1 << tables.header().clusterBits();
    }

    @Override
    public void makeEmpty() throws BlockException {
        tables.makeEmpty();
    }
}
