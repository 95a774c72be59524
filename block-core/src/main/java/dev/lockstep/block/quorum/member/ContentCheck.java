package dev.lockstep.block.quorum.member;

import static dev.lockstep.block.Units.SECTOR_BYTES;
import static java.nio.charset.StandardCharsets.US_ASCII;

import dev.lockstep.block.AbandonableCalls;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.ExtentLimit;
import dev.lockstep.block.Zeroes;
import dev.lockstep.block.checksum.RangeSet;
import dev.lockstep.block.checksum.RangeSet.Run;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.quorum.member.Admission.Likeness;
import dev.lockstep.block.quorum.vote.ChildIo;
import dev.lockstep.block.quorum.vote.Comparison;
import dev.lockstep.block.quorum.vote.Voter;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.Arrays;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.function.BiConsumer;
import java.util.stream.IntStream;
import java.util.stream.LongStream;
import java.util.stream.Stream;
import java.util.zip.CRC32C;
import org.jspecify.annotations.Nullable;

/// Compares up to 4 MiB of some children: both ends, the first data, recent writes and an even spread. No write may be
/// in flight.
final class ContentCheck {
    private static final int END_BYTES = 512 << 10;
    private static final int FIRST_DATA_BYTES = 512 << 10;
    private static final int RECENT_BYTES = 16 << 10;
    private static final int SPREAD_COUNT = 32;
    private static final int SPREAD_BYTES = 64 << 10;

    /// The checksum of a sector of zeroes, and of one that could not be read. Any other is positive.
    private static final long ZEROES = 0;

    private static final long UNREAD = -1;

    /// Begins a child that release 0.2.0-beta7 has partly filled without a state.
    private static final String INCOMPLETE = "Lockstep: incomplete quorum child ";

    /// How far the others can rely on a child's contents.
    enum Trust {
        /// It is a member, or has its recorded time. Even its zeroes count.
        PROVEN,
        /// Something connects it with the record.
        LINKED,
        /// It counts only if no child is linked.
        NONE
    }

    /// One child, and the checksum of each sampled sector.
    private static final class Sample {
        final Voter voter;
        final Trust trust;
        final RangeSet explained;
        volatile long firstData;
        long[] sums = {};
        boolean isExpendable;

        @Nullable
        BlockException failure;

        Sample(Voter voter, Trust trust, RangeSet explained) {
            this.voter = voter;
            this.trust = trust;
            this.explained = explained;
        }

        boolean isBlank() {
            return isExpendable || Arrays.stream(sums).allMatch(it -> it == ZEROES);
        }
    }

    private final ChildIo io;
    private final Map<Voter, Sample> samples = new LinkedHashMap<>();

    /// The offset of each sampled sector.
    private long[] offsets = {};

    ContentCheck(ChildIo io) {
        this.io = io;
    }

    /// Includes an open child.
    ///
    /// @param explained where it is not compared
    /// @param isUnwritten whether it has no data although it does not read as zeroes
    void add(Voter voter, Trust trust, RangeSet explained, boolean isUnwritten) {
        Sample sample = new Sample(voter, trust, explained);
        sample.isExpendable = isUnwritten;
        samples.put(voter, sample);
    }

    /// Reads the children. One that fails or hangs has a [#failure].
    void run() throws BlockException {
        Duration timeout = io.settings.ioTimeout();
        forEach(it -> it.voter.probe(timeout, () -> it.firstData = ExtentLimit.firstData(it.voter.gate(), 0)));
        List<Run> runs = ranges().runs();
        offsets = runs.stream()
                .flatMapToLong(run -> LongStream.iterate(run.first(), at -> at < run.end(), at -> at + SECTOR_BYTES))
                .toArray();
        forEach(it -> read(it, runs));
    }

    private void forEach(AbandonableCalls.Action<Sample> action) throws BlockException {
        AbandonableCalls.overlapIfSlow(working().toList(), io.settings.ioTimeout(), sample -> {
            try {
                action.run(sample);
            } catch (BlockException e) {
                sample.failure = e;
            }
        });
    }

    private Stream<Sample> working() {
        return samples.values().stream().filter(it -> it.failure == null);
    }

    private RangeSet ranges() {
        long size = io.ledger.size();
        RangeSet ranges = RangeSet.of(0, END_BYTES);
        BiConsumer<Long, Integer> add = (offset, bytes) -> {
            long first = Math.clamp(offset, 0, size) / Comparison.PAGE_BYTES * Comparison.PAGE_BYTES;
            ranges.add(first, first + bytes / Comparison.PAGE_BYTES * Comparison.PAGE_BYTES);
        };
        add.accept(size - END_BYTES, END_BYTES + Comparison.PAGE_BYTES);
        working().forEach(it -> add.accept(it.firstData, FIRST_DATA_BYTES / samples.size()));
        io.ledger.recentWrites().forEach(offset -> add.accept(offset, RECENT_BYTES));
        for (int index = 1; index <= SPREAD_COUNT; index++) {
            add.accept(size / (SPREAD_COUNT + 1) * index, SPREAD_BYTES);
        }
        return ranges.within(0, size);
    }

    private void read(Sample sample, List<Run> runs) throws BlockException {
        long[] sums = new long[offsets.length];
        Arrays.fill(sums, UNREAD);
        sample.sums = sums;
        Gate gate = sample.voter.gate();
        BlockException badBlock = null;
        for (Run run : runs) {
            for (long at = run.first(); at < run.end() && !sample.isExpendable; at += SPREAD_BYTES) {
                long offset = at;
                ByteBuffer data = ByteBuffer.allocate((int) Math.min(SPREAD_BYTES, run.end() - at));
                try {
                    if (offset < gate.size()) {
                        ByteBuffer within = data.slice(0, (int) Math.min(data.limit(), gate.size() - offset));
                        sample.voter.probe(io.settings.ioTimeout(), () -> gate.read(offset, within));
                    }
                    sample.isExpendable = at == 0 && data.mismatch(US_ASCII.encode(INCOMPLETE)) == INCOMPLETE.length();
                    putChecksums(data, sums, Arrays.binarySearch(offsets, at));
                } catch (BlockException e) {
                    if (e.kind() != BlockException.Kind.IO) {
                        throw e;
                    }
                    badBlock = e;
                }
            }
        }
        if (badBlock != null
                && !sample.voter.isAttached
                && offsets.length > SPREAD_BYTES / SECTOR_BYTES
                && Arrays.stream(sums).allMatch(it -> it == UNREAD)) {
            throw badBlock;
        }
        sample.explained.add(gate.size(), Long.MAX_VALUE);
    }

    private static void putChecksums(ByteBuffer data, long[] sums, int first) {
        for (int at = 0; at < data.limit(); at += SECTOR_BYTES) {
            ByteBuffer sector = data.slice(at, Math.min(SECTOR_BYTES, data.limit() - at));
            CRC32C crc = new CRC32C();
            crc.update(sector.duplicate());
            sums[first + at / SECTOR_BYTES] = Zeroes.fill(sector) ? ZEROES : crc.getValue() + 1;
        }
    }

    /// Returns why a child could not be read, or null.
    @Nullable
    BlockException failure(Voter voter) {
        Sample sample = samples.get(voter);
        return sample == null ? null : sample.failure;
    }

    /// Returns how a child compares with the others; `SIMILAR` if it was not read.
    Likeness likeness(Voter voter) {
        Sample own = samples.get(voter);
        if (own == null) {
            return Likeness.SIMILAR;
        }
        List<Sample> references = references(own);
        if (own.isBlank()) {
            return references.stream().anyMatch(this::hasCurrentData) ? Likeness.BLANK : Likeness.EMPTY;
        }
        long matching = sectors()
                .filter(it ->
                        own.sums[it] > ZEROES && votes(own, references, it).anyMatch(sum -> sum == own.sums[it]))
                .count();
        long differing = sectors().filter(it -> differs(own, references, it)).count();
        if (differing == 0) {
            return matching > 0 ? Likeness.EQUAL : Likeness.SIMILAR;
        }
        return matching >= differing ? Likeness.SIMILAR : Likeness.DIFFERENT;
    }

    /// Returns where a child differs from all the children that it is checked against.
    RangeSet differences(Voter voter) {
        Sample own = samples.get(voter);
        return own == null ? new RangeSet() : differences(own, references(own));
    }

    /// Returns where a child differs from all of some others.
    RangeSet differences(Voter voter, List<Voter> among) {
        Sample own = samples.get(voter);
        return own == null || own.failure != null
                ? new RangeSet()
                : differences(
                        own,
                        working()
                                .filter(it -> !it.equals(own) && among.contains(it.voter))
                                .toList());
    }

    private RangeSet differences(Sample own, List<Sample> others) {
        RangeSet found = new RangeSet();
        sectors()
                .filter(it -> differs(own, others, it))
                .forEach(it -> found.add(offsets[it], Math.min(io.ledger.size(), offsets[it] + SECTOR_BYTES)));
        return found;
    }

    private List<Sample> references(Sample own) {
        boolean isAnyLinked = working().anyMatch(it -> it.trust != Trust.NONE);
        return working()
                .filter(it -> !it.equals(own) && !it.isExpendable && (it.trust != Trust.NONE || !isAnyLinked))
                .filter(it -> it.trust == Trust.PROVEN || !it.isBlank())
                .toList();
    }

    private IntStream sectors() {
        return IntStream.range(0, offsets.length);
    }

    private boolean isComparable(Sample sample, int sector) {
        return sample.sums[sector] != UNREAD
                && !sample.explained.intersects(
                        offsets[sector], Math.min(io.ledger.size(), offsets[sector] + SECTOR_BYTES));
    }

    private boolean hasCurrentData(Sample sample) {
        return sectors().anyMatch(it -> sample.sums[it] > ZEROES && isComparable(sample, it));
    }

    /// Returns the checksums with which a child's sector can be compared.
    private LongStream votes(Sample own, List<Sample> others, int sector) {
        return others.stream()
                .filter(it -> isComparable(own, sector) && isComparable(it, sector))
                .mapToLong(it -> it.sums[sector]);
    }

    private boolean differs(Sample own, List<Sample> others, int sector) {
        long[] votes = votes(own, others, sector).toArray();
        return votes.length > 0 && Arrays.stream(votes).noneMatch(it -> it == own.sums[sector]);
    }
}
