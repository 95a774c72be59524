package dev.lockstep.block.parallels;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.format.DiskFormat;
import dev.lockstep.block.format.FreshFile;
import dev.lockstep.block.format.HostFile;
import dev.lockstep.block.table.TableImage;
import java.util.List;
import java.util.Map;

/// The Parallels image format.
public final class ParallelsFormat implements DiskFormat {
    private static final String CLUSTER_SIZE = "cluster_size";

    @Override
    public String name() {
        return "parallels";
    }

    @Override
    public Image open(Parts parts) throws BlockException {
        HostFile file = HostFile.ofData(parts.file());
        ParallelsLayout layout = ParallelsLayout.read(file);
        Facts facts = new Facts((int) layout.blockBytes(), null, null, layout.isInUse(), Map.of());
        return TableImage.open(name(), file, layout, null, parts.readOnly(), facts, () -> layout.dropExtension(file));
    }

    @Override
    public List<Setting> settings() {
        return List.of(new Setting(CLUSTER_SIZE, Setting.Kind.SIZE, "1048576", "Cluster size in bytes"));
    }

    @Override
    public void create(NewDisk disk) throws BlockException {
        ParallelsLayout layout = ParallelsLayout.of(disk.bytes(), disk.size(CLUSTER_SIZE));
        if (!FreshFile.empty(disk.file(), layout.dataStart())) {
            disk.file().zero(0, layout.dataStart(), WriteFlag.NONE);
        }
        FreshFile.setExactLength(disk.file(), layout.dataStart());
        disk.file().flush();
        disk.file().write(0, layout.header(), WriteFlag.NONE);
        disk.file().flush();
    }
}
