package dev.lockstep.block.qcow;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.format.DiskFormat;
import dev.lockstep.block.format.FreshFile;
import dev.lockstep.block.format.HostFile;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.table.TableImage;
import java.util.List;
import java.util.Map;

/// The qcow (version 1) image format.
public final class QcowFormat implements DiskFormat {
    private static final String BACKING_FILE = "backing_file";

    @Override
    public String name() {
        return "qcow";
    }

    @Override
    public Image open(Parts parts) throws BlockException {
        HostFile file = HostFile.ofData(parts.file());
        QcowLayout layout = QcowLayout.read(file);
        String name = layout.backingFile();
        Facts facts = new Facts((int) layout.blockBytes(), name.isEmpty() ? null : name, null, false, Map.of());
        Gate below = parts.backing(name, "");
        return TableImage.open(name(), file, layout, below, parts.readOnly(), facts);
    }

    @Override
    public List<Setting> settings() {
        return List.of(
                new Setting(BACKING_FILE, Setting.Kind.TEXT, null, "File name of a base image"),
                new Setting("backing_fmt", Setting.Kind.TEXT, null, "Format of the base image (not recorded)"));
    }

    @Override
    public void create(NewDisk disk) throws BlockException {
        QcowLayout layout = QcowLayout.of(disk.bytes(), disk.get(BACKING_FILE));
        Gate file = disk.file();
        if (!FreshFile.empty(file, layout.dataStart())) {
            file.zero(0, layout.dataStart(), WriteFlag.NONE);
        }
        FreshFile.setLength(file, layout.dataStart());
        file.flush();
        file.write(0, layout.header(), WriteFlag.NONE);
        file.flush();
    }
}
