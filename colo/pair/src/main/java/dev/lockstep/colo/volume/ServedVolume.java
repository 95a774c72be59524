package dev.lockstep.colo.volume;

import dev.lockstep.colo.link.VolumeIdentity;
import dev.lockstep.colo.machine.Identity;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.nbd.Export;
import java.util.List;
import java.util.Optional;
import org.jspecify.annotations.Nullable;

/// A volume as the clients on one host use it. No method blocks. Thread-safe.
public interface ServedVolume {
    VolumeIdentity identity();

    /// Returns the volume's exports, which count the clients' requests; none before the first route.
    List<Export> exports();

    /// Puts a layer between the volume and all its clients on this host. It must be set before the first route.
    void setLayer(ClientLayer layer);

    /// Sets whether a guest on this host uses the volume; see [Volume#setSupervised].
    void setSupervised(boolean supervised);

    /// Sets the generation in which a supervised guest has last written through an earlier process; null for none. Its
    /// requests fail while the primary may lack writes of that generation.
    void requireGeneration(@Nullable Nonce generation);

    /// Returns the failed requests that the volume repeats while it is supervised.
    FailureHold failureHold();

    /// Whether a supervised volume lacks writes that this host has acknowledged.
    boolean hasLostWrites();

    /// Returns the history of the volume's primary; null before the first route.
    @Nullable
    Identity history();

    /// Closes the NBD connections that were given a smaller size than the volume has now.
    void disconnectOutdated();

    /// Returns the host that has the write channel, if this host is the primary and that host has a name.
    Optional<String> writerHost();

    /// Returns whether this host is the primary, and another host has written since the last call.
    boolean pollForwardedWrites();

    /// Returns the number of reads that this host has served as the primary for other hosts since the last call.
    long pollForwardedReads();

    /// Returns whether a client was refused since the last call, because this host has neither a replica nor a route.
    boolean pollRefusedClients();

    /// Whether this host serves as the primary.
    boolean isPrimary();
}
