package dev.lockstep.block.quorum;

import static dev.lockstep.block.Units.SECTOR_BYTES;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Zeroes;
import dev.lockstep.block.checksum.RangeSet.Run;
import dev.lockstep.block.quorum.Admission.Claim;
import dev.lockstep.block.quorum.Admission.Recency;
import dev.lockstep.block.quorum.Fingerprints.Fingerprint;
import dev.lockstep.block.quorum.SurveyReader.Copy;
import java.util.Collections;
import java.util.List;

/// Tests whether children that have arrived together are those that their names denote in the state. It reads the
/// sectors that have [Fingerprints], and writes nothing. No request may be in flight.
final class NameCheck {
    private final ChildIo io;
    private final Ledger ledger;
    private final SurveyReader reader;
    private final List<Candidate> candidates;
    private final List<Fingerprint> fingerprints;

    NameCheck(ChildIo io, List<Candidate> candidates) {
        this.io = io;
        this.candidates = candidates;
        ledger = io.ledger;
        reader = new SurveyReader(io, candidates);
        fingerprints = ledger.query(ledger.fingerprints::list);
    }

    /// Corrects the claim and the recency of each child.
    ///
    /// @param mayBeStale whether a majority may have been written without the state
    /// @param mayBeRewritten whether another program may have written all children
    void run(boolean mayBeStale, boolean mayBeRewritten) {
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
            child.isFamiliar = child.claim != Claim.NAMED
                    || child.hasRecentWrite
                    || ledger.lastSeen(child.voter).stream().anyMatch(it -> has(child, it))
                    || ledger.query(ledger.fingerprints::distinctive).stream().anyMatch(it -> has(child, it));
        }
    }

    private void findInterruptedFills() {
        List<Copy> copies = reader.read(0, SECTOR_BYTES);
        for (Copy own : copies) {
            if (candidates.contains(own.child())
                    && StatelessFill.isMarker(own.data())
                    && Survey.count(copies, 0, own.data()) == 1) {
                own.child().claim = Claim.EXPENDABLE;
            }
        }
    }

    private boolean has(Candidate child, Fingerprint print) {
        return reader.read(print.offset(), SECTOR_BYTES).stream()
                .anyMatch(it -> it.child().equals(child) && Fingerprints.checksum(it.data()) == print.checksum());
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
            isAnyFound |= !holders.isEmpty() && print.checksum() != Fingerprints.ZEROES;
            holders.forEach(it -> it.child().hasRecentWrite |= print.checksum() != Fingerprints.ZEROES);
            isAnyLost |= holders.isEmpty() && !lacking.isEmpty();
            if (holders.stream().noneMatch(it -> it.isCurrent(print.offset()))) {
                disputeNames(lacking, holders.stream().map(Copy::child).toList());
            } else {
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

    /// Fails if only the names of two children show which of them is to overwrite the other, unless the operator has
    /// confirmed them by preferring such a source.
    void checkDirections() throws BlockException {
        List<Candidate> named = candidates.stream()
                .filter(it -> it.claim == Claim.NAMED
                        && it.admission(false) != Admission.REJECT
                        && it.voter.isInterchangeable(ledger))
                .toList();
        List<Candidate> sources = named.stream()
                .filter(it ->
                        ledger.isSoleHolder(it.voter) || named.stream().anyMatch(other -> mayBeExchanged(it, other)))
                .toList();
        String preferred = io.settings.preferred();
        // A state of version 1 has no checksums.
        if (fingerprints.stream().allMatch(it -> it.checksum() == Fingerprints.UNKNOWN)
                || (preferred != null && sources.stream().anyMatch(it -> it.voter.isCalled(preferred)))) {
            return;
        }
        for (Candidate source : sources) {
            for (Candidate target : named) {
                if (!source.equals(target)
                        && !areToldApart(source, target)
                        && (mayBeExchanged(source, target) || wouldLoseData(source, target))) {
                    throw io.invalid(
                            ("cannot open: %s is recorded as newer than %s, but nothing in their data shows that it has not "
                                            + "exchanged its name with that child. Check both names. If they are right, confirm that with "
                                            + "`lockstep quorum verify --repair --prefer %s` and the quorum's name")
                                    .formatted(source, target, ChildDiagnosis.quoted(source.toString())));
                }
            }
        }
    }

    /// Whether one of two children has a sector as it is now, or as that child was last seen, and the other has not.
    private boolean areToldApart(Candidate source, Candidate target) {
        return fingerprints.stream()
                        .filter(it -> it.isPresent()
                                && ledger.outdated(List.of(source.voter), it.offset(), it.end())
                                        .isEmpty())
                        .anyMatch(it -> has(source, it) && !has(target, it))
                || ledger.lastSeen(target.voter).stream()
                        .filter(Fingerprint::isPresent)
                        .anyMatch(it -> has(target, it) && !has(source, it));
    }

    /// Whether the source lacks a write that the target has missed, and no two children agree there. A crash
    /// during the next write to a sector leaves only a stale fingerprint, so the source may be older or newer.
    private boolean mayBeExchanged(Candidate source, Candidate target) {
        List<Fingerprint> older = Fingerprints.stale(ledger.lastSeen(target.voter));
        List<Voter> both = List.of(source.voter, target.voter);
        return !target.isBlank
                && source.recency != Recency.BEHIND
                && fingerprints.stream()
                        .filter(it -> !it.isPresent() && !older.contains(it))
                        .filter(it ->
                                ledger.outdated(both, it.offset(), it.end()).equals(List.of(target.voter)))
                        .filter(it -> isUnconfirmed(it) && !has(source, it))
                        .anyMatch(
                                it -> older.stream().noneMatch(old -> old.offset() == it.offset() && has(target, old)));
    }

    /// Whether one child has a content, and all children differ in its sector.
    private boolean isUnconfirmed(Fingerprint print) {
        List<Long> found = reader.read(print.offset(), SECTOR_BYTES).stream()
                .map(it -> Fingerprints.checksum(it.data()))
                .toList();
        return found.contains(print.checksum()) && found.stream().distinct().count() == found.size();
    }

    /// Whether the first sector that a resync would take from the source alone could undo an acknowledged write. With a
    /// threshold above 1, such a write has a single copy only while a blank child is being filled.
    private boolean wouldLoseData(Candidate source, Candidate target) {
        for (Run run : ledger.heldOnlyBy(source.voter, target.voter.missed).runs()) {
            for (long at = run.first(); at < run.end(); ) {
                long holes = reader.zeroBytes(at, run.end() - at).stream()
                        .min(Long::compare)
                        .orElse(0L);
                long end = Math.min(run.end(), at + holes + Survey.STEP_BYTES);
                at += holes;
                List<Copy> both = reader.read(at, (int) (end - at)).stream()
                        .filter(it -> it.child().equals(source) || it.child().equals(target))
                        .toList();
                if (both.size() < 2) {
                    return false;
                }
                int index = both.getFirst().data().mismatch(both.getLast().data());
                if (index >= 0) {
                    long sector = at + index - index % SECTOR_BYTES;
                    List<Candidate> empty = both.stream()
                            .filter(it -> Zeroes.fill(it.sector(sector)))
                            .map(Copy::child)
                            .toList();
                    return empty.contains(source) || (empty.isEmpty() && io.settings.threshold() == 1);
                }
                at = end;
            }
        }
        return false;
    }
}
