package dev.lockstep.colo.arbiter;

import java.io.IOException;

/// Identifies the etcd cluster that a node uses. Thread-safe.
public interface StoreIdentity {
    /// Returns what distinguishes the etcd cluster that was read last from all others; empty if that is unknown. It
    /// does not block.
    ///
    /// etcd derives its cluster ID from the peer URLs, so two clusters with default settings have the same. The ID
    /// therefore also has the random value of `lockstep/store`, which the first client creates.
    String storeId();

    /// Reads the [#storeId] from etcd.
    String readStoreId() throws IOException, InterruptedException;
}
