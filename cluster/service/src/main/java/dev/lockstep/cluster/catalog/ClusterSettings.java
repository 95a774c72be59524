package dev.lockstep.cluster.catalog;

import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.UUID;

/// The settings of a whole cluster.
///
/// @param id derived from the key that the cluster was founded with, and that a new host must have
/// @param replaceAfterSeconds how long a host or a replica may be unavailable before it is replaced
/// @param rebuildsPerHost how many copies one host may send or receive at a time
public record ClusterSettings(String id, long replaceAfterSeconds, int rebuildsPerHost) {
    public static final Duration REPLACE_AFTER_DEFAULT = Duration.ofMinutes(10);
    public static final int REBUILDS_PER_HOST_DEFAULT = 2;
    private static final Duration REPLACE_AFTER_MAX = Duration.ofDays(3650);

    /// Returns the ID of a cluster that is founded with the key that has a fingerprint.
    public static String idOf(String credential) {
        return UUID.nameUUIDFromBytes(credential.getBytes(StandardCharsets.UTF_8))
                .toString()
                .substring(0, 8);
    }

    public ClusterSettings {
        Names.checkLabel("cluster ID", id);

        if (replaceAfterSeconds < 1 || replaceAfterSeconds > REPLACE_AFTER_MAX.toSeconds()) {
            throw new IllegalArgumentException("--replace-after must be between 1 second and 10 years");
        }
        if (rebuildsPerHost < 1) {
            throw new IllegalArgumentException("the number of rebuilds per host must be at least 1");
        }
    }
}
