package dev.lockstep.block.vhd;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.format.CheckResult;
import dev.lockstep.block.format.DiskFormat;
import dev.lockstep.block.format.Fields;
import dev.lockstep.block.format.FreshFile;
import dev.lockstep.block.format.HostFile;
import dev.lockstep.block.format.Parent;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.raw.RawDevice;
import dev.lockstep.block.table.TableImage;
import java.nio.ByteBuffer;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.UUID;

/// The VHD image format, which QEMU calls `vpc`.
public final class VhdFormat implements DiskFormat {
    private static final String SUBFORMAT = "subformat";
    private static final String FORCE_SIZE = "force_size";
    private static final String SIZE_BY = "force_size_calc";

    /// The offset of the parent's UUID in the dynamic header.
    private static final int PARENT_ID = 40;

    @Override
    public String name() {
        return "vpc";
    }

    @Override
    public Image open(Parts parts) throws BlockException {
        HostFile file = HostFile.ofData(parts.file());
        Footer footer = Footer.read(file, parts.option(SIZE_BY));
        if (footer.type() == DiskType.FIXED) {
            return new Image(
                    RawDevice.window(parts.file(), 0, footer.size()), Facts.ofBlocks(0), (_, _) -> CheckResult.CLEAN);
        }
        Fields header = VhdLayout.header(file, footer);
        VhdLayout layout = VhdLayout.read(header, footer);
        if (footer.type() == DiskType.DYNAMIC) {
            return TableImage.open(name(), file, layout, null, parts.readOnly(), Facts.ofBlocks(layout.blockBytes()));
        }
        if (!parts.readOnly()) {
            throw file.readOnly("a differencing VHD");
        }
        UUID id = new UUID(header.u64(PARENT_ID), header.u64(PARENT_ID + Long.BYTES));
        Parent parent = new Parent(
                ParentName.of(header), "UUID", id.equals(new UUID(0, 0)) ? List.of() : List.of(id.toString()));
        Facts facts = new Facts(
                (int) layout.blockBytes(), parent.name().isEmpty() ? null : parent.name(), name(), false, Map.of());
        Gate below = parent.open(
                parts, name(), found -> Footer.read(found, "current_size").id().toString());
        return TableImage.open(name(), file, layout, below, true, facts);
    }

    @Override
    public List<String> options() {
        return List.of(SIZE_BY);
    }

    @Override
    public List<Setting> settings() {
        return List.of(
                new Setting(SUBFORMAT, Setting.Kind.TEXT, null, "dynamic (the default) or fixed"),
                new Setting(
                        FORCE_SIZE,
                        Setting.Kind.TRUTH,
                        null,
                        "Use the exact size instead of rounding it up to a CHS geometry"));
    }

    @Override
    public void create(NewDisk disk) throws BlockException {
        boolean exact = disk.isOn(FORCE_SIZE);
        Chs geometry = Chs.above(disk.bytes(), exact);
        long size = geometry.length(disk.bytes());
        Gate file = disk.file();
        switch (disk.get(SUBFORMAT)) {
            case "", "dynamic" -> createDynamic(file, Footer.of(DiskType.DYNAMIC, size, geometry, exact));
            case "fixed" -> {
                if (!FreshFile.empty(file, size)) {
                    file.zero(0, size, WriteFlag.NONE);
                }
                FreshFile.setExactLength(file, size + Footer.BYTES);
                Footer footer = Footer.of(DiskType.FIXED, size, geometry, exact);
                file.write(file.size() - Footer.BYTES, footer.bytes(), WriteFlag.NONE);
                file.flush();
            }
            default ->
                throw new BlockException(
                        Kind.INVALID,
                        "cannot create the VHD image: subformat must be dynamic or fixed, not '%s'"
                                .formatted(disk.get(SUBFORMAT)));
        }
    }

    static void createDynamic(Gate file, Footer footer) throws BlockException {
        VhdLayout layout = VhdLayout.of(footer);
        boolean _ = FreshFile.empty(file, layout.dataStart());
        FreshFile.setExactLength(file, layout.dataStart() + Footer.BYTES);
        byte[] table = new byte[(int) (layout.dataStart() - layout.tableStart())];
        Arrays.fill(table, (byte) 0xff);
        file.write(layout.tableStart(), ByteBuffer.wrap(table), WriteFlag.NONE);
        file.write(Footer.BYTES, layout.header(), WriteFlag.NONE);
        file.write(layout.dataStart(), footer.bytes().duplicate(), WriteFlag.NONE);
        file.flush();
        file.write(0, footer.bytes(), WriteFlag.NONE);
        file.flush();
    }
}
