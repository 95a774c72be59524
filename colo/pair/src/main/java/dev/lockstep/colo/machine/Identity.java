package dev.lockstep.colo.machine;

import java.util.ArrayList;
import java.util.List;

/// The history that a disk holds.
///
/// @param generation drawn whenever a disk begins a history that its peer may not share: at a join that does
///     not resume, when a primary continues alone, and at a promotion
/// @param ancestors the earlier generations, newest first
/// @param epoch counts checkpoints, and never decreases
public record Identity(Nonce pair, Nonce generation, List<Nonce> ancestors, long epoch) {
    /// The most ancestors that are kept, 1 KiB. A peer that has missed more generations is treated as unrelated.
    public static final int ANCESTORS_MAX = 64;

    public Identity {
        ancestors = List.copyOf(ancestors);
        if (ancestors.size() > ANCESTORS_MAX) {
            throw new IllegalArgumentException("more than %d ancestors".formatted(ANCESTORS_MAX));
        }
        if (epoch < 0) {
            throw new IllegalArgumentException("negative epoch " + epoch);
        }
    }

    /// Returns the identity of a disk that was never in a pair. Its first generation is also the pair's
    /// ID.
    public static Identity first(Nonce generation) {
        return new Identity(generation, generation, List.of(), 0);
    }

    /// Returns this history under a new generation.
    public Identity branch(Nonce next) {
        return new Identity(pair, next, line(), epoch);
    }

    /// Returns this generation and its ancestors, as many as a successor keeps.
    private List<Nonce> line() {
        List<Nonce> line = new ArrayList<>(ancestors.size() + 1);
        line.add(generation);
        line.addAll(ancestors);
        return line.subList(0, Math.min(line.size(), ANCESTORS_MAX));
    }

    /// Returns this history at another epoch.
    public Identity at(long otherEpoch) {
        return new Identity(pair, generation, ancestors, otherEpoch);
    }

    /// Whether `other` is a part of this history.
    public boolean contains(Identity other) {
        return pair.equals(other.pair) && (generation.equals(other.generation) || ancestors.contains(other.generation));
    }

    /// Whether `generation` is a part of this history that began with `first` or later.
    public boolean containsSince(Nonce first, Nonce other) {
        int there = line().indexOf(other);
        return there >= 0 && there <= line().indexOf(first);
    }

    /// Returns which of the writes that were acknowledged in `other` this history may lack.
    public WriteLoss lossSince(Identity other) {
        if (!contains(other)) {
            return WriteLoss.ANY;
        }
        WriteLoss loss = WriteLoss.NONE;
        Nonce later = generation;
        for (int next = 0; !later.equals(other.generation); later = ancestors.get(next++)) {
            loss = loss.max(WriteLoss.of(later));
        }
        return loss;
    }

    /// Whether a disk with this history may lack writes that were acknowledged in a generation.
    public boolean mayLackWritesOf(Nonce earlier) {
        return lossSince(new Identity(pair, earlier, List.of(), 0)) != WriteLoss.NONE;
    }

    /// Whether this history branched off from `other`.
    public boolean descendsFrom(Identity other) {
        return pair.equals(other.pair) && ancestors.contains(other.generation);
    }
}
