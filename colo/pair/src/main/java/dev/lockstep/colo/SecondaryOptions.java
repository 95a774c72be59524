package dev.lockstep.colo;

import dev.lockstep.block.Budgets;
import dev.lockstep.colo.arbiter.ArbiterOptions;
import dev.lockstep.colo.machine.Checkpoints;
import dev.lockstep.colo.machine.OnPeerLoss;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.NbdUri;
import java.nio.file.Path;
import java.time.Duration;
import org.jspecify.annotations.Nullable;

/// The options of a node that starts as the secondary or, with a partner, chooses its role.
///
/// Its constructors are deprecated in favour of `NodeOptions`. The type is not, because `NodeOptions` takes [Buffers].
///
/// @param name the name of the pair and of both exports
/// @param disks this node's disks
/// @param buffers where the checkpoint buffers (the active and the hidden disk) are kept
/// @param listen where this node receives the primary's writes
/// @param export where this node's guest connects
/// @param monitor where QMP clients connect, including the primary
/// @param state the state file
/// @param bufferLimitBytes how much both buffers may hold together before a write of the primary is
///     rejected
/// @param onPeerLoss as the primary, whether writes continue or are held when the secondary is lost
/// @param ioTimeout as the primary, how long a request may stay unanswered before the secondary counts
///     as lost
/// @param checkpoints as the primary, when checkpoints are taken automatically
/// @param partner the peer, for automatic role selection; null if an operator assigns the roles
/// @param arbiter the arbiter for automatic failover; null for manual failover
/// @param keepDiverged a directory to which diverged writes are saved before a resync overwrites them;
///     null for none
/// @param force start as the secondary even if this disk was promoted or is newer, and so let it be
///     overwritten
/// @param insecure allow `listen` and `monitor` on addresses that other hosts reach without TLS
/// @param tls the TLS settings for TCP addresses
public record SecondaryOptions(
        String name,
        Disks disks,
        Buffers buffers,
        Address listen,
        Address export,
        Address monitor,
        Path state,
        long bufferLimitBytes,
        OnPeerLoss onPeerLoss,
        Duration ioTimeout,
        Checkpoints checkpoints,
        @Nullable Partner partner,
        @Nullable ArbiterOptions arbiter,
        @Nullable Path keepDiverged,
        boolean force,
        boolean insecure,
        PairTls tls) {
    /// The addresses of the peer.
    ///
    /// @param target its `--listen` address, with the pair's name as the export
    /// @param monitor its `--monitor` address
    public record Partner(NbdUri target, Address monitor) {}

    /// Where the checkpoint buffers are kept.
    public sealed interface Buffers {
        /// The value of `--buffers` that selects [Ram].
        String RAM = "ram";

        /// The free space below which [#isLowOnSpace] is true, in bytes.
        long FREE_BYTES_MIN = 16 << 20;

        /// @deprecated use [#FREE_BYTES_MIN]
        @Deprecated
        long ROOM_BYTES_MIN = FREE_BYTES_MIN;

        /// Volatile buffers in memory.
        record Ram() implements Buffers {
            @Override
            public String toString() {
                return RAM;
            }
        }

        /// Volatile buffers in sparse files. The directory is created if it is missing.
        sealed interface Directory extends Buffers {
            /// Returns buffers in the directory `path`.
            static Directory of(Path path) {
                return new Folder(path);
            }

            Path path();
        }

        /// The only implementation of [Directory].
        ///
        /// @deprecated use [Directory]
        @Deprecated
        record Folder(Path path) implements Directory {
            @Override
            public String toString() {
                return path.toString();
            }
        }

        /// Durable buffers in a directory, which is created if it is missing. Each before-image is
        /// synced before the disk is overwritten, so the checkpoint survives a restart.
        record Durable(Path path) implements Buffers {
            @Override
            public String toString() {
                return path.toString();
            }
        }

        /// Whether the file system of the buffers is nearly full.
        default boolean isLowOnSpace() {
            return switch (this) {
                case Ram _ -> false;
                case Directory directory -> directory.path().toFile().getUsableSpace() < FREE_BYTES_MIN;
                case Durable(Path path) -> path.toFile().getUsableSpace() < FREE_BYTES_MIN;
            };
        }

        /// @deprecated use [#isLowOnSpace]
        @Deprecated
        default boolean lackRoom() {
            return isLowOnSpace();
        }

        /// Returns the default limit of both buffers together, in bytes.
        default long defaultLimitBytes() {
            return this instanceof Ram ? Budgets.RAM_CHECKPOINT_BUFFERS : 16L << 30;
        }

        /// Whether the buffers survive a restart.
        default boolean outlivesProcess() {
            return this instanceof Durable;
        }

        /// Parses `ram` or the path of a directory.
        static Buffers parse(String text, boolean durable) {
            if (text.isEmpty()) {
                throw new IllegalArgumentException("--buffers must be 'ram' or a directory");
            }
            if (text.equals(RAM)) {
                if (durable) {
                    throw new IllegalArgumentException(
                            "--durable needs --buffers DIR, because buffers in memory do not survive a restart");
                }
                return new Ram();
            }
            return durable ? new Durable(Path.of(text)) : Directory.of(Path.of(text));
        }
    }

    /// The default limit for buffers in memory.
    ///
    /// @deprecated use [Buffers#defaultLimitBytes]
    @Deprecated
    public static final long RAM_LIMIT_BYTES_DEFAULT = 1L << 30;

    /// The default limit for buffers in a directory.
    ///
    /// @deprecated use [Buffers#defaultLimitBytes]
    @Deprecated
    public static final long FOLDER_LIMIT_BYTES_DEFAULT = 16L << 30;

    /// Checks what can be checked without touching the disk.
    ///
    /// @deprecated use `NodeOptions`
    @Deprecated
    public SecondaryOptions {
        OptionRules.checkName(name);
        OptionRules.checkTimeout(ioTimeout);
        OptionRules.checkPrivate("--listen", listen, insecure || tls.isOn());
        OptionRules.checkPrivate("--monitor", monitor, insecure || tls.isOn());
        OptionRules.checkBufferLimit(bufferLimitBytes);
        OptionRules.checkDistinct("--listen", listen, "--export", export);
        OptionRules.checkDistinct("--listen", listen, "--monitor", monitor);
        OptionRules.checkDistinct("--export", export, "--monitor", monitor);
    }

    /// Returns these options without `force`, which applies only to the first start.
    ///
    /// @deprecated use `NodeOptions`
    @Deprecated
    public SecondaryOptions withoutForce() {
        return new SecondaryOptions(
                name,
                disks,
                buffers,
                listen,
                export,
                monitor,
                state,
                bufferLimitBytes,
                onPeerLoss,
                ioTimeout,
                checkpoints,
                partner,
                arbiter,
                keepDiverged,
                false,
                insecure,
                tls);
    }

    /// Returns the default buffer limit in bytes.
    ///
    /// @deprecated use [Buffers#defaultLimitBytes]
    @Deprecated
    public static long defaultLimitBytes(Buffers buffers) {
        return buffers.defaultLimitBytes();
    }

    /// Creates the options of a secondary with one disk, no arbiter and no automatic role selection.
    ///
    /// @deprecated use `NodeOptions`
    @Deprecated
    public SecondaryOptions(
            String name,
            Path disk,
            @Nullable String format,
            Buffers buffers,
            Address listen,
            Address export,
            Address monitor,
            Path state,
            long bufferLimitBytes,
            boolean force,
            boolean insecure,
            PairTls tls) {
        this(
                name,
                Disks.lone(disk, format),
                buffers,
                listen,
                export,
                monitor,
                state,
                bufferLimitBytes,
                OnPeerLoss.WAIT,
                PrimaryOptions.IO_TIMEOUT_DEFAULT,
                Checkpoints.WHEN_ASKED,
                null,
                null,
                null,
                force,
                insecure,
                tls);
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
