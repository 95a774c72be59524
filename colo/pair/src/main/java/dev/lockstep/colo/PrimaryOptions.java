package dev.lockstep.colo;

import dev.lockstep.colo.arbiter.ArbiterOptions;
import dev.lockstep.colo.machine.Checkpoints;
import dev.lockstep.colo.machine.OnFullBuffers;
import dev.lockstep.colo.machine.OnPeerLoss;
import dev.lockstep.colo.machine.SyncMode;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.NbdUri;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Optional;
import org.jspecify.annotations.Nullable;

/// The options of a node that starts as the primary.
///
/// @param name the name of the pair and of the guest's export
/// @param disks the primary's disks
/// @param secondary the secondary's `--listen` address, with the pair's name as the export
/// @param secondaryMonitor the secondary's monitor
/// @param export where the guest connects
/// @param monitor where QMP clients connect
/// @param state the state file
/// @param sync how the disks are made equal at the start
/// @param onPeerLoss whether writes continue or are held when the secondary is lost
/// @param autoResync whether a lost secondary is resynchronised automatically when it returns
/// @param ioTimeout how long a request may stay unanswered before the secondary counts as lost
/// @param checkpoints when checkpoints are taken automatically
/// @param arbiter the arbiter for automatic failover; null for manual failover
/// @param force overwrite even a secondary that was promoted or is newer
/// @param insecure allow `monitor` on an address that other hosts reach without TLS
/// @param tls the TLS settings for TCP addresses
/// @deprecated use `NodeOptions`
@Deprecated
public record PrimaryOptions(
        String name,
        Disks disks,
        NbdUri secondary,
        Address secondaryMonitor,
        Address export,
        Address monitor,
        Path state,
        SyncMode sync,
        OnPeerLoss onPeerLoss,
        boolean autoResync,
        Duration ioTimeout,
        Checkpoints checkpoints,
        @Nullable ArbiterOptions arbiter,
        boolean force,
        boolean insecure,
        PairTls tls) {
    /// Shorter than the 30 s disk time-out of a Linux guest.
    public static final Duration IO_TIMEOUT_DEFAULT = OptionRules.IO_TIMEOUT_DEFAULT;

    /// Checks what can be checked without touching the disk or the network.
    public PrimaryOptions {
        OptionRules.checkName(name);
        OptionRules.checkPrivate("--monitor", monitor, insecure || tls.isOn());
        if (!secondary.export().equals(name)) {
            throw new IllegalArgumentException(
                    "--secondary names the export '%s', but --name is '%s': they must be equal"
                            .formatted(secondary.export(), name));
        }
        OptionRules.checkTimeout(ioTimeout);
    }

    /// Creates the options of a primary with one disk, no arbiter and no automatic resync.
    ///
    /// @deprecated use the form that takes [Disks]
    @Deprecated
    public PrimaryOptions(
            String name,
            Path disk,
            @Nullable String format,
            NbdUri secondary,
            Address secondaryMonitor,
            Address export,
            Address monitor,
            Path state,
            SyncMode sync,
            OnPeerLoss onPeerLoss,
            Duration ioTimeout,
            Optional<Duration> checkpointEvery,
            boolean force,
            boolean insecure,
            PairTls tls) {
        this(
                name,
                Disks.lone(disk, format),
                secondary,
                secondaryMonitor,
                export,
                monitor,
                state,
                sync,
                onPeerLoss,
                false,
                ioTimeout,
                new Checkpoints(checkpointEvery, OnFullBuffers.END),
                null,
                force,
                insecure,
                tls);
    }

    /// Returns the longest time between automatic checkpoints, or empty if there is no limit.
    ///
    /// @deprecated use [#checkpoints]
    @Deprecated
    public Optional<Duration> checkpointEvery() {
        return checkpoints.every();
    }

    /// Returns the file of the first disk.
    ///
    /// @deprecated use [#disks]
    @Deprecated
    public Path disk() {
        return Path.of(disks.all().getFirst().image());
    }

    /// Returns the format of the first disk, or null if it is probed.
    ///
    /// @deprecated use [#disks]
    @Deprecated
    public @Nullable String format() {
        return disks.all().getFirst().format();
    }

    /// Returns the default state file of a disk.
    ///
    /// @deprecated use [Disks#defaultState]
    @Deprecated
    public static Path defaultState(Path disk) {
        return disk.resolveSibling(disk.getFileName() + ".lockstep");
    }
}
