package dev.lockstep.block.quorum;

import static dev.lockstep.block.quorum.HistoryChild.Kind.DEVICE;
import static dev.lockstep.block.quorum.HistoryChild.Kind.EXPORT;
import static dev.lockstep.block.quorum.HistoryChild.Kind.FILE;
import static dev.lockstep.block.quorum.HistoryChild.Kind.FOREIGN_EXPORT;

import dev.lockstep.block.quorum.HistoryChild.Kind;
import dev.lockstep.block.quorum.QuorumOptions.ReadPattern;
import java.util.Collections;
import java.util.List;
import java.util.Random;
import java.util.stream.Stream;

/// The children and the options of a [QuorumHistory]'s quorum.
///
/// @param namesState whether the option `state` is given
/// @param repairs whether the option `repair` is given
@SuppressWarnings("InvalidParam") // The comment names an option.
record HistoryLayout(
        List<Kind> kinds, int threshold, boolean namesState, ReadPattern pattern, boolean repairs, Shape shape) {
    enum Shape {
        /// A small disk that has data in every block.
        USED,
        /// A small, new disk.
        EMPTY,
        /// An allocated disk that is much larger than what a clean restart may read.
        LARGE,
        /// A disk that grows by blocks. Its devices and exports are larger.
        GROWING,
        /// A disk that grows below a qcow2 image.
        QCOW2;

        boolean grows() {
            return this == GROWING || this == QCOW2;
        }
    }

    private static final List<Kind> KINDS = List.of(Kind.values());
    private static final List<List<Kind>> USUAL = List.of(
            List.of(FILE, FILE, FILE),
            List.of(FILE, EXPORT, EXPORT),
            List.of(FILE, EXPORT),
            List.of(EXPORT, EXPORT, EXPORT),
            List.of(FILE, FOREIGN_EXPORT, FOREIGN_EXPORT),
            List.of(FILE, FILE),
            List.of(EXPORT, EXPORT),
            List.of(DEVICE, DEVICE, FOREIGN_EXPORT),
            List.of(FILE, EXPORT, FOREIGN_EXPORT),
            List.of(DEVICE, DEVICE),
            List.of(FOREIGN_EXPORT, FOREIGN_EXPORT));

    /// Thirteen consecutive seeds give each usual layout, and two with any children and any threshold.
    static HistoryLayout of(long seed, Random random) {
        int index = Math.floorMod(seed, USUAL.size() + 2);
        boolean isUsual = index < USUAL.size();
        List<Kind> kinds = isUsual
                ? USUAL.get(index)
                : Stream.generate(() -> KINDS.get(random.nextInt(KINDS.size())))
                        .limit(2 + random.nextInt(3))
                        .toList();
        int threshold = isUsual ? kinds.size() - 1 : 1 + random.nextInt(kinds.size());
        Shape shape = kinds.contains(FILE) && random.nextBoolean()
                ? List.of(Shape.GROWING, Shape.QCOW2).get(random.nextInt(2))
                : List.of(Shape.USED, Shape.USED, Shape.USED, Shape.EMPTY, Shape.LARGE)
                        .get(random.nextInt(5));
        ReadPattern pattern = switch (random.nextInt(6)) {
            case 0 -> ReadPattern.QUORUM;
            case 1 -> ReadPattern.FIFO;
            default -> ReadPattern.CHECKED;
        };
        boolean repairs = pattern != ReadPattern.FIFO && random.nextInt(4) == 0;
        return new HistoryLayout(kinds, threshold, random.nextInt(6) == 0, pattern, repairs, shape);
    }

    QuorumOptions options() {
        return new QuorumOptions(threshold, pattern, repairs);
    }

    /// Whether the other children reach the threshold without one.
    boolean hasSpare() {
        return threshold < kinds.size();
    }

    /// Whether a child has a size of its own, which the disk's growth does not change.
    boolean hasFixedChild() {
        return count(FILE) < kinds.size();
    }

    /// Whether a child of a kind has a state file, with a copy of the checksums.
    boolean hasStateFile(Kind kind) {
        return kind == EXPORT || (!kind.isRemote() && !namesState);
    }

    /// Whether another host finds the threshold and the state in the exports.
    boolean allowsTakeover() {
        boolean canLeaveFile = count(FILE) == 1 && hasSpare() && !namesState;
        return count(EXPORT) == kinds.size() - (canLeaveFile ? 1 : 0);
    }

    /// Whether a takeover leaves the old server below its threshold.
    boolean fencesOldServer() {
        return count(FILE) == 0 || isMajority();
    }

    boolean isMajority() {
        return threshold > kinds.size() / 2;
    }

    private int count(Kind kind) {
        return Collections.frequency(kinds, kind);
    }
}
