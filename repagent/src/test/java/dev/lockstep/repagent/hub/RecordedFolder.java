package dev.lockstep.repagent.hub;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.crash.CrashStates;
import dev.lockstep.block.crash.RecordingDevice;
import java.io.IOException;
import java.lang.foreign.Arena;
import java.lang.foreign.MemorySegment;
import java.nio.file.NoSuchFileException;
import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.function.UnaryOperator;

/// A folder in memory that loses power: what was not synced is there or not, and the files that
/// were deleted last come back. A file system keeps the order of what happened in a folder, and
/// making a file syncs it.
final class RecordedFolder implements Folder {
    /// A file that was there from one moment to another.
    private record Lived(String name, long created, long deleted) {}

    /// All files that ever were, in the order in which the crash has them.
    private final List<Lived> lives = new ArrayList<>();

    private final List<RecordingDevice> devices = new ArrayList<>();
    private final Map<String, Integer> present = new LinkedHashMap<>();
    private final UnaryOperator<BlockDevice> journalFault;

    /// @param images the newest states, `image-0` and so on
    /// @param journalFault what lies between the journal and its files
    RecordedFolder(List<byte[]> images, UnaryOperator<BlockDevice> journalFault) {
        this.journalFault = journalFault;
        images.forEach(image -> add("image-" + devices.size(), image, 0));
    }

    /// What a crash left.
    static RecordedFolder after(RecordedFolder before, CrashStates.State crash, Random random) {
        RecordedFolder after = new RecordedFolder(List.of(), device -> device);
        long synced = before.lives.stream()
                .mapToLong(Lived::created)
                .filter(created -> created <= crash.instant())
                .max()
                .orElse(0);
        long[] deletions = before.lives.stream()
                .mapToLong(Lived::deleted)
                .filter(deleted -> deleted > synced)
                .distinct()
                .toArray();
        long back = Math.min(crash.instant(), deletions[random.nextInt(deletions.length)]);
        for (int index = before.lives.size() - 1; index >= 0; index--) {
            Lived file = before.lives.get(index);
            boolean isThere =
                    file.created <= crash.instant() && !after.present.containsKey(file.name) && file.deleted >= back;
            if (isThere) {
                after.add(file.name, crash.files().get(index), 0);
            }
        }
        return after;
    }

    CrashStates crashes() {
        return new CrashStates(devices.toArray(RecordingDevice[]::new));
    }

    long tick() {
        return devices.getFirst().tick();
    }

    private BlockDevice add(String name, byte[] contents, long created) {
        RecordingDevice device = devices.isEmpty()
                ? new RecordingDevice(contents)
                : devices.getFirst().beside(contents);
        present.put(name, devices.size());
        lives.add(new Lived(name, created, Long.MAX_VALUE));
        devices.add(device);
        return device;
    }

    private RecordingDevice device(String name) throws IOException {
        Integer index = present.get(name);
        if (index == null) {
            throw new NoSuchFileException(name);
        }
        return devices.get(index);
    }

    @Override
    public List<String> names() {
        return List.copyOf(present.keySet());
    }

    @Override
    public BlockDevice open(String name) throws IOException {
        return device(name);
    }

    @Override
    public BlockDevice create(String name) {
        delete(name);
        return journalFault.apply(add(name, new byte[0], tick()));
    }

    @Override
    public MemorySegment map(String name, Arena arena) throws IOException {
        return MemorySegment.ofArray(device(name).contents());
    }

    @Override
    public void delete(String name) {
        Integer index = present.remove(name);
        if (index != null) {
            lives.set(index, new Lived(name, lives.get(index).created, tick()));
        }
    }
}
