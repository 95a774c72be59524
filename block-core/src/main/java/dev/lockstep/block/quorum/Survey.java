package dev.lockstep.block.quorum;

import static dev.lockstep.block.Units.SECTOR_BYTES;
import static dev.lockstep.block.quorum.Comparison.PAGE_BYTES;

import dev.lockstep.block.Zeroes;
import dev.lockstep.block.checksum.RangeSet;
import dev.lockstep.block.checksum.RangeSet.Run;
import dev.lockstep.block.quorum.Admission.Claim;
import dev.lockstep.block.quorum.Admission.Recency;
import dev.lockstep.block.quorum.Fingerprints.Fingerprint;
import dev.lockstep.block.quorum.SurveyReader.Copy;
import java.nio.ByteBuffer;
import java.util.Collections;
import java.util.List;
import java.util.stream.LongStream;

/// Compares children that have arrived together with each other and with those that are online, and so collects the
/// evidence for their [Admission]. It writes nothing. One thread at a time uses it.
final class Survey {
    private static final int STEP_BYTES = 1 << 20;

    /// How many steps, and how many blocks across the disk, are compared before the first decision.
    private static final int FIRST_STEPS = 8;

    static final int SUSPECT_RUNS_MAX = 256;

    private final ChildIo io;
    private final Ledger ledger;
    private final SurveyReader reader;
    private final List<Candidate> candidates;
    private final RangeSet pending = new RangeSet();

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
    }

    /// Returns the candidates whose admission is not final.
    List<Candidate> candidates() {
        return candidates.stream().filter(it -> it.equals(it.voter.candidate)).toList();
    }

    boolean isComplete() {
        return pending.isEmpty();
    }

    /// Compares the places that are most likely to show a difference. No request may be in flight.
    ///
    /// @param mayBeStale whether a majority may have been written without the state
    /// @param mayBeRewritten whether another program may have written all children
    void begin(boolean mayBeStale, boolean mayBeRewritten) {
        List<Fingerprint> fingerprints = ledger.query(ledger.fingerprints::list);
        if (fingerprints.isEmpty()) {
            findInterruptedFills();
        }
        for (Candidate child : candidates) {
            List<Fingerprint> lastSeen = ledger.lastSeen(child.voter);
            if (child.claim == Claim.NAMED && lastSeen.stream().noneMatch(it -> has(child, it))) {
                child.recency = lastSeen.isEmpty() ? Recency.PLAUSIBLE : Recency.UNRECOGNISED;
                child.claim = child.voter.rejected.equals(child.identity()) ? Claim.STRANGER : Claim.NAMED;
            }
        }
        checkFingerprints(fingerprints, mayBeStale, mayBeRewritten);
        for (Candidate child : candidates) {
            List<Fingerprint> durable = ledger.lastSeen(child.voter).stream()
                    .filter(Fingerprint::isPresent)
                    .toList();
            if (child.claim == Claim.NAMED
                    && !child.hasRecentWrite
                    && !durable.isEmpty()
                    && durable.stream().noneMatch(it -> has(child, it))) {
                child.claim = Claim.STRANGER;
            }
        }
        LongStream.Builder offsets = LongStream.builder();
        fingerprints.forEach(it -> offsets.add(it.offset()));
        candidates.forEach(it -> offsets.add(Math.clamp(it.voter.differsAt, 0, size)));
        List<Long> firstData = reader.zeroBytes(0, size);
        firstData.forEach(offsets::add);
        LongStream.range(0, FIRST_STEPS).forEach(part -> offsets.add(size / FIRST_STEPS * part));
        skip(0, firstData);
        for (long offset : offsets.build().toArray()) {
            long page = offset / PAGE_BYTES * PAGE_BYTES;
            pending.within(page, page + PAGE_BYTES).runs().forEach(this::compare);
        }
        for (int step = 0; step < FIRST_STEPS && isUndecided(); step++) {
            step(false);
        }
    }

    private void findInterruptedFills() {
        List<Copy> copies = reader.read(0, SECTOR_BYTES);
        for (Copy own : copies) {
            if (candidates.contains(own.child())
                    && StatelessFill.isMarker(own.data())
                    && count(copies, 0, own.data()) == 1) {
                own.child().claim = Claim.EXPENDABLE;
            }
        }
    }

    private boolean has(Candidate child, Fingerprint print) {
        return reader.read(print.offset(), SECTOR_BYTES).stream()
                .anyMatch(it -> it.child().equals(child) && Fingerprints.checksum(it.data()) == print.checksum());
    }

    private boolean isUndecided() {
        return !isComplete()
                && candidates().stream()
                        .anyMatch(it ->
                                it.admission(false) != Admission.RESUME && it.admission(false) != Admission.REJECT);
    }

    private void checkFingerprints(List<Fingerprint> fingerprints, boolean mayBeStale, boolean mayBeRewritten) {
        boolean isAnyFound = mayBeRewritten;
        boolean isAnyLost = false;
        for (Fingerprint print : fingerprints) {
            if (print.kind() == Fingerprints.Kind.STALE
                    || print.checksum() == Fingerprints.UNKNOWN
                    || print.end() > ledger.size()) {
                continue;
            }
            List<Copy> copies = reader.read(print.offset(), SECTOR_BYTES).stream()
                    .filter(it -> it.child().claim != Claim.STRANGER && it.isRead(print.offset()))
                    .toList();
            List<Copy> holders = copies.stream()
                    .filter(it -> Fingerprints.checksum(it.data()) == print.checksum())
                    .toList();
            List<Candidate> lacking = copies.stream()
                    .filter(it -> !holders.contains(it) && it.isCurrent(print.offset()))
                    .map(Copy::child)
                    .filter(candidates::contains)
                    .toList();
            boolean isSettled = ledger.unsettled(print.offset(), print.end()).isEmpty();
            isAnyFound |= !holders.isEmpty() && print.checksum() != Fingerprints.ZEROES;
            holders.forEach(it -> it.child().hasRecentWrite |= print.checksum() != Fingerprints.ZEROES);
            isAnyLost |= holders.isEmpty() && !lacking.isEmpty() && isSettled;
            if (holders.stream().noneMatch(it -> it.isCurrent(print.offset()))) {
                disputeNames(lacking, holders.stream().map(Copy::child).toList());
            } else if (isSettled) {
                for (Candidate child : lacking) {
                    child.recency = Collections.max(List.of(child.recency, Recency.BEHIND));
                    child.mayBeNewer |=
                            mayBeStale && ledger.voters().size() - holders.size() >= io.settings.threshold();
                }
            }
        }
        if (isAnyLost && !isAnyFound) {
            candidates.stream().filter(it -> it.claim != Claim.STRANGER).forEach(it -> it.recency = Recency.DISPUTED);
        }
    }

    /// If a write is found only on children that have missed it, they may have exchanged their names with the others.
    private void disputeNames(List<Candidate> lacking, List<Candidate> holders) {
        for (Candidate holder : holders) {
            for (Candidate other : lacking) {
                if (candidates.contains(holder) && holder.claim == Claim.NAMED && other.claim == Claim.NAMED) {
                    holder.recency = Recency.DISPUTED;
                    other.recency = Recency.DISPUTED;
                }
            }
        }
    }

    /// Skips the holes that all children have, and compares the next range.
    ///
    /// @param locks false if no request can be in flight
    void step(boolean locks) {
        long offset = Math.min(size, pending.next(0).first());
        // A write that completes meanwhile reaches all children, or is recorded as missed.
        skip(offset, reader.zeroBytes(offset, size - offset));
        if (!isComplete()) {
            long first = pending.next(0).first();
            try (var _ = locks ? io.locks.shared(first, STEP_BYTES) : null) {
                pending.within(first, first + STEP_BYTES).runs().forEach(this::compare);
            }
        }
    }

    private void skip(long offset, List<Long> zeroBytes) {
        long end = offset + zeroBytes.stream().min(Long::compare).orElse(0L);
        finish(offset, end == size ? end : end / SECTOR_BYTES * SECTOR_BYTES);
    }

    private void finish(long first, long end) {
        pending.remove(first, end);
        for (Candidate child : candidates()) {
            child.suspect.limit(SUSPECT_RUNS_MAX);
            if (child.isOnline() && child.claim != Claim.STRANGER) {
                ledger.prove(child, RangeSet.of(first, end).without(child.suspect));
            }
        }
    }

    private void compare(Run range) {
        List<Copy> copies = reader.read(range.first(), (int) (range.end() - range.first()));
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
            for (Candidate child : candidates) {
                child.sharedBytes = 0;
                child.differingBytes = 0;
                child.hasIgnoredSector = false;
                child.suspect.clear();
            }
        }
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
        }
        finish(range.first(), range.end());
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

    private static long count(List<Copy> copies, long at, ByteBuffer content) {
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
        if (votes > against) {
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
        boolean isExplained = isStranger
                ? votes > 0 || (against == 0 && Zeroes.fill(content)) || (!own.isCurrent(at) && child.sharedBytes > 0)
                : against == 0 || !own.isCurrent(at) || (isUnsettled && !child.isBlank);
        if (isExplained) {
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
        if (votes < against || (child.claim == Claim.NAMED && !child.isAdmitted() && io.settings.writes())) {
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
