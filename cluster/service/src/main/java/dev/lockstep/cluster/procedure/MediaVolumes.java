package dev.lockstep.cluster.procedure;

import static dev.lockstep.block.Units.SECTOR_BYTES;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.Digests;
import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.ClusterStatus;
import dev.lockstep.cluster.call.Network;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.report.VolumeStatus;
import dev.lockstep.cluster.volume.VolumeCalls;
import dev.lockstep.cluster.volume.VolumeClient;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.client.RemoteOptions;
import dev.lockstep.runtime.Deadline;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.security.MessageDigest;
import java.time.Duration;
import java.util.HexFormat;
import java.util.List;
import java.util.Optional;
import java.util.function.Consumer;

/// Finds or creates the read-only volume that has the content of an ISO image.
///
/// @param network opens the volumes' exports
public record MediaVolumes(ClusterClient client, Network network, Consumer<String> progress) {
    private static final int CHUNK_BYTES = 1 << 20;
    private static final int STEM_CHARS_MAX = 46;
    private static final int DIGEST_CHARS = 8;
    private static final Duration POLL_INTERVAL = Duration.ofMillis(500);

    /// How long a command waits for another that copies the same image.
    private static final Duration CREATION_TIMEOUT = Duration.ofMinutes(10);

    /// Returns the size of the volume for an image, which is padded with zeroes to whole sectors.
    public static long sizeOf(BlockDevice image) {
        return Math.ceilDiv(image.size(), SECTOR_BYTES) * SECTOR_BYTES;
    }

    /// Returns the SHA-256 of the volume for an image, in hexadecimal.
    public static String digest(BlockDevice image) throws IOException {
        MessageDigest digest = Digests.sha256();
        ByteBuffer chunk = ByteBuffer.allocate(CHUNK_BYTES);
        for (long at = 0; at < image.size(); at += CHUNK_BYTES) {
            image.read(at, chunk.clear().limit((int) Math.min(CHUNK_BYTES, image.size() - at)));
            digest.update(chunk.rewind());
        }
        return HexFormat.of().formatHex(digest.digest(new byte[(int) (sizeOf(image) - image.size())]));
    }

    /// Returns the name of a volume with some content, after it has read that volume completely.
    ///
    /// @param label the name of the image's file or of its former volume, from which a new volume's is derived
    /// @param replicas the least number of copies; 0 for the default
    /// @param importer fills a new volume
    public String obtain(String label, String sha256, long sizeBytes, int replicas, VolumeClient.Importer importer)
            throws IOException, InterruptedException {
        Optional<String> found = reuse(sha256, replicas);
        if (found.isPresent()) {
            return found.get();
        }
        String name = freeName(label, sha256);
        progress.accept("copying %s to the read-only volume %s".formatted(label, name));
        try {
            return client.create(new VolumeCalls.Demand(name, sizeBytes, sizeBytes, replicas), sha256, export -> {
                        importer.write(export);
                        if (!digest(export).equals(sha256)) {
                            throw new IOException(
                                    "%s has changed while it was copied; run the command again".formatted(label));
                        }
                    })
                    .name();
        } catch (IOException e) {
            // Another command may have taken the name for the same image.
            return reuse(sha256, replicas).orElseThrow(() -> e);
        }
    }

    /// Returns the name of an intact volume with some content. It waits for one that is being created.
    ///
    /// @param replicas the number of copies to which the volume is raised; 0 for the default
    public Optional<String> reuse(String sha256, int replicas) throws IOException, InterruptedException {
        Deadline deadline = Deadline.after(CREATION_TIMEOUT);
        while (candidates(client.status(), sha256).stream().anyMatch(it -> it.health() == VolumeStatus.Health.CREATING)
                && deadline.pause(POLL_INTERVAL)) {
            progress.accept("waiting for another command that copies the same image");
        }
        ClusterStatus cluster = client.status();
        for (VolumeStatus volume : candidates(cluster, sha256)) {
            if (isIntact(volume)) {
                int hosts = cluster.storageHosts().size();
                raiseReplicas(volume, Math.min(hosts, replicas == 0 ? VolumeRecord.defaultReplicas(hosts) : replicas));
                return Optional.of(volume.name());
            }
        }
        return Optional.empty();
    }

    /// A guest cannot start without its image, so the image must survive the same faults as the guest's disks.
    private void raiseReplicas(VolumeStatus volume, long replicas) throws InterruptedException {
        if (volume.replicas() >= replicas) {
            return;
        }
        try {
            var _ = client.call(VolumeCalls.SET, new VolumeCalls.Settings(volume.name(), replicas, null, null));
            progress.accept("%s gets %d replicas instead of %d".formatted(volume.name(), replicas, volume.replicas()));
        } catch (IOException e) {
            progress.accept(
                    "warning: %s. Run `lockstep volume set %s --replicas %d` later, because the guest cannot start without that volume"
                            .formatted(e.getMessage(), volume.name(), replicas));
        }
    }

    private static List<VolumeStatus> candidates(ClusterStatus cluster, String sha256) {
        return cluster.volumes().stream()
                .filter(it -> sha256.equals(it.sha256()) && it.health() != VolumeStatus.Health.UNAVAILABLE)
                .toList();
    }

    private boolean isIntact(VolumeStatus volume) {
        String fault = "it does not match its SHA-256";
        try {
            if (digest(NbdUri.parse(volume.export())).equals(volume.sha256())) {
                return true;
            }
        } catch (IOException e) {
            fault = e.getMessage();
        }
        progress.accept("warning: the volume %s is not used: %s".formatted(volume.name(), fault));
        return false;
    }

    private String digest(NbdUri export) throws IOException {
        try (BlockDevice volume = network.open(RemoteOptions.of(export))) {
            return digest(volume);
        }
    }

    /// Returns a name such as `debian-13-5f2c81d0.iso`. With the digest in it, it does not pass to another image. A
    /// volume that is being created with this content does not count, so that only one of two commands creates it.
    private String freeName(String label, String sha256) throws IOException, InterruptedException {
        String mark = "-" + sha256.substring(0, DIGEST_CHARS);
        String valid = label.replaceFirst("(?i)(%s(-[0-9]+)?)?\\.iso$".formatted(mark), "")
                .replaceAll("[^A-Za-z0-9._-]", "-")
                .replaceFirst("^(?![A-Za-z0-9])", "cd");
        String stem = valid.substring(0, Math.min(valid.length(), STEM_CHARS_MAX)) + mark;
        List<String> taken = client.status().volumes().stream()
                .filter(it -> it.health() != VolumeStatus.Health.CREATING || !sha256.equals(it.sha256()))
                .map(VolumeStatus::name)
                .toList();
        String name = stem + ".iso";
        for (int number = 2; taken.contains(name); number++) {
            name = "%s-%d.iso".formatted(stem, number);
        }
        return name;
    }
}
