package dev.lockstep.block.qcow2;

import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.crash.RecordingDevice;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.qcow2.layout.Feature;
import dev.lockstep.block.qcow2.layout.Header;
import java.util.ArrayList;
import java.util.List;
import java.util.Random;
import org.jspecify.annotations.Nullable;

/// Changes an image's header in a crash test, and checks that a crash leaves the old or the new header, never
/// a mix. Each change is durable when it returns.
final class HeaderChanges {
    private static final int NAME_BYTES_MAX = 1023;

    /// The size of the rest of the header, including the backing format.
    private static final int FIELDS_BYTES = 144;

    /// The values of the header's fields and extensions.
    private record Fields(
            @Nullable String backing,
            @Nullable String format,
            @Nullable String dataFile,
            boolean lazy,
            int version) {
        static Fields by(Header header) {
            return new Fields(
                    header.backingFile(),
                    header.backingFormat(),
                    header.externalDataFile(),
                    header.has(Feature.LAZY_REFCOUNTS),
                    header.version());
        }
    }

    private record Change(long began, long ended, Fields fields) {}

    private interface Work {
        void run() throws BlockException;
    }

    private final ImageSpec spec;
    private final List<Change> changes = new ArrayList<>();

    HeaderChanges(ImageSpec spec) {
        this.spec = spec;
    }

    /// Applies a random header change.
    void step(Random random, Qcow2Device device, RecordingDevice clock) throws BlockException {
        if (changes.isEmpty()) {
            changes.add(new Change(0, 0, fields(clock)));
        }
        switch (random.nextInt(spec.external() ? 4 : 3)) {
            case 0 -> {
                boolean lazy = random.nextBoolean() && !spec.old();
                change(clock, () -> device.amend(new Amendment(null, lazy, null, null)));
            }
            case 3 -> {
                String name = name(random);
                change(clock, () -> device.amend(new Amendment(null, null, name, null)));
            }
            default -> {
                String name = random.nextInt(6) == 0 ? null : name(random);
                String format = name == null || random.nextInt(4) == 0 ? null : "qcow2";
                change(clock, () -> device.changeBacking(name, format));
            }
        }
    }

    /// Returns a random name short enough for two such names to fit in the header cluster.
    private String name(Random random) {
        int cluster = spec.clusterBytes();
        int shared = spec.external() ? cluster / 4 - 200 : (cluster - FIELDS_BYTES) / 2;
        shared = Math.min(spec.external() ? NAME_BYTES_MAX / 2 : NAME_BYTES_MAX, shared);
        int bytes = random.nextBoolean() ? shared : 1 + random.nextInt(shared);
        return Character.toString('a' + random.nextInt(26)).repeat(bytes);
    }

    private void change(RecordingDevice clock, Work work) throws BlockException {
        long began = clock.tick();
        work.run();
        changes.add(new Change(began, clock.tick(), fields(clock)));
    }

    private static Fields fields(RecordingDevice disk) throws BlockException {
        return Fields.by(Qcow2Device.header(new Gate(disk)));
    }

    /// Asserts that the header is valid for a crash at the given instant.
    void check(long instant, Gate file) throws BlockException {
        if (changes.isEmpty()) {
            return;
        }
        List<Fields> possible = new ArrayList<>();
        for (Change change : changes) {
            if (change.ended <= instant) {
                possible.clear();
            }
            if (change.began <= instant) {
                possible.add(change.fields);
            }
        }
        Fields found = Fields.by(Qcow2Device.header(file));
        assertTrue(possible.contains(found), () -> found + ", not one of " + possible);
    }
}
