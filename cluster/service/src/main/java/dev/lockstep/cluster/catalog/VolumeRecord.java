package dev.lockstep.cluster.catalog;

import static dev.lockstep.block.Units.SECTOR_BYTES;

import com.fasterxml.jackson.annotation.JsonInclude;
import dev.lockstep.block.encryption.DiskEncryption;
import dev.lockstep.qmp.VolumeSelector;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import org.jspecify.annotations.Nullable;

/// What a volume should be. Its membership record, which only its nodes change, holds what it is.
///
/// @param id random; it distinguishes the volume from an earlier one with the same name
/// @param sizeBytes the size of its replicas, which includes [#headerBytes]
/// @param replicas the requested number of replicas
/// @param hosts the hosts that should have a replica. The first is the first primary
/// @param surplus other hosts that may still have a replica. Each removes itself after it has deleted its replica
/// @param origin how the volume is being created; null once it is complete
/// @param membershipId the ID of its membership record; null until the first primary has been promoted
/// @param sha256 the digest of a read-only volume's content, in hexadecimal; null for a writable volume
/// @param keyId the fingerprint of an encrypted volume's key, which never changes; null for a plain volume
public record VolumeRecord(
        String name,
        String id,
        long sizeBytes,
        int replicas,
        List<String> hosts,
        Set<String> surplus,
        @Nullable Origin origin,
        @Nullable String membershipId,
        @JsonInclude(JsonInclude.Include.NON_NULL) @Nullable String sha256,
        @JsonInclude(JsonInclude.Include.NON_NULL) @Nullable String keyId) {
    public static final int REPLICAS_MAX = 5;
    public static final int REPLICAS_DEFAULT = 3;

    /// The command that is creating a volume. If it ends early, the volume is deleted.
    ///
    /// @param host the host that runs the command
    /// @param images the existing image of each host, if the volume adopts a pair
    public record Origin(String host, Map<String, Image> images) {
        public Origin {
            Objects.requireNonNull(host);
            images = Sorted.copyOf(images);
        }
    }

    /// An image outside the pool.
    ///
    /// @param format `raw` or `qcow2`
    public record Image(String path, String format) {
        public Image {
            if (!path.startsWith("/") || !Set.of("raw", "qcow2").contains(format)) {
                throw new IllegalArgumentException("the image %s needs an absolute path, and the format raw or qcow2"
                        .formatted(Names.quote(path)));
            }
        }
    }

    public VolumeRecord {
        Names.checkVolume(name);
        Names.checkLabel("volume ID", id);
        long clientBytes = sizeBytes - headerBytes(keyId);
        if (clientBytes <= 0 || clientBytes % SECTOR_BYTES != 0) {
            throw new IllegalArgumentException(
                    "the size of a volume must be a positive multiple of 512 bytes, not %d".formatted(clientBytes));
        }
        if (replicas < 1 || replicas > REPLICAS_MAX) {
            throw new IllegalArgumentException(
                    "--replicas must be between 1 and %d, not %d".formatted(REPLICAS_MAX, replicas));
        }
        if (sha256 != null && !sha256.matches("[0-9a-f]{64}")) {
            throw new IllegalArgumentException("a SHA-256 digest must have 64 hexadecimal digits in lower case");
        }
        if (keyId != null) {
            Names.checkLabel("key ID", keyId);
        }
        hosts = List.copyOf(hosts);
        surplus = Sorted.copyOf(surplus);
    }

    /// Describes a plain, writable volume.
    public VolumeRecord(
            String name,
            String id,
            long sizeBytes,
            int replicas,
            List<String> hosts,
            Set<String> surplus,
            @Nullable Origin origin,
            @Nullable String membershipId) {
        this(name, id, sizeBytes, replicas, hosts, surplus, origin, membershipId, null, null);
    }

    public boolean isReadOnly() {
        return sha256 != null;
    }

    /// Returns by how much the replicas and snapshots are larger than the disks that clients see.
    public long headerBytes() {
        return headerBytes(keyId);
    }

    /// Returns the [#headerBytes()] of a volume with this key ID.
    public static long headerBytes(@Nullable String keyId) {
        return keyId == null ? 0 : DiskEncryption.HEADER_BYTES;
    }

    /// Returns what selects this volume, and no other with its name.
    public String selector() {
        return new VolumeSelector(name, id).toString();
    }

    /// Whether a host has a replica, or may have one.
    public boolean involves(String host) {
        return hosts.contains(host) || surplus.contains(host);
    }

    /// Returns the volume with other hosts. Those that it leaves become surplus.
    public VolumeRecord withHosts(List<String> next) {
        Set<String> left = new HashSet<>(surplus);
        left.addAll(hosts);
        next.forEach(left::remove);
        return new VolumeRecord(name, id, sizeBytes, replicas, next, left, origin, membershipId, sha256, keyId);
    }

    public VolumeRecord withoutSurplus(String host) {
        Set<String> left = new HashSet<>(surplus);
        left.remove(host);
        return new VolumeRecord(name, id, sizeBytes, replicas, hosts, left, origin, membershipId, sha256, keyId);
    }

    public VolumeRecord withSize(long bytes) {
        return new VolumeRecord(name, id, bytes, replicas, hosts, surplus, origin, membershipId, sha256, keyId);
    }

    public VolumeRecord withReplicas(int count) {
        return new VolumeRecord(name, id, sizeBytes, count, hosts, surplus, origin, membershipId, sha256, keyId);
    }

    public VolumeRecord withMembershipId(String next) {
        return new VolumeRecord(name, id, sizeBytes, replicas, hosts, surplus, origin, next, sha256, keyId);
    }

    /// Returns the volume at the end of its creation.
    public VolumeRecord completed() {
        return new VolumeRecord(name, id, sizeBytes, replicas, hosts, surplus, null, membershipId, sha256, keyId);
    }

    /// Returns how many of a volume's replicas its writes need.
    public static int minimumReplicas(int replicas) {
        return replicas > 2 ? 2 : 1;
    }

    /// Returns the number of replicas that a new volume gets by default in a cluster with this many hosts.
    public static int defaultReplicas(int hosts) {
        return Math.clamp(hosts, 2, REPLICAS_DEFAULT);
    }
}
