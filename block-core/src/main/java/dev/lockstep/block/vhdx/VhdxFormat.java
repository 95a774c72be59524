package dev.lockstep.block.vhdx;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.format.Backing;
import dev.lockstep.block.format.CheckResult;
import dev.lockstep.block.format.ContentId;
import dev.lockstep.block.format.DiskFormat;
import dev.lockstep.block.format.Fields;
import dev.lockstep.block.format.FreshFile;
import dev.lockstep.block.format.HostFile;
import dev.lockstep.block.format.Parent;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.memory.MemoryDevice;
import dev.lockstep.block.overlay.BufferOverlay;
import dev.lockstep.block.overlay.ByteBudget;
import dev.lockstep.block.table.TableChecker;
import dev.lockstep.block.table.TableDevice;
import dev.lockstep.block.table.TableMap;
import dev.lockstep.block.vhdx.Metadata.Place;
import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import java.nio.charset.StandardCharsets;
import java.util.List;
import java.util.Map;

/// The VHDX image format.
public final class VhdxFormat implements DiskFormat {
    private static final long GIBIBYTE = 1L << 30;
    private static final long SIZE_MAX = 64 << 10;
    private static final String SIGNATURE = "vhdxfile";
    private static final String BLOCK_SIZE = "block_size";
    private static final String LOG_SIZE = "log_size";
    private static final String SUBFORMAT = "subformat";
    private static final String ZERO_STATE = "block_state_zero";
    private static final long PAYLOAD_BLOCK_ZERO = 2;

    @Override
    public String name() {
        return "vhdx";
    }

    /// Replays the log first: into the file, or in memory if the image is read-only.
    @Override
    public Image open(Parts parts) throws BlockException {
        HostFile file = HostFile.ofData(parts.file());
        Fields mark = Fields.read(file, "VHDX", 0, Long.BYTES, ByteOrder.LITTLE_ENDIAN);
        mark.require(mark.has(0, SIGNATURE), "its signature is missing");
        VhdxHeader header = VhdxHeader.read(file);
        boolean logged = header.hasLog();
        if (logged) {
            VhdxLog log = VhdxLog.open(file, header);
            file = parts.readOnly() ? copy(parts.file(), log.fileBytes()) : file;
            log.replay(file);
            header = header.rewrite(file, false);
        }
        VhdxLayout layout = VhdxLayout.read(file, header);
        Parent parent = layout.parent();
        if (parent != null && !parts.readOnly()) {
            throw file.readOnly("a differencing VHDX");
        }
        Facts facts = new Facts(
                (int) layout.blockBytes(),
                parent == null || parent.name().isEmpty() ? null : parent.name(),
                parent == null ? null : name(),
                logged && parts.readOnly(),
                Map.of());
        HostFile held = file;
        VhdxHeader current = header;
        Backing backing = new Backing(
                parent == null
                        ? null
                        : parent.open(
                                parts, name(), found -> VhdxHeader.read(found).dataWriteGuid()));
        // An image with a parent is read-only, so it never records another ID.
        ContentId id = new ContentId(() -> current.rewrite(held, true), () -> {});
        TableMap map = new TableMap(held, layout, backing, id);
        TableDevice.openLog(held, map, parts.readOnly());
        return new Image(new VhdxDisk(held, map, backing, parts.readOnly(), id), facts, (repair, listener) -> {
            CheckResult result = TableChecker.check(map, repair, listener);
            return logged && !parts.readOnly() ? result.plus(CheckResult.ONE_FIXED) : result;
        });
    }

    private static HostFile copy(Gate file, long bytes) throws BlockException {
        return HostFile.ofData(new Gate(new BufferOverlay(
                file.description(), file, new MemoryDevice(bytes), VhdxHeader.BYTES, ByteBudget.unlimited())));
    }

    @Override
    public List<Setting> settings() {
        return List.of(
                new Setting(LOG_SIZE, Setting.Kind.SIZE, "1048576", "Log size, a multiple of 1M"),
                new Setting(
                        BLOCK_SIZE,
                        Setting.Kind.SIZE,
                        "0",
                        "Block size, a power of two from 1M to 256M; 0 chooses it from the disk size"),
                new Setting(SUBFORMAT, Setting.Kind.TEXT, null, "dynamic (the default) or fixed"),
                new Setting(
                        ZERO_STATE,
                        Setting.Kind.TRUTH,
                        null,
                        "Mark the blocks of a dynamic image as zero instead of not present"));
    }

    private static long blockBytes(NewDisk disk) {
        long asked = disk.size(BLOCK_SIZE);
        if (asked > 0) {
            return asked;
        }
        long gibibytes = disk.bytes() / GIBIBYTE;
        int mebibytes = gibibytes >= 32 << 10 ? 64 : gibibytes >= 100 ? 32 : gibibytes >= 1 ? 16 : 8;
        return mebibytes * VhdxLayout.MEBIBYTE;
    }

    @Override
    public void create(NewDisk disk) throws BlockException {
        long block = blockBytes(disk);
        long log = disk.size(LOG_SIZE);
        long size = Math.ceilDiv(disk.bytes(), 512) * 512;
        require(
                Long.bitCount(block) == 1 && block >= VhdxLayout.MEBIBYTE && block <= 256 * VhdxLayout.MEBIBYTE,
                "block_size must be a power of two from 1M to 256M");
        require(
                log >= VhdxLayout.MEBIBYTE && log <= VhdxLog.BYTES_MAX && log % VhdxLayout.MEBIBYTE == 0,
                "log_size must be a multiple of 1M, at most 256M");
        require(size <= SIZE_MAX * GIBIBYTE, "the maximum size is 64 TiB");
        boolean fixed = disk.get(SUBFORMAT).equals("fixed");
        require(fixed || List.of("", "dynamic").contains(disk.get(SUBFORMAT)), "subformat must be dynamic or fixed");
        long blocks = Math.ceilDiv(size, block);
        long entries = blocks + blocks / ((512L << 23) / block);
        long start = VhdxHeader.END + log;
        Place table = new Place(
                start,
                Math.max(1, Math.ceilDiv(entries * Long.BYTES, VhdxLayout.MEBIBYTE)) * VhdxLayout.MEBIBYTE,
                true);
        Place items = new Place(table.end(), VhdxLayout.MEBIBYTE, true);
        VhdxLayout layout = new VhdxLayout(size, block, table.start(), (512L << 23) / block, items.end(), null);
        Gate file = disk.file();
        long end = items.end() + (fixed ? blocks * block : 0);
        if (!FreshFile.empty(file, items.end())) {
            file.zero(0, Math.min(file.size(), end), WriteFlag.NONE);
        }
        FreshFile.setExactLength(file, end);
        if (fixed || disk.isOn(ZERO_STATE)) {
            writeTable(file, layout, table, fixed);
        }
        Metadata.writeRegions(file, table, items);
        Metadata.writeItems(file, items, block, size, fixed);
        VhdxHeader _ = VhdxHeader.of(VhdxHeader.END, log).rewrite(HostFile.ofData(file), true);
        byte[] mark = (SIGNATURE + "Lockstep").getBytes(StandardCharsets.US_ASCII);
        file.write(0, ByteBuffer.wrap(mark), WriteFlag.NONE);
        file.flush();
    }

    /// Writes the table: consecutive allocated blocks if `fixed`, otherwise zero blocks.
    private static void writeTable(Gate file, VhdxLayout layout, Place table, boolean fixed) throws BlockException {
        ByteBuffer entries = ByteBuffer.allocate((int) table.bytes()).order(ByteOrder.LITTLE_ENDIAN);
        for (long block = 0; block * layout.blockBytes() < layout.size(); block++) {
            long place = layout.reservedEnd() + block * layout.blockBytes();
            entries.putLong((int) layout.index(block) * Long.BYTES, fixed ? layout.entry(place) : PAYLOAD_BLOCK_ZERO);
        }
        file.write(table.start(), entries, WriteFlag.NONE);
    }

    private static void require(boolean possible, String rule) throws BlockException {
        if (!possible) {
            throw new BlockException(Kind.INVALID, "cannot create the VHDX image: " + rule);
        }
    }
}
