package dev.lockstep.block.journal;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.crash.CrashStates;
import dev.lockstep.block.crash.RecordingDevice;
import dev.lockstep.block.file.FileContents;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.NoSuchFileException;
import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.function.UnaryOperator;

/// An in-memory directory that simulates power failures: unsynced data may be lost, and the latest deletions may be
/// undone. As in a real file system, directory operations stay in order, and creating a file syncs them.
public final class RecordedDirectory implements SegmentDirectory {
    /// A file with the instants of its creation and deletion.
    private record FileLifetime(String name, long created, long deleted) {}

    /// Every file ever created, in the order used by the crash states.
    private final List<FileLifetime> lifetimes = new ArrayList<>();

    private final List<RecordingDevice> devices = new ArrayList<>();
    private final Map<String, Integer> present = new LinkedHashMap<>();
    private final UnaryOperator<BlockDevice> journalFault;

    /// @param images the initial files, named `image-0` and so on
    /// @param journalFault wraps the journal's files
    public RecordedDirectory(List<byte[]> images, UnaryOperator<BlockDevice> journalFault) {
        this.journalFault = journalFault;
        images.forEach(image -> add("image-" + devices.size(), image, 0));
    }

    /// Returns the directory as a crash left it.
    public static RecordedDirectory after(RecordedDirectory before, CrashStates.State crash, Random random) {
        RecordedDirectory after = new RecordedDirectory(List.of(), device -> device);
        long synced = before.lifetimes.stream()
                .mapToLong(FileLifetime::created)
                .filter(created -> created <= crash.instant())
                .max()
                .orElse(0);
        long[] deletions = before.lifetimes.stream()
                .mapToLong(FileLifetime::deleted)
                .filter(deleted -> deleted > synced)
                .distinct()
                .toArray();
        long back = Math.min(crash.instant(), deletions[random.nextInt(deletions.length)]);
        for (int index = before.lifetimes.size() - 1; index >= 0; index--) {
            FileLifetime file = before.lifetimes.get(index);
            boolean exists =
                    file.created <= crash.instant() && !after.present.containsKey(file.name) && file.deleted >= back;
            if (exists) {
                after.add(file.name, crash.files().get(index), 0);
            }
        }
        return after;
    }

    public CrashStates crashes() {
        return new CrashStates(devices.toArray(RecordingDevice[]::new));
    }

    public long tick() {
        return devices.getFirst().tick();
    }

    private BlockDevice add(String name, byte[] contents, long created) {
        RecordingDevice device = devices.isEmpty()
                ? new RecordingDevice(contents)
                : devices.getFirst().beside(contents);
        present.put(name, devices.size());
        lifetimes.add(new FileLifetime(name, created, Long.MAX_VALUE));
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
    public FileContents contents(String name) throws IOException {
        byte[] bytes = device(name).contents();
        return new FileContents() {
            @Override
            public long byteSize() {
                return bytes.length;
            }

            @Override
            public ByteBuffer read(long position, int length) {
                return ByteBuffer.wrap(bytes).slice((int) position, length);
            }

            @Override
            public void close() {}
        };
    }

    @Override
    public void delete(String name) {
        Integer index = present.remove(name);
        if (index != null) {
            lifetimes.set(index, new FileLifetime(name, lifetimes.get(index).created, tick()));
        }
    }
}
