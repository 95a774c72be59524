package dev.lockstep.block.quorum.member;

import static dev.lockstep.block.Units.SECTOR_BYTES;
import static dev.lockstep.block.quorum.vote.Comparison.PAGE_BYTES;
import static java.nio.charset.StandardCharsets.US_ASCII;

import dev.lockstep.block.BackgroundCall;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.Digests;
import dev.lockstep.block.ExtentLimit;
import dev.lockstep.block.IoConsumer;
import dev.lockstep.block.RangeSet;
import dev.lockstep.block.RangeSet.Run;
import dev.lockstep.block.Zeroes;
import dev.lockstep.block.checksum.ChecksumFile;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.quorum.member.Admission.Likeness;
import dev.lockstep.block.quorum.member.Admission.Link;
import dev.lockstep.block.quorum.vote.ChildIo;
import dev.lockstep.block.quorum.vote.Voter;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Queue;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.function.Supplier;
import java.util.stream.LongStream;
import java.util.stream.Stream;

/// Compares up to 4 MiB of some children: both ends, the first data, recent writes and an even spread. It reads
/// without a lock, so a slow child delays no client. The caller then stops the writes, and calls [#excuseWrites].
final class ContentCheck {
    private static final int END_BYTES = 512 << 10;
    private static final int RECENT_BYTES = 16 << 10;
    private static final int SPREAD_COUNT = 32;
    private static final int READ_BYTES = 64 << 10;
    private static final short MBR_SIGNATURE = 0x55aa;

    /// Begins a child that release 0.2.0-beta7 has partly filled without a state.
    private static final String INCOMPLETE = "Lockstep: incomplete quorum child ";

    /// @param sums for each sector in which the child can be compared, its offset and a checksum that is 0 for zeroes
    /// @param isBlank whether it shows only zeroes, also where it cannot be compared
    /// @param blocks for each block in which it can be compared, its offset and its checksum as the table has it
    private record Sample(Link trust, Map<Long, Long> sums, Map<Long, Integer> blocks, boolean isBlank) {}

    /// In how many blocks with data a child has the checksum of the table, and in how many it has another.
    private record Score(long matching, long differing) {
        boolean isDescribed() {
            return matching > 0 && differing <= matching;
        }
    }

    /// An open child to be read.
    ///
    /// @param trust `UNCHANGED`, as for a member, makes even its zeroes count; `NONE` counts only if all have it
    /// @param explained where it is not compared
    /// @param isUnwritten whether it has no data although it does not read as zeroes
    /// @param isKnown whether it is recognised without its data
    record Subject(Voter voter, Link trust, Supplier<RangeSet> explained, boolean isUnwritten, boolean isKnown) {}

    /// Why a child could not be read.
    final Map<Voter, BlockException> failures = new ConcurrentHashMap<>();

    private final Map<Voter, Sample> samples = new ConcurrentHashMap<>();
    private volatile boolean hasPartitionTable;
    private final ChildIo io;
    private final List<Subject> subjects;
    private final Duration timeout;
    private final long size;

    /// Reads some children.
    ContentCheck(ChildIo io, List<Subject> subjects) throws BlockException {
        this.io = io;
        this.subjects = subjects;
        timeout = io.settings.ioTimeout();
        size = io.ledger.size();
        Queue<Long> firstData = new ConcurrentLinkedQueue<>();
        forEach(
                subjects,
                it -> it.voter.probe(timeout, () -> firstData.add(ExtentLimit.firstData(it.voter.gate(), 0))));
        RangeSet ranges = RangeSet.of(0, END_BYTES);
        add(ranges, size - END_BYTES, END_BYTES + PAGE_BYTES);
        firstData.forEach(offset -> add(ranges, offset, END_BYTES / subjects.size()));
        io.ledger.recentWrites().forEach(offset -> add(ranges, offset, RECENT_BYTES));
        LongStream.rangeClosed(1, SPREAD_COUNT).forEach(it -> add(ranges, size / (SPREAD_COUNT + 1) * it, READ_BYTES));
        forEach(
                subjects,
                it -> samples.put(it.voter, read(it, ranges.within(0, size).runs())));
    }

    private void add(RangeSet ranges, long offset, long bytes) {
        long first = Math.clamp(offset, 0, size) / PAGE_BYTES * PAGE_BYTES;
        ranges.add(first, first + bytes / PAGE_BYTES * PAGE_BYTES);
    }

    private void forEach(List<Subject> subjects, IoConsumer<Subject, BlockException> action) throws BlockException {
        BackgroundCall.runEach(subjects, timeout, subject -> {
            try {
                if (!failures.containsKey(subject.voter)) {
                    action.run(subject);
                }
            } catch (BlockException e) {
                failures.put(subject.voter, e);
            }
        });
    }

    /// A child with a bad block is compared elsewhere, but is not known to be blank. One that only its data can
    /// identify fails unless it shows some.
    private Sample read(Subject subject, List<Run> runs) throws BlockException {
        Gate gate = subject.voter.gate();
        RangeSet explained = subject.explained.get();
        Map<Long, Long> sums = new HashMap<>();
        Map<Long, Integer> blocks = new HashMap<>();
        boolean isBlank = true;
        BlockException error = null;
        for (Run run : subject.isUnwritten ? List.<Run>of() : runs) {
            for (long at = run.first(), end = Math.min(run.end(), gate.size()); at < end; at += READ_BYTES) {
                long offset = at;
                ByteBuffer data = ByteBuffer.allocate((int) Math.min(READ_BYTES, end - at));
                try {
                    subject.voter.probe(timeout, () -> gate.read(offset, data.duplicate()));
                } catch (BlockException e) {
                    if (e.kind() != BlockException.Kind.IO) {
                        throw e;
                    }
                    error = e;
                    continue;
                }
                if (at == 0 && data.mismatch(US_ASCII.encode(INCOMPLETE)) == INCOMPLETE.length()) {
                    return new Sample(subject.trust, sums, blocks, true);
                }
                if (at == 0 && data.limit() >= SECTOR_BYTES && data.getShort(SECTOR_BYTES - 2) == MBR_SIGNATURE) {
                    hasPartitionTable = true;
                }
                isBlank &= Zeroes.fill(data);
                for (int index = 0; index < data.limit(); index += PAGE_BYTES) {
                    if (!explained.intersects(at + index, at + index + PAGE_BYTES)) {
                        blocks.put(at + index, ChecksumFile.checksum(data, index));
                    }
                }
                for (int index = 0; index < data.limit(); index += SECTOR_BYTES) {
                    ByteBuffer sector = data.slice(index, Math.min(SECTOR_BYTES, data.limit() - index));
                    if (!explained.intersects(at + index, at + index + sector.limit())) {
                        long sum = Zeroes.fill(sector) ? 0 : Integer.toUnsignedLong(Digests.crc32c(sector)) + 1;
                        sums.put(at + index, sum);
                    }
                }
            }
        }
        if (error != null && isBlank && !subject.isKnown) {
            throw error;
        }
        return new Sample(subject.trust, sums, blocks, isBlank && error == null);
    }

    /// Leaves out what a child has missed while it was read. No write may be in flight.
    void excuseWrites() {
        for (Subject subject : subjects) {
            RangeSet explained = subject.explained.get();
            samplesOf(List.of(subject.voter)).forEach(sample -> {
                sample.sums.keySet().removeIf(it -> explained.intersects(it, it + SECTOR_BYTES));
                sample.blocks.keySet().removeIf(it -> explained.intersects(it, it + PAGE_BYTES));
            });
        }
    }

    private Score score(Sample sample) {
        long matching = 0;
        long differing = 0;
        for (Map.Entry<Long, Integer> block : sample.blocks.entrySet()) {
            int[] expected =
                    io.checksums.expected(block.getKey(), (int) Math.min(PAGE_BYTES, size - block.getKey()), true);
            if (expected != null && expected[0] != block.getValue()) {
                differing++;
            } else if (expected != null && expected[0] != 0) {
                matching++;
            }
        }
        return new Score(matching, differing);
    }

    /// Whether the checksums are those of another disk: they describe none of some children, and more than one block of
    /// rot would explain.
    boolean contradictsChecksums(List<Voter> children) {
        List<Score> scores = samplesOf(children).map(this::score).toList();
        return !scores.isEmpty()
                && scores.stream().noneMatch(Score::isDescribed)
                && scores.stream().allMatch(it -> it.differing > 1);
    }

    /// Returns how a child compares with its [#references]; `SIMILAR` if it was not read.
    Likeness likeness(Voter voter) {
        Sample own = samples.get(voter);
        List<Voter> others = references(voter);
        if (own == null) {
            return Likeness.SIMILAR;
        } else if (own.isBlank) {
            // Beside a blank majority, a single sector is rot, and is outvoted as in QEMU.
            boolean isMajority =
                    2 * samples.values().stream().filter(Sample::isBlank).count() > samples.size();
            long data = samplesOf(others)
                    .flatMap(it -> it.sums.values().stream())
                    .filter(it -> it != 0)
                    .count();
            return data > (isMajority && !hasPartitionTable ? 1 : 0) ? Likeness.BLANK : Likeness.EMPTY;
        }
        long matching = own.sums.entrySet().stream()
                .filter(it -> it.getValue() != 0 && votes(others, it.getKey()).contains(it.getValue()))
                .count();
        long differing = Math.ceilDiv(differences(voter, others).count(), SECTOR_BYTES);
        if (differing > matching) {
            // The others may be the ones with rot.
            return score(own).isDescribed() ? Likeness.SIMILAR : Likeness.DIFFERENT;
        }
        return differing == 0 && matching > 0 ? Likeness.EQUAL : Likeness.SIMILAR;
    }

    /// Returns the children against which one is checked.
    List<Voter> references(Voter voter) {
        boolean isAnyLinked = samples.values().stream().anyMatch(it -> it.trust != Link.NONE);
        List<Voter> others = new ArrayList<>();
        samples.forEach((other, it) -> {
            if (!other.equals(voter)
                    && (it.trust == Link.UNCHANGED || (!it.isBlank && (it.trust != Link.NONE || !isAnyLinked)))) {
                others.add(other);
            }
        });
        return others;
    }

    /// Returns the sectors in which a child differs from all others of some children.
    RangeSet differences(Voter voter, List<Voter> among) {
        List<Voter> others = among.stream().filter(it -> !it.equals(voter)).toList();
        RangeSet found = new RangeSet();
        samplesOf(List.of(voter))
                .forEach(own -> own.sums.forEach((offset, sum) -> {
                    List<Long> votes = votes(others, offset);
                    if (!votes.isEmpty() && !votes.contains(sum)) {
                        found.add(offset, Math.min(size, offset + SECTOR_BYTES));
                    }
                }));
        return found;
    }

    private Stream<Sample> samplesOf(List<Voter> children) {
        return children.stream().map(samples::get).filter(Objects::nonNull);
    }

    private List<Long> votes(List<Voter> children, long offset) {
        return samplesOf(children)
                .map(it -> it.sums.get(offset))
                .filter(Objects::nonNull)
                .toList();
    }
}
