package dev.lockstep.block.quorum;

import static dev.lockstep.block.quorum.HistoryChild.Kind.DEVICE;
import static dev.lockstep.block.quorum.HistoryChild.Kind.EXPORT;
import static dev.lockstep.block.quorum.HistoryChild.Kind.FILE;
import static dev.lockstep.block.quorum.HistoryChild.Kind.FOREIGN_EXPORT;

import dev.lockstep.block.quorum.HistoryChild.Kind;
import dev.lockstep.block.quorum.QuorumOptions.ReadPattern;
import java.util.List;
import java.util.Random;
import java.util.stream.Stream;

/// The children and the options of a [QuorumHistory]'s quorum.
///
/// @param namesState whether the option `state` is given
/// @param resyncs whether the option `repair` is given, or `resync` if reads do not vote
@SuppressWarnings("InvalidParam") // The comment names an option.
record HistoryLayout(List<Kind> kinds, int threshold, boolean namesState, boolean votes, boolean resyncs, Shape shape) {
    enum Shape {
        /// A small disk that has data in every block.
        USED,
        /// A small, new disk.
        EMPTY,
        /// An allocated disk that is much larger than what a clean restart may read.
        LARGE,
        /// Files that grow, as below qcow2.
        GROWING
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
            List.of(FILE, EXPORT, FOREIGN_EXPORT));

    /// Eleven consecutive seeds give each usual layout, and two with any children and any threshold.
    static HistoryLayout of(long seed, Random random) {
        int index = Math.floorMod(seed, USUAL.size() + 2);
        boolean isUsual = index < USUAL.size();
        List<Kind> kinds = isUsual
                ? USUAL.get(index)
                : Stream.generate(() -> KINDS.get(random.nextInt(KINDS.size())))
                        .limit(2 + random.nextInt(3))
                        .toList();
        int threshold = isUsual ? kinds.size() - 1 : 1 + random.nextInt(kinds.size());
        boolean namesState = kinds.contains(DEVICE)
                || kinds.stream().noneMatch(Kind::holdsState)
                || (!isUsual && random.nextBoolean());
        Shape shape = kinds.stream().allMatch(FILE::equals) && random.nextBoolean()
                ? Shape.GROWING
                : List.of(Shape.USED, Shape.USED, Shape.EMPTY, Shape.LARGE).get(random.nextInt(4));
        return new HistoryLayout(kinds, threshold, namesState, random.nextInt(4) > 0, random.nextInt(4) > 0, shape);
    }

    QuorumOptions options() {
        return new QuorumOptions(threshold, votes ? ReadPattern.QUORUM : ReadPattern.FIFO, votes && resyncs);
    }

    /// Whether the other children reach the threshold without one.
    boolean hasSpare() {
        return threshold < kinds.size();
    }

    boolean isMajority() {
        return threshold > kinds.size() / 2;
    }

    /// Whether a child of this kind has the only state file.
    boolean hasOnlyState(Kind kind) {
        return !namesState
                && kind.holdsState()
                && kinds.stream().filter(Kind::holdsState).count() == 1;
    }
}
