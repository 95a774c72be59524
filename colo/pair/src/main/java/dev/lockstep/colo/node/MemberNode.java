package dev.lockstep.colo.node;

import dev.lockstep.block.checksum.Integrity;
import dev.lockstep.colo.Side;
import dev.lockstep.colo.Status;
import dev.lockstep.colo.integrity.ChecksumWarning;
import dev.lockstep.colo.machine.CopyStatus;
import dev.lockstep.colo.machine.FailoverTo;
import dev.lockstep.colo.machine.Member;
import dev.lockstep.colo.machine.MemberStatus;
import dev.lockstep.colo.machine.Membership;
import dev.lockstep.colo.primary.VerifyRequest;
import dev.lockstep.colo.primary.VerifyStep;
import dev.lockstep.qmp.QmpException;
import java.io.IOException;
import java.util.List;
import java.util.Optional;
import java.util.Set;

/// A running replica of a volume with members, as the cluster's service uses it. The operations that [Side] has too
/// are described there. Thread-safe.
public interface MemberNode {
    Status status();

    /// Returns the newest membership record that this node has seen; empty before the first.
    Optional<Membership> membership();

    /// Returns the state of every member.
    List<MemberStatus> members();

    /// Returns what this member's disk has.
    Optional<CopyStatus> copyStatus();

    /// Returns the damage to this node's image that no resync has repaired yet.
    Optional<String> damage();

    /// Returns what the checksums have shown about this replica; empty if it has none. It does not block.
    default Optional<Integrity> integrity() {
        return Optional.empty();
    }

    /// Returns why damage to this replica may have gone unnoticed, with the remedy. It does not block.
    default Optional<ChecksumWarning> checksumWarning() {
        return Optional.empty();
    }

    ReplicaSnapshots snapshots();

    Side.FailoverOutcome failover(FailoverTo to, boolean force) throws IOException, InterruptedException;

    void switchover(String member) throws QmpException;

    void resync(boolean force) throws IOException, InterruptedException;

    void goAlone() throws IOException, InterruptedException;

    void addMember(Member member) throws IOException, InterruptedException;

    /// Stores other addresses for some members, without a resync.
    void setAddresses(List<Member> members) throws IOException, InterruptedException;

    void setMinReplicas(int count) throws IOException, InterruptedException;

    void removeMember(String name, boolean force) throws IOException, InterruptedException;

    void setWriters(Set<String> hosts) throws IOException, InterruptedException;

    long grow(String disk, long bytes) throws IOException, InterruptedException;

    /// Runs one step of a verification.
    VerifyStep verify(VerifyRequest request) throws IOException;
}
