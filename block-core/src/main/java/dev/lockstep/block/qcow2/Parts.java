package dev.lockstep.block.qcow2;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.crypto.SectorCipher;
import dev.lockstep.block.format.Backing;
import dev.lockstep.block.format.CheckResult;
import dev.lockstep.block.format.HostFile;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.luks.LuksDevice;
import dev.lockstep.block.qcow2.Qcow2Options.Caches;
import dev.lockstep.block.qcow2.check.Qcow2Checker;
import dev.lockstep.block.qcow2.codec.ClusterCodec;
import dev.lockstep.block.qcow2.codec.CompressedClusters;
import dev.lockstep.block.qcow2.layout.Feature;
import dev.lockstep.block.qcow2.layout.Geometry;
import dev.lockstep.block.qcow2.layout.Header;
import dev.lockstep.block.qcow2.layout.SnapshotEntry;
import dev.lockstep.block.qcow2.table.Freed;
import dev.lockstep.block.qcow2.table.Tables;
import java.nio.ByteBuffer;
import java.util.Arrays;
import java.util.EnumSet;
import java.util.Set;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Assembles the components of an image when it is opened.
final class Parts {
    private static final Logger LOG = LoggerFactory.getLogger(Parts.class);

    private Parts() {}

    static Header header(HostFile file) throws BlockException {
        ByteBuffer probe = ByteBuffer.allocate(Header.PROBE_BYTES);
        file.read(0, probe);
        int clusterBytes = Header.clusterBytes(probe.flip(), file.description());
        ByteBuffer head = ByteBuffer.allocate((int) Math.min(clusterBytes, file.size()));
        file.read(0, head);
        return Header.parse(head.flip(), file.size(), file.description());
    }

    /// Returns the header of an image that is safe to write. A dirty image is repaired first.
    ///
    /// @param firstFree the lowest cluster that the repair may allocate
    static Header soundHeader(HostFile file, Header header, long firstFree) throws BlockException {
        if (header.has(Feature.CORRUPT)) {
            throw file.corrupt("it is marked as corrupt and can only be opened read-only");
        }
        if (!header.has(Feature.DIRTY)) {
            return header;
        }
        LOG.warn("{}: the image was not closed cleanly; repairing it", file.description());
        CheckResult result = Qcow2Checker.repairAll(file.gate(), firstFree, LOG::debug);
        if (!result.isSound()) {
            throw file.corrupt("it was not closed cleanly and could not be repaired");
        }
        if (result.lost() > 0) {
            LOG.warn(
                    "{}: {} clusters or tables were missing from the file, and their data is lost",
                    file.description(),
                    result.lost());
        }
        return header(file);
    }

    /// Returns a snapshot's L1 table for the image's current size, without the VM state after the end of its disk.
    static long[] snapshotL1(HostFile file, Header header, SnapshotEntry snapshot) throws BlockException {
        long[] l1 = file.readTable("L1 table of a snapshot", snapshot.l1Offset(), snapshot.l1Entries());
        Geometry geometry = header.geometry();
        long disk = geometry.l1Entries(snapshot.diskBytes().orElse(header.size()));
        l1 = Arrays.copyOf(l1, (int) Math.min(disk, l1.length));
        return Arrays.copyOf(l1, (int) geometry.l1Entries(header.size()));
    }

    static Tables tables(HostFile file, Header header, long[] l1, @Nullable Gate dataFile, Qcow2Options options)
            throws BlockException {
        if (options.discardNoUnref() && header.version() < 3) {
            throw new BlockException(
                    Kind.INVALID,
                    "%s: discard-no-unref needs an image of version 3 (compat=1.1)".formatted(file.description()));
        }
        if (header.has(Feature.EXTERNAL_DATA) != (dataFile != null)) {
            throw new BlockException(
                    Kind.INVALID,
                    "%s: %s"
                            .formatted(
                                    file.description(),
                                    dataFile == null
                                            ? "the image has an external data file; specify it with data-file"
                                            : "the image has no external data file; omit data-file"));
        }
        if (header.encryption() != null && options.cipher() == null) {
            throw new BlockException(
                    Kind.INVALID,
                    "%s: the image is encrypted; pass encrypt.key-secret=ID,".formatted(file.description())
                            + " and define the secret with --object secret,id=ID,file=FILE. If the command has no"
                            + " --object, give it a copy from `lockstep img convert --decrypt`");
        }
        return new Tables(
                file, header, l1, dataFile == null ? null : HostFile.ofData(dataFile), settings(header, options));
    }

    static Image image(Tables tables, Backing backing, Qcow2Options options) {
        HostFile elsewhere = tables.dataFile();
        HostFile data = elsewhere == null ? tables.file() : elsewhere;
        SectorCipher cipher = options.cipher();
        CompressedClusters compressed = new CompressedClusters(
                tables.file().gate(),
                switch (tables.header().current().compression()) {
                    case DEFLATE -> ClusterCodec.deflate();
                    case ZSTD -> ClusterCodec.zstd();
                },
                tables.geometry().clusterBytes());
        return new Image(
                tables,
                cipher == null ? data : data.through(LuksDevice.whole(data.gate(), cipher)),
                options.passDiscardRequest(),
                options.discardNoUnref(),
                compressed,
                backing);
    }

    static Tables.Settings settings(Header header, Qcow2Options options) throws BlockException {
        int entryBytes = header.geometry().entryWords() * Long.BYTES;
        Caches caches = options.caches(header.size(), header.clusterBytes(), entryBytes);
        boolean lazy = switch (options.lazyRefcounts()) {
            case AS_IN_IMAGE -> header.has(Feature.LAZY_REFCOUNTS);
            case ON -> true;
            case OFF -> false;
        };
        // The L2 cache holds only the tables that exist. Its limit is not cut to the disk's size, because a cache that
        // is half dirty forces a commit.
        long l2Limit = options.caches(Long.MAX_VALUE / 2, header.clusterBytes(), entryBytes)
                .l2Bytes();
        return new Tables.Settings(l2Limit, caches.l2EntryBytes(), caches.refcountBytes(), lazy, discarded(options));
    }

    private static Set<Freed> discarded(Qcow2Options options) {
        EnumSet<Freed> reasons = EnumSet.of(Freed.CUT);
        if (options.passDiscardRequest()) {
            reasons.add(Freed.REQUEST);
        }
        if (options.passDiscardSnapshot()) {
            reasons.add(Freed.SNAPSHOT);
        }
        if (options.passDiscardOther()) {
            reasons.add(Freed.OTHER);
        }
        return reasons;
    }
}
