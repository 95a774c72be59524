package dev.lockstep.repagent.history;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.Units;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.Zeroes;
import dev.lockstep.block.drive.SimulatedFile;
import dev.lockstep.repagent.site.HubSite;
import dev.lockstep.repagent.site.SourceHost;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.Collection;
import java.util.List;
import java.util.Map;
import java.util.NavigableMap;
import java.util.Random;
import java.util.Set;
import java.util.SplittableRandom;
import java.util.TreeMap;
import java.util.TreeSet;
import org.jspecify.annotations.Nullable;

/// A machine's guest, and the model of everything that its disks have held.
final class Machine {
    static final int DISK_BYTES = 192 << 10;

    final String name;

    /// Every volume that the machine has had.
    final Set<String> volumeNames = new TreeSet<>();

    /// The disks that were removed from the source host, by volume name.
    final NavigableMap<String, SimulatedFile> detached = new TreeMap<>();

    /// The model of the recovered disks. It is empty unless the machine runs on the hub.
    final NavigableMap<String, SimulatedFile> recovered = new TreeMap<>();

    /// Hosts that have an outdated copy of the disks and of the agent's files.
    final List<SourceHost> formerHosts = new ArrayList<>();

    final PointAudit points;
    SourceHost source;

    /// What the running move has declared.
    Moves.Consent consent = Moves.Consent.FORBIDDEN;

    /// Whether the coming failback has a blank target, which permits a request for consent.
    boolean mayNeedConsent;

    /// What the disks of the running recovery test hold, or null.
    @Nullable
    Contents test;

    private final HubSite site;
    private final Random random;
    private final List<Contents> states = new ArrayList<>();

    Machine(String name, HubSite site, Random random, int disks) throws IOException {
        this.name = name;
        this.site = site;
        this.random = random;
        points = new PointAudit(site, this);
        source = site.addSource(name, 0);
        for (int i = 0; i < disks; i++) {
            addDisk();
        }
    }

    /// Adds a disk with data to the source host, and returns its volume name.
    String addDisk() throws IOException {
        String volume = "V" + (volumeNames.size() + 1);
        volumeNames.add(volume);
        source.blankDisk(volume, DISK_BYTES).write(0, ByteBuffer.wrap(bytes(DISK_BYTES * 2 / 3)), WriteFlag.DURABLE);
        recordState();
        return volume;
    }

    boolean isOnHub() {
        return !recovered.isEmpty();
    }

    /// Returns what the guest's disks hold.
    Contents contents() {
        return Contents.of(isOnHub() ? recovered : source.disks);
    }

    /// Allows the present contents as a recovery point.
    void recordState() {
        states.add(Contents.of(isOnHub() ? Map.of() : detached).overwrittenBy(contents()));
    }

    /// Allows what a deposed source host holds as a recovery point.
    void recordState(Contents deposed) {
        states.add(deposed);
        recordState();
    }

    int newestState() {
        return states.size() - 1;
    }

    Contents state(int number) {
        return states.get(number);
    }

    /// Returns the number of the last state in which the disks had these contents.
    int find(Contents found, String subject) {
        int number = newestState();
        while (number >= 0 && !found.isPartOf(states.get(number))) {
            number--;
        }
        Invariant.POINT.require(
                number >= 0,
                "the disks never were as %s with %s, which differs from the present in %s"
                        .formatted(
                                subject,
                                found.volumes().keySet(),
                                found.differences(states.getLast()).limit(8).toList()));
        return number;
    }

    /// Makes a few small changes, wherever the guest runs.
    void work() throws IOException {
        for (int left = 1 + random.nextInt(3); left > 0; left--) {
            var disk = pick((isOnHub() ? recovered : source.disks).entrySet());
            int length = 1 + random.nextInt(3 * Contents.BLOCK_BYTES / Units.SECTOR_BYTES);
            // A guest keeps writing to its log, which is at the start.
            long sector =
                    random.nextInt(3) == 0 ? 0 : random.nextLong(disk.getValue().size() / Units.SECTOR_BYTES - length);
            length *= Units.SECTOR_BYTES;
            write(
                    disk.getKey(),
                    sector * Units.SECTOR_BYTES,
                    random.nextInt(6) == 0 ? new byte[length] : bytes(length));
        }
    }

    /// Overwrites a whole disk on the source host.
    void rewriteDisk() throws IOException {
        String volume = pick(source.disks.keySet());
        for (int at = 0; at < DISK_BYTES; at += DISK_BYTES / 3) {
            write(volume, at, bytes(DISK_BYTES / 3));
        }
    }

    void write(String volume, long offset, byte[] data) throws IOException {
        if (isOnHub()) {
            try (BlockDevice disk = site.connect(name + "/" + volume)) {
                change(disk, offset, data, true);
            }
            change(recovered.get(volume), offset, data, true);
        } else {
            source.run(() -> change(source.guest(volume), offset, data, random.nextBoolean()));
        }
        recordState();
    }

    private static void change(BlockDevice disk, long offset, byte[] data, boolean flushes) throws BlockException {
        if (Zeroes.fill(ByteBuffer.wrap(data))) {
            disk.zero(offset, data.length, WriteFlag.UNMAP);
        } else {
            disk.write(offset, ByteBuffer.wrap(data), WriteFlag.NONE);
        }
        if (flushes) {
            disk.flush();
        }
    }

    /// Writes as a guest that is not the machine's present one, and returns whether its agent has accepted that.
    boolean writeAsStray(SourceHost host) {
        try {
            host.write(host.disks.firstKey(), 0, bytes(Contents.BLOCK_BYTES));
            return true;
        } catch (IOException _) {
            return false;
        }
    }

    byte[] bytes(int length) {
        byte[] bytes = new byte[length];
        new SplittableRandom(random.nextLong()).nextBytes(bytes);
        return bytes;
    }

    <T> T pick(Collection<T> all) {
        return List.copyOf(all).get(random.nextInt(all.size()));
    }
}
