package dev.lockstep.cluster.keys;

import java.util.List;
import org.jspecify.annotations.Nullable;

/// The state of a key rotation after one step.
///
/// @param key the fingerprint of the new key; null while an earlier rotation is being completed
/// @param remaining what the rotation is doing or waiting for; empty if it is complete
/// @param leftOut the hosts that were offline, and have to join again
/// @param replacesCertificates false if the cluster uses an existing etcd, whose credentials stay as they are
public record RotationProgress(
        @Nullable String key, String remaining, List<String> leftOut, boolean replacesCertificates) {}
