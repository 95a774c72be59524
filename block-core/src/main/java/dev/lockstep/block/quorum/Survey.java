package dev.lockstep.block.quorum;

import static dev.lockstep.block.Units.SECTOR_BYTES;
import static dev.lockstep.block.quorum.Comparison.PAGE_BYTES;

import dev.lockstep.block.Zeroes;
import dev.lockstep.block.checksum.RangeSet;
import dev.lockstep.block.checksum.RangeSet.Run;
import dev.lockstep.block.quorum.Admission.Claim;
import dev.lockstep.block.quorum.Fingerprints.Fingerprint;
import dev.lockstep.block.quorum.SurveyReader.Copy;
import java.nio.ByteBuffer;
import java.util.BitSet;
import java.util.List;
import java.util.concurrent.locks.ReentrantLock;
import java.util.stream.LongStream;

/// Compares children that have arrived together with each other and with those that are online, and so collects the
/// evidence for their [Admission]. It writes nothing.
///
/// Several threads may compare different ranges. One lock guards the findings, and is not held during I/O. It is taken
/// after range locks, and before the lock of the [Ledger].
@SuppressWarnings("NonAtomicVolatileUpdate") // The lock orders the updates, and requests read without it.
final class Survey {
    static final int STEP_BYTES = 1 << 20;

    /// How many steps, and how many blocks across the disk, are compared before the first decision.
    private static final int FIRST_STEPS = 8;

    static final int SUSPECT_RUNS_MAX = 256;

    /// Beyond this number of pending ranges, one that a request has compared stays pending. Disks below 1 GiB have
    /// a lower limit.
    private static final int PENDING_RUNS_MAX = 1 << 16;

    private final ChildIo io;
    private final Ledger ledger;
    private final SurveyReader reader;
    private final List<Candidate> candidates;
    private final ReentrantLock lock = new ReentrantLock();
    private final RangeSet pending = new RangeSet();

    /// The units in which a compared range has stayed pending. It takes at most 4 MiB.
    private final BitSet repeated = new BitSet();

    private final long unitBytes;

    /// A stranger that is larger than the disk is blank only if all of it is.
    private final long size;

    Survey(ChildIo io, List<Candidate> candidates) {
        this.io = io;
        this.candidates = candidates;
        ledger = io.ledger;
        reader = new SurveyReader(io, candidates);
        size = candidates.stream()
                .filter(it -> it.claim == Claim.STRANGER)
                .mapToLong(it -> it.voter.child().gate().size())
                .reduce(ledger.size(), Math::max);
        pending.add(0, size);
        unitBytes = Math.max(SECTOR_BYTES, Long.highestOneBit(size - 1) >> 24);
    }

    /// Returns the candidates whose admission is not final.
    List<Candidate> candidates() {
        return candidates.stream().filter(it -> it.equals(it.voter.candidate)).toList();
    }

    boolean isComplete() {
        return nextPending(0).first() == size;
    }

    /// Compares the places that are most likely to show a difference. No request may be in flight.
    void begin() {
        List<Fingerprint> fingerprints = ledger.query(ledger.fingerprints::list);
        LongStream.Builder offsets = LongStream.builder();
        fingerprints.forEach(it -> offsets.add(it.offset()));
        candidates.forEach(it -> offsets.add(Math.clamp(it.voter.differsAt, 0, size)));
        List<Long> firstData = reader.zeroBytes(0, size);
        firstData.forEach(offsets::add);
        LongStream.range(0, FIRST_STEPS).forEach(part -> offsets.add(size / FIRST_STEPS * part));
        skip(0, firstData);
        for (long offset : offsets.build().toArray()) {
            long page = offset / PAGE_BYTES * PAGE_BYTES;
            compare(page, page + PAGE_BYTES);
        }
        for (int step = 0; step < FIRST_STEPS && isUndecided(); step++) {
            step(false);
        }
    }

    private boolean isUndecided() {
        return !isComplete()
                && candidates().stream()
                        .anyMatch(it ->
                                it.admission(false) != Admission.RESUME && it.admission(false) != Admission.REJECT);
    }

    /// Skips the holes that all children have, and compares the next range.
    ///
    /// @param locks false if no request can be in flight
    void step(boolean locks) {
        long offset = nextPending(0).first();
        // A write that completes meanwhile reaches all children, or is recorded as missed.
        skip(offset, reader.zeroBytes(offset, size - offset));
        long first = nextPending(0).first();
        try (var _ = locks ? io.locks.shared(first, STEP_BYTES) : null) {
            compare(first, first + STEP_BYTES);
        }
    }

    /// Compares the pending parts of a range of whole sectors, which no other thread may write meanwhile.
    void compare(long first, long end) {
        long limit = Math.min(end, size);
        for (long at = nextPending(first).first(); at < limit; ) {
            if (limit - at > STEP_BYTES) {
                at = skip(at, reader.zeroBytes(at, limit - at));
            }
            Run next = nextPending(at);
            long stop = Math.min(limit, Math.min(next.end(), next.first() + STEP_BYTES));
            if (next.first() < stop) {
                List<Copy> copies = reader.read(next.first(), (int) (stop - next.first()));
                withLock(() -> evaluate(new Run(next.first(), stop), copies));
            }
            at = nextPending(stop).first();
        }
    }

    /// Returns an empty range at the end if nothing is pending from an offset on.
    private Run nextPending(long from) {
        lock.lock();
        try {
            Run run = pending.next(from);
            return new Run(Math.min(size, Math.max(from, run.first())), Math.min(size, run.end()));
        } finally {
            lock.unlock();
        }
    }

    /// Returns the end of the hole that all children have at an offset.
    private long skip(long offset, List<Long> zeroBytes) {
        long end = offset + zeroBytes.stream().min(Long::compare).orElse(0L);
        long aligned = end == size ? end : end / SECTOR_BYTES * SECTOR_BYTES;
        withLock(() -> finish(offset, aligned));
        return aligned;
    }

    private void withLock(Runnable change) {
        lock.lock();
        try {
            change.run();
        } finally {
            lock.unlock();
        }
    }

    private void finish(long first, long end) {
        if (pending.runCount() >= Math.clamp(size >> 14, SUSPECT_RUNS_MAX, PENDING_RUNS_MAX)
                && pending.intersects(first - 1, first)) {
            repeated.set((int) (first / unitBytes), (int) Math.ceilDiv(end, unitBytes));
            return;
        }
        pending.remove(first, end);
        for (Candidate child : candidates()) {
            if (child.isOnline() && child.claim != Claim.STRANGER) {
                ledger.prove(child, RangeSet.of(first, end).without(child.suspect));
            }
        }
    }

    private void evaluate(Run range, List<Copy> copies) {
        List<Copy> subjects =
                copies.stream().filter(it -> candidates.contains(it.child())).toList();
        boolean isUnanimous = copies.stream()
                .allMatch(it -> it.unread().isEmpty()
                        && it.data().equals(copies.getFirst().data()));
        boolean wasMisjudged = false;
        for (Copy own : subjects) {
            Candidate child = own.child();
            if (child.isBlank && hasOwnData(own, copies, range)) {
                child.isBlank = false;
                wasMisjudged |= child.claim != Claim.STRANGER && (child.differingBytes > 0 || child.hasIgnoredSector);
            }
        }
        if (wasMisjudged) {
            // The child's zeroes have not voted so far.
            pending.add(0, size);
            repeated.clear();
            for (Candidate child : candidates) {
                child.sharedBytes = 0;
                child.differingBytes = 0;
                child.hasIgnoredSector = false;
                child.suspect.clear();
            }
        }
        subjects.stream().filter(it -> it.child().isDoubtful()).forEach(it -> explainRepeated(it, range));
        RangeSet unsettled = ledger.unsettled(range.first(), range.end());
        boolean isPlain = isUnanimous
                && copies.stream()
                        .anyMatch(it -> it.child().rank() > 0 && it.explained().isEmpty());
        if (isPlain) {
            noteContent(copies.getFirst());
        }
        for (Copy own : subjects) {
            for (long at = range.first(); at < range.end(); at += SECTOR_BYTES) {
                if (!isPlain) {
                    judge(own, copies, at, unsettled.intersects(at, at + SECTOR_BYTES));
                } else if (!Zeroes.fill(own.sector(at))) {
                    own.child().sharedBytes += SECTOR_BYTES;
                }
            }
            own.child().suspect.limit(SUSPECT_RUNS_MAX);
        }
        finish(range.first(), range.end());
    }

    /// Keeps a second comparison from counting a withheld write, or a difference that is already known.
    private void explainRepeated(Copy own, Run range) {
        for (long unit = range.first() / unitBytes; unit * unitBytes < range.end(); unit++) {
            if (repeated.get((int) unit)) {
                long first = unit * unitBytes;
                own.explained().addAll(own.child().suspect.within(first, first + unitBytes));
                own.explained()
                        .addAll(ledger.query(() -> own.child().voter.missed.within(first, first + unitBytes)));
            }
        }
    }

    /// Gives a disk that has not been written yet a fingerprint.
    private void noteContent(Copy copy) {
        if (!Zeroes.fill(copy.sector(copy.offset()))
                && ledger.query(ledger.fingerprints::distinctive).isEmpty()) {
            var print = new Fingerprint(copy.offset(), Fingerprints.checksum(copy.data()), Fingerprints.Kind.STALE);
            ledger.update(() -> ledger.fingerprints.load(List.of(print)));
        }
    }

    /// What a child has in common with all others once it is online may have been written by a client.
    private static boolean hasOwnData(Copy own, List<Copy> copies, Run range) {
        return !Zeroes.fill(own.data())
                && (!own.child().isAdmitted()
                        || LongStream.iterate(range.first(), at -> at < range.end(), at -> at + SECTOR_BYTES)
                                .anyMatch(at -> !Zeroes.fill(own.sector(at))
                                        && count(copies, at, own.sector(at)) < copies.size()));
    }

    static long count(List<Copy> copies, long at, ByteBuffer content) {
        return copies.stream().filter(it -> it.sector(at).equals(content)).count();
    }

    /// Returns the copies that define a sector: a majority that has the recent writes, or else those of the highest
    /// rank.
    private List<Copy> references(List<Copy> current, long at) {
        List<Copy> recent = current.stream()
                .filter(it -> it.child().hasRecentWrite || it.child().claim == Claim.UNMODIFIED)
                .toList();
        if (recent.stream()
                .anyMatch(
                        it -> count(recent, at, it.sector(at)) > ledger.voters().size() / 2)) {
            return recent;
        }
        int rank = current.stream().mapToInt(it -> it.child().rank()).max().orElse(0);
        return current.stream().filter(it -> it.child().rank() == rank).toList();
    }

    /// Compares one sector of a candidate with its [#references].
    private void judge(Copy own, List<Copy> copies, long at, boolean isUnsettled) {
        Candidate child = own.child();
        ByteBuffer content = own.sector(at);
        boolean isStranger = child.claim == Claim.STRANGER;
        if (!own.isRead(at)) {
            child.suspect.add(at, at + content.limit());
            return;
        }
        if (child.isBlank && child.differingBytes > 0) {
            return;
        }
        List<Copy> current = copies.stream()
                .filter(it -> it.child().rank() > 0 && it.isCurrent(at) && it.isRead(at))
                .toList();
        List<Copy> best = references(current, at);
        long votes = count(best, at, content);
        long against = best.stream()
                .filter(it -> !it.sector(at).equals(content))
                .mapToLong(it -> count(best, at, it.sector(at)))
                .max()
                .orElse(0);
        // Where no child is current, any other copy shows that the data is shared.
        if (votes > against || (best.isEmpty() && !isStranger && count(copies, at, content) > 1)) {
            if (best.stream()
                    .anyMatch(it -> it.child().claim == Claim.UNMODIFIED
                            && !it.sector(at).equals(content))) {
                ledger.update(() -> {
                    child.postponed.add(at, at + content.limit());
                    child.postponed.limit(SUSPECT_RUNS_MAX);
                });
            }
            child.sharedBytes += Zeroes.fill(content) ? 0 : SECTOR_BYTES;
            return;
        }
        child.isContradicted |= against > 0;
        boolean isExplained = isStranger
                ? votes > 0 || (against == 0 && Zeroes.fill(content)) || (!own.isCurrent(at) && child.sharedBytes > 0)
                : against == 0 || !own.isCurrent(at) || (isUnsettled && !child.isBlank);
        if (isExplained) {
            // A tie that an earlier run has recorded as damage proves nothing about either child.
            if (best.isEmpty()
                    && child.claim == Claim.NAMED
                    && ledger.query(() -> child.voter.damaged.intersects(at, at + 1))) {
                child.suspect.add(at, at + content.limit());
            }
            return;
        }
        if (child.isBlank
                && !isStranger
                && !isUnsettled
                && !child.hasIgnoredSector
                && io.settings.votes()
                && count(current, at, content) > ledger.voters().size() / 2) {
            // One stray sector on an otherwise empty disk is rot, which the vote repairs.
            child.hasIgnoredSector = true;
            return;
        }
        child.suspect.add(at, at + content.limit());
        // A tie names no culprit. It only keeps children that may be different disks from being written.
        if (votes < against
                || isStranger
                || (child.claim == Claim.NAMED && !child.isPlausible(io) && io.settings.writes())) {
            if (child.differingBytes == 0) {
                child.expected = best.stream()
                        .map(it -> it.sector(at))
                        .filter(it -> !it.equals(content))
                        .map(it -> new Fingerprint(at, Fingerprints.checksum(it), Fingerprints.Kind.STALE))
                        .findFirst()
                        .orElse(null);
            }
            child.differingBytes += SECTOR_BYTES;
        }
    }
}
