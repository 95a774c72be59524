package dev.lockstep.block.quorum.state;

import java.io.DataInputStream;
import java.io.DataOutputStream;
import java.io.IOException;
import java.util.ArrayList;
import java.util.List;
import java.util.stream.Stream;

/// What `quorum add` and `quorum remove` have changed, so that a start command need not show it.
///
/// @param threshold the threshold since the last change; 0 if there has been none, and the start command decides
/// @param joiningThreshold the threshold once the child that is being added is a member; 0 without such a child
/// @param superseded the shapes that the quorum has had, one of which an unedited start command has
/// @param removed the images that were removed, and those that they had replaced
public record Roster(int threshold, int joiningThreshold, List<Shape> superseded, List<ChildImage> removed) {
    public static final Roster NONE = new Roster(0, 0, List.of(), List.of());

    /// The most entries of each list.
    private static final int ENTRIES_MAX = 32;

    /// A threshold, and the number of members.
    public record Shape(int threshold, int members) {
        /// Whether any two sets of members that reach the threshold have a member in common.
        public boolean isMajority() {
            return threshold > members / 2;
        }

        /// Returns the default with one more member. Half of the members or more become a majority, but a single copy
        /// becomes a mirror.
        public Shape grown() {
            boolean staysLow = members == 1 || 2 * threshold < members;
            return new Shape(staysLow ? threshold : Math.max(threshold, (members + 1) / 2 + 1), members + 1);
        }

        /// Returns the default with one member less. A majority stays one, except that 2 of 3 become a mirror.
        public Shape shrunk() {
            int rest = members - 1;
            int majority = rest <= 2 ? 1 : rest / 2 + 1;
            return new Shape(isMajority() ? Math.max(threshold - 1, majority) : threshold, rest);
        }
    }

    /// Whether a child has ever been added or removed.
    public boolean isChanged() {
        return threshold != 0;
    }

    public boolean hasRemoved(String place) {
        return removed.stream().anyMatch(it -> it.place().equals(place));
    }

    public Roster withThresholds(int present, int joining) {
        return new Roster(present, joining, superseded, removed);
    }

    /// Returns the roster after a change from one shape to a new threshold, in which some images have left.
    public Roster after(Shape before, int next, List<ChildImage> left) {
        return new Roster(next, 0, append(superseded, List.of(before)), append(removed, left));
    }

    /// Keeps the oldest entries, which an unedited start command has, and the newest.
    private static <T> List<T> append(List<T> old, List<T> added) {
        List<T> all = new ArrayList<>(
                Stream.concat(old.stream(), added.stream()).distinct().toList());
        while (all.size() > ENTRIES_MAX) {
            all.remove(ENTRIES_MAX / 2);
        }
        return List.copyOf(all);
    }

    void write(DataOutputStream out) throws IOException {
        out.writeByte(threshold);
        out.writeByte(joiningThreshold);
        out.writeByte(superseded.size());
        for (Shape shape : superseded) {
            out.writeByte(shape.threshold);
            out.writeByte(shape.members);
        }
        StateExtension.writeImages(out, removed);
    }

    static Roster read(DataInputStream in) throws IOException {
        int threshold = in.readUnsignedByte();
        int joiningThreshold = in.readUnsignedByte();
        List<Shape> superseded = new ArrayList<>();
        for (int left = in.readUnsignedByte(); left > 0; left--) {
            superseded.add(new Shape(in.readUnsignedByte(), in.readUnsignedByte()));
        }
        return new Roster(threshold, joiningThreshold, superseded, StateExtension.readImages(in));
    }
}
