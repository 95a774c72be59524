package dev.lockstep.block.vdi;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.format.DiskFormat;
import dev.lockstep.block.format.FreshFile;
import dev.lockstep.block.format.HostFile;
import dev.lockstep.block.table.TableImage;
import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import java.util.List;

/// The VDI image format.
public final class VdiFormat implements DiskFormat {
    @Override
    public String name() {
        return "vdi";
    }

    @Override
    public Image open(Parts parts) throws BlockException {
        HostFile file = HostFile.ofData(parts.file());
        VdiLayout layout = VdiLayout.read(file);
        return TableImage.open(name(), file, layout, null, parts.readOnly(), Facts.ofBlocks(layout.blockBytes()));
    }

    @Override
    public List<Setting> settings() {
        return List.of(new Setting("static", Setting.Kind.TRUTH, "off", "Preallocate all blocks"));
    }

    @Override
    public void create(NewDisk disk) throws BlockException {
        VdiLayout layout = VdiLayout.of(disk.bytes());
        int blocks = (int) Math.ceilDiv(disk.bytes(), layout.blockBytes());
        boolean all = disk.isOn("static");
        boolean fresh = FreshFile.empty(disk.file(), layout.dataStart());
        long end = layout.dataStart() + (all ? blocks * layout.blockBytes() : 0);
        FreshFile.setExactLength(disk.file(), end);
        if (all && !fresh) {
            disk.file().zero(layout.dataStart(), end - layout.dataStart(), WriteFlag.NONE);
        }
        ByteBuffer table = ByteBuffer.allocate(1 << 20).order(ByteOrder.LITTLE_ENDIAN);
        int block = 0;
        for (long at = VdiLayout.HEADER_BYTES; at < layout.dataStart(); at += table.limit()) {
            table.clear().limit((int) Math.min(table.capacity(), layout.dataStart() - at));
            for (; table.hasRemaining(); block++) {
                table.putInt(block >= blocks ? 0 : all ? block : (int) layout.absent());
            }
            disk.file().write(at, table.rewind(), WriteFlag.NONE);
        }
        disk.file().flush();
        disk.file().write(0, layout.header(all ? blocks : 0, all), WriteFlag.NONE);
        disk.file().flush();
    }
}
