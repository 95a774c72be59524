package dev.lockstep.cluster.simulation.libvirt;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.runtime.Task;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.Set;

/// A guest that keeps counters on its first disk, which reveal a lost write and a second instance.
final class CountingGuest implements Workload {
    private static final int OFFSET = 4096;
    private static final int SECTOR_BYTES = 512;

    private final FakeInstance instance;
    private final BlockDevice disk;
    private final long bootNanos = Time.nanos();
    private boolean loaded;
    private int writes;
    private int faults;
    private int shutdowns;
    private int steps;
    private Task.Action onShutdown = () -> {};

    CountingGuest(FakeInstance instance) {
        this.instance = instance;
        disk = instance.disks().values().iterator().next();
    }

    @Override
    public Duration step() throws IOException {
        ByteBuffer sector = ByteBuffer.allocate(SECTOR_BYTES);
        disk.read(OFFSET, sector);
        if (!loaded) {
            loaded = true;
            faults = sector.getInt(4);
            shutdowns = sector.getInt(8);
        } else if (sector.getInt(0) != writes) {
            faults++;
        }
        writes = sector.getInt(0) + 1;
        store();
        steps++;
        return Duration.ofSeconds(1);
    }

    @Override
    public void shutDown() throws IOException, InterruptedException {
        onShutdown.run();
        shutdowns++;
        store();
    }

    private void store() throws BlockException {
        ByteBuffer sector =
                ByteBuffer.allocate(SECTOR_BYTES).putInt(writes).putInt(faults).putInt(shutdowns);
        disk.write(OFFSET, sector.clear(), Set.of());
        disk.flush();
    }

    /// Sets what the guest does while it shuts down.
    void onShutdown(Task.Action action) {
        onShutdown = action;
    }

    FakeInstance instance() {
        return instance;
    }

    long bootNanos() {
        return bootNanos;
    }

    /// Returns how many writes of this boot were acknowledged.
    int steps() {
        return steps;
    }

    /// Returns how often this or an earlier boot has read another count than it had written.
    int faults() {
        return faults;
    }

    /// Returns how many boots have ended with an orderly shutdown.
    int shutdowns() {
        return shutdowns;
    }

    /// Durably stores a word on all disks, in the UEFI variables and in the TPM.
    void write(String word) throws IOException, InterruptedException {
        boolean _ = instance.execute(() -> {
            for (BlockDevice each : instance.disks().values()) {
                each.write(
                        0,
                        ByteBuffer.allocate(SECTOR_BYTES)
                                .put(word.getBytes(UTF_8))
                                .clear(),
                        Set.of());
                each.flush();
            }
            return true;
        });
        instance.setVariable(word);
        instance.setTpm(word);
    }

    /// Checks that all those places have the word of [#write].
    void assertHas(String word) throws IOException, InterruptedException {
        for (BlockDevice each : instance.disks().values()) {
            ByteBuffer sector = ByteBuffer.allocate(SECTOR_BYTES);
            each.read(0, sector);
            assertEquals(word, new String(sector.array(), UTF_8).replace("\0", ""), each.description());
        }
        assertEquals(word, instance.variable(), "the UEFI variables");
        assertEquals(word, instance.tpm(), "the TPM");
    }
}
