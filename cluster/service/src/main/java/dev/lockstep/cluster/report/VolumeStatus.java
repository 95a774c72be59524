package dev.lockstep.cluster.report;

import com.fasterxml.jackson.annotation.JsonEnumDefaultValue;
import com.fasterxml.jackson.annotation.JsonInclude;
import dev.lockstep.block.Units;
import dev.lockstep.cluster.catalog.ClaimOwner;
import dev.lockstep.cluster.catalog.DriveRecord;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.catalog.VolumeSettings.Restored;
import dev.lockstep.colo.Side;
import dev.lockstep.nbd.NbdUri;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Locale;
import java.util.Objects;
import java.util.stream.Collectors;
import org.jspecify.annotations.Nullable;

/// The status of a volume. `RecordJson.tree` gives its JSON form.
///
/// @param sizeBytes the size that clients see
/// @param replicas the requested number of replicas
/// @param inSync how many replicas are online and in sync
/// @param health `creating`, `healthy`, `rebuilding`, `degraded` or `unavailable`
/// @param primary the host of the primary; null if there is none
/// @param clients the connections on all hosts that respond
/// @param guest the guest that uses it; null if there is none
/// @param export its NBD URI on the host that reports
/// @param settled whether it has the requested size and exactly the requested members, all in sync and equal
/// @param notes what is wrong or in progress, one message each
/// @param io the mean of the last 10 s, over the clients on all hosts that respond
/// @param integrity null if the primary keeps no checksums, or there is none
/// @param clientHosts the hosts that have its clients
/// @param sha256 the digest of a read-only volume's content; null for a writable volume
/// @param holder the host that has claimed it for a mount or a block device; null if there is none
/// @param claimOwner `operator` or `orchestrator`; null without a holder
/// @param driveClass the class of the drives for its replicas; null for any drive
/// @param restored the backup that it was restored from under its own name; null if there is none
/// @param encryption null for a plain volume
@SuppressWarnings("InvalidParam") // The comment names a value.
public record VolumeStatus(
        String name,
        String id,
        long sizeBytes,
        int replicas,
        int inSync,
        Health health,
        @Nullable String primary,
        int clients,
        @Nullable String guest,
        String export,
        boolean settled,
        List<Replica> members,
        Scrub scrub,
        Limits limits,
        List<String> notes,
        IoRates io,
        @Nullable Integrity integrity,
        List<ClientHost> clientHosts,
        @JsonInclude(JsonInclude.Include.NON_NULL) @Nullable String sha256,
        @JsonInclude(JsonInclude.Include.NON_NULL) @Nullable String holder,
        @JsonInclude(JsonInclude.Include.NON_NULL) @Nullable ClaimOwner claimOwner,
        @JsonInclude(JsonInclude.Include.NON_NULL) @Nullable String driveClass,
        @JsonInclude(JsonInclude.Include.NON_NULL) @Nullable Restored restored,
        @JsonInclude(JsonInclude.Include.NON_NULL) @Nullable Encryption encryption) {
    /// How long a command that needs an unused volume waits for its clients to go. A client's close does not wait for
    /// the server.
    public static final Duration DISCONNECT_TIMEOUT = Duration.ofSeconds(3);

    /// A host on which a volume has clients.
    ///
    /// @param clients the number of connections
    public record ClientHost(String host, int clients) {}

    /// The encryption of a volume.
    ///
    /// @param keyId the fingerprint of its key
    /// @param lockedHosts the responding hosts that lack the key, and so refuse its clients
    public record Encryption(String keyId, List<String> lockedHosts) {}

    /// Returns the fingerprint of its key; null for a plain volume.
    public @Nullable String keyId() {
        return encryption == null ? null : encryption.keyId();
    }

    public List<String> lockedHosts() {
        return encryption == null ? List.of() : encryption.lockedHosts();
    }

    /// Returns the size of its replicas, to which the offsets of scrubs and of lost blocks refer.
    public long storedBytes() {
        return sizeBytes + VolumeRecord.headerBytes(keyId());
    }

    /// Returns the owner of the claim on a volume that has a holder.
    public ClaimOwner owner() {
        return Objects.requireNonNull(claimOwner);
    }

    /// Returns the cause and the remedy for an operation that the holder prevents.
    public String describeClaim() {
        return owner().describe(name, Objects.requireNonNull(holder));
    }

    /// Returns the URI of the export whose name is the volume's with a suffix.
    public NbdUri exportWith(String suffix) {
        NbdUri plain = NbdUri.parse(export);
        return new NbdUri(plain.address(), name + suffix, plain.tls());
    }

    /// Whether it has a replica on a drive.
    public boolean isOn(DriveRecord drive) {
        return members.stream()
                .anyMatch(it -> it.host().equals(drive.host()) && drive.path().equals(it.drive()));
    }

    /// Returns one line that describes the work on the volume.
    public String progress() {
        boolean isCopying = members.stream().anyMatch(it -> it.totalBytes() > 0 && it.moveObstacle() == null);
        return "%s: %s%s"
                .formatted(
                        name, describeReplicas(), isCopying || notes.isEmpty() ? "" : "; " + String.join("; ", notes));
    }

    /// Lists the hosts of the replicas, with the state of each that is not in sync or is leaving.
    public String describeReplicas() {
        return members.stream().map(Replica::describe).collect(Collectors.joining(", "));
    }

    /// The state of a volume in one word.
    public enum Health {
        /// It is being created or imported.
        CREATING,
        /// The requested number of replicas is in sync.
        HEALTHY,
        /// It serves with fewer replicas, and a copy is running.
        REBUILDING,
        /// It serves with fewer replicas, its replicas differ, or it has lost blocks.
        DEGRADED,
        /// It has no primary, has too few replicas to accept writes, or is being reverted or restored.
        UNAVAILABLE,
        /// A state of a later release.
        @JsonEnumDefaultValue
        UNKNOWN;

        @Override
        public String toString() {
            return name().toLowerCase(Locale.ROOT);
        }
    }

    /// The last complete comparison of the replicas, by a scrub or by `volume verify`.
    ///
    /// @param ageSeconds the time since it ended; null if there has been none
    /// @param repairedHosts the hosts whose replicas it has rewritten
    /// @param differingBytes what it, or the scrub that is under way, has left different
    /// @param progressBytes the offset that the scrub under way has last stored; 0 if there is none
    /// @param obstacle why the volume is not scrubbed; null if it is
    public record Scrub(
            @Nullable Long ageSeconds,
            long repairedBytes,
            List<String> repairedHosts,
            long differingBytes,
            long progressBytes,
            @Nullable String obstacle) {}

    /// What the checksums show of a volume, or of one replica.
    ///
    /// @param lostBytes the size of the blocks that cannot be read until they are written again
    /// @param lost the first ranges of those blocks
    /// @param snapshot the newest snapshot in which those ranges can be read; null if none is known
    /// @param uncheckedBytes the size of the blocks that have no checksum yet
    /// @param overwrittenBlocks how many blocks with a valid checksum the primary's resyncs have overwritten with
    ///     data that had none, since its replica started
    public record Integrity(
            long lostBytes,
            List<Side.Range> lost,
            @Nullable String snapshot,
            long uncheckedBytes,
            long overwrittenBlocks) {
        /// Whether this replica is known to have lost every block that another has lost.
        public boolean lacksAllLostIn(Integrity other) {
            boolean allListed =
                    other.lost.stream().mapToLong(Side.Range::length).sum() >= other.lostBytes;
            return (allListed || lostBytes == other.lostBytes)
                    && other.lost.stream().allMatch(this::lacks);
        }

        private boolean lacks(Side.Range range) {
            return lost.stream()
                    .anyMatch(it -> it.offset() <= range.offset()
                            && it.offset() + it.length() >= range.offset() + range.length());
        }
    }

    /// The limits that each host applies to its clients of the volume; 0 for none.
    public record Limits(long iops, long bytesPerSecond) {}

    /// One replica.
    ///
    /// @param state `in-sync`, `syncing`, `out-of-sync`, `waiting` for a primary, `failed` or `offline`
    /// @param leaving whether it is deleted once the other replicas are in sync
    /// @param copiedBytes the progress of its resync, or of its copy to another drive
    /// @param totalBytes the extent of that work; 0 if none is running
    /// @param drive the path of its drive; null if none is chosen yet, or its host's drives have never been changed
    /// @param moveObstacle why it cannot leave its drive or its host; null if nothing prevents that
    /// @param changingDrive whether it is to leave its drive, or its host still has the old copy
    public record Replica(
            String host,
            State state,
            boolean leaving,
            long copiedBytes,
            long totalBytes,

            @JsonInclude(JsonInclude.Include.NON_NULL) @Nullable
            String drive,

            @JsonInclude(JsonInclude.Include.NON_NULL) @Nullable
            String moveObstacle,

            boolean changingDrive) {
        /// The state of a replica in one word.
        public enum State {
            IN_SYNC,
            SYNCING,
            OUT_OF_SYNC,
            WAITING,
            FAILED,
            OFFLINE,
            /// A state of a later release.
            @JsonEnumDefaultValue
            UNKNOWN;

            @Override
            public String toString() {
                return name().toLowerCase(Locale.ROOT).replace('_', '-');
            }
        }

        public boolean is(State wanted) {
            return state == wanted;
        }

        private String describe() {
            List<String> facts = new ArrayList<>();
            if (!is(State.IN_SYNC) || totalBytes > 0) {
                facts.add((is(State.IN_SYNC) ? "moving" : state)
                        + (totalBytes > 0 ? " " + Units.percent(copiedBytes, totalBytes) : ""));
            }
            if (leaving) {
                facts.add("leaving");
            }
            return host + (facts.isEmpty() ? "" : " (" + String.join(", ", facts) + ")");
        }
    }
}
