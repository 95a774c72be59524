package dev.lockstep.block.crash;

import static dev.lockstep.block.Units.SECTOR_BYTES;

import dev.lockstep.block.crash.RecordingDevice.Change;
import dev.lockstep.block.crash.RecordingDevice.Recording;
import dev.lockstep.block.crash.RecordingDevice.Sync;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Comparator;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.Set;
import java.util.TreeMap;

/// Enumerates the disk states that a power failure can leave.
///
/// A change is durable once a sync that started after the change completed has itself completed. Otherwise
/// each sector independently holds any value it has had since it was last durable, and so does the file
/// length. A state that is possible at one time stays possible until the next sync completes, so it is enough
/// to examine the time just before each sync completes, and the end of the recording.
///
/// An instance supports only one query.
public final class CrashStates {
    /// One possible state after a crash.
    ///
    /// @param files each device's contents
    /// @param instant the logical time of the crash
    /// @param choice a human-readable description of which changes survived
    public record State(List<byte[]> files, long instant, String choice) {
        /// Returns the contents of the first device.
        public byte[] contents() {
            return files.getFirst();
        }
    }

    /// Validates crash states.
    @FunctionalInterface
    public interface Checker {
        /// Fails if the state is invalid.
        void verify(State state) throws Exception;
    }

    /// The value of a sector or file length from logical time `since` on.
    @SuppressWarnings("ArrayRecordComponent") // Versions are not compared.
    private record Version(long since, byte[] bytes) {}

    /// A unit that survives a crash atomically: a sector of a device, or its length (sector -1).
    private record Location(int device, int sector) implements Comparable<Location> {
        @Override
        public int compareTo(Location other) {
            int devices = Integer.compare(device, other.device);
            return devices == 0 ? Integer.compare(sector, other.sector) : devices;
        }

        @Override
        public String toString() {
            return sector == LENGTH
                    ? "length of file %d".formatted(device)
                    : "file %d 0x%x".formatted(device, sector * SECTOR_BYTES);
        }
    }

    /// A sector or file length that can differ between crash states.
    ///
    /// @param versions the durable version, then the others, oldest first
    private record VersionHistory(Location location, List<Version> versions) {
        /// Returns the index of the newest version written at or before `time`.
        int at(long time) {
            int newest = 0;
            for (int index = 1; index < versions.size(); index++) {
                newest = versions.get(index).since <= time ? index : newest;
            }
            return newest;
        }

        /// Returns the index of the version written at `time`, or else of the durable version.
        int only(long time) {
            return versions.get(at(time)).since == time ? at(time) : 0;
        }

        /// Returns the index of the newest version, ignoring one written at `time`.
        int allBut(long time) {
            int last = versions.size() - 1;
            return last > 0 && versions.get(last).since == time ? last - 1 : last;
        }
    }

    private static final int LENGTH = -1;

    /// A change or a sync of one of the devices.
    private record DeviceEvent<T>(int device, T event) {}

    private final List<byte[]> initial = new ArrayList<>();

    /// All changes, in the order in which they took effect.
    private final List<DeviceEvent<Change>> changes = new ArrayList<>();

    /// All syncs, in order of completion.
    private final List<DeviceEvent<Sync>> syncs = new ArrayList<>();

    /// The durable version of each sector and length. An absent entry still has its initial value.
    private final Map<Location, Version> durable = new TreeMap<>();

    /// Changes that have taken effect but are not durable yet.
    private final List<DeviceEvent<Change>> open = new ArrayList<>();

    /// Takes the recordings so far of devices that share a clock. A sync covers only its own device.
    public CrashStates(RecordingDevice... devices) {
        for (RecordingDevice device : devices) {
            int number = initial.size();
            Recording recording = device.recording();
            initial.add(recording.initial());
            recording.changes().forEach(change -> changes.add(new DeviceEvent<>(number, change)));
            recording.syncs().forEach(sync -> syncs.add(new DeviceEvent<>(number, sync)));
        }
        changes.sort(Comparator.comparingLong(change -> change.event.began()));
        syncs.sort(Comparator.comparingLong(sync -> sync.event.ended()));
    }

    /// Passes crash states to `checker`. Between two syncs it passes all states if there are at most `most`,
    /// and otherwise that many, starting with those most likely to expose a bug.
    ///
    /// @return the number of states checked
    public long verifyEach(Random random, int most, Checker checker) throws Exception {
        long judged = 0;
        int next = 0;
        for (DeviceEvent<Sync> sync : syncs) {
            next = advance(next, sync.event.ended());
            judged += verifyWindow(random, most, sync.event.ended() - 1, checker);
            applySync(sync);
        }
        advance(next, Long.MAX_VALUE);
        return judged + verifyWindow(random, most, Long.MAX_VALUE, checker);
    }

    /// Returns a random state of the first device after a crash at the current time.
    public byte[] now(Random random) {
        return at(Long.MAX_VALUE, random, random.nextDouble());
    }

    /// Returns a random state of the first device after a crash at `instant`.
    ///
    /// @param chance the probability that a sector holds one of its non-durable values
    public byte[] at(long instant, Random random, double chance) {
        return allAt(instant, random, chance).getFirst();
    }

    /// Returns a random state of every device after a crash at `instant`.
    public List<byte[]> allAt(long instant, Random random, double chance) {
        int next = 0;
        for (DeviceEvent<Sync> sync : syncs) {
            if (sync.event.ended() > instant) {
                break;
            }
            next = advance(next, sync.event.ended());
            applySync(sync);
        }
        advance(next, instant == Long.MAX_VALUE ? instant : instant + 1);
        List<VersionHistory> histories = histories();
        return state(histories, toss(histories, random, chance), instant).files();
    }

    /// Adds to `open` the changes, from index `first` on, that started before `time`.
    ///
    /// @return the index of the next change
    private int advance(int first, long time) {
        int next = first;
        while (next < changes.size() && changes.get(next).event.began() < time) {
            open.add(changes.get(next++));
        }
        return next;
    }

    /// Marks the changes that a sync covers as durable.
    private void applySync(DeviceEvent<Sync> sync) {
        open.removeIf(change ->
                change.device == sync.device && change.event.ended() < sync.event.began() && becomesDurable(change));
    }

    private boolean becomesDurable(DeviceEvent<Change> change) {
        for (Map.Entry<Location, byte[]> value : values(change).entrySet()) {
            durable.merge(
                    value.getKey(),
                    new Version(change.event.began(), value.getValue()),
                    (old, fresh) -> old.since > fresh.since ? old : fresh);
        }
        return true;
    }

    private static Map<Location, byte[]> values(DeviceEvent<Change> of) {
        Change change = of.event;
        Map<Location, byte[]> values = new TreeMap<>();
        if (change.size() >= 0) {
            values.put(new Location(of.device, LENGTH), new byte[(int) change.size()]);
            return values;
        }
        for (int at = 0; at < change.values().length; at += SECTOR_BYTES) {
            values.put(
                    new Location(of.device, change.sector() + at / SECTOR_BYTES),
                    Arrays.copyOfRange(change.values(), at, at + SECTOR_BYTES));
        }
        return values;
    }

    private long verifyWindow(Random random, int most, long instant, Checker checker) throws Exception {
        List<VersionHistory> histories = histories();
        Set<List<Integer>> seen = new HashSet<>();
        for (int[] choice : choices(histories, random, most)) {
            if (seen.add(Arrays.stream(choice).boxed().toList())) {
                checker.verify(state(histories, choice, instant));
            }
        }
        return seen.size();
    }

    private List<VersionHistory> histories() {
        Map<Location, List<Version>> found = new TreeMap<>();
        for (DeviceEvent<Change> change : open) {
            long began = change.event.began();
            for (Map.Entry<Location, byte[]> value : values(change).entrySet()) {
                Location location = value.getKey();
                Version first = durable.getOrDefault(location, initially(location));
                List<Version> versions = found.computeIfAbsent(location, _ -> new ArrayList<>(List.of(first)));
                boolean same = Arrays.equals(versions.getLast().bytes, value.getValue());
                if (!same && began > first.since) {
                    versions.add(new Version(began, value.getValue()));
                }
            }
        }
        List<VersionHistory> histories = new ArrayList<>();
        found.forEach((location, versions) -> {
            if (versions.size() > 1) {
                histories.add(new VersionHistory(location, versions));
            }
        });
        return histories;
    }

    private Version initially(Location location) {
        byte[] contents = initial.get(location.device);
        if (location.sector == LENGTH) {
            return new Version(0, new byte[contents.length]);
        }
        int from = Math.min(location.sector * SECTOR_BYTES, contents.length);
        int to = Math.min(from + SECTOR_BYTES, contents.length);
        byte[] bytes = Arrays.copyOfRange(contents, from, to);
        return new Version(0, Arrays.copyOf(bytes, SECTOR_BYTES));
    }

    private List<int[]> choices(List<VersionHistory> histories, Random random, int most) {
        long count = 1;
        for (VersionHistory history : histories) {
            count = Math.min(Integer.MAX_VALUE, count * history.versions.size());
        }
        return count <= most ? every(histories, (int) count) : some(histories, random, most);
    }

    private static List<int[]> every(List<VersionHistory> histories, int count) {
        List<int[]> choices = new ArrayList<>();
        for (int number = 0; number < count; number++) {
            int rest = number;
            int[] choice = new int[histories.size()];
            for (int index = 0; index < choice.length; index++) {
                choice[index] = rest % histories.get(index).versions.size();
                rest /= histories.get(index).versions.size();
            }
            choices.add(choice);
        }
        return choices;
    }

    /// Samples the surviving subsets: none, all, and then in rotation a single change, all but one change, a
    /// single sector, all but one sector, a prefix, and random subsets with varying probabilities.
    private List<int[]> some(List<VersionHistory> histories, Random random, int most) {
        List<int[]> choices = new ArrayList<>();
        choices.add(new int[histories.size()]);
        choices.add(choose(histories, Long.MAX_VALUE, VersionHistory::at));
        while (choices.size() < most) {
            long time = open.get(random.nextInt(open.size())).event.began();
            int singledOut = random.nextInt(histories.size());
            int[] newest = choose(histories, Long.MAX_VALUE, VersionHistory::at);
            int[] oldest = new int[newest.length];
            choices.add(
                    switch (choices.size() % 7) {
                        case 0 -> choose(histories, time, VersionHistory::only);
                        case 1 -> choose(histories, time, VersionHistory::allBut);
                        case 2 -> with(oldest, singledOut, newest[singledOut]);
                        case 3 -> with(newest, singledOut, 0);
                        case 4 -> choose(histories, time, VersionHistory::at);
                        default -> toss(histories, random, random.nextDouble());
                    });
        }
        return choices;
    }

    private static int[] with(int[] choice, int index, int value) {
        choice[index] = value;
        return choice;
    }

    private interface Chooser {
        int choose(VersionHistory history, long time);
    }

    private static int[] choose(List<VersionHistory> histories, long time, Chooser chooser) {
        return histories.stream()
                .mapToInt(history -> chooser.choose(history, time))
                .toArray();
    }

    private static int[] toss(List<VersionHistory> histories, Random random, double chance) {
        return choose(
                histories,
                0,
                (history, _) -> random.nextDouble() < chance ? 1 + random.nextInt(history.versions.size() - 1) : 0);
    }

    private State state(List<VersionHistory> histories, int[] choice, long instant) {
        Map<Location, byte[]> values = new TreeMap<>();
        durable.forEach((location, version) -> values.put(location, version.bytes));
        StringBuilder survived = new StringBuilder();
        for (int index = 0; index < choice.length; index++) {
            VersionHistory history = histories.get(index);
            values.put(history.location, history.versions.get(choice[index]).bytes);
            survived.append(history.location)
                    .append(" is %d of %d, ".formatted(choice[index], history.versions.size() - 1));
        }
        List<byte[]> files = new ArrayList<>();
        for (int device = 0; device < initial.size(); device++) {
            files.add(contents(device, values));
        }
        return new State(files, instant, survived.toString());
    }

    private byte[] contents(int device, Map<Location, byte[]> values) {
        byte[] length = values.remove(new Location(device, LENGTH));
        byte[] before = initial.get(device);
        byte[] contents = Arrays.copyOf(before, length == null ? before.length : length.length);
        values.forEach((location, value) -> {
            int at = location.sector * SECTOR_BYTES;
            int fits = Math.clamp(contents.length - at, 0, SECTOR_BYTES);
            if (location.device == device && fits > 0) {
                System.arraycopy(value, 0, contents, at, fits);
            }
        });
        return contents;
    }
}
