package dev.lockstep.block.vmdk;

import static dev.lockstep.block.Units.SECTOR_BYTES;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.format.DiskFormat.NewDisk;
import dev.lockstep.block.format.DiskFormat.Setting;
import dev.lockstep.block.format.FreshFile;
import dev.lockstep.block.format.HostFile;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.text.ControlCharacters;
import dev.lockstep.block.text.ShellWords;
import dev.lockstep.block.text.TextFile;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.concurrent.ThreadLocalRandom;
import org.jspecify.annotations.Nullable;

/// Creates the descriptor and the extents of a VMDK.
record VmdkCreator(NewDisk disk) {
    static final List<Setting> SETTINGS = List.of(
            text("adapter_type", "ide (the default), lsilogic, buslogic or legacyESX"),
            text("backing_file", "File name of a base image, which must be a VMDK"),
            text("backing_fmt", "vmdk"),
            booleanSetting("compat6", "off", "Use virtual hardware version 6"),
            new Setting("hwversion", Setting.Kind.TEXT, "undefined", "Virtual hardware version"),
            text(
                    "subformat",
                    "monolithicSparse (the default), monolithicFlat, twoGbMaxExtentSparse,"
                            + " twoGbMaxExtentFlat or streamOptimized"),
            text("toolsversion", "Version of VMware Tools in the guest"),
            booleanSetting("zeroed_grain", null, "Allow table entries that mark a grain as zeroed"));

    private static final long SPLIT_BYTES = 2L << 30;
    private static final int SECTORS = 63;
    private static final List<String> ADAPTERS = List.of("ide", "lsilogic", "buslogic", "legacyESX", "pvscsi");

    private static Setting text(String name, String help) {
        return new Setting(name, Setting.Kind.TEXT, null, help);
    }

    private static Setting booleanSetting(String name, @Nullable String initial, String help) {
        return new Setting(name, Setting.Kind.TRUTH, initial, help);
    }

    void create() throws BlockException {
        String type = disk.get("subformat");
        switch (type) {
            case "", "monolithicSparse" -> createOne("monolithicSparse", false);
            case "streamOptimized" -> createOne(type, true);
            case "monolithicFlat" -> createSeveral(type, "-flat", true, Long.MAX_VALUE);
            case "twoGbMaxExtentFlat" -> createSeveral(type, "-f%03d", true, SPLIT_BYTES);
            case "twoGbMaxExtentSparse" -> createSeveral(type, "-s%03d", false, SPLIT_BYTES);
            default -> throw invalid("unknown subformat '%s'; see -o help".formatted(type));
        }
    }

    private long bytes() {
        return Math.ceilDiv(disk.bytes(), SECTOR_BYTES) * SECTOR_BYTES;
    }

    private void createOne(String type, boolean packed) throws BlockException {
        SparseLayout layout = SparseLayout.of(bytes(), true, packed, disk.isOn("zeroed_grain"));
        // Readers take the extent from the header, so this name need not be exact.
        String name = disk.name().replaceAll("[\"\\v\\p{Cntrl}]", "_");
        String extent = "RW %d SPARSE \"%s\"\n".formatted(bytes() / SECTOR_BYTES, name);
        byte[] text = descriptor(type, extent);
        if (text.length > layout.descriptorBytes()) {
            throw invalid("the file names are too long for its descriptor");
        }
        sparse(disk.file(), layout, text);
    }

    private static void sparse(Gate file, SparseLayout layout, byte[] text) throws BlockException {
        if (!FreshFile.empty(file, layout.dataStart())) {
            file.zero(0, layout.dataStart(), WriteFlag.NONE);
        }
        FreshFile.setExactLength(file, layout.dataStart());
        if (text.length > 0) {
            file.write(layout.descriptorStart(), ByteBuffer.wrap(text), WriteFlag.NONE);
        }
        for (long start : List.of(layout.levels().copy(), layout.levels().offset())) {
            ByteBuffer directory = layout.directory(start);
            if (directory.hasRemaining()) {
                file.write(start, directory, WriteFlag.NONE);
            }
        }
        file.flush();
        file.write(0, layout.header(), WriteFlag.NONE);
        file.flush();
    }

    /// @param suffix the format string for the end of an extent's name, given its number
    private void createSeveral(String type, String suffix, boolean flat, long longest) throws BlockException {
        String name = disk.name();
        int dot = name.lastIndexOf('.');
        String stem = dot > 0 ? name.substring(0, dot) : name;
        String ending = dot > 0 ? name.substring(dot) : "";
        if (flat && !disk.get("backing_file").isEmpty()) {
            throw invalid("a flat image cannot have a backing file; use a sparse subformat");
        }
        requireRecordable(name);
        long count = Math.max(1, Math.ceilDiv(bytes(), longest));
        if (count > Descriptor.EXTENTS_MAX) {
            throw invalid("a split image is limited to 8 TiB; use -o subformat=monolithicFlat");
        }
        List<String> files = new ArrayList<>();
        StringBuilder extents = new StringBuilder();
        for (int index = 0; index < count; index++) {
            // Without a directory, a name with a colon would be taken for a protocol or a drive.
            files.add((name.contains(":") ? "./" : "") + stem + suffix.formatted(index + 1) + ending);
            long sectors = Math.min(bytes() - index * longest, longest) / SECTOR_BYTES;
            extents.append("RW %d %s \"%s\"%s\n"
                    .formatted(sectors, flat ? "FLAT" : "SPARSE", files.getLast(), flat ? " 0" : ""));
        }
        byte[] text = descriptor(type, extents.toString());
        if (text.length > Descriptor.BYTES_MAX) {
            throw invalid("the descriptor would be larger than 1 MiB; use a shorter file name");
        }
        for (int index = 0; index < count; index++) {
            long length = Math.min(bytes() - index * longest, longest);
            disk.extents().make(files.get(index), gate -> extent(gate, length, flat));
        }
        boolean _ = FreshFile.empty(disk.file(), SECTOR_BYTES);
        byte[] whole = new byte[Math.ceilDiv(text.length, SECTOR_BYTES) * SECTOR_BYTES];
        Arrays.fill(whole, text.length, whole.length, (byte) '\n');
        System.arraycopy(text, 0, whole, 0, text.length);
        FreshFile.setExactLength(disk.file(), whole.length);
        disk.file().write(0, ByteBuffer.wrap(whole), WriteFlag.NONE);
        disk.file().flush();
    }

    private void extent(Gate file, long length, boolean flat) throws BlockException {
        if (flat) {
            boolean _ = FreshFile.empty(file, length);
            FreshFile.setExactLength(file, length);
        } else {
            SparseLayout layout = SparseLayout.of(length, false, false, disk.isOn("zeroed_grain"));
            sparse(file, layout, new byte[0]);
        }
    }

    private byte[] descriptor(String type, String extents) throws BlockException {
        String adapter = disk.get("adapter_type").isEmpty() ? "ide" : disk.get("adapter_type");
        int heads = adapter.equals("ide") ? 16 : 255;
        String version = disk.get("hwversion");
        if (version.isEmpty() || version.equals("undefined")) {
            version = disk.isOn("compat6") ? "6" : "4";
        }
        String tools = disk.get("toolsversion");
        String backing = disk.get("backing_file");
        if (!ADAPTERS.contains(adapter)) {
            throw invalid("adapter_type must be one of %s, not '%s'".formatted(String.join(", ", ADAPTERS), adapter));
        }
        for (String value : List.of(version, tools, backing)) {
            requireRecordable(value);
        }
        if (!Descriptor.localPath(backing).equals(backing)) {
            throw invalid("'%s' would be parsed as a Windows path; use %s"
                    .formatted(backing, ShellWords.quoted("./" + backing)));
        }
        boolean ascii = StandardCharsets.US_ASCII.newEncoder().canEncode(extents + backing);
        String[] parent = {"ffffffff"};
        if (!backing.isEmpty()) {
            disk.extents().look(backing, gate -> parent[0] = cid(gate));
        }
        return """
            # Disk DescriptorFile
            version=1
            %sCID=%08x
            parentCID=%s
            createType="%s"
            %s
            # Extent description
            %s
            # The Disk Data Base
            #DDB

            ddb.virtualHWVersion = "%s"
            ddb.geometry.cylinders = "%d"
            ddb.geometry.heads = "%d"
            ddb.geometry.sectors = "%d"
            ddb.adapterType = "%s"
            ddb.toolsVersion = "%s"
            """.formatted(
                        ascii ? "" : "encoding=\"UTF-8\"\n",
                        ThreadLocalRandom.current().nextInt(1, Integer.MAX_VALUE),
                        parent[0],
                        type,
                        backing.isEmpty() ? "" : "parentFileNameHint=\"%s\"\n".formatted(backing),
                        extents,
                        version,
                        bytes() / SECTOR_BYTES / SECTORS / heads,
                        heads,
                        SECTORS,
                        adapter,
                        tools.isEmpty() ? "2147483647" : tools)
                .getBytes(StandardCharsets.UTF_8);
    }

    /// Returns the CID of the parent.
    private static String cid(Gate gate) throws BlockException {
        return VmdkFormat.text(HostFile.ofData(gate)).read().cid();
    }

    /// Rejects a name that would not read back from a descriptor, which has no escape sequences.
    private static void requireRecordable(String name) throws BlockException {
        if (!name.equals(TextFile.strip(name)) || !name.matches("[^\"\\\\\\v\\p{Cntrl}\\ufeff\\ufffd]*")) {
            throw invalid(("a descriptor cannot record '%s'; use a name without double quotes, backslashes, control"
                            + " characters, or spaces at either end")
                    .formatted(ControlCharacters.escape(name)));
        }
    }

    private static BlockException invalid(String problem) {
        return new BlockException(Kind.INVALID, "cannot create the VMDK image: " + problem);
    }
}
