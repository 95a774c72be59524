package dev.lockstep.colo;

import dev.lockstep.colo.arbiter.ArbiterOptions;
import dev.lockstep.colo.machine.Checkpoints;
import dev.lockstep.colo.machine.OnPeerLoss;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.NbdUri;
import java.nio.file.Path;
import java.time.Duration;
import org.jspecify.annotations.Nullable;

/// How a secondary is started.
///
/// @param name the pair's name, also that of both exports
/// @param disks the secondary's copies of them
/// @param buffers where the active and the hidden disk live
/// @param listen where the joined primary writes to
/// @param export where the guest of this side attaches
/// @param monitor where QMP clients connect, the primary included
/// @param state the durable record of this side
/// @param bufferLimitBytes how much active and hidden disk may hold together before a write of the
///     primary is refused
/// @param onPeerLoss what becomes of the guest's writes without a secondary once this side leads
/// @param ioTimeout after how long an unanswered request makes that one count as lost
/// @param checkpoints which are taken without being asked once this side leads
/// @param partner the other side, with which this one settles who leads; null if an operator does
/// @param arbiter who decides which side goes on without the other; null if an operator does
/// @param keepDiverged a folder for what only this side holds, before that is overwritten; null for none
/// @param force start even as the copy to be overwritten of a side that was promoted or is newer
/// @param insecure allow `listen` and `monitor` on addresses that other hosts reach without TLS
/// @param tls how TLS is spoken on TCP addresses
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
    /// Where the other side is.
    ///
    /// @param target its `--listen`, with the pair's name as export
    /// @param monitor its `--monitor`
    public record Partner(NbdUri target, Address monitor) {}

    /// Where the buffered bytes live.
    public sealed interface Buffers {
        /// How [Ram] is written.
        String RAM = "ram";

        /// What a full sync may save before it is told that there is no room for more.
        long ROOM_BYTES_MIN = 16 << 20;

        /// In memory: gone with the process.
        record Ram() implements Buffers {
            @Override
            public String toString() {
                return RAM;
            }
        }

        /// In sparse files in a folder, which is created if missing: gone with the process too.
        record Folder(Path path) implements Buffers {
            @Override
            public String toString() {
                return path.toString();
            }
        }

        /// In files in a folder, which is created if missing, each saved byte on stable storage
        /// before it is overwritten: a restart finds the checkpoint again.
        record Durable(Path path) implements Buffers {
            @Override
            public String toString() {
                return path.toString();
            }
        }

        /// Whether the file system that they are in has hardly any room left.
        default boolean lackRoom() {
            return switch (this) {
                case Ram _ -> false;
                case Folder(Path path) -> path.toFile().getUsableSpace() < ROOM_BYTES_MIN;
                case Durable(Path path) -> path.toFile().getUsableSpace() < ROOM_BYTES_MIN;
            };
        }

        /// Whether a restart finds them.
        default boolean outlivesProcess() {
            return this instanceof Durable;
        }

        /// Reads `ram` or a folder's path.
        static Buffers parse(String text, boolean durable) {
            if (text.isEmpty()) {
                throw new IllegalArgumentException("--buffers must be 'ram' or a directory");
            }
            if (text.equals(RAM)) {
                if (durable) {
                    throw new IllegalArgumentException("--durable needs --buffers DIR, because buffers in memory do not survive a restart");
                }
                return new Ram();
            }
            return durable ? new Durable(Path.of(text)) : new Folder(Path.of(text));
        }
    }

    /// In RAM: what a host that runs guests can spare without being asked.
    public static final long RAM_LIMIT_BYTES_DEFAULT = 1L << 30;

    /// In a folder: disks are an order of magnitude larger.
    public static final long FOLDER_LIMIT_BYTES_DEFAULT = 16L << 30;

    /// Checks what can be checked without touching the disk.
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

    /// The same for a later start of the same process: the consent was to the first one.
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

    /// The limit on buffered bytes where none was given.
    public static long defaultLimitBytes(Buffers buffers) {
        return switch (buffers) {
            case Buffers.Ram _ -> RAM_LIMIT_BYTES_DEFAULT;
            case Buffers.Folder _, Buffers.Durable _ -> FOLDER_LIMIT_BYTES_DEFAULT;
        };
    }

    /// Creates the options of a secondary with one disk, no arbiter and no automatic role selection.
    ///
    /// @deprecated use the form that takes [Disks]
    @Deprecated
    @SuppressWarnings("InlineMeSuggester")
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
                OnPeerLoss.CONTINUE,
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
